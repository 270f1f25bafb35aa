//! Fan-out: one publisher, and every other link a subscriber. Measured is the way from when the publisher sends
//! something to when each subscriber has it.
//!
//! The loop is closed: what was sent is under way until all subscribers have it, so that a server that cannot keep up
//! gets less instead of ever longer queues. Subscribers get everything once and in order, so they only have to count.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::link::{Heard, Link, Protocol, Stream};
use crate::outcome::{Outcome, Recorder};
use crate::requests::run_for;

/// How a fan-out is measured.
#[derive(Clone, Copy, Debug)]
pub struct FanOut {
    /// What may be under way at the same time.
    pub in_flight: usize,
    /// When the publisher may send a number of things, after the start at the earliest.
    pub earliest: fn(u64) -> Duration,
    /// How long to measure.
    pub time: Duration,
}

/// Measures with one link that publishes, by its protocol's requests, and links that are subscribed. Whatever comes to
/// the publisher answers the oldest of what it sent.
///
/// # Errors
/// If a link is lost.
pub async fn fan_out<S: Stream, P: Protocol>(
    publisher: (Link<S>, P),
    subscribers: Vec<(Link<S>, P)>,
    plan: FanOut,
    servers: &[u32],
) -> io::Result<Outcome> {
    let recorder = Arc::new(Recorder::new(servers));
    let flight = Arc::new(Flight::new(plan.in_flight, subscribers.len()));
    let mut running = JoinSet::new();
    for (index, (link, protocol)) in subscribers.into_iter().enumerate() {
        let (flight, recorder) = (Arc::clone(&flight), Arc::clone(&recorder));
        running.spawn(async move { subscribe(index, link, protocol, &flight, &recorder).await });
    }
    let (of_flight, errors) = (Arc::clone(&flight), Arc::clone(&recorder));
    running.spawn(async move { publish(publisher, plan, &of_flight, &errors).await });
    run_for(plan.time, &mut running).await?;
    Ok(recorder.outcome())
}

/// What is under way, seen by the publisher and all subscribers.
struct Flight {
    start: Instant,
    subscribers: u64,
    /// By number modulo their count: when it was sent, in nanoseconds after `start`, and how many have it. The oldest is
    /// always done first, so its place is free when it is taken again.
    places: Vec<(AtomicU64, AtomicU64)>,
    /// One permit for everything that may be sent.
    free: Semaphore,
}

impl Flight {
    fn new(in_flight: usize, subscribers: usize) -> Self {
        Self {
            start: Instant::now(),
            subscribers: subscribers as u64,
            places: std::iter::repeat_with(Default::default).take(in_flight).collect(),
            free: Semaphore::new(in_flight),
        }
    }

    /// Waits until this number may be sent.
    async fn may_send(&self, plan: FanOut, number: u64) {
        if !self.is_due(plan, number) {
            sleep_until((self.start + (plan.earliest)(number)).into()).await;
        }
        self.free.acquire().await.expect("the semaphore is never closed").forget();
    }

    fn is_due(&self, plan: FanOut, number: u64) -> bool {
        self.start.elapsed() >= (plan.earliest)(number)
    }

    fn sent(&self, number: u64) {
        let (sent, arrived) = self.place(number);
        arrived.store(0, Ordering::Relaxed);
        sent.store(self.nanos(Instant::now()), Ordering::Release);
    }

    /// A subscriber has got it by now; returns how long its way was.
    fn arrived(&self, number: u64, now: Instant) -> Duration {
        let (sent, arrived) = self.place(number);
        let way = self.nanos(now).saturating_sub(sent.load(Ordering::Acquire));
        if arrived.fetch_add(1, Ordering::AcqRel) + 1 == self.subscribers {
            self.free.add_permits(1);
        }
        Duration::from_nanos(way)
    }

    fn place(&self, number: u64) -> &(AtomicU64, AtomicU64) {
        let count = self.places.len() as u64;
        &self.places[usize::try_from(number % count).expect("it is below a usize")]
    }

    fn nanos(&self, time: Instant) -> u64 {
        u64::try_from((time - self.start).as_nanos()).unwrap_or(u64::MAX)
    }
}

async fn subscribe<S: Stream, P: Protocol>(
    index: usize,
    mut link: Link<S>,
    mut protocol: P,
    flight: &Flight,
    recorder: &Recorder,
) -> io::Result<()> {
    let mut number = 0;
    loop {
        link.receive().await?;
        let now = Instant::now();
        let heard = |heard| {
            if heard == Heard::Push {
                recorder.of(index).record(flight.arrived(number, now), None);
                number += 1;
            }
        };
        link.take(&mut protocol, heard)?;
        link.flush().await?;
    }
}

async fn publish<S: Stream, P: Protocol>(
    (mut link, mut protocol): (Link<S>, P),
    plan: FanOut,
    flight: &Flight,
    errors: &Recorder,
) -> io::Result<()> {
    let (mut number, mut unanswered) = (0, 0);
    loop {
        tokio::select! {
            received = link.receive() => {
                received?;
                link.take(&mut protocol, |heard| {
                    if heard != Heard::Other {
                        unanswered = unanswered.saturating_sub(1);
                    }
                    if let Heard::Answer { error: Some(error), .. } = heard {
                        errors.of(0).record(Duration::ZERO, Some(error));
                    }
                })?;
            }
            () = flight.may_send(plan, number), if unanswered < plan.in_flight => loop {
                flight.sent(number);
                link.request(&mut protocol);
                (number, unanswered) = (number + 1, unanswered + 1);
                // What else may leave now leaves with it.
                let may = unanswered < plan.in_flight && flight.is_due(plan, number);
                match flight.free.try_acquire() {
                    Ok(permit) if may => permit.forget(),
                    _ => break,
                }
            },
        }
        link.flush().await?;
    }
}
