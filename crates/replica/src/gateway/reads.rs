//! Reads of a gateway's clients: each is answered from a state that has all that the log had when it was asked.
//!
//! The log is asked how far that is, once for all reads that wait. It is asked now and then in any case: that is how a
//! gateway knows that it is up to date.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_shared::time::Instant;

use crate::consensus::ids::{Position, ReadId};

#[derive(Clone, Debug)]
pub(super) struct Reads {
    /// Not asked for yet, each with the time until which it waits.
    waiting: Vec<(ReadId, Instant)>,
    /// The question that is not answered.
    asked: Option<Question>,
    /// Those that are answered, and wait until so much is applied.
    known: VecDeque<(Position, Question)>,
    last: u64,
    /// Until when this state was the newest.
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

    /// The number of a question to the log, if one is due and none is on its way.
    pub(super) fn poll(&mut self, now: Instant) -> Option<u64> {
        let is_due = !self.waiting.is_empty() || now >= self.heard + EVERY || self.last == 0;
        // What the last one brings is waited for too: else they would pile up.
        if !is_due || self.asked.is_some() || self.known.len() >= MOST_KNOWN {
            return None;
        }
        self.last += 1;
        self.asked = Some(Question { at: now, reads: std::mem::take(&mut self.waiting) });
        Some(self.last)
    }

    /// Something else proves that the state was the newest until then.
    pub(super) fn hear(&mut self, until: Instant) {
        self.heard = self.heard.max(until);
    }

    /// The log has said how far it is.
    pub(super) fn answered(&mut self, ticket: u64, point: Position) {
        if ticket == self.last
            && let Some(question) = self.asked.take()
        {
            self.known.push_back((point, question));
        }
    }

    /// The reads that this state answers.
    pub(super) fn release(&mut self, position: Position) -> Vec<ReadId> {
        let mut released = Vec::new();
        while let Some((_, question)) = self.known.pop_front_if(|(point, _)| *point <= position) {
            self.heard = self.heard.max(question.at);
            released.extend(question.reads.into_iter().map(|(read, _)| read));
        }
        released
    }

    /// Those that have waited too long.
    pub(super) fn end_waiting(&mut self, now: Instant) -> Vec<ReadId> {
        let of_questions = self.known.iter_mut().map(|(_, question)| question);
        let of_questions = of_questions.chain(&mut self.asked).map(|question| &mut question.reads);
        let over = |(_, until): &mut (ReadId, Instant)| *until <= now;
        let over = of_questions.chain([&mut self.waiting]).flat_map(|it| it.extract_if(.., over));
        over.map(|(read, _)| read).collect()
    }

    /// Since when nothing proves that this state is the newest.
    pub(super) const fn heard(&self) -> Instant {
        self.heard
    }
}

/// How often the log is asked where nobody reads.
pub(super) const EVERY: Duration = Duration::from_millis(500);
/// The most questions whose answers wait for the state.
const MOST_KNOWN: usize = 64;
