//! Leadership transfer (R24), for a leader that is shutting down or being drained.

use std::collections::BTreeSet;
use std::time::Duration;

use super::io::StopReason;
use super::message::Message;
use super::timers::Timer;
use super::{Consensus, Role};

/// How long a leader waits for a successor.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

impl Consensus {
    /// Starts shutting down. A leader first transfers its leadership.
    pub(super) fn handle_shutdown(&mut self) {
        self.timers.stop(Timer::CancelHandOver);
        if !self.seek_successor(Timer::Leave) {
            self.stop(StopReason::Shutdown);
        }
    }

    /// Transfers leadership if this server leads, without shutting down. If no server takes over in time, it keeps
    /// leading.
    pub(super) fn handle_hand_over(&mut self) {
        if !self.timers.is_set(Timer::Leave) {
            self.seek_successor(Timer::CancelHandOver);
        }
    }

    /// Starts a leadership transfer, which is abandoned when `timer` fires. Returns `false` if this server is not
    /// the leader or is the only member.
    fn seek_successor(&mut self, timer: Timer) -> bool {
        match &mut self.role {
            Role::Leader(leader) if self.config.members.count() > 1 => {
                leader.leaving = true;
                self.timers.set(timer, self.now + HAND_OVER_TIMEOUT);
                self.hand_over();
                true
            }
            _ => false,
        }
    }

    /// Whether this server is a leader that is transferring its leadership.
    #[must_use]
    pub const fn is_handing_over(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.leaving)
    }

    /// During a leadership transfer, asks the successor to take over once it has persisted the whole log. The
    /// successor is the connected voter that comes next in the round-robin order of leaders.
    pub(super) fn hand_over(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        if !leader.leaving {
            return;
        }
        let live = leader.followers.keys().filter(|node| self.counts_now(**node)).copied();
        let live: BTreeSet<_> = live.collect();
        let Some(epoch) = self.config.members.next_epoch(self.stored.promised, &live) else {
            return;
        };
        let successor = self.config.members.leader(epoch);
        let acked = leader.followers.get(&successor).and_then(|follower| follower.acked);
        if acked.is_some_and(|(_, durable)| durable >= self.stored.log.last()) {
            self.send(successor, Message::Elect { epoch });
        }
    }

    /// Resumes leading after no successor took over in time.
    pub(super) fn cancel_hand_over(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.leaving = false;
        }
    }

    /// Completes a pending shutdown, because another server has become the leader.
    pub(super) fn leave_if_replaced(&mut self) {
        if self.timers.is_set(Timer::Leave) {
            self.stop(StopReason::Shutdown);
        }
    }
}
