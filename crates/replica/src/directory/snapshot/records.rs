//! Defines the snapshot records for the state that writes without a session create: their stored
//! results, idempotency keys, token revocations, reserved username prefixes and webhooks.
//!
//! Further records hold room state, the archive, the room rules in each server's configuration, and
//! the options with which an operator restored the cluster from a backup.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use rollcall_shared::id::{Prefix, Revision, RoomName, Subject};
use serde::{Deserialize, Serialize};

use super::{BadPiece, Builder, MessageItem};
use crate::command::{CallId, Called, EntryId};
use crate::consensus::ids::Index;
use crate::directory::Purpose;
use crate::directory::archive::{self, ConfiguredRules, Head, Reduction, Reporter, RoomKey, Stub};
use crate::directory::call_results::Origin;
use crate::directory::import_progress::{ImportId, ImportProgress};
use crate::directory::keys::{Key, KeyRecord};
use crate::directory::messages::{Patch, PatchId};
use crate::directory::revocations::{Cutoff, Revocation};
use crate::directory::state::{Holding, StoredEntry, Transition};
use crate::format::OnlySince;
use crate::webhooks::{Endpoint, EventTypes, Progress, Recorded};
use crate::{Directory, OutboxRecord, Since};

/// A snapshot record created by writes outside a session. The variant order is part of the stored
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Record {
    Evicted(Index),
    Origin(u64, Origin),
    Result(CallId, Called),
    Key(Key, KeyRecord),
    Revocation(Subject, Revocation),
    Reserved(Prefix),
    Endpoint(Endpoint, Progress),
    Queued(String, EventTypes, Recorded),
    /// The time that the next webhook event gets, in Unix milliseconds.
    Date(#[serde(with = "OnlySince::<5>")] u64),
    StateTransition(#[serde(with = "OnlySince::<5>")] Arc<Transition>),
    StateEntry(#[serde(with = "OnlySince::<5>")] EntryId, StoredEntry),
    /// A room that has state, and the time of its last change in Unix milliseconds.
    StateRoom(#[serde(with = "OnlySince::<5>")] RoomName, u64),
    /// The bytes of state that a subject holds in a room.
    StateHolding(#[serde(with = "OnlySince::<6>")] Holding, usize),
    /// The name of the archive's folder in its storage, and the archive's counters.
    ///
    /// After a change of the room rules, each rule's archived bytes are recounted room by room.
    /// During that recount, the second field is the first room that is not counted yet.
    Archive(#[serde(with = "OnlySince::<6>")] Arc<Head>, Option<RoomKey>),
    /// A stub (the record of an archived object), and its position among the room's archived
    /// message objects.
    Stub(
        #[serde(with = "OnlySince::<6>")] archive::Key,
        Arc<Stub>,
        #[serde(with = "Since::<7>")] usize,
    ),
    /// When a room's archived data was loaded back into memory, in Unix milliseconds.
    Loaded(#[serde(with = "OnlySince::<6>")] archive::Key, u64),
    Patch(#[serde(with = "OnlySince::<7>")] PatchId, Box<Patch<MessageItem>>),
    /// The revisions of a room's newest archived messages, as `messages/counts.rs` encodes them.
    /// They let a server count recent messages without fetching an archived object.
    Newest(#[serde(with = "OnlySince::<7>")] RoomKey, Vec<u8>),
    RuleVersion(
        #[serde(with = "OnlySince::<8>")] u64,
        #[serde(with = "Since::<9>")] Vec<Reduction>,
    ),
    Report(#[serde(with = "OnlySince::<8>")] Reporter, Option<ConfiguredRules>),
    Import(#[serde(with = "OnlySince::<8>")] ImportId, ImportProgress),
    Purpose(#[serde(with = "OnlySince::<10>")] Purpose),
    Cutoff(#[serde(with = "OnlySince::<10>")] Cutoff),
    Outbox(#[serde(with = "OnlySince::<10>")] OutboxRecord),
}

/// The position of a record in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum RecordPlace {
    Start,
    Evicted,
    Origin(u64),
    Result(CallId),
    Key(Key),
    Revocation(Subject),
    Reserved(Prefix),
    /// The snapshot position of a webhook endpoint or of one of its queued events: the endpoint's
    /// name and the event's revision. Revision 0 stands for the endpoint itself.
    Webhook(String, Revision),
    Date,
    StateTransition,
    StateEntry(#[serde(with = "OnlySince::<5>")] EntryId),
    StateRoom(#[serde(with = "OnlySince::<5>")] RoomName),
    StateHolding(#[serde(with = "OnlySince::<6>")] Holding),
    Archive,
    Stub(#[serde(with = "OnlySince::<6>")] archive::Key, #[serde(with = "Since::<7>")] usize),
    Loaded(#[serde(with = "OnlySince::<6>")] archive::Key),
    Patch(#[serde(with = "OnlySince::<7>")] PatchId),
    Newest(#[serde(with = "OnlySince::<7>")] RoomKey),
    RuleVersion,
    Report(#[serde(with = "OnlySince::<8>")] Reporter),
    Import(#[serde(with = "OnlySince::<8>")] ImportId),
    Purpose,
    Cutoff,
    Outbox,
}

impl Record {
    pub(super) fn place(&self) -> RecordPlace {
        match self {
            Self::Date(_) => RecordPlace::Date,
            Self::Evicted(_) => RecordPlace::Evicted,
            Self::Origin(id, _) => RecordPlace::Origin(*id),
            Self::Result(id, _) => RecordPlace::Result(*id),
            Self::Key(key, _) => RecordPlace::Key(key.clone()),
            Self::Revocation(subject, _) => RecordPlace::Revocation(subject.clone()),
            Self::Reserved(prefix) => RecordPlace::Reserved(prefix.clone()),
            Self::Endpoint(endpoint, _) => RecordPlace::Webhook(endpoint.name.clone(), Revision(0)),
            Self::StateTransition(_) => RecordPlace::StateTransition,
            Self::StateEntry(id, _) => RecordPlace::StateEntry(id.clone()),
            Self::StateRoom(room, _) => RecordPlace::StateRoom(room.clone()),
            Self::StateHolding(holding, _) => RecordPlace::StateHolding(holding.clone()),
            Self::Archive(..) => RecordPlace::Archive,
            Self::Stub(key, _, position) => RecordPlace::Stub(key.clone(), *position),
            Self::Patch(id, _) => RecordPlace::Patch(id.clone()),
            Self::Newest(room, _) => RecordPlace::Newest(room.clone()),
            Self::RuleVersion(..) => RecordPlace::RuleVersion,
            Self::Report(reporter, _) => RecordPlace::Report(*reporter),
            Self::Import(id, _) => RecordPlace::Import(*id),
            Self::Purpose(_) => RecordPlace::Purpose,
            Self::Cutoff(_) => RecordPlace::Cutoff,
            Self::Outbox(_) => RecordPlace::Outbox,
            Self::Loaded(key, _) => RecordPlace::Loaded(key.clone()),
            Self::Queued(name, _, recorded) => {
                RecordPlace::Webhook(name.clone(), recorded.revision)
            }
        }
    }
}

impl Directory {
    pub(super) fn records_after<'a>(
        &'a self,
        place: &'a RecordPlace,
    ) -> impl Iterator<Item = Record> + 'a {
        // Snapshot records are ordered by kind, such as revocations or webhooks. To continue from
        // the cursor `place`, skip the earlier kinds entirely, and within the cursor's own kind
        // skip the records up to the cursor.
        let is_due = move |record: &Record| record.place() > *place;
        macro_rules! section {
            ($variant:ident($key:ty), $map:expr) => {{
                let start =
                    if let RecordPlace::$variant(key) = place { Excluded(key) } else { Unbounded };
                let entries = $map.range::<_, $key>((start, Unbounded));
                entries
                    .map(|(key, value)| Record::$variant(<$key>::clone(key), Clone::clone(value)))
                    .take_while(is_due)
            }};
        }
        let calls = &self.call_results;
        let evicted = (calls.evicted > Index(0)).then_some(Record::Evicted(calls.evicted));
        let webhooks = self.database.webhooks.iter().flat_map(move |backlog| {
            let name = &backlog.endpoint().name;
            let after = match place {
                RecordPlace::Webhook(current, after) if current == name => *after,
                _ => Revision(0),
            };
            let head = Record::Endpoint(backlog.endpoint().clone(), backlog.progress.clone());
            let queue = backlog
                .queued_after(after)
                .map(|(types, it)| Record::Queued(name.clone(), *types, Recorded::clone(it)));
            std::iter::once(head).filter(is_due).chain(queue.take_while(is_due))
        });
        evicted
            .into_iter()
            .filter(is_due)
            .chain(section!(Origin(u64), calls.origins))
            .chain(section!(Result(CallId), calls.results))
            .chain(section!(Key(Key), self.keys.records))
            .chain(section!(Revocation(Subject), self.database.revocations.by_subject))
            .chain(self.database.reserved.iter().cloned().map(Record::Reserved).filter(is_due))
            .chain(webhooks)
            .chain(self.database.webhooks.date_ms.map(Record::Date).filter(is_due))
            .chain(
                self.database
                    .state()
                    .transition
                    .clone()
                    .map(Record::StateTransition)
                    .filter(is_due),
            )
            .chain(
                (*place < RecordPlace::Archive)
                    .then(|| self.state_after(place))
                    .into_iter()
                    .flatten(),
            )
            .chain(self.archive_after(place).take_while(move |_| *place < RecordPlace::RuleVersion))
            .chain(self.reports().filter(is_due))
            .chain(section!(Import(ImportId), self.database.imports.by_id))
            .chain(self.database.purpose.map(Record::Purpose).filter(is_due))
            .chain(self.database.revocations.cutoff.map(Record::Cutoff).filter(is_due))
            .chain(self.outbox_record().filter(is_due))
    }

    fn outbox_record(&self) -> Option<Record> {
        let record = &self.database.outbox;
        (*record != OutboxRecord::default()).then(|| Record::Outbox(record.clone()))
    }

    fn reports(&self) -> impl Iterator<Item = Record> {
        let version = Some(self.database.reports.version).filter(|it| *it > 0);
        let reports = self.database.configurations();
        let reports = reports.map(|(reporter, rules)| Record::Report(reporter, rules.cloned()));
        let head = version
            .map(|version| Record::RuleVersion(version, self.database.reductions().to_vec()));
        head.into_iter().chain(reports)
    }

    fn archive_after<'a>(&'a self, place: &'a RecordPlace) -> impl Iterator<Item = Record> + 'a {
        let archive = &self.database.archive;
        let uncounted = archive.weights.uncounted_from();
        let has_head = *place < RecordPlace::Archive && *archive.head != Head::default();
        let head = has_head.then(|| Record::Archive(Arc::clone(&archive.head), uncounted.cloned()));
        let (stubs, loads, patches) = match place {
            RecordPlace::Stub(key, position) => (
                Some(Some(archive::StubPlace { key, position: *position })),
                Some(None),
                Some(None),
            ),
            RecordPlace::Loaded(key) => (None, Some(Some(key)), Some(None)),
            RecordPlace::Patch(id) => (None, None, Some(Some(id))),
            RecordPlace::Newest(_) => (None, None, None),
            _ => (Some(None), Some(None), Some(None)),
        };
        let stubs = stubs.into_iter().flat_map(|after| self.database.archived_after(after));
        let loads = loads.into_iter().flat_map(|after| archive.loads_after(after));
        let messages = self.database.messages();
        let patches = patches.into_iter().flat_map(|after| messages.stored_patches(after));
        let newest = if let RecordPlace::Newest(room) = place { Some(room) } else { None };
        head.into_iter()
            .chain(stubs.map(|it| Record::Stub(it.key(), it.stub, it.position)))
            .chain(loads.map(|(key, at_ms)| Record::Loaded(key.clone(), *at_ms)))
            .chain(patches.map(|(id, patch)| Record::Patch(id, Box::new(patch))))
            .chain(messages.stored_newest(newest).map(|(room, list)| Record::Newest(room, list)))
    }

    fn state_after<'a>(&'a self, place: &'a RecordPlace) -> impl Iterator<Item = Record> + 'a {
        let (entries, rooms, holdings) = match place {
            RecordPlace::StateEntry(id) => (Some(Excluded(id)), Some(Unbounded), Unbounded),
            RecordPlace::StateRoom(room) => (None, Some(Excluded(room)), Unbounded),
            RecordPlace::StateHolding(holding) => (None, None, Excluded(holding)),
            _ => (Some(Unbounded), Some(Unbounded), Unbounded),
        };
        let state = self.database.state();
        let entries = entries.into_iter().flat_map(|start| state.stored_entries(start));
        let rooms = rooms.into_iter().flat_map(|start| state.stored_rooms(start));
        let holdings = state.stored_holdings(holdings);
        entries
            .map(|(id, entry)| Record::StateEntry(id, entry))
            .chain(rooms.map(|(room, at_ms)| Record::StateRoom(room, at_ms)))
            .chain(holdings.map(|(holding, bytes)| Record::StateHolding(holding, bytes)))
    }
}

impl Builder {
    /// Checks the revision in a snapshot record of a queued webhook event or a state entry. If a
    /// session owns the state entry, also checks that this session is live.
    fn check_record(&self, record: &Record) -> Result<(), BadPiece> {
        if let Record::Queued(_, _, recorded) = record {
            self.check_revision(recorded.revision)?;
        }
        if let Record::StateEntry(_, entry) = record {
            self.check_revision(entry.revision)?;
            if entry.client().is_some_and(|client| self.directory.live_session(client).is_none()) {
                return Err(BadPiece::Holder);
            }
        }
        Ok(())
    }

    fn add_holding(&mut self, holding: &Holding, bytes: usize) {
        let (state, rules) = self.directory.database.state_mut();
        if bytes > state.room_bytes(&holding.0) {
            self.awaiting_stubs.insert((&holding.0).into());
        }
        state.restore_holding(holding, bytes, rules);
    }

    pub(super) fn add_record(&mut self, record: Record) -> Result<(), BadPiece> {
        self.check_record(&record)?;
        let Directory { call_results, keys, database, .. } = &mut self.directory;
        let mut fits = true;
        match record {
            Record::Evicted(index) => call_results.evicted = index,
            Record::Origin(id, origin) => _ = call_results.origins.insert(id, origin),
            Record::Result(id, _) if !call_results.origins.contains_key(&id.origin) => {
                return Err(BadPiece::Order);
            }
            Record::Result(id, result) => _ = call_results.results.insert(id, result),
            Record::Key(key, record) => fits = keys.insert(key, record),
            Record::Revocation(subject, revocation) => {
                fits = database.revocations.insert(subject, revocation)
            }
            Record::Reserved(prefix) => {
                database.change_messages(|it| it.reserve(&prefix));
                database.reserved.insert(prefix);
            }
            Record::Date(date_ms) => database.webhooks.date_ms = Some(date_ms),
            Record::Endpoint(endpoint, progress) => database.webhooks.insert(endpoint, progress),
            Record::StateTransition(it) => database.state_mut().0.transition = Some(it),
            Record::StateEntry(id, mut entry) => {
                entry.share_queued_value(&database.webhooks);
                let (state, rules) = database.state_mut();
                state.restore_entry(&id, entry, rules);
            }
            Record::StateRoom(room, changed_at_ms) => {
                let (state, rules) = database.state_mut();
                state.restore_room(&room, changed_at_ms, rules);
            }
            Record::StateHolding(holding, bytes) => {
                self.add_holding(&holding, bytes);
            }
            Record::Archive(head, uncounted) => {
                database.archive.head = head;
                database.archive.weights = archive::Weights::counting_until(uncounted);
            }
            Record::Stub(key, stub, position) => {
                in_order(database.restore_stub(&key, position, Arc::unwrap_or_clone(stub)))?;
                if key.kind == archive::Kind::State {
                    self.awaiting_stubs.remove(&key.room);
                }
            }
            Record::Patch(id, patch) => {
                in_order(database.change_messages(|it| it.restore_patch(id, *patch)))?;
            }
            Record::Newest(room, list) => {
                in_order(database.change_messages(|it| it.restore_newest(room.history(), &list)))?;
            }
            Record::RuleVersion(version, reductions) => {
                let reports = Arc::make_mut(&mut database.reports);
                reports.version = version;
                reports.reductions = reductions;
            }
            Record::Report(reporter, rules) => {
                Arc::make_mut(&mut database.reports).by_server.insert(reporter, rules);
            }
            Record::Import(id, progress) => database.imports.insert(id, progress),
            Record::Purpose(purpose) => database.purpose = Some(purpose),
            Record::Cutoff(cutoff) => database.revocations.cutoff = Some(cutoff),
            Record::Outbox(record) => database.outbox = record,
            Record::Loaded(key, at_ms) => database.archive.insert_load(key, at_ms),
            Record::Queued(name, types, recorded) => {
                let recorded = database.webhooks.share(recorded, database.messages());
                let backlog = database.webhooks.get_mut(&name).ok_or(BadPiece::Order)?;
                backlog.push(types, recorded);
            }
        }
        if fits { Ok(()) } else { Err(BadPiece::Full) }
    }
}

/// Fails with `BadPiece::Order` unless `is_valid`, which is whether a snapshot record is consistent
/// with the records before it.
const fn in_order(is_valid: bool) -> Result<(), BadPiece> {
    if is_valid { Ok(()) } else { Err(BadPiece::Order) }
}
