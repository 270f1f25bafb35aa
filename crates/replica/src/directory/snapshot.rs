//! Splits a consistent state into chunks of bounded size, for transfer to a follower and for
//! storage.
//!
//! A snapshot contains only what cannot be derived, in a fixed order: counters, sessions by client,
//! registrations by username and device, messages, members and call records. [`Builder`] derives
//! each session's registrations, the online users and all counts, and rejects inconsistent data.

mod builder;
mod message;
mod records;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use rollcall_shared::id::{ClientId, Device, RequestId, Revision, Username};
use rollcall_shared::wire::Presence;
use serde::{Deserialize, Serialize};

use super::messages::{Retention, StoredMarks};
use super::session::Session;
use super::stubs::ObjectId;
use super::{Bounds, Directory, INITIAL_GRACE, MessageBounds, Registration};
use crate::command::{Applied, Digest, Generation, Principal, StoredPresence};
use crate::consensus::ids::{Index, Position};
use crate::consensus::member_list::Members;
use crate::fault::{Fault, planted};
use crate::format::{OnlySince, encoded_bytes};
use crate::{Format, Since};
pub use builder::{BadPiece, Builder};
pub(crate) use message::MessageItem;
use records::{Record, RecordPlace};

/// The start of a snapshot chunk: the position after an item, which need not exist in the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cursor(Place);

/// The position of an item in a snapshot's order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Place {
    Start,
    Counters,
    Session(ClientId),
    Registration(Username, Device),
    Messages,
    Room(String),
    Message(Revision),
    Members,
    /// The position after all snapshot items.
    ///
    /// It is declared before `Record`, although records come earlier in a snapshot, because
    /// released formats have fixed this variant's index.
    End,
    Record(#[serde(with = "OnlySince::<4>")] RecordPlace),
}

impl Place {
    /// The extra bytes that a snapshot chunk needs to encode this position as a cursor. A chunk's
    /// fixed overhead ([`PIECE_BYTES`]) already includes `CURSOR_BYTES` for each cursor, so only
    /// the bytes beyond that count.
    fn excess_bytes(&self) -> usize {
        encoded_bytes(self).saturating_sub(CURSOR_BYTES)
    }
}

impl Cursor {
    /// The cursor of a snapshot's first chunk.
    #[must_use]
    pub const fn start() -> Self {
        Self(Place::Start)
    }
}

/// A chunk of a snapshot. Its `postcard` encoding stays within the requested size, unless a single
/// item exceeds that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Piece {
    /// The cursor at which this chunk starts.
    from: Cursor,
    items: Vec<Item>,
    /// The cursor of the next chunk, or `None` if this is the last.
    pub next: Option<Cursor>,
}

/// Identifies the stored bytes of an archived object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fingerprint {
    /// The object's name.
    pub id: ObjectId,
    /// The number of bytes.
    pub size: u64,
    /// The CRC-32 of the object's stored bytes.
    pub checksum: u32,
}

impl Piece {
    /// The names of the objects in the archive's storage that this snapshot chunk refers to.
    pub fn objects(&self) -> impl Iterator<Item = ObjectId> {
        self.fingerprints().map(|object| object.id)
    }

    /// The name, size and checksum of each object in the archive's storage that this snapshot chunk
    /// refers to.
    pub fn fingerprints(&self) -> impl Iterator<Item = Fingerprint> {
        self.items.iter().filter_map(|item| match item {
            Item::Record(Record::Stub(_, stub, _)) => {
                Some(Fingerprint { id: stub.id, size: stub.size.into(), checksum: stub.checksum })
            }
            _ => None,
        })
    }

    /// The username of each registration in this chunk, in ascending order.
    pub fn usernames(&self) -> impl Iterator<Item = &Username> {
        self.items.iter().filter_map(|item| match item {
            Item::Registration(registration) => Some(&registration.username),
            _ => None,
        })
    }

    /// Makes this received chunk reuse the memory of equal state values and messages in the
    /// server's current state `own`.
    ///
    /// A server holds its own state until it has received the whole snapshot, and may lack the
    /// memory for two.
    pub(crate) fn share_data(&mut self, own: &Directory) {
        for item in &mut self.items {
            if let Item::Message(message) = item {
                message.share_data(own.database().messages());
            } else if let Item::Record(Record::StateEntry(id, entry)) = item {
                entry.share_value(id, own.database().state());
            }
        }
    }
}

/// One item of a snapshot. The variant order is part of the stored and wire formats, so add new
/// variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Item {
    /// The counters (such as the revision) of a state whose session grace period is
    /// [`INITIAL_GRACE`].
    Counters(CountersItem),
    Session(SessionItem),
    Registration(RegistrationItem),
    /// The state's counters and its session grace period, if that differs from the initial one.
    CountersAndGrace(CountersItem, Duration),
    /// The message retention limits, the revision up to which messages may have been evicted, the
    /// total bytes sent, and the room rules. Omitted from a snapshot if there are no room rules,
    /// the limits are the defaults and no message was ever sent.
    Messages(MessageBounds, Revision, u64, #[serde(with = "Since::<5>")] Option<Retention>),
    /// A room's key, the revision of its last evicted message, and the rest of the room's
    /// bookkeeping, from which a server decides whether a resuming subscription has missed events.
    Room(String, Revision, #[serde(with = "Since::<5>")] StoredMarks),
    Message(MessageItem),
    /// The cluster's member list, present only if it was ever changed.
    Members(Members),
    Record(#[serde(with = "OnlySince::<4>")] Record),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct CountersItem {
    first: Revision,
    revision: Revision,
    applied: Index,
    next_number: u64,
    earlier_entries: u64,
    bounds: Bounds,
    #[serde(with = "Since::<2>")]
    format: Format,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct SessionItem {
    client: ClientId,
    principal: Principal,
    generation: Generation,
    /// The log index of the command that ended the session, or `None` while it is live. After a
    /// restore from a backup, the index also counts the entries of the earlier clusters' logs.
    ended_at: Option<Index>,
    /// The highest request id whose result was evicted.
    dropped: RequestId,
    /// The retained results, sorted by request id.
    results: Vec<(RequestId, Applied)>,
    /// The gateways that have connections of the session's client.
    #[serde(with = "Since::<3>")]
    attached: Vec<Position>,
    #[serde(with = "Since::<3>")]
    attached_at: Index,
    #[serde(with = "Since::<4>")]
    verified: Option<Generation>,
    /// For each stored write result, the hash of its write. Empty if no result has one.
    #[serde(with = "Since::<5>")]
    digests: Vec<Option<Digest>>,
    #[serde(with = "Since::<7>")]
    results_since: Option<Generation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct RegistrationItem {
    username: Username,
    device: Device,
    #[serde(with = "StoredPresence")]
    presence: Presence,
    revision: Revision,
    /// The client whose session holds the registration. The owner (principal) is stored with that
    /// session.
    holder: ClientId,
}

impl Directory {
    /// Returns the snapshot chunk after the cursor `from`: as many items as fit into `max_bytes`,
    /// but at least one if any remain.
    ///
    /// The cursor may come from a snapshot of a different state. The chunk then starts at the first
    /// item of this state that sorts after the cursor.
    #[must_use]
    pub fn piece(&self, from: &Cursor, max_bytes: usize) -> Piece {
        let mut rest = self.items_after(&from.0).peekable();
        let (mut items, mut room) =
            (Vec::new(), max_bytes.saturating_sub(PIECE_BYTES + from.0.excess_bytes()));
        let mut last = from.0.clone();
        while let Some(item) = rest.next_if(|item| items.is_empty() || item.fits(room)) {
            room = room.saturating_sub(item.bytes());
            last = item.place();
            items.push(item);
        }
        // A restore holds all of its chunks in memory at once, so they must have no spare capacity.
        items.shrink_to_fit();

        let next = rest.peek().map(|_| Cursor(last));
        Piece { from: from.clone(), items, next }
    }

    fn items_after<'a>(&'a self, place: &'a Place) -> impl Iterator<Item = Item> + 'a {
        let counters = (*place < Place::Counters).then(|| self.counters());
        let session = match place {
            Place::Start | Place::Counters => Some(Bound::Unbounded),
            Place::Session(client) => Some(Bound::Excluded(client.as_str())),
            _ => None,
        };
        let sessions =
            session.map(|start| self.sessions.range::<_, str>((start, Bound::Unbounded)));
        let registration = match place {
            Place::Start | Place::Counters | Place::Session(_) => Some(None),
            Place::Registration(username, device) => Some(Some((username, device))),
            _ => None,
        };
        let registrations = registration.map(|after| self.database.registrations_after(after));
        let sessions = sessions
            .into_iter()
            .flatten()
            .map(|(client, session)| Item::Session(SessionItem::new(client.clone(), session)));
        let registrations =
            registrations.into_iter().flatten().map(|(username, device, existing)| {
                Item::Registration(RegistrationItem::new(
                    username.clone(),
                    device.clone(),
                    existing,
                ))
            });
        let members = self.members.clone().filter(|_| *place < Place::Members).map(Item::Members);
        let records = match place {
            Place::End => None,
            Place::Record(after) => Some(self.records_after(after)),
            _ => Some(self.records_after(&RecordPlace::Start)),
        };
        let records = records.into_iter().flatten().map(Item::Record);
        let others = self.messages_after(place).chain(members).chain(records);
        counters.into_iter().chain(sessions).chain(registrations).chain(others)
    }

    fn messages_after<'a>(&'a self, place: &'a Place) -> impl Iterator<Item = Item> + 'a {
        let messages = self.database.messages();
        let (bounds, evicted, stored) =
            (messages.bounds(), messages.eviction_floor(), messages.total_bytes());
        let is_new = bounds == MessageBounds::default() && stored == 0 && !messages.is_fair();
        let head = Item::Messages(bounds, evicted, stored, messages.retention());
        let head = (*place < Place::Messages && !is_new).then_some(head);
        let rooms = match place {
            Place::Room(last) => Some(Bound::Excluded(last.as_str())),
            _ => (*place <= Place::Messages).then_some(Bound::Unbounded),
        };
        let rooms = rooms.map(|after| messages.records(after)).into_iter().flatten();
        let rooms = rooms.map(|it| Item::Room(it.key.to_owned(), it.evicted, it.marks));
        let after = if let Place::Message(last) = place { *last } else { Revision(0) };
        let is_included = *place < Place::Members && !planted(Fault::MessagesLostInSnapshot);
        let stored = messages.after(after).take_while(move |_| is_included);
        head.into_iter()
            .chain(rooms)
            .chain(stored.map(|stored| Item::Message(MessageItem::new(stored))))
    }

    fn counters(&self) -> Item {
        let Self { first, applied, next_number, earlier_entries, bounds, grace, .. } = *self;
        let (revision, format) = (self.revision(), self.format());
        let counters =
            CountersItem { first, revision, applied, next_number, earlier_entries, bounds, format };
        if grace == INITIAL_GRACE {
            Item::Counters(counters)
        } else {
            Item::CountersAndGrace(counters, grace)
        }
    }
}

impl SessionItem {
    fn new(client: ClientId, session: &Session) -> Self {
        let (dropped, results) = session.results.parts();
        let (results, mut digests): (_, Vec<_>) = results
            .filter(|_| !planted(Fault::DedupeLostInSnapshot))
            .map(|(id, it)| ((*id, it.result.clone()), it.digest))
            .unzip();
        if digests.iter().all(Option::is_none) {
            digests.clear();
        }
        Self {
            client,
            principal: session.principal().clone(),
            generation: session.generation,
            ended_at: session.ended_at,
            dropped,
            results,
            digests,
            attached: session.attached.clone(),
            attached_at: session.attached_at,
            verified: session.verified,
            results_since: session.results_since,
        }
    }
}

impl RegistrationItem {
    fn new(username: Username, device: Device, registration: &Arc<Registration>) -> Self {
        let Registration { presence, revision, holder } = &**registration;
        let (presence, holder) = (presence.clone(), holder.client().clone());
        Self { username, device, presence, revision: *revision, holder }
    }
}

impl Item {
    fn place(&self) -> Place {
        match self {
            Self::Counters(_) | Self::CountersAndGrace(..) => Place::Counters,
            Self::Session(session) => Place::Session(session.client.clone()),
            Self::Registration(registration) => {
                let RegistrationItem { username, device, .. } = registration;
                Place::Registration(username.clone(), device.clone())
            }
            Self::Messages(..) => Place::Messages,
            Self::Room(name, ..) => Place::Room(name.clone()),
            Self::Message(message) => Place::Message(message.revision),
            Self::Members(_) => Place::Members,
            Self::Record(record) => Place::Record(record.place()),
        }
    }

    /// Whether this snapshot item and the cursor that points after it fit into `room` bytes.
    fn fits(&self, room: usize) -> bool {
        let bytes = self.bytes();
        // The cursor that follows an item is never larger than the item. If twice the item's size
        // fits, both fit, and the cursor's size need not be computed.
        2 * bytes <= room || bytes + self.place().excess_bytes() <= room
    }

    /// An upper bound on this snapshot item's encoded size, in bytes.
    fn bytes(&self) -> usize {
        match self {
            Self::Counters(_) | Self::CountersAndGrace(..) => TAG + 10 * NUMBER,
            Self::Session(session) => {
                let SessionItem { client, principal, results, attached, digests, .. } = session;
                let results = results.iter().map(|(_, result)| NUMBER + result_bytes(result));
                let numbers = NUMBER + 2 * (TAG + NUMBER) + NUMBER + LENGTH + NUMBER;
                let attached = LENGTH + attached.len() * NUMBER;
                TAG + text(client.as_str())
                    + principal_bytes(principal)
                    + numbers
                    + attached
                    + results.sum::<usize>()
                    + LENGTH
                    + digests.len() * (TAG + NUMBER)
            }
            Self::Registration(registration) => {
                let RegistrationItem { username, device, presence, holder, .. } = registration;
                let names = text(username.as_str()) + text(device.as_str()) + text(holder.as_str());
                let meta = presence.meta.as_ref().map_or(0, |meta| text(meta.as_str()));
                TAG + names + ADDRESS + TAG + meta + TAG + NUMBER + NUMBER
            }
            Self::Messages(..) | Self::Message(_) | Self::Record(_) => encoded_bytes(self),
            Self::Members(members) => {
                let urls = members.servers().iter().map(|(_, url)| NUMBER + text(url));
                TAG + 2 * NUMBER + LENGTH + urls.sum::<usize>() + TAG + 2 * NUMBER
            }
            Self::Room(name, _, marks) => TAG + text(name) + NUMBER + encoded_bytes(marks),
        }
    }
}

fn principal_bytes(principal: &Principal) -> usize {
    TAG + match principal {
        Principal::Client(client) => text(client.as_str()),
        Principal::Subject(subject) => text(subject.as_str()),
    }
}

#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn result_bytes(result: &Applied) -> usize {
    match result {
        Applied::Connected { username, device, .. }
        | Applied::Disconnected { username, device, .. } => {
            TAG + text(username.as_str()) + text(device.as_str()) + NUMBER
        }
        Applied::Ended { username, device, .. } => {
            let device = device.as_ref().map_or(0, |device| text(device.as_str()));
            TAG + text(username.as_str()) + TAG + device + NUMBER
        }
        Applied::Numbers { .. } => TAG + 2 * NUMBER,
        Applied::Closed => TAG,
        Applied::Sent { .. } | Applied::Published { .. } | Applied::Deleted { .. } => TAG + NUMBER,
        Applied::Refused { .. }
        | Applied::Edited { .. }
        | Applied::Committed { .. }
        | Applied::Uncommitted(_)
        | Applied::Reacted { .. } => encoded_bytes(result),
    }
}

const fn text(text: &str) -> usize {
    LENGTH + text.len()
}

/// The memory that one item of a decoded snapshot chunk takes, not counting the payloads that it
/// shares with the state.
pub(super) const ITEM_BYTES: usize = size_of::<Item>();
/// The maximum encoded size of an enum or `Option` tag.
const TAG: usize = 1;
/// The maximum encoded size of an integer.
const NUMBER: usize = 10;
/// The maximum encoded size of the length prefix of a string or of a session's results.
const LENGTH: usize = 2;
/// The maximum encoded size of an IP address and a port.
const ADDRESS: usize = TAG + TAG + 16 + TAG + 3;
/// The maximum encoded size of a chunk without its items: two cursors and the item count.
const PIECE_BYTES: usize = 2 * CURSOR_BYTES + 2 * TAG + NUMBER;
/// The maximum encoded size of a snapshot cursor that contains no token subject or reserved
/// username prefix.
const CURSOR_BYTES: usize = 250;

#[cfg(test)]
mod tests;
