//! The coordinator role: one gateway expires sessions that have no connection, writes its own
//! settings to the log for all gateways to use, and decides how far the log is trimmed.
//!
//! The coordinator is the longest-standing gateway in the cluster, unless that one has given up the
//! role for lack of archive storage. It is harmless if two gateways act as coordinator at once, or
//! if one acts on an outdated state, because their actions take effect only through the log. Each
//! expiry also names the session and its last known connection, so an outdated expiry is ignored.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::entry::Step;
use super::erasure::Erasure;
use super::queue::Waiter;
use super::{Gateway, Output};
use crate::command::Command;
use crate::consensus::ids::{Index, Position};
use crate::directory::OverdueScan;
use crate::erasure::Deadline;

/// The coordinator's state. It is unused on other gateways.
#[derive(Clone, Debug, Default)]
pub(super) struct Coordinator {
    is_active: bool,
    /// When settings, retention and trimming are next checked.
    next_maintenance: Instant,
    /// The earliest time at which the next step of a large message eviction may be queued.
    next_trim: Instant,
    overdue: OverdueScan,
    /// The log position up to which the coordinator last requested that the log be trimmed.
    trimmed: Position,
    /// The next planned log trim: the log position to trim to, the time since which no gateway has
    /// needed earlier entries, and the total log bytes read at that time.
    to_trim: (Position, Instant, u64),
    pub(super) erasure: Erasure,
}

impl Coordinator {
    pub(super) const fn is_active(&self) -> bool {
        self.is_active
    }

    /// Starts or stops acting as coordinator.
    pub(super) fn set_active(&mut self, is_active: bool, bytes_read: u64) {
        let to_trim = (Position::default(), Instant::default(), bytes_read);
        *self = Self { is_active, trimmed: self.trimmed, to_trim, ..Self::default() };
    }
}

impl Gateway {
    /// Whether the log has made this gateway the coordinator since its last check.
    pub(super) fn is_coordination_due(&self) -> bool {
        self.is_coordinator() && !self.coordinator.is_active
    }

    fn is_coordinator(&self) -> bool {
        self.is_served()
            && self.state.coordinator().is_some_and(|(_, member)| Some(member.joined) == self.me)
    }

    /// Runs the expiry timers, and the coordinator's due tasks if this gateway has that role.
    pub(super) fn coordinate(&mut self) {
        let is_coordinator = self.is_coordinator();
        if is_coordinator != self.coordinator.is_active {
            self.coordinator.set_active(is_coordinator, self.bytes_read);
            self.coordinator.erasure.deadline = Deadline::new(self.config.erase_within);
            // The previous coordinator may not have finished erasing discarded messages from disk.
            if self.state.directory.applied() > Index(0) {
                self.coordinator.erasure.deadline.arm_soon(self.now);
            }
        }

        self.expire_sessions();
        if !is_coordinator {
            return;
        }

        if self.now >= self.coordinator.next_maintenance {
            self.coordinator.next_maintenance = self.now + MAINTENANCE_INTERVAL;
            self.start_erasure();
            self.maintain();
        } else if self.now >= self.coordinator.next_trim && !self.queue.is_half_full() {
            let now_ms = self.clock.expiry_ms().unwrap_or(0);
            if self.state.directory.database().is_trim_behind(now_ms) {
                self.coordinator.next_trim = self.now + TRIM_INTERVAL;
                self.queue_command(Command::Trim(now_ms));
            }
        }
    }

    /// Queues the commands that are due to switch the log's format, to replicate this gateway's
    /// settings and to remove expired data. Also requests the deletion of old log entries (a trim)
    /// if that is due.
    fn maintain(&mut self) {
        let directory = &self.state.directory;
        let format = self.allowed_format();
        let (grace, bounds) = (self.config.grace, self.config.bounds);
        let due = [
            (directory.format() < format).then_some(Command::Format(format)),
            (directory.grace() != grace).then_some(Command::Grace(grace)),
            (directory.bounds() != bounds).then_some(Command::Bounds(bounds)),
        ];
        let expiry_ms = self.clock.expiry_ms();
        let overdue = self.coordinator.overdue.poll(self.now, directory.database(), expiry_ms);
        let housekeeping = directory.housekeeping(self.config.messages, expiry_ms).chain(overdue);
        due.into_iter().flatten().for_each(|command| self.queue_command(command));
        self.queue_rules();
        housekeeping.for_each(|command| self.queue_command(command));
        let (position, since, bytes_read) = self.coordinator.to_trim;
        let is_long = self.bytes_read - bytes_read >= self.config.trimmed_after_bytes;
        if self.now.since(since) < self.config.trimmed_after && !is_long {
            return;
        }
        // Once the log is large, trim it without waiting for gateways that have never reported
        // saving their state. They may never obtain a snapshot, and must not cause the log to fill
        // up.
        let kept = self.state.gateways.values().map(|member| member.saved_position);
        let needed = kept.filter(|kept| kept.0 > 0 || !is_long).min();
        let is_erasing = self.coordinator.trimmed < self.coordinator.erasure.marker;
        let few = if is_long || is_erasing { 1 } else { super::REPORT_SAVED_EVERY };
        if position.0 >= self.coordinator.trimmed.0.saturating_add(few) {
            self.coordinator.trimmed = position;
            self.outputs.push_back(Output::Trim(position));
        }
        self.coordinator.to_trim = (needed.unwrap_or_default(), self.now, self.bytes_read);
    }

    pub(super) fn queue_command(&mut self, command: Command) {
        self.queue.push(Step::Command(command), Waiter::None);
    }
}

/// How often the coordinator checks settings, retention and trimming.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between the steps of a large message eviction.
const TRIM_INTERVAL: Duration = Duration::from_millis(50);
