//! What came of a run: how long answers took and what went wrong, on all links together, and what work it made.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::processor::worked;

/// What a run found.
#[derive(Debug)]
pub struct Outcome {
    /// How long it was.
    pub time: Duration,
    /// Nanoseconds that each request took which was answered well, or each delivery.
    pub latency: Histogram<u64>,
    /// How often each error came.
    pub errors: BTreeMap<String, u64>,
    /// How long processors have worked for this process and for the servers, where the system tells it.
    pub worked_here: Option<Duration>,
    pub worked_servers: Option<Duration>,
}

impl Outcome {
    /// Requests answered well, or deliveries.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.latency.len()
    }

    /// How many were done each second.
    #[must_use]
    pub fn per_second(&self) -> f64 {
        self.done() as f64 / self.time.as_secs_f64()
    }

    /// So many of all, 0 to 1, took no longer than this.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.latency.value_at_quantile(share))
    }
}

/// Collects what comes on all links, from when it is made.
#[derive(Debug)]
pub struct Recorder {
    /// Links share them by their number, so that they seldom wait for each other.
    shards: Vec<Mutex<Shard>>,
    servers: Vec<u32>,
    begun: Instant,
    worked: [Option<Duration>; 2],
}

#[derive(Debug)]
pub(crate) struct Shard {
    latency: Histogram<u64>,
    errors: BTreeMap<String, u64>,
}

impl Shard {
    /// An answer or a delivery came, this long after it was asked for.
    pub(crate) fn record(&mut self, took: Duration, error: Option<String>) {
        match error {
            Some(error) => *self.errors.entry(error).or_default() += 1,
            None => self.latency.saturating_record(nanos(took)),
        }
    }
}

impl Recorder {
    /// Begins now, and looks at the work of these processes too.
    #[must_use]
    pub fn new(servers: &[u32]) -> Self {
        let shard = || Mutex::new(Shard { latency: histogram(), errors: BTreeMap::new() });
        Self {
            shards: std::iter::repeat_with(shard).take(SHARDS).collect(),
            servers: servers.to_vec(),
            begun: Instant::now(),
            worked: work(servers),
        }
    }

    /// Where what comes on a link is recorded.
    pub(crate) fn of(&self, link: usize) -> MutexGuard<'_, Shard> {
        self.shards[link % SHARDS].lock().expect("no holder of a shard panics")
    }

    /// How many answers there are.
    pub(crate) fn count(&self) -> u64 {
        let count =
            |shard: MutexGuard<'_, Shard>| shard.latency.len() + shard.errors.values().sum::<u64>();
        (0..SHARDS).map(|shard| count(self.of(shard))).sum()
    }

    /// The sum of it all until now.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let time = self.begun.elapsed();
        let since = work(&self.servers);
        let worked = |which: usize| Some(since[which]? - self.worked[which]?);
        let (mut latency, mut errors) = (histogram(), BTreeMap::new());
        for shard in (0..SHARDS).map(|shard| self.of(shard)) {
            latency.add(&shard.latency).expect("all histograms have the same bounds");
            for (error, count) in &shard.errors {
                *errors.entry(error.clone()).or_default() += count;
            }
        }
        Outcome { time, latency, errors, worked_here: worked(0), worked_servers: worked(1) }
    }
}

/// How long processors have worked for this process and for these.
fn work(servers: &[u32]) -> [Option<Duration>; 2] {
    let all = servers.iter().map(|pid| worked(*pid)).sum::<Option<Duration>>();
    [worked(std::process::id()), all.filter(|_| !servers.is_empty())]
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_NANOS, 3).expect("the bounds are in order")
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Longer ones count as this.
const LATENCY_MAX_NANOS: u64 = 60_000_000_000;
const SHARDS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_add_up() {
        let recorder = Recorder::new(&[std::process::id()]);
        for link in 0..100 {
            let took = Duration::from_millis(if link == 99 { 50 } else { 1 });
            recorder.of(link).record(took, None);
        }
        recorder.of(3).record(Duration::ZERO, Some("overloaded".to_owned()));
        let outcome = recorder.outcome();
        assert_eq!((outcome.done(), recorder.count()), (100, 101));
        assert_eq!(outcome.quantile(0.5).as_micros() / 10, 100);
        assert_eq!(outcome.quantile(1.0).as_micros() / 100, 500);
        assert_eq!(outcome.errors["overloaded"], 1);
        // One is asked after the other, and this process has worked in between.
        assert!(outcome.worked_here.is_some() && outcome.worked_servers.is_some());
        assert_eq!(Recorder::new(&[]).outcome().worked_servers, None);
    }
}
