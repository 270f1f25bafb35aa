//! The replicated state: who is online, the sessions that keep them there, and the sequence.
//!
//! Deterministic: equal commands in equal order give equal states, outcomes and changes on every
//! server. It knows no clock (expiry is a command) and no links (`attachment` has those).

mod call_results;
mod calls;
mod change;
pub mod command;
mod held;
mod keys;
mod messages;
mod pages;
mod reserved;
mod revocations;
mod rooms;
mod session;
pub mod snapshot;
mod users;
pub mod webhooks;
mod writes;

use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{
    ClientId, Device, RequestId, Revision, SessionNumber, Subject, Username,
};
use rollcall_shared::wire::Reason;
use serde::{Deserialize, Serialize};

use crate::Format;
use crate::consensus::ids::{Index, Position};
use crate::consensus::member_list::Members;
use crate::fault::{Fault, planted};
use call_results::CallResults;
pub use change::{Change, Edges, Event};
use command::{CallId, Called, Command, Generation, Opened, Principal, Write, Written};
use keys::Keys;
pub(crate) use messages::room_of;
pub use messages::{MessageBounds, Messages, Said, Scope};
pub(crate) use pages::count_visit;
pub use revocations::Revocations;
use session::{Lookup, Session};
use snapshot::{Builder, Cursor, Piece};
pub use users::{Holder, Registration, User, Users};

/// How many ended sessions are remembered for retries (R35 of docs/internals/replication.md).
const ENDED_SESSIONS: usize = 100_000;
/// About how many bytes a part has that is loaded: an entry like others.
pub(crate) const LOAD_BYTES: usize = 8 * 1024;
/// How many results of ended sessions are remembered: full windows in all of them would take
/// gigabytes, and a session costs its client nothing.
const ENDED_RESULTS: usize = 1_000_000;

/// How long a session outlives its last link until a command says otherwise: logs and snapshots of servers
/// that had no such command are read so.
pub const FIRST_GRACE: Duration = Duration::from_secs(10);

/// The most of what clients can add to the directory. They are part of the state: what is over them is
/// refused when a command is applied, and all must decide alike, at any time. What the state holds
/// already may be more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bounds {
    /// The most registrations; a new one over it is [`Written::Full`].
    pub registrations: usize,
    /// The most live sessions; one over it is [`Opened::Full`].
    pub sessions: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { registrations: 5_000_000, sessions: 1_000_000 }
    }
}

/// The state. One command after the other goes through [`Directory::apply`]. A clone costs a few
/// pointers, and what is changed afterwards is copied piece by piece: that is how a snapshot is
/// made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    users: Users,
    sessions: OrdMap<ClientId, Arc<Session>>,
    /// Ended sessions in the order of their end; one command may end several.
    ended: OrdSet<(Index, ClientId)>,
    /// The results that these remember together.
    ended_results: usize,
    /// [`ENDED_RESULTS`], or fewer in a test.
    max_ended_results: usize,
    live: usize,
    /// The index of the last command applied.
    applied: Index,
    /// The revision before the first change.
    first: Revision,
    /// The next sequence number.
    next_number: u64,
    /// How many entries the logs of earlier lives had: sessions go on being numbered behind them.
    earlier: u64,
    /// What is being loaded, while this is nothing yet.
    loading: Option<Box<Builder>>,
    bounds: Bounds,
    /// How long a session outlives its last link, which the leader sees to. Here it is known to all.
    grace: Duration,
    call_results: CallResults,
    keys: Keys,
    /// The servers, if they were ever changed (R40).
    members: Option<Members>,
}

/// How a command ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Of [`Command::Open`].
    Opened(Opened),
    /// Of [`Command::Write`].
    Written(Written),
    /// Of [`Command::Expire`]: whether the session was live until now.
    Expired(bool),
    /// Of [`Command::Begin`].
    Begun,
    /// Of what sets a value that all go by.
    Set,
    /// Of [`Command::Load`]: whether all is loaded now.
    Loaded(bool),
    /// Of [`Command::Call`]; no result if the attempt is too old to be deduplicated, and so was ignored.
    Called(CallId, Option<Called>),
}

/// What a command did besides its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The directory changed.
    Changed(Change),
    /// Another session of the same principal took a registration over.
    Replaced {
        /// Whose session held it.
        holder: (ClientId, Principal),
        /// Whose registration.
        username: Username,
        /// Of which device.
        device: Device,
    },
    /// An operator ended this session.
    Ended((ClientId, Principal)),
    /// This subject's tokens were revoked.
    Revoked(Subject),
}

impl Directory {
    /// An empty directory whose first change gets the revision after `first`.
    #[must_use]
    pub fn new(first: Revision, bounds: Bounds) -> Self {
        Self {
            users: Users::new(first),
            sessions: OrdMap::new(),
            ended: OrdSet::new(),
            ended_results: 0,
            max_ended_results: ENDED_RESULTS,
            live: 0,
            applied: Index(0),
            first,
            next_number: 1,
            earlier: 0,
            loading: None,
            bounds,
            grace: FIRST_GRACE,
            call_results: CallResults::default(),
            keys: Keys::default(),
            members: None,
        }
    }

    /// One that is to be loaded by [`Command::Load`].
    #[must_use]
    pub fn to_be_loaded(first: Revision, bounds: Bounds) -> Self {
        Self { loading: Some(Box::default()), ..Self::new(first, bounds) }
    }

    /// The state in parts that [`Command::Load`] takes.
    pub fn pieces(&self) -> impl Iterator<Item = Piece> + '_ {
        let mut next = Some(Cursor::start());
        std::iter::from_fn(move || {
            let piece = self.piece(&next.take()?, LOAD_BYTES);
            next.clone_from(&piece.next);
            Some(piece)
        })
    }

    /// The same, whose sequence goes on from `number` at least.
    #[must_use]
    pub fn with_numbers_from(mut self, number: u64) -> Self {
        self.next_number = self.next_number.max(number);
        self
    }

    /// The same, whose sessions outlive their last link by so long.
    #[must_use]
    pub const fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// The same, of a log that begins with this format.
    #[must_use]
    pub const fn in_format(mut self, format: Format) -> Self {
        self.users.format = format;
        self
    }

    /// Who is online now. Cloning it is cheap and gives a picture that stays as it is.
    #[must_use]
    pub const fn users(&self) -> &Users {
        &self.users
    }

    /// The revision of the last change.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.users.revision()
    }

    /// The revision before the first change.
    #[must_use]
    pub const fn first_revision(&self) -> Revision {
        self.first
    }

    /// Whether the state was loaded from a backup.
    #[must_use]
    pub const fn is_restored(&self) -> bool {
        self.earlier > 0
    }

    /// The index of the last command applied, 0 before the first.
    #[must_use]
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// How many of everything there may be.
    #[must_use]
    pub const fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// How long a session outlives its last link.
    #[must_use]
    pub const fn grace(&self) -> Duration {
        self.grace
    }

    /// The format of what commands may say: all servers know it (R38).
    #[must_use]
    pub const fn format(&self) -> Format {
        self.users.format
    }

    /// The servers that the log named last, if they were ever changed (R40).
    #[must_use]
    pub const fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// The next sequence number.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.next_number
    }

    /// The generation of a session that the entry at `index` opens: those of earlier lives are below.
    #[must_use]
    pub const fn generation_at(&self, index: Index) -> Generation {
        Generation(self.earlier.saturating_add(index.0))
    }

    /// A session's number for clients: it differs between lives of the cluster too.
    #[must_use]
    pub const fn session_number(&self, generation: Generation) -> SessionNumber {
        SessionNumber(self.first.0.saturating_add(generation.0))
    }

    /// How many sessions are live.
    #[must_use]
    pub const fn live_sessions(&self) -> usize {
        self.live
    }

    /// The live session of `client` and who stands behind it.
    #[must_use]
    pub fn live_session(&self, client: &ClientId) -> Option<(Generation, &Principal)> {
        let session = self.sessions.get(client).filter(|session| session.is_live())?;
        Some((session.generation, session.principal()))
    }

    /// The live sessions in order of their clients' ids, those after this one if any is named, and who stands behind
    /// each.
    pub fn live_sessions_after(
        &self,
        after: Option<&ClientId>,
    ) -> impl Iterator<Item = (&ClientId, &Principal)> {
        let after = after.map_or(Bound::Unbounded, |client| Bound::Excluded(client.as_str()));
        let sessions = self.sessions.range::<_, str>((after, Bound::Unbounded));
        let live = sessions.filter(|(_, session)| session.is_live());
        live.map(|(client, session)| (client, session.principal()))
    }

    /// The gateways that have links of a client, by where they joined.
    pub(crate) fn attached(&self, client: &ClientId) -> &[Position] {
        self.sessions.get(client).map_or(&[], |session| &session.attached)
    }

    /// The command with which a gateway said last that it has a link of this client.
    pub(crate) fn attached_at(&self, client: &ClientId) -> Index {
        self.sessions.get(client).map_or_else(Index::default, |session| session.attached_at)
    }

    /// From now on `gateway` has links of this client, or none any more. Those that are not there any more are
    /// forgotten.
    pub(crate) fn set_attached(
        &mut self,
        client: &ClientId,
        gateway: Position,
        is_attached: bool,
        is_there: impl Fn(Position) -> bool,
    ) {
        let applied = self.applied;
        let Some(session) = self.session_mut(client) else { return };
        session.attached.retain(|it| *it != gateway && is_there(*it));
        if is_attached {
            session.attached.push(gateway);
            session.attached_at = applied;
        }
    }

    /// Above every request of `client` applied so far, if its session is known, live or not.
    #[must_use]
    pub fn next_id(&self, client: &ClientId) -> Option<RequestId> {
        self.sessions.get(client).map(|session| session.results.next_id())
    }

    /// Applies the command of the entry at `index`; what it did besides its outcome is added to
    /// `effects`, in order. Not every entry is a command, so indices may have gaps.
    ///
    /// # Panics
    /// When `index` is not above that of the last command: no entry is applied twice.
    pub fn apply(&mut self, index: Index, command: Command, effects: &mut Vec<Effect>) -> Outcome {
        assert!(index > self.applied, "entries are applied once and in order");
        if let Command::Load(piece) = command {
            return Outcome::Loaded(self.load(piece));
        }
        self.loading = None;
        self.applied = index;
        match command {
            Command::Open { client, principal } => Outcome::Opened(self.open(client, principal)),
            Command::Write { client, generation, request, write, issued_at_s } => Outcome::Written(
                self.write(&client, generation, request, write, issued_at_s, effects),
            ),
            Command::Expire { client, generation } => {
                Outcome::Expired(self.expire(&client, generation, Reason::Expired, effects))
            }
            Command::Begin => Outcome::Begun,
            Command::Bounds(bounds) => {
                self.bounds = bounds;
                Outcome::Set
            }
            Command::Grace(grace) => {
                self.grace = grace;
                Outcome::Set
            }
            Command::Format(format) => {
                self.users.format = self.format().max(format);
                Outcome::Set
            }
            Command::KeepMessages(bounds) => {
                self.users.messages_mut().set_bounds(bounds);
                Outcome::Set
            }
            Command::ForgetMessages(before) => {
                self.users.messages_mut().forget_before(before);
                Outcome::Set
            }
            Command::Members(members) => {
                self.members = Some(members);
                Outcome::Set
            }
            Command::Call(submitted) => {
                Outcome::Called(submitted.id, self.call(*submitted, effects))
            }
            Command::ExpireRecords(now_ms) => {
                self.expire_records(now_ms);
                Outcome::Set
            }
            Command::Load(_) => unreachable!("it is loaded above"),
        }
    }

    /// Takes a part of what this is to be; whether it is whole now. What does not fit together is
    /// nothing, on every server alike.
    fn load(&mut self, piece: Piece) -> bool {
        let Some(mut builder) = self.loading.take() else { return false };
        if builder.push(piece).is_err() {
            return false;
        }
        if !builder.is_whole() {
            self.loading = Some(builder);
            return false;
        }
        let Ok(loaded) = builder.finish() else { return false };
        let earlier = loaded.earlier.saturating_add(loaded.applied.0);
        let mut users = loaded.users.clone();
        users.go_on_from(self.first);
        users.format = self.format();
        let Self { first, bounds, grace, .. } = *self;
        let (applied, members) = (Index(0), None);
        *self = Self { users, applied, first, earlier, bounds, grace, members, ..loaded };
        // The processes that made these calls belong to the previous cluster.
        self.call_results = CallResults::default();
        self.forget_links();
        true
    }

    /// The gateways that had links of clients were those of another log, whose positions say nothing here.
    fn forget_links(&mut self) {
        let linked = self.sessions.iter().filter(|(_, session)| session.attached_at > Index(0));
        let linked: Vec<ClientId> = linked.map(|(client, _)| client.clone()).collect();
        for client in &linked {
            if let Some(session) = self.session_mut(client) {
                (session.attached, session.attached_at) = Default::default();
            }
        }
    }

    fn open(&mut self, client: ClientId, principal: Principal) -> Opened {
        let generation = self.generation_at(self.applied);
        let full = self.live >= self.bounds.sessions;
        let Some(session) = self.sessions.get(&client) else {
            if full {
                return Opened::Full;
            }
            let fresh = Session::new(generation, Holder::new(client.clone(), principal));
            let next_id = fresh.results.next_id();
            self.sessions.insert(client, Arc::new(fresh));
            self.live += 1;
            return Opened::Live { generation, next_id };
        };
        if *session.principal() != principal {
            return Opened::Forbidden;
        }
        let next_id = session.results.next_id();
        let Some(ended_at) = session.ended_at else {
            return Opened::Live { generation: session.generation, next_id };
        };
        if full {
            return Opened::Full;
        }
        self.ended.remove(&(ended_at, client.clone()));
        self.ended_results -= session.results.len();
        self.live += 1;
        if let Some(session) = self.session_mut(&client) {
            session.ended_at = None;
            session.generation = generation;
        }
        Opened::Live { generation, next_id }
    }

    fn write(
        &mut self,
        client: &ClientId,
        generation: Generation,
        request: RequestId,
        write: Write,
        issued_at_s: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Written {
        let Some(session) = self.sessions.get(client) else {
            return Written::NotCurrent;
        };
        // The order of these checks is R23's.
        match session.results.lookup(request) {
            Lookup::Known(result) if result.kind() == write.kind() => {
                return Written::Applied(result.clone());
            }
            Lookup::Known(_) => return Written::Reused,
            Lookup::Dropped => return Written::Stale,
            Lookup::New => {}
        }
        if !session.is_live() || session.generation != generation {
            return Written::NotCurrent;
        }
        // Older versions apply such writes, so the rule starts at the same log entry on every replica.
        if self.format() >= Format(4)
            && let Some(refusal) = session.results.out_of_order(request, &write)
        {
            return refusal;
        }
        if self.is_revoked(session.principal(), &write, issued_at_s) {
            return Written::Revoked;
        }
        let holder = session.holder.clone();
        let Some(result) = self.write_anew(holder, write, effects) else {
            return Written::Full;
        };
        if let Some(session) = self.session_mut(client) {
            let before = session.results.len();
            session.results.remember(request, result.clone());
            // An operator may have ended his own.
            let further = session.results.len() - before;
            if !session.is_live() {
                self.ended_results += further;
                self.forget_oldest();
            }
        }
        Written::Applied(result)
    }

    fn expire(
        &mut self,
        client: &ClientId,
        generation: Generation,
        reason: Reason,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let ended_at = Index(self.generation_at(self.applied).0);
        let current =
            |session: &&mut Session| session.is_live() && session.generation == generation;
        let Some(session) = self.session_mut(client).filter(current) else {
            return false;
        };
        session.ended_at = Some(ended_at);
        session.attached = Vec::new();
        let (registrations, results) =
            (std::mem::take(&mut session.registrations), session.results.len());
        self.ended_results += results;
        self.live -= 1;
        for (username, device) in registrations.into_all() {
            self.remove(&username, &device, reason, effects);
        }
        if planted(Fault::ExpirySharesRevision) {
            let last = self.users.revision();
            for effect in effects.iter_mut() {
                if let Effect::Changed(change) = effect {
                    change.revision = last;
                }
            }
        }
        self.ended.insert((ended_at, client.clone()));
        self.forget_oldest();
        true
    }

    /// Drops the sessions that ended first while too much is remembered.
    fn forget_oldest(&mut self) {
        while self.ended.len() > ENDED_SESSIONS || self.ended_results > self.max_ended_results {
            let Some(oldest) = self.ended.get_min().cloned() else { return };
            self.ended.remove(&oldest);
            if let Some(session) = self.sessions.remove(&oldest.1) {
                self.ended_results -= session.results.len();
            }
        }
    }

    /// A session to change, which is copied before if a snapshot has it too.
    fn session_mut(&mut self, client: &ClientId) -> Option<&mut Session> {
        self.sessions.get_mut(client).map(Arc::make_mut)
    }
}

/// Equal states have equal numbers, which is all that equality asks for. It also tells states apart
/// well enough: what a cluster's state is after an entry is decided by that entry's index, and a
/// walk through all of the state would cost more than it tells.
impl Hash for Directory {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.applied, self.users.revision(), self.next_number).hash(state);
    }
}

#[cfg(test)]
mod tests;
