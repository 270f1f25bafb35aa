//! The part of the replicated state that requests read, and its map of online users. Everything is
//! held in persistent structures, so a snapshot at any revision costs only pointer copies, and
//! lookups and large responses need no lock.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{ClientId, Device, Prefix, Revision, Subject, Username};
use rollcall_shared::wire::Presence;
use smallvec::{SmallVec, smallvec};

use super::archive::{Archive, Reports};
use super::import_progress::Imports;
use super::messages::{Messages, StoredMessage};
use super::rooms::Rooms;
use super::webhooks::Webhooks;
use super::{Edges, OutboxRecord, Purpose, Revocations, RoomStates, Rules};
use crate::Format;
use crate::command::Principal;

/// The online users, messages, room state, records of archived objects, rules, revocations and
/// webhooks as of one revision.
///
/// A server hands clones of it to the tasks that answer reads. Only [`Directory`](super::Directory)
/// changes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    pub(super) by_name: OrdMap<Username, User>,
    registrations: usize,
    /// For each token subject, the total number of registrations that its sessions hold.
    by_subject: OrdMap<Subject, usize>,
    /// The retained messages. Change them only through [`Database::change_messages`].
    pub(super) messages: Messages,
    state: RoomStates,
    revision: Revision,
    pub(super) rooms: Rooms,
    pub(super) revocations: Revocations,
    pub(super) webhooks: Webhooks,
    pub(super) reserved: OrdSet<Prefix>,
    pub(super) archive: Archive,
    pub(super) imports: Imports,
    pub(super) outbox: OutboxRecord,
    pub(crate) reports: Arc<Reports>,
    /// If the cluster was restored from a backup, whether that was a rehearsal or is meant to
    /// replace the original cluster.
    pub(super) purpose: Option<Purpose>,
    /// The format of the log.
    pub(super) format: Format,
}

/// The registered devices of one user. There is at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// Sorted by device name. One device is stored inline, because most users have only one and
    /// this avoids a cache miss.
    devices: SmallVec<[(Device, Arc<Registration>); 1]>,
}

/// The record that one device of a user is online.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The registration's public address, metadata and connection time.
    pub presence: Presence,
    /// The revision of the registration's last change.
    pub revision: Revision,
    /// The session that holds the registration.
    pub holder: Holder,
}

/// The session that holds a registration. It is always live, because ending a session removes its
/// registrations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder(Arc<(ClientId, Principal)>);

impl Holder {
    pub(super) fn new(client: ClientId, principal: Principal) -> Self {
        Self(Arc::new((client, principal)))
    }

    pub(crate) fn identity(&self) -> (ClientId, Principal) {
        (*self.0).clone()
    }

    /// The session's client id.
    #[must_use]
    pub fn client(&self) -> &ClientId {
        &self.0.0
    }

    /// The session's owner.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.0.1
    }
}

impl User {
    /// The user's devices, sorted by name.
    #[must_use]
    pub fn devices(&self) -> &[(Device, Arc<Registration>)] {
        &self.devices
    }

    pub(super) fn registration(&self, device: &Device) -> Option<&Registration> {
        let at = self.position(device).ok()?;
        Some(&self.devices[at].1)
    }

    fn position(&self, device: &Device) -> Result<usize, usize> {
        self.devices.binary_search_by(|(existing, _)| existing.cmp(device))
    }
}

impl Database {
    pub(super) fn new(revision: Revision) -> Self {
        Self {
            by_name: OrdMap::new(),
            registrations: 0,
            by_subject: OrdMap::new(),
            messages: Messages::default(),
            state: RoomStates::default(),
            revision,
            rooms: Rooms::default(),
            revocations: Revocations::default(),
            webhooks: Webhooks::default(),
            reserved: OrdSet::new(),
            archive: Archive::default(),
            imports: Imports::default(),
            outbox: OutboxRecord::default(),
            reports: Arc::default(),
            purpose: None,
            format: Format::FIRST,
        }
    }

    /// The log's current format.
    #[must_use]
    pub const fn format(&self) -> Format {
        self.format
    }

    /// Whether clients' requests may be answered from this state. That requires that the replicated
    /// log has been replayed, and that the log's format is at least [`Format::OLDEST_SERVED`].
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.format >= Format::OLDEST_SERVED
    }

    /// The revoked tokens.
    #[must_use]
    pub const fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// The webhook endpoints and their undelivered events.
    #[must_use]
    pub const fn webhooks(&self) -> &Webhooks {
        &self.webhooks
    }

    /// The reserved username prefix that `name` starts with, if any.
    #[must_use]
    pub fn reserved_prefix(&self, name: &str) -> Option<&Prefix> {
        self.reserved.iter().find(|prefix| name.starts_with(prefix.as_str()))
    }

    /// Whether this state differs from its clone `earlier` in the parts that can change without a
    /// new revision, such as token revocations and webhooks. Takes constant time.
    #[must_use]
    pub fn changed_silently(&self, earlier: &Self) -> bool {
        self.messages.len() != earlier.messages.len()
            || !self.webhooks.is_clone_of(&earlier.webhooks)
            || !self.imports.is_clone_of(&earlier.imports)
            || self.outbox != earlier.outbox
            || self.purpose != earlier.purpose
            || self.changed_settings(earlier)
            || self.reports.version != earlier.reports.version
            || self.changed_archive(earlier)
    }

    /// Whether data that the archiver reads has changed since the clone `earlier` without advancing
    /// the cluster's revision, as when a room moves to or from the archive.
    #[must_use]
    pub fn changed_archive(&self, earlier: &Self) -> bool {
        self.archive.head.steps != earlier.archive.head.steps
            || self.state.hidden() != earlier.state.hidden()
            // After a change of the room rules, the budgets' byte totals are incomplete until the
            // stored data has been reassigned to the new rules. The archiver reads those totals, so
            // it must look at the state again when that reassignment starts and when it ends.
            || self.uses_archive() && self.is_applying_rules() != earlier.is_applying_rules()
    }

    const fn is_applying_rules(&self) -> [bool; 2] {
        [self.state.transition.is_some(), self.messages.is_applying_rules() || self.is_recounting()]
    }

    /// Whether the cluster's settings differ from those of the clone `earlier`.
    ///
    /// The settings are the room rules, the log format, the reason for a restore from backup
    /// (rehearsal or takeover), the username prefixes reserved for protocol adapters, and the token
    /// revocations.
    #[must_use]
    pub fn changed_settings(&self, earlier: &Self) -> bool {
        !self.rules().is_clone_of(earlier.rules())
            || self.format != earlier.format
            || self.purpose != earlier.purpose
            || self.reserved.len() != earlier.reserved.len()
            || !self.revocations.is_clone_of(&earlier.revocations)
    }

    /// A clone for the tasks that answer reads, without the indexes that only the eviction of
    /// messages needs.
    ///
    /// If the clone shared those indexes, the next write would have to copy them before changing
    /// them. The indexes that the archiver reads are kept.
    #[must_use]
    pub fn for_readers(&self) -> Self {
        let mut database = self.clone();
        database.messages.drop_eviction_order();
        database
    }

    /// Sets the current revision, after a restore or a deletion.
    pub(super) const fn set_revision(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// The revision that this state reflects.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The retained messages.
    #[must_use]
    pub const fn messages(&self) -> &Messages {
        &self.messages
    }

    /// The state of all rooms.
    #[must_use]
    pub const fn state(&self) -> &RoomStates {
        &self.state
    }

    pub(super) const fn state_mut(&mut self) -> (&mut RoomStates, &Rules) {
        (&mut self.state, self.messages.rules())
    }

    /// Adds a message and advances to its revision.
    pub(super) fn push_message(&mut self, stored: Arc<StoredMessage>) {
        debug_assert!(stored.message.revision > self.revision, "revisions only grow");
        self.revision = stored.message.revision;
        self.change_messages(|messages| messages.push(stored));
    }

    /// How many users are online.
    #[must_use]
    pub fn user_count(&self) -> usize {
        self.by_name.len()
    }

    /// How many devices are registered.
    #[must_use]
    pub const fn registrations(&self) -> usize {
        self.registrations
    }

    /// The user with this name, if online.
    #[must_use]
    pub fn user(&self, username: &Username) -> Option<&User> {
        self.by_name.get(username)
    }

    /// The users after `after` whose name begins with `prefix`, in order of name.
    pub fn users_matching<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&Username>,
    ) -> impl Iterator<Item = (&'a Username, &'a User)> + use<'a> {
        let start = after
            .map(Username::as_str)
            .filter(|after| *after >= prefix)
            .map_or(Bound::Included(prefix), Bound::Excluded);
        self.by_name
            .range::<_, str>((start, Bound::Unbounded))
            .take_while(move |(name, _)| name.as_str().starts_with(prefix))
    }

    /// The registration of a device, if it is online.
    #[must_use]
    pub fn registration(&self, username: &Username, device: &Device) -> Option<&Registration> {
        self.by_name.get(username)?.registration(device)
    }

    /// The registrations in username and device order, starting after `after` if given.
    pub(super) fn registrations_after<'a>(
        &'a self,
        after: Option<(&'a Username, &'a Device)>,
    ) -> impl Iterator<Item = (&'a Username, &'a Device, &'a Arc<Registration>)> {
        let start = after.map_or(Bound::Unbounded, |(name, _)| Bound::Included(name.as_str()));
        self.by_name.range::<_, str>((start, Bound::Unbounded)).flat_map(move |(name, user)| {
            let seen = after.filter(|(last, _)| *last == name).map_or(0, |(_, device)| {
                user.position(device).map_or_else(|next| next, |last| last + 1)
            });
            user.devices[seen..].iter().map(move |(device, existing)| (name, device, existing))
        })
    }

    /// The total number of registrations held by a token subject's sessions. Returns 0 for a client
    /// without a token subject, whose only session keeps its own count.
    #[must_use]
    pub fn held_by(&self, principal: &Principal) -> usize {
        match principal {
            Principal::Subject(subject) => {
                self.by_subject.get(subject).copied().unwrap_or_default()
            }
            Principal::Client(_) => 0,
        }
    }

    pub(super) fn devices(&self, username: &Username) -> usize {
        self.by_name.get(username).map_or(0, |user| user.devices.len())
    }

    /// Inserts or replaces a registration and advances to its revision.
    pub(super) fn insert(
        &mut self,
        username: Username,
        device: Device,
        registration: Arc<Registration>,
    ) -> Edges {
        debug_assert!(registration.revision > self.revision, "revisions only grow");
        self.revision = registration.revision;
        self.restore(username, device, registration)
    }

    /// Inserts or replaces a registration without changing the current revision.
    pub(super) fn restore(
        &mut self,
        username: Username,
        device: Device,
        registration: Arc<Registration>,
    ) -> Edges {
        let holder = registration.holder.clone();
        let alone = User { devices: smallvec![(device.clone(), Arc::clone(&registration))] };
        let mut edges = Edges::default();
        // Insert first: most users have one device, and the name lookup is the most expensive step.
        if let Some(mut user) = self.by_name.insert(username.clone(), alone) {
            let position = user.position(&device);
            let devices = &mut user.devices;
            match position {
                Ok(at) => devices[at].1 = registration,
                Err(at) => devices.insert(at, (device, registration)),
            }
            self.by_name.insert(username, user);
            // If the device was already registered, this registration replaced the old one. Even if
            // another session held that one, both have the same principal (owner), so the counts of
            // registrations do not change.
            if position.is_ok() {
                return edges;
            }
        } else {
            edges = Edges { name: true, room: self.rooms.insert(username) };
        }
        self.registrations += 1;
        if let Principal::Subject(subject) = holder.principal() {
            *self.by_subject.entry(subject.clone()).or_default() += 1;
        }
        edges
    }

    /// Removes a registration and advances to the next revision.
    pub(super) fn remove(&mut self, username: &Username, device: &Device) -> Edges {
        self.revision = self.revision.next();
        let Some(mut user) = self.by_name.remove(username) else { return Edges::default() };
        let Ok(at) = user.position(device) else {
            self.by_name.insert(username.clone(), user);
            return Edges::default();
        };
        let (holder, online) = (user.devices[at].1.holder.clone(), user.devices.len() > 1);
        if online {
            user.devices.remove(at);
            self.by_name.insert(username.clone(), user);
        }
        self.registrations -= 1;
        if let Principal::Subject(subject) = holder.principal()
            && let Some(held) = self.by_subject.get_mut(subject)
        {
            *held -= 1;
            if *held == 0 {
                self.by_subject.remove(subject);
            }
        }
        Edges { name: !online, room: !online && self.rooms.remove(username) }
    }
}
