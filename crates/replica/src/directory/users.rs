//! Who is online, and what they said lately: ordered maps that can be kept as they were at any revision for the
//! price of a pointer, so that lookups and large answers need no lock and stop nobody.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{ClientId, Device, Prefix, Revision, Subject, Username};
use rollcall_shared::wire::Presence;
use smallvec::{SmallVec, smallvec};

use super::messages::{Messages, Said};
use super::rooms::Rooms;
use super::webhooks::Webhooks;
use super::{Edges, Revocations};
use crate::Format;
use crate::command::Principal;

/// All users and what they said lately, true at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    pub(super) by_name: OrdMap<Username, User>,
    registrations: usize,
    /// How many of them the sessions of each subject hold together.
    by_subject: OrdMap<Subject, usize>,
    messages: Messages,
    revision: Revision,
    pub(super) rooms: Rooms,
    pub(super) revocations: Revocations,
    pub(super) webhooks: Webhooks,
    pub(super) reserved: OrdSet<Prefix>,
    /// The format of the log.
    pub(super) format: Format,
}

/// One user's devices; there is at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// In order of the device's name. The first lies here: nearly everybody has one, and what is elsewhere in memory
    /// takes long to reach.
    devices: SmallVec<[(Device, Arc<Registration>); 1]>,
}

/// A device that is there, and who says so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// What everybody may know of it.
    pub presence: Presence,
    /// The revision of its last change.
    pub revision: Revision,
    /// Whose session holds it.
    pub holder: Holder,
}

/// The session that holds a registration. It is live: what an ended one held is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder(Arc<(ClientId, Principal)>);

impl Holder {
    pub(super) fn new(client: ClientId, principal: Principal) -> Self {
        Self(Arc::new((client, principal)))
    }

    pub(super) fn identity(&self) -> (ClientId, Principal) {
        (*self.0).clone()
    }

    /// Whose session it is.
    #[must_use]
    pub fn client(&self) -> &ClientId {
        &self.0.0
    }

    pub(super) fn principal(&self) -> &Principal {
        &self.0.1
    }
}

impl User {
    /// The devices, in order of their names.
    #[must_use]
    pub fn devices(&self) -> &[(Device, Arc<Registration>)] {
        &self.devices
    }

    /// The registration of one of them.
    pub(super) fn registration(&self, device: &Device) -> Option<&Registration> {
        let at = self.position(device).ok()?;
        Some(&self.devices[at].1)
    }

    fn position(&self, device: &Device) -> Result<usize, usize> {
        self.devices.binary_search_by(|(there, _)| there.cmp(device))
    }
}

impl Users {
    pub(super) fn new(revision: Revision) -> Self {
        Self {
            by_name: OrdMap::new(),
            registrations: 0,
            by_subject: OrdMap::new(),
            messages: Messages::default(),
            revision,
            rooms: Rooms::default(),
            revocations: Revocations::default(),
            webhooks: Webhooks::default(),
            reserved: OrdSet::new(),
            format: Format::FIRST,
        }
    }

    /// Whether the log accepts publishing, deletions, message options and calls.
    #[must_use]
    pub fn supports_app_api(&self) -> bool {
        self.format >= Format(4)
    }

    /// Whether writes carry their token into the log, where a revoked one is refused.
    #[must_use]
    pub fn checks_tokens(&self) -> bool {
        self.format >= crate::command::Token::SINCE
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

    /// The reserved prefix that `name` starts with, if any.
    #[must_use]
    pub fn reserved_prefix(&self, name: &str) -> Option<&Prefix> {
        self.reserved.iter().find(|prefix| name.starts_with(prefix.as_str()))
    }

    /// Whether anything that takes no revision has changed since the clone `earlier`, in constant time.
    #[must_use]
    pub fn changed_silently(&self, earlier: &Self) -> bool {
        self.messages.len() != earlier.messages.len()
            || self.format != earlier.format
            || self.reserved.len() != earlier.reserved.len()
            || !self.revocations.is_clone_of(&earlier.revocations)
            || !self.webhooks.is_clone_of(&earlier.webhooks)
    }

    /// Says that all of it is true at this revision, where the numbers of a new life begin.
    pub(super) const fn go_on_from(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// The revision all of it is true at.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// What was said lately.
    #[must_use]
    pub const fn messages(&self) -> &Messages {
        &self.messages
    }

    /// To change what is kept of it.
    pub(super) const fn messages_mut(&mut self) -> &mut Messages {
        &mut self.messages
    }

    /// Somebody says something, at the next revision.
    pub(super) fn say(&mut self, said: Arc<Said>) {
        debug_assert!(said.message.revision > self.revision, "revisions only grow");
        self.revision = said.message.revision;
        self.messages.say(said);
    }

    /// How many users are online.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether nobody is online.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// How many devices are registered.
    #[must_use]
    pub const fn registrations(&self) -> usize {
        self.registrations
    }

    /// One user.
    #[must_use]
    pub fn get(&self, username: &Username) -> Option<&User> {
        self.by_name.get(username)
    }

    /// The users after `after` whose name begins with `prefix`, in order of name.
    pub fn matching<'a>(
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

    pub(super) fn registration(
        &self,
        username: &Username,
        device: &Device,
    ) -> Option<&Registration> {
        self.by_name.get(username)?.registration(device)
    }

    /// All registrations in order of name and device, or those after one.
    pub(super) fn registrations_after<'a>(
        &'a self,
        after: Option<(&'a Username, &'a Device)>,
    ) -> impl Iterator<Item = (&'a Username, &'a Device, &'a Arc<Registration>)> {
        let start = after.map_or(Bound::Unbounded, |(name, _)| Bound::Included(name.as_str()));
        self.by_name.range::<_, str>((start, Bound::Unbounded)).flat_map(move |(name, user)| {
            let seen = after.filter(|(last, _)| *last == name).map_or(0, |(_, device)| {
                user.position(device).map_or_else(|next| next, |last| last + 1)
            });
            user.devices[seen..].iter().map(move |(device, there)| (name, device, there))
        })
    }

    /// How many registrations the sessions of a subject hold together. A client without a
    /// subject has one session only, which counts its own.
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

    /// Sets a registration; its revision becomes that of all.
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

    /// Sets a registration that was there at the revision of all.
    pub(super) fn restore(
        &mut self,
        username: Username,
        device: Device,
        registration: Arc<Registration>,
    ) -> Edges {
        let holder = registration.holder.clone();
        let alone = User { devices: smallvec![(device.clone(), Arc::clone(&registration))] };
        let mut edges = Edges::default();
        // Nearly everybody has one device, and to find a name is the dearest part of this.
        if let Some(mut user) = self.by_name.insert(username.clone(), alone) {
            let position = user.position(&device);
            let devices = &mut user.devices;
            match position {
                Ok(at) => devices[at].1 = registration,
                Err(at) => devices.insert(at, (device, registration)),
            }
            self.by_name.insert(username, user);
            // Only the same principal takes one over.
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

    /// Takes a registration away, at the next revision.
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
