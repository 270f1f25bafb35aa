//! Erases discarded messages from the gateways' data directories and from the store (G17).
//!
//! 1. The coordinator replaces the store's snapshot.
//! 2. It appends a marker, [`Command::Begin`], which changes nothing. Every gateway saves its state and reports that.
//! 3. It trims the log through the marker. In etcd, this compaction also drops the snapshot deleted in step 1.

use super::Gateway;
use super::entry::Step;
use super::queue::Waiter;
use crate::command::Command;
use crate::consensus::ids::Position;
use crate::erasure::Deadline;

/// The coordinator's progress. A new coordinator starts over.
#[derive(Clone, Debug, Default)]
pub(super) struct Erasure {
    pub(super) deadline: Deadline,
    /// Step 1 is pending.
    pub(super) wants_snapshot: bool,
    /// The position of the newest marker.
    pub(super) marker: Position,
}

impl Gateway {
    /// Whether the driver must save the state at once, and report it with [`Input::Kept`](super::Input::Kept).
    #[must_use]
    pub fn must_save(&self) -> bool {
        self.saved_position < self.save_point
    }

    /// Starts an erasure if one is due.
    pub(super) fn start_erasure(&mut self) {
        let erasure = &mut self.coordinator.erasure;
        // A running snapshot may predate the messages that armed the deadline.
        if !erasure.wants_snapshot && erasure.deadline.due().is_some_and(|due| due <= self.now) {
            erasure.deadline.clear();
            erasure.wants_snapshot = true;
        }
    }

    /// Continues after step 1. The marker is lost only with this gateway's lease, and so with its role.
    pub(super) fn append_marker(&mut self) {
        if std::mem::take(&mut self.coordinator.erasure.wants_snapshot) {
            self.queue.push(Step::Command(Command::Begin), Waiter::None);
        }
    }

    /// Notes a command of the batch at position `at` before it is applied.
    pub(super) fn observe(&mut self, at: Position, command: &Command) {
        if *command == Command::Begin {
            (self.save_point, self.coordinator.erasure.marker) = (at, at);
        } else if self.coordinator.is_active() {
            self.coordinator.erasure.deadline.observe(self.now, &self.state.directory, command);
        }
    }
}
