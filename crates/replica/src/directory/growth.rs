//! Helpers for the memory guard, which keeps a server within its memory limit.
//!
//! They estimate the memory that a write would add and that restoring a backup needs, recognize
//! retries, and free ended sessions or a whole state.
//!
//! Unlike the limit checks in the module `admission`, this code decides no log entry's result, so a
//! release may change it. Its estimates do affect at which log indexes servers take snapshots. If
//! two releases estimate differently, a snapshot transfer between them may therefore start again
//! instead of resuming (R11).

use rollcall_shared::id::{ClientId, RequestId, Revision, RoomName};

use super::keys::Key;
use super::session::Lookup;
use super::snapshot::ITEM_BYTES;
use super::timeline::Timeline;
use super::{Database, Directory, ERASURE, StoredMessage};
use crate::command::{Call, EndedSession, Forgotten, Idempotency, Mutation, Publication, batches};
use crate::operation::Operation;
use crate::webhooks::Backlog;

impl Directory {
    /// Whether the log would answer this request of a session as a retry, without applying it.
    #[must_use]
    pub fn knows_request(&self, client: &ClientId, request: RequestId) -> bool {
        let session = self.sessions.get(client);
        session.is_some_and(|session| !matches!(session.results.lookup(request), Lookup::New))
    }

    /// Whether this idempotency key has a stored result.
    #[must_use]
    pub fn knows_key(&self, key: &Idempotency) -> bool {
        self.keys.records.contains_key(&Key { subject: key.subject.clone(), key: key.key.clone() })
    }

    /// The calls that free memory by dropping the oldest ended sessions, until the remaining ones
    /// take at most `spared_bytes`.
    ///
    /// Their stored write results are lost, as when an ended session is evicted (R35). A returning
    /// client then cannot learn whether its unanswered writes were applied.
    #[must_use]
    pub fn forget_oldest_sessions(&self, spared_bytes: usize) -> Vec<Call> {
        if self.format() < ERASURE {
            return Vec::new();
        }

        let mut excess = self.ended_bytes().saturating_sub(spared_bytes);
        let oldest = self.ended.iter().map_while(|(_, client)| {
            let session = self.sessions.get(client).filter(|_| excess > 0)?;
            excess = excess.saturating_sub(SESSION_BYTES + session.results.len() * RESULT_BYTES);
            Some(EndedSession { client: client.clone(), generation: session.generation })
        });
        let forget = |sessions| Call::ForgetSessions(Forgotten { sessions, subject: None });
        batches(oldest.take(FORGOTTEN_AT_ONCE)).into_iter().map(forget).collect()
    }

    /// Drops the ended sessions of a restored backup. They are kept only to answer retries, and no
    /// client retries a write against another cluster incarnation.
    pub fn drop_ended_sessions(&mut self) {
        while let Some(oldest) = self.ended.get_min().cloned() {
            self.remove_ended(&oldest);
        }
    }

    /// The size of the data that commands can delete in bulk: messages, state entries, webhook
    /// events and ended sessions. Deleted data stays in memory while an earlier snapshot still
    /// shares it.
    #[must_use]
    pub fn deletable_bytes(&self) -> usize {
        self.database.stored_bytes() + self.database.webhooks.bytes() + self.ended_bytes()
    }

    fn ended_bytes(&self) -> usize {
        self.ended.len() * SESSION_BYTES + self.ended_results * RESULT_BYTES
    }

    /// Frees the state's data to make room for a snapshot that this server is receiving (R11a). It
    /// keeps only what the server needs to vote, and to authorize and forward writes.
    pub(crate) fn free_data(&mut self) {
        let old = &self.database;
        let mut database = Database::new(old.revision());
        database.format = old.format;
        database.purpose = old.purpose;
        database.reserved = old.reserved.clone();
        database.revocations = old.revocations.clone();
        // The webhook endpoints are kept, because they decide whether a transient message may
        // bypass the log.
        database.webhooks = old.webhooks.clone();

        let bounds = old.messages().bounds();
        let retention = old.messages().retention();
        database
            .change_messages(|messages| messages.restore_head(bounds, Revision(0), 0, retention));

        let Self { first, bounds, applied, earlier_entries, grace, .. } = *self;
        let members = self.members.take();
        let is_loading = self.loading.is_some();
        *self =
            Self { database, members, applied, earlier_entries, grace, ..Self::new(first, bounds) };
        self.loading = is_loading.then(Box::default);
    }
}

impl Operation<'_> {
    /// Whether the operation stores new data, even if it replaces or evicts as much.
    ///
    /// While a clone of the state exists, as during a backup, the replaced data stays in memory.
    /// Such a write then still increases the memory in use.
    #[must_use]
    pub fn stores_data(self) -> bool {
        let Self::Commit { commit, .. } = self else {
            return self.is_stored() && self.payload_bytes() > 0;
        };
        let only_deletes = commit.changes.iter().all(|(_, change)| *change == Mutation::Delete);
        !only_deletes || !commit.messages.is_empty()
    }
}

impl Database {
    /// The size of the state entries and messages in memory, as their budgets count it.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.state().bytes() + self.messages().bytes()
    }

    /// The extra memory needed to restore this state from a backup, which loads it through log
    /// entries (R26).
    ///
    /// Those entries share messages' and values' data with the state, but need a structure of their
    /// own for each item.
    #[must_use]
    pub fn restore_overhead_bytes(&self) -> usize {
        let queued: usize = self.webhooks.iter().map(Backlog::len).sum();
        let items = self.state().len() + self.messages().len() + self.registrations() + queued;

        // The factor 7/4 is a safety margin. The allocator adds up to a quarter to each allocation.
        // Also, although the backup's own copy in memory has been freed, its pages are released
        // only while the state is being rebuilt.
        items * ITEM_BYTES * 7 / 4
    }

    /// By about how much `operation` would raise [`Self::stored_bytes`]. It is 0 for a write that
    /// replaces, deletes or evicts as much as it adds.
    #[must_use]
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn growth(&self, operation: Operation<'_>) -> usize {
        match operation {
            Operation::Commit { commit, .. } => {
                let messages = self.published_growth(&commit.messages);
                messages.saturating_add_signed(self.state().growth(&commit.changes))
            }
            Operation::Publish { messages, .. } => self.published_growth(messages),
            Operation::Send { username, to, data, options, .. } => {
                let timeline = if to.is_some() { Timeline::Direct } else { Timeline::Public };
                let message = Publication {
                    // The recipient's room retains a direct message.
                    username: to.unwrap_or(username).clone(),
                    user: None,
                    data: data.clone(),
                    options: options.clone(),
                };
                self.message_growth(message, timeline)
            }
            Operation::Edit { edit, .. } => {
                let old = self.messages().find(&edit.room, edit.revision);
                let old_bytes = old.map_or(0, |stored| stored.message.data.as_str().len());
                self.history_growth(&edit.room, edit.data.as_str().len().saturating_sub(old_bytes))
            }
            Operation::React { reaction, .. } if reaction.on => {
                let bytes = reaction.key.as_str().len() + reaction.by.as_str().len();
                self.history_growth(&reaction.room, bytes)
            }
            // `Operation::Import` does not carry the size of the imported batch. Every import adds
            // data, so the estimate must not be 0. Use the fixed overhead of one message as a
            // nominal size.
            Operation::Import => StoredMessage::FIXED_BYTES,
            Operation::React { .. }
            | Operation::Connect { .. }
            | Operation::Disconnect { .. }
            | Operation::EndSession { .. }
            | Operation::Close
            | Operation::Sequence
            | Operation::Delete { .. }
            | Operation::DeleteForUser
            | Operation::Revoke
            | Operation::Restrict
            | Operation::SetWebhooks
            | Operation::AckWebhook
            | Operation::SkipWebhook
            | Operation::Reserve
            | Operation::Archive(_)
            | Operation::Erase => 0,
        }
    }

    fn published_growth(&self, messages: &[Publication]) -> usize {
        messages.iter().map(|message| self.message_growth(message.clone(), Timeline::Public)).sum()
    }

    fn message_growth(&self, message: Publication, timeline: Timeline) -> usize {
        let replaces = message.options.last_only;
        let stored = StoredMessage::new(message, Revision(0), 0);
        if stored.transient || !self.messages().can_retain(&stored) {
            return 0;
        }

        let key = stored.history_key();
        let replaced = if replaces { self.messages().resident_bytes(&key, timeline) } else { 0 };
        self.messages().growth(&key, timeline, stored.bytes().saturating_sub(replaced))
    }

    fn history_growth(&self, room: &RoomName, added: usize) -> usize {
        self.messages().growth(room.prefix().as_str(), Timeline::Public, added)
    }
}

/// The measured memory in bytes that an ended session takes. `RESULT_BYTES` is the measured memory
/// of each write result that the session stores.
const SESSION_BYTES: usize = 400;
const RESULT_BYTES: usize = 160;
/// The most ended sessions that are dropped at once to free memory. Listing this many takes a few
/// milliseconds of the caller's thread.
const FORGOTTEN_AT_ONCE: usize = 10_000;
