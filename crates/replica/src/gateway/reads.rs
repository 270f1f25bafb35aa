//! Linearizable reads on a gateway. Each read is answered from a state that includes everything that was in the log
//! when the read arrived.
//!
//! One read point request to the log store serves all waiting reads. A request is also sent periodically without
//! reads, to confirm that the gateway is up to date.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_shared::time::Instant;

use crate::consensus::ids::{Position, ReadId};

#[derive(Clone, Debug)]
pub(super) struct Reads {
    /// Reads that no read point request covers yet, each with its deadline.
    waiting: Vec<(ReadId, Instant)>,
    /// The read point request in flight.
    asked: Option<Question>,
    /// Answered read point requests, each waiting until its position is applied.
    known: VecDeque<(Position, Question)>,
    last: u64,
    /// The latest time at which the state is known to have been current.
    heard: Instant,
}

#[derive(Clone, Debug)]
struct Question {
    at: Instant,
    reads: Vec<(ReadId, Instant)>,
}

impl Reads {
    pub(super) fn new(now: Instant) -> Self {
        let (waiting, known) = Default::default();
        Self { waiting, asked: None, known, last: 0, heard: now }
    }

    pub(super) fn push(&mut self, read: ReadId, until: Instant) {
        self.waiting.push((read, until));
    }

    /// Starts a read point request and returns its ticket, if one is due and none is in flight.
    pub(super) fn poll(&mut self, now: Instant) -> Option<u64> {
        let is_due = !self.waiting.is_empty() || now >= self.heard + EVERY || self.last == 0;
        // Also limit the answered requests that wait for their position, or they would pile up.
        if !is_due || self.asked.is_some() || self.known.len() >= MOST_KNOWN {
            return None;
        }
        self.last += 1;
        self.asked = Some(Question { at: now, reads: std::mem::take(&mut self.waiting) });
        Some(self.last)
    }

    /// Records other evidence that the state was current at `until`.
    pub(super) fn hear(&mut self, until: Instant) {
        self.heard = self.heard.max(until);
    }

    /// Handles the log store's response to a read point request.
    pub(super) fn answered(&mut self, ticket: u64, point: Position) {
        if ticket == self.last
            && let Some(question) = self.asked.take()
        {
            self.known.push_back((point, question));
        }
    }

    /// Removes and returns the reads that a state at `position` can answer.
    pub(super) fn release(&mut self, position: Position) -> Vec<ReadId> {
        let mut released = Vec::new();
        while let Some((_, question)) = self.known.pop_front_if(|(point, _)| *point <= position) {
            self.heard = self.heard.max(question.at);
            released.extend(question.reads.into_iter().map(|(read, _)| read));
        }
        released
    }

    /// Removes and returns the reads whose deadline has passed.
    pub(super) fn end_waiting(&mut self, now: Instant) -> Vec<ReadId> {
        let of_questions = self.known.iter_mut().map(|(_, question)| question);
        let of_questions = of_questions.chain(&mut self.asked).map(|question| &mut question.reads);
        let over = |(_, until): &mut (ReadId, Instant)| *until <= now;
        let over = of_questions.chain([&mut self.waiting]).flat_map(|it| it.extract_if(.., over));
        over.map(|(read, _)| read).collect()
    }

    /// The latest time at which the state is known to have been current.
    pub(super) const fn heard(&self) -> Instant {
        self.heard
    }
}

/// How often a read point is requested when there are no reads.
pub(super) const EVERY: Duration = Duration::from_millis(500);
/// The maximum number of answered read point requests that wait for their position to be applied.
const MOST_KNOWN: usize = 64;
