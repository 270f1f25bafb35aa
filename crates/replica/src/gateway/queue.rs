//! What a gateway wants of the log: steps that wait for the next batch, and batches that were given to the log and have
//! not come back from it. Each step knows who waits for it.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_shared::id::RequestId;
use rollcall_shared::time::Instant;

use super::KEPT_EVERY;
use super::entry::{Batch, Head, Step};
use crate::command::CallId;
use crate::consensus::ids::Position;
use crate::{Format, LinkId};

/// Who waits for a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Waiter {
    /// Nobody, or nobody any more.
    #[default]
    Nobody,
    /// A link, for its session.
    Session(LinkId),
    /// Whoever asked for a write, until then.
    Write(LinkId, RequestId, Instant),
    /// A call of this gateway.
    Call(CallId),
}

/// One gateway's steps on their way.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<(Step, Waiter)>,
    /// Batches that the log may have, by their numbers.
    given: VecDeque<(u64, Vec<Waiter>)>,
    last: u64,
    /// For how long this gateway has run since it gave the log the last one, if the log has yet to say that it has it.
    busy_for: Option<Duration>,
    /// Up to there this gateway has said that it has kept the state.
    told: Position,
}

impl Queue {
    pub(super) fn push(&mut self, step: Step, waiter: Waiter) {
        self.waiting.push_back((step, waiter));
    }

    pub(super) fn retain_calls(&mut self, keep: impl Fn(CallId) -> bool) {
        self.waiting.retain(|(_, waiter)| !matches!(waiter, Waiter::Call(id) if !keep(*id)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.given.is_empty()
    }

    /// The saved position that this gateway reported last.
    pub(super) const fn reported(&self) -> Position {
        self.told
    }

    /// Whether so much waits that clients must ask elsewhere.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= MOST_WAITING
    }

    /// Whether what the keeper wants has to wait, so that there is room for clients.
    pub(super) fn is_half_full(&self) -> bool {
        self.waiting.len() >= MOST_WAITING / 2
    }

    /// The next batch and its number, if something waits or much more is kept than was said, and the log has the one before.
    /// If a trim is urgent, any newly saved position is reported.
    pub(super) fn poll(
        &mut self,
        format: Format,
        gateway: Position,
        kept: Position,
        is_urgent: bool,
    ) -> Option<(u64, Vec<u8>)> {
        let few = if is_urgent { 1 } else { KEPT_EVERY };
        let is_due = kept.0 >= self.told.0.saturating_add(few);
        if self.busy_for.is_some() || self.waiting.is_empty() && !is_due {
            return None;
        }
        self.last += 1;
        (self.busy_for, self.told) = (Some(Duration::ZERO), kept);
        let head = Head { gateway, number: self.last, kept };
        let steps = self.waiting.iter().map(|(step, _)| step);
        let (bytes, count) = Batch::encode(format, &head, steps, BATCH_BYTES);
        let waiters = self.waiting.drain(..count).map(|(_, waiter)| waiter).collect();
        self.given.push_back((self.last, waiters));
        Some((self.last, bytes))
    }

    /// The log has a batch: the next one may follow.
    pub(super) fn appended(&mut self, number: u64) {
        if number == self.last {
            self.busy_for = None;
        }
    }

    /// This gateway has run for so long since it was asked last. For how long the log has not taken a batch.
    pub(super) fn has_waited(&mut self, ran: Duration) -> Duration {
        self.busy_for.as_mut().map_or(Duration::ZERO, |busy_for| {
            *busy_for += ran;
            *busy_for
        })
    }

    /// A batch has come back from the log: who waits for its steps, in their order.
    pub(super) fn came_back(&mut self, number: u64) -> Vec<Waiter> {
        // In the log it is, whether that was answered or not.
        self.appended(number);
        let first = self.given.pop_front_if(|(first, _)| *first == number);
        first.map(|(_, waiters)| waiters).unwrap_or_default()
    }

    /// Those who have waited too long for a write: first those whose write the log does not have and will not get, then
    /// those of whose write nothing is known.
    pub(super) fn end_waiting(&mut self, now: Instant) -> [Vec<(LinkId, RequestId)>; 2] {
        self.take(|due| due <= now)
    }

    /// What this gateway wanted counts for nothing, as it is counted as gone: nobody waits any more, and what was given to
    /// the log was not and will not be applied.
    pub(super) fn begin_anew(&mut self) -> Vec<(LinkId, RequestId)> {
        let waiting = self.take(|_| true).concat();
        // Later numbers than before: the log may yet answer what it was given.
        *self = Self { last: self.last, ..Self::default() };
        waiting
    }

    /// A state took the place of the one before in which these batches are: who waited for their steps.
    pub(super) fn passed_over(&mut self, through: u64) -> Vec<Waiter> {
        let mut waiting = Vec::new();
        while let Some((number, waiters)) = self.given.pop_front_if(|(first, _)| *first <= through)
        {
            self.appended(number);
            waiting.extend(waiters);
        }
        waiting
    }

    fn take(&mut self, is_over: impl Fn(Instant) -> bool) -> [Vec<(LinkId, RequestId)>; 2] {
        let (mut not_done, mut unknown) = (Vec::new(), Vec::new());
        self.waiting.retain(|(_, waiter)| match waiter {
            Waiter::Write(link, request, due) if is_over(*due) => {
                not_done.push((*link, *request));
                false
            }
            _ => true,
        });
        for waiter in self.given.iter_mut().flat_map(|(_, waiters)| waiters) {
            if let Waiter::Write(link, request, due) = *waiter
                && is_over(due)
            {
                unknown.push((link, request));
                *waiter = Waiter::Nobody;
            }
        }
        [not_done, unknown]
    }
}

/// The most steps that wait.
const MOST_WAITING: usize = 65_536;
/// The most bytes of a batch: what an etcd takes unless told otherwise, with some room.
const BATCH_BYTES: usize = 1 << 20;
