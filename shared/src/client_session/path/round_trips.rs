//! Estimates a connection's round trips, and from them when a response is late.
//!
//! Late responses are sampled even if another server responded first, so that loaded servers do not
//! keep getting duplicate requests.

use std::collections::VecDeque;
use std::time::Duration;

use super::MAX_TRACKED;
use crate::id::RequestId;
use crate::time::Instant;

/// The response time statistics of one connection.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    pub(crate) responses: Estimator,
    /// The estimate for probes (`Ping`s). It is separate from that for other responses, because a
    /// server answers a probe without involving the cluster.
    pub(super) probes: Estimator,
    /// The network's current round-trip time: that of the latest answered `Ping`, or of a later
    /// request that was answered more quickly. A message that arrives while a `Ping` is unanswered
    /// can raise it to that `Ping`'s age.
    pub(crate) delay: Option<Duration>,
    /// The round trips of the latest probes, newest first.
    latencies: [Option<Duration>; 3],
    /// The unanswered requests with their send times, oldest first.
    awaited: VecDeque<(RequestId, Instant)>,
    /// When the latest response arrived, and when its request was sent.
    answered_at: Instant,
    answered_sent_at: Instant,
}

impl RoundTrips {
    pub(super) fn handle_sent(&mut self, id: RequestId, now: Instant) {
        if self.awaited.len() == MAX_TRACKED {
            self.awaited.pop_front();
        }
        self.awaited.push_back((id, now));
    }

    /// Records the arrival of a response, or of its first part.
    pub(super) fn handle_response(&mut self, id: RequestId, now: Instant) {
        let at = self.awaited.iter().position(|(known, _)| *known == id);
        let Some((_, sent_at)) = at.and_then(|at| self.awaited.remove(at)) else { return };
        self.delay = self.delay.min(Some(now.since(sent_at)));
        self.responses.sample(now.since(sent_at));
        self.answered_at = now;
        self.answered_sent_at = sent_at;
    }

    pub(super) fn handle_pong(&mut self, took: Duration) {
        self.probes.sample(took.min(MAX_TIMEOUT));
        self.latencies = [Some(took), self.latencies[0], self.latencies[1]];
    }

    /// The network latency, once measured. It is the minimum of the latest samples, since momentary
    /// load can inflate any one of them.
    pub(crate) fn latency(&self) -> Option<Duration> {
        self.latencies.iter().flatten().min().copied()
    }

    /// The current round-trip time, if it exceeds [`MAX_TIMEOUT`], the longest wait before a
    /// response counts as late. Every response then seems late, and the network counts as *slow*.
    pub(crate) fn slow_delay(&self) -> Option<Duration> {
        self.delay.filter(|delay| *delay > MAX_TIMEOUT)
    }

    /// When the newest unanswered request was sent.
    pub(super) fn last_awaited(&self) -> Option<Instant> {
        self.awaited.back().map(|(_, sent_at)| *sent_at)
    }

    /// Until when a request that was sent at `sent_at` may still be waiting in the server's queue.
    ///
    /// If the latest response was to an earlier request, the server is still working through its
    /// queue, and the result is one response timeout after that response. Otherwise it is
    /// `sent_at`.
    pub(crate) fn queue_until(&self, sent_at: Instant) -> Instant {
        if self.answered_sent_at <= sent_at {
            self.answered_at + self.responses.timeout()
        } else {
            sent_at
        }
    }
}

/// A smoothed round trip and its deviation in microseconds, as in RFC 6298.
#[derive(Debug, Default)]
pub(crate) struct Estimator {
    smoothed: Option<u64>,
    deviation: u64,
}

impl Estimator {
    fn sample(&mut self, took: Duration) {
        let took = took.as_micros() as u64;
        self.deviation =
            self.smoothed.map_or(took / 2, |mean| (self.deviation * 3 + took.abs_diff(mean)) / 4);
        self.smoothed = Some(self.smoothed.map_or(took, |mean| (mean * 7 + took) / 8));
    }

    /// How long a response may take before it is late.
    pub(crate) fn timeout(&self) -> Duration {
        self.longest().clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// The time within which nearly all responses arrive.
    pub(crate) fn longest(&self) -> Duration {
        self.smoothed.map_or(MAX_TIMEOUT, |mean| Duration::from_micros(mean + self.deviation * 4))
    }
}

/// The shortest time after which a response is late. A leader change takes less than this.
pub(crate) const MIN_TIMEOUT: Duration = Duration::from_millis(250);
/// The upper limit on how long the client waits for a response before that response counts as late.
/// It is short enough that a call can try three servers within the default call timeout.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trips(times_ms: &[u64]) -> RoundTrips {
        let mut round_trips = RoundTrips::default();
        for (id, took) in times_ms.iter().enumerate() {
            let id = RequestId(id as u64);
            round_trips.handle_sent(id, Instant::from_millis(0));
            round_trips.handle_response(id, Instant::from_millis(*took));
        }
        round_trips
    }

    #[test]
    fn response_timeout_is_clamped() {
        assert_eq!(
            round_trips(&[]).responses.timeout(),
            MAX_TIMEOUT,
            "no response has been measured yet"
        );
        assert_eq!(round_trips(&[1, 1, 1]).responses.timeout(), MIN_TIMEOUT);
        assert_eq!(round_trips(&[9000; 9]).responses.timeout(), MAX_TIMEOUT);
    }

    #[test]
    fn response_timeout_adapts_to_slow_responses() {
        let slow = round_trips(&[400; 30]);
        assert!(slow.responses.timeout() >= Duration::from_millis(400));
        assert!(slow.responses.timeout() < Duration::from_millis(450), "{slow:?}");
        let changed = round_trips(&[[1; 10].as_slice(), &[400; 60]].concat());
        assert!(changed.responses.timeout() < Duration::from_millis(450), "{changed:?}");
        let varied = round_trips(&[100, 400, 100, 400, 100, 400, 100, 400]);
        assert!(varied.responses.timeout() > Duration::from_millis(600), "{varied:?}");
    }

    #[test]
    fn evicted_and_duplicate_responses_are_not_sampled() {
        let mut round_trips = RoundTrips::default();
        for id in 0..=MAX_TRACKED as u64 {
            round_trips.handle_sent(RequestId(id), Instant::from_millis(0));
        }
        round_trips.handle_response(RequestId(0), Instant::from_millis(5));
        assert_eq!(round_trips.responses.smoothed, None, "the request's send time was evicted");
        round_trips.handle_response(RequestId(1), Instant::from_millis(5));
        round_trips.handle_response(RequestId(1), Instant::from_millis(5000));
        assert_eq!(
            round_trips.responses.smoothed,
            Some(5000),
            "a duplicate response is not sampled"
        );
    }

    #[test]
    fn latency_is_the_minimum_of_recent_samples() {
        let mut round_trips = RoundTrips::default();
        assert_eq!(round_trips.latency(), None);
        for (took, latency) in [(4, 4), (400, 4), (400, 4), (400, 400), (5, 5)] {
            round_trips.handle_pong(Duration::from_millis(took));
            assert_eq!(round_trips.latency(), Some(Duration::from_millis(latency)));
        }
    }
}
