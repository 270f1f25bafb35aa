//! The closed loop: as many requests under way on each link as allowed, and a new one for each answer. What comes in
//! one wake-up is taken at once, and what that allows to send leaves in one write.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

use crate::link::{Heard, Link, Protocol, Stream};
use crate::outcome::{Outcome, Recorder};

/// Asks on all links for so long, and looks at the work of these servers.
///
/// # Errors
/// If a link is lost.
pub async fn ask_for<S: Stream, P: Protocol>(
    links: Vec<(Link<S>, P)>,
    in_flight: usize,
    time: Duration,
    servers: &[u32],
) -> io::Result<Outcome> {
    let recorder = Arc::new(Recorder::new(servers));
    let mut running = begin(links, in_flight, &recorder);
    run_for(time, &mut running).await?;
    Ok(recorder.outcome())
}

/// Asks on all links until they have no more requests and all are answered.
///
/// # Errors
/// If a link is lost, or nothing is answered for 10 s.
pub async fn ask_all<S: Stream, P: Protocol>(
    links: Vec<(Link<S>, P)>,
    in_flight: usize,
) -> io::Result<(Vec<Link<S>>, Outcome)> {
    let mut done = Vec::with_capacity(links.len());
    let recorder = Arc::new(Recorder::new(&[]));
    let mut running = begin(links, in_flight, &recorder);
    let mut answered = 0;
    loop {
        match timeout(SILENCE_MAX, running.join_next()).await {
            Ok(Some(ended)) => done.push(joined(ended)?),
            Ok(None) => return Ok((done, recorder.outcome())),
            Err(_) if recorder.count() == answered => {
                return Err(io::Error::other("the server is not responding"));
            }
            Err(_) => answered = recorder.count(),
        }
    }
}

fn begin<S: Stream, P: Protocol>(
    links: Vec<(Link<S>, P)>,
    in_flight: usize,
    recorder: &Arc<Recorder>,
) -> JoinSet<io::Result<Link<S>>> {
    let mut running = JoinSet::new();
    for (index, (mut link, mut protocol)) in links.into_iter().enumerate() {
        let recorder = Arc::clone(recorder);
        running.spawn(async move {
            ask(&mut link, &mut protocol, in_flight, &recorder, index).await.map(|()| link)
        });
    }
    running
}

async fn ask<S: Stream, P: Protocol>(
    link: &mut Link<S>,
    protocol: &mut P,
    in_flight: usize,
    recorder: &Recorder,
    index: usize,
) -> io::Result<()> {
    let mut waiting: VecDeque<(u64, Instant)> = VecDeque::with_capacity(in_flight);
    // One reading of the clock for what came together and for what leaves then.
    let mut now = Instant::now();
    loop {
        while waiting.len() < in_flight
            && let Some(number) = link.request(protocol)
        {
            waiting.push_back((number, now));
        }
        if waiting.is_empty() {
            return Ok(());
        }
        protocol.complete(&mut link.to_send);
        link.flush().await?;
        link.receive().await?;
        now = Instant::now();
        let mut answers = recorder.of(index);
        link.take(protocol, |heard| {
            let Heard::Answer { number, error } = heard else { return };
            // Answers come in any order, mostly in that of the requests.
            let is_it = |(waiting, _): &(u64, Instant)| number.is_none_or(|it| it == *waiting);
            if let Some((_, sent)) =
                waiting.iter().position(is_it).and_then(|at| waiting.remove(at))
            {
                answers.record(now - sent, error);
            }
        })?;
    }
}

/// Lets tasks run for so long; one that fails ends it.
pub(crate) async fn run_for<T: 'static>(
    time: Duration,
    running: &mut JoinSet<io::Result<T>>,
) -> io::Result<()> {
    let all = async {
        while let Some(ended) = running.join_next().await {
            joined(ended)?;
        }
        Ok(())
    };
    timeout(time, all).await.unwrap_or(Ok(()))
}

/// The outcome of a task; a panic goes on here.
fn joined<T>(ended: Result<io::Result<T>, JoinError>) -> io::Result<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(outcome) => outcome,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => Err(io::Error::other("the run was cancelled")),
    }
}

/// How long servers may leave all requests unanswered while nothing is measured.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    /// So many requests of one byte, their number; the answer is the same byte.
    struct Bytes(u64);

    impl Protocol for Bytes {
        fn request(&mut self, number: u64, to_send: &mut Vec<u8>) -> bool {
            let is_one = number <= self.0;
            to_send.extend(is_one.then_some(number as u8));
            is_one
        }

        fn hear(&mut self, came: &[u8], _: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>> {
            let answer = |byte: &u8| {
                let error = (*byte == 7).then(|| "seven".to_owned());
                (1, Heard::Answer { number: Some(u64::from(*byte)), error })
            };
            Ok(came.first().map(answer))
        }
    }

    /// Answers what came together the last one first, and says how much that was at most.
    async fn answer(mut server: DuplexStream) -> usize {
        let (mut came, mut most) = ([0; 64], 0);
        while let Ok(count @ 1..) = server.read(&mut came).await {
            most = most.max(count);
            came[..count].reverse();
            server.write_all(&came[..count]).await.expect("somebody waits");
        }
        most
    }

    #[tokio::test]
    async fn a_new_request_leaves_for_each_answer() {
        let (client, server) = duplex(64);
        let server = tokio::spawn(answer(server));
        let links = vec![(Link::new(client), Bytes(10))];
        let (links, outcome) = ask_all(links, 4).await.expect("the link stays");
        drop(links);
        assert_eq!((outcome.done(), outcome.errors["seven"]), (9, 1));
        assert_eq!(server.await.expect("it has not panicked"), 4);
    }

    #[tokio::test]
    async fn a_link_that_is_lost_ends_the_run() {
        let (client, _) = duplex(64);
        let links = vec![(Link::new(client), Bytes(10))];
        assert!(ask_for(links, 4, Duration::from_secs(60), &[]).await.is_err());
    }
}
