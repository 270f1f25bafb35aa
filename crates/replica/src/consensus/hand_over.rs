//! A leader that is to go lets another server lead first (R24): because its own shuts down, or is emptied before
//! that.

use std::collections::BTreeSet;
use std::time::Duration;

use super::io::StopReason;
use super::message::Message;
use super::timers::Timer;
use super::{Consensus, Role};

/// How long it seeks one.
const LEAVE: Duration = Duration::from_secs(1);

impl Consensus {
    /// Begins to shut down: a leader hands over first.
    pub(super) fn handle_shutdown(&mut self) {
        self.timers.stop(Timer::Stay);
        if !self.seek_successor(Timer::Leave) {
            self.stop(StopReason::Shutdown);
        }
    }

    /// Lets another server lead, if this one does. It stays, as a follower; or as the leader, if nobody takes over
    /// in time.
    pub(super) fn handle_hand_over(&mut self) {
        if !self.timers.is_set(Timer::Leave) {
            self.seek_successor(Timer::Stay);
        }
    }

    /// Seeks a successor until this timer ends. Whether there can be one.
    fn seek_successor(&mut self, timer: Timer) -> bool {
        match &mut self.role {
            Role::Leader(leader) if self.config.members.count() > 1 => {
                leader.leaving = true;
                self.timers.set(timer, self.now + LEAVE);
                self.hand_over();
                true
            }
            _ => false,
        }
    }

    /// Whether this server leads and seeks a successor.
    #[must_use]
    pub const fn is_handing_over(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.leaving)
    }

    /// Asks the next server in turn that is there to take over, once it has the whole log.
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
        let heir = self.config.members.leader(epoch);
        let acked = leader.followers.get(&heir).and_then(|follower| follower.acked);
        if acked.is_some_and(|(_, durable)| durable >= self.stored.log.last()) {
            self.send(heir, Message::Elect { epoch });
        }
    }

    /// Nobody took over in time: this server leads on.
    pub(super) fn lead_on(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.leaving = false;
        }
    }

    /// A server that shuts down ends when another one leads.
    pub(super) fn leave_if_replaced(&mut self) {
        if self.timers.is_set(Timer::Leave) {
            self.stop(StopReason::Shutdown);
        }
    }
}
