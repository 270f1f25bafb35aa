//! The calls that erase a user's data. They name messages and sessions, but carry no content.
//!
//! The order of fields is part of the stored format.

use std::collections::BTreeMap;

use rollcall_shared::id::{ClientId, Revision, RoomName, StateKey, Subject, Username};
use serde::{Deserialize, Serialize};

use super::{Call, Generation, Principal};
use crate::archive::{ObjectId, RoomKey};
use crate::directory::timeline::Timeline;
use crate::format::encoded_bytes;
use crate::scan::Filter;
use crate::{Change, Event, StoredMessage};

/// Messages of one room or token subject that [`Call::EraseMessages`] deletes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ErasedMessages {
    /// Identifies the message history that holds the messages: a room's, or that of a token
    /// subject's notifications.
    pub(crate) history: RoomKey,
    /// The archived object from which the erasure read the messages, or `None` if they were in
    /// memory.
    pub(crate) segment: Option<ObjectId>,
    pub(crate) messages: Vec<Envelope>,
}

/// A message without its content. It has enough to delete the message and announce the deletion,
/// even if the message is archived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) revision: Revision,
    pub(crate) bytes: u32,
    pub(crate) sender: Username,
    pub(crate) to: Option<Username>,
    pub(crate) recipients: Vec<Principal>,
}

/// The state of one room that [`Call::EraseState`] deletes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ErasedState {
    /// The room, without its nested rooms.
    pub room: RoomName,
    /// The entries to delete.
    pub entries: ErasedEntries,
    /// The revision at which the erasure began. A delayed call does not delete data that is newer.
    pub began: Revision,
}

/// Which of a room's state entries an erasure ([`ErasedState`]) deletes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ErasedEntries {
    /// All of the room's state entries, archived or not, and the records of earlier imports into
    /// the room. Webhooks get one notice that events are missing (a gap), instead of an event per
    /// entry.
    ///
    /// Nothing is deleted if the room's whole state has already been erased since this erasure
    /// began, so that a delayed call does not delete newer data.
    All,
    /// The entries with these keys, unless they have changed since the erasure began. Archived
    /// state must be loaded first. Webhooks get an event for each deletion.
    Listed(Vec<StateKey>),
}

/// Announces in the replicated log that an erasure has started, and which data it selects.
///
/// An erasure finds data by scanning the current state. That misses the copies that webhook
/// receivers have, and those in each server's history of recent changes. This announcement notifies
/// the receivers, and keeps servers from replaying those changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AnnouncedErasure {
    /// The selected data.
    pub filter: Filter,
    /// Whether the selected state entries are erased too.
    pub has_state: bool,
    /// The revision at which the erasure began.
    pub began: Revision,
}

/// The ended sessions, and optionally one token subject's notification record, that
/// [`Call::ForgetSessions`] drops from the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Forgotten {
    pub(crate) sessions: Vec<EndedSession>,
    /// A token subject whose bookkeeping record for notifications (messages published to that user)
    /// is dropped too, if none of them is left.
    pub(crate) subject: Option<Subject>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct EndedSession {
    pub(crate) client: ClientId,
    pub(crate) generation: Generation,
}

impl Call {
    /// The calls that erase these messages. `segment` is the archived object from which they were
    /// read, or `None` if they were in memory.
    pub fn erase_messages<'a>(
        segment: Option<ObjectId>,
        messages: impl IntoIterator<Item = &'a StoredMessage>,
    ) -> Vec<Self> {
        let mut histories = BTreeMap::<RoomKey, Vec<Envelope>>::new();
        for stored in messages {
            histories.entry(RoomKey::new(&stored.history_key())).or_default().push(stored.into());
        }
        let calls = histories.into_iter().flat_map(|(history, envelopes)| {
            batches(envelopes).into_iter().map(move |messages| {
                Self::EraseMessages(ErasedMessages { history: history.clone(), segment, messages })
            })
        });
        calls.collect()
    }
}

impl AnnouncedErasure {
    /// Whether a past change may carry content that this erasure selects, and so must not be
    /// replayed to a resuming subscription.
    ///
    /// The changed entry or message may no longer exist, so this looks only at the change itself.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(crate) fn covers(&self, change: &Change) -> bool {
        let filter = &self.filter;
        let has_name = |name: &Username| filter.user.is_none() || filter.is_user(name.as_str());
        let is_selected = match &change.event {
            Event::State(event) => {
                self.has_state && filter.has_entry(&event.id.key, event.subject.as_ref())
            }
            Event::Edited(_) => has_name(&change.username),
            Event::Reacted(reaction) => filter.sent_since_ms.is_none() && has_name(&reaction.by),
            Event::Connected(_)
            | Event::Updated(_)
            | Event::Disconnected { .. }
            | Event::Message(_)
            | Event::Deleted(_)
            | Event::DirectDeleted(_)
            | Event::Discarded(_)
            | Event::Erased(_)
            | Event::Erasing(_) => false,
        };
        is_selected && change.revision <= self.began && filter.has_room(&change.history_key())
    }
}

impl ErasedState {
    pub(super) fn list_bytes(&self) -> usize {
        match &self.entries {
            ErasedEntries::All => 0,
            ErasedEntries::Listed(keys) => size_of_val(&keys[..]),
        }
    }
}

impl Envelope {
    pub(crate) const fn timeline(&self) -> Timeline {
        if self.to.is_some() { Timeline::Direct } else { Timeline::Public }
    }
}

impl From<&StoredMessage> for Envelope {
    fn from(stored: &StoredMessage) -> Self {
        Self {
            revision: stored.message.revision,
            bytes: u32::try_from(stored.bytes()).unwrap_or(u32::MAX),
            sender: stored.message.username.clone(),
            to: stored.message.to.clone(),
            recipients: stored.recipients().to_vec(),
        }
    }
}

/// Divides `items` into batches that each fit one log entry, as limited by `BATCH_ITEMS` and
/// `BATCH_BYTES`.
pub(crate) fn batches<T: Serialize>(items: impl IntoIterator<Item = T>) -> Vec<Vec<T>> {
    let mut batches = Vec::<Vec<T>>::new();
    let mut total = 0;
    for item in items {
        let bytes = encoded_bytes(&item);
        total += bytes;
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_ITEMS && total <= BATCH_BYTES => batch.push(item),
            _ => {
                batches.push(vec![item]);
                total = bytes;
            }
        }
    }
    batches
}

/// The most messages or sessions that one call names.
const BATCH_ITEMS: usize = 1000;
/// The most encoded bytes of the messages or sessions that one call names. A single item may exceed
/// it.
const BATCH_BYTES: usize = 64 << 10;
