//! The unread events of a watch, with the reader's cursor and a count of gaps.
//!
//! The cursor follows the application, not the network: resuming from it never skips an unread event.

use std::collections::VecDeque;

use super::{Baseline, ChangeBuffer, Cursor, WatchEvent};
use crate::id::Revision;

/// The events of a subscription that the application has not read yet.
#[derive(Clone, Debug)]
pub struct WatchQueue {
    /// Events between `since` and the first snapshot. They are never merged; the server's retention bounds them.
    replay: VecDeque<WatchEvent>,
    replay_until: Option<Revision>,
    live: ChangeBuffer,
    /// Whether `live` has dropped events since it was last empty.
    overflowed: bool,
    cursor: Cursor,
    /// After missed events: the new snapshot's cursor, and how many of the events that lead to it are still to be
    /// queued.
    target: Option<(Cursor, usize)>,
    resumed: bool,
    gaps: u32,
}

impl WatchQueue {
    /// A queue that merges live events beyond `capacity`, as [`ChangeBuffer`] does.
    #[must_use]
    pub fn new(capacity: usize, baseline: Baseline) -> Self {
        let Baseline { snapshot, since, gap } = baseline;
        let mut queue = Self {
            replay: VecDeque::new(),
            replay_until: since.is_some().then_some(snapshot.revision),
            live: ChangeBuffer::new(capacity),
            overflowed: false,
            resumed: since.is_some(),
            gaps: u32::from(gap.is_some()),
            target: gap.map(|events| (snapshot.clone(), events)),
            cursor: since.unwrap_or(snapshot),
        };
        queue.settle();
        queue
    }

    /// Records the gap of an [`Event::Resync`](super::Event::Resync).
    pub fn resync(&mut self, baseline: Baseline) {
        self.gaps = self.gaps.saturating_add(1);
        self.replay_until = None;
        self.target = Some((baseline.snapshot, baseline.gap.unwrap_or(0)));
        self.settle();
    }

    /// Appends an event.
    pub fn push(&mut self, event: WatchEvent) {
        if let Some((_, expected)) = &mut self.target {
            *expected = expected.saturating_sub(1);
        }
        if Some(event.revision()) <= self.replay_until {
            return self.replay.push_back(event);
        }
        self.overflowed &= !self.live.is_empty();
        if self.live.push(event) && !self.overflowed {
            self.overflowed = true;
            self.gaps = self.gaps.saturating_add(1);
        }
    }

    /// Takes the oldest event and moves the cursor past it.
    pub fn pop(&mut self) -> Option<WatchEvent> {
        let next = self.replay.pop_front().or_else(|| self.live.pop())?;
        let revision = next.revision();
        if let Some((snapshot, _)) = self.target.take_if(|(it, _)| it.revision < revision) {
            self.cursor = snapshot;
        }
        // The differences between two snapshots are not in revision order. Messages always are.
        if !next.is_history() && (self.target.is_none() || next.presence().is_none()) {
            self.cursor.revision = revision;
        }
        self.settle();
        Some(next)
    }

    /// The number of unread events.
    #[must_use]
    pub fn len(&self) -> usize {
        self.replay.len() + self.live.len()
    }

    /// Whether every event has been read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the next event is older than the first snapshot, which already reflects it.
    #[must_use]
    pub fn is_replaying(&self) -> bool {
        !self.replay.is_empty()
    }

    /// The position after the last event read.
    #[must_use]
    pub const fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Whether no event after `since` is missing; `None` without `since`.
    #[must_use]
    pub fn recovered(&self) -> Option<bool> {
        self.resumed.then_some(self.gaps == 0)
    }

    /// How often events were missed: by a failed resume, a resync or an overflow.
    #[must_use]
    pub const fn gaps(&self) -> u32 {
        self.gaps
    }

    /// Moves the cursor to the snapshot once all events that lead to it have been read.
    fn settle(&mut self) {
        if self.is_empty()
            && let Some((snapshot, _)) = self.target.take_if(|(_, expected)| *expected == 0)
        {
            self.cursor = snapshot;
        }
    }
}
