//! Keeps a message with a wrong timestamp from affecting the expiry of others.
//!
//! A message that is dated too early expires only after the messages that precede it in its
//! timeline (its room's public messages, or its direct ones).
//!
//! A message that is dated too late stays at the front of its retention queue, from which messages
//! expire in order and which other rooms share. It keeps the messages behind it from expiring, so
//! the leader scans for expired messages that are stuck in this way. An index by time would find
//! them too, but would cost memory and time for every message.

use std::sync::Arc;
use std::time::Duration;

use rollcall_shared::id::Revision;
use rollcall_shared::time::Instant;
use serde::{Deserialize, Serialize};

use super::retention::TRIMMED_AT_ONCE;
use super::{Messages, StoredMessage};
use crate::Database;
use crate::command::Command;

/// The messages that [`Command::TrimAfter`] examines. The field order is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Overdue {
    after: Revision,
    /// Only messages that had expired by this time are evicted. It is in Unix milliseconds.
    by_ms: u64,
}

/// The leader's or coordinator's search for expired messages that [`Command::Trim`] does not evict,
/// because an unexpired message with a wrong timestamp is queued before them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OverdueScan {
    after: Revision,
    due: Instant,
}

impl OverdueScan {
    /// When the scan for expired messages that are stuck behind a wrongly dated one should
    /// continue. Returns `None` if the log has no room rules or fewer than two messages are
    /// retained.
    pub(crate) fn due(&self, database: &Database) -> Option<Instant> {
        let messages = database.messages();
        (messages.is_fair && messages.len() > 1).then_some(self.due)
    }

    /// Examines the next portion of the retained messages, if the scan is due. If some have expired
    /// but are stuck behind a wrongly dated message, returns the log command that evicts them.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        database: &Database,
        expiry_ms: Option<u64>,
    ) -> Option<Command> {
        let expiry_ms = expiry_ms?;
        if now < self.due(database)? || database.is_trim_behind(expiry_ms) {
            return None;
        }
        let messages = database.messages();
        let overdue = Overdue { after: self.after, by_ms: expiry_ms.saturating_sub(MARGIN_MS) };
        *self = match messages.portion(overdue).nth(TRIMMED_AT_ONCE - 1) {
            Some(last) => Self { after: last.message.revision, due: now },
            None => Self { after: Revision(0), due: now + PAUSE },
        };
        let is_found =
            messages.portion(overdue).any(|stored| messages.is_evictable(stored, overdue.by_ms));
        is_found.then_some(Command::TrimAfter(overdue))
    }
}

impl Messages {
    /// Applies [`Command::TrimAfter`].
    pub(crate) fn trim_after(&mut self, overdue: Overdue) {
        if !self.is_fair || self.is_applying_rules() {
            return;
        }
        for stored in self.portion(overdue).cloned().collect::<Vec<_>>() {
            if self.is_evictable(&stored, overdue.by_ms) {
                self.evict(stored.message.revision);
            }
        }
    }

    /// Whether all archived messages in this message's timeline (its room's public messages, or its
    /// direct ones) were stored before `time_ms`.
    ///
    /// Evicting the message would also evict them, so they must have expired too.
    pub(super) fn is_archive_before(&self, stored: &StoredMessage, time_ms: u64) -> bool {
        !self.has_stubs()
            || self
                .segments(&stored.history_key())
                .iter()
                .rev()
                .all(|stub| stub.spans[stored.timeline()].items == 0 || stub.latest_ms < time_ms)
    }

    fn portion(&self, overdue: Overdue) -> impl Iterator<Item = &Arc<StoredMessage>> {
        self.after(overdue.after).take(TRIMMED_AT_ONCE)
    }

    /// Whether a message can be evicted for its age: it has expired, it is the oldest in memory
    /// among its room's public or direct messages, and the archived ones before it have expired
    /// too.
    fn is_evictable(&self, stored: &StoredMessage, now_ms: u64) -> bool {
        let age_ms = self.rules.of_history(&stored.history_key()).message_age_ms;
        let before_ms = now_ms.saturating_sub(age_ms);
        stored.stored_at_ms() < before_ms
            && self.oldest_beside(stored) == stored.message.revision
            && self.is_archive_before(stored, before_ms)
    }
}

/// How long after a message's expiry the scan for stuck messages still ignores it, in milliseconds.
/// Normally [`Command::Trim`] evicts the message within this time.
const MARGIN_MS: u64 = 5000;
/// The pause between two scans of all messages.
const PAUSE: Duration = Duration::from_secs(30);
