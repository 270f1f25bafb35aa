//! The replicated state. Its [`Database`] is what requests read: online users, messages, room
//! state, archive stubs, rules, revocations and webhooks. The [`Directory`] adds what only writes
//! need: sessions, the results kept for retries, the sequence counter, and the cluster's limits and
//! member list.
//!
//! The state machine is deterministic: the same commands in the same order produce the same states,
//! outcomes and changes on every server. It has no clock (expiry is a command) and does not track
//! connections (see `sessions::attached`).
//!
//! | Subject | Modules |
//! |---|---|
//! | Input and output | `command` as stored, `operation` as described, `change` |
//! | Applying writes | `writes` in a session, `calls` without one, `edits`, `erase`; `admission` decides what fits, and `growth` estimates what a write adds |
//! | Sessions and retries | This file, `session`, `census`, `registration_set`, `call_results`, `keys` |
//! | Online users | `database`, `rooms`, `reserved` |
//! | Room data | `messages`, `state`, their `rules`, and the `archive` of both |
//! | What room data and the archive share | `timeline`, `stubs`, `segments` |
//! | Tokens and endpoints | `revocations`, `webhooks` |
//! | Listings | `pages`, `usage`; `scan` for exports and erasures |
//! | Imports | `import`, `import_progress` |
//! | Stored form | `snapshot`, `restore` and its `purpose`; `last_change` for backups |

mod admission;
pub mod archive;
mod call_results;
mod calls;
mod census;
mod change;
pub mod command;
mod database;
mod edits;
mod erase;
mod growth;
pub mod import;
mod import_progress;
mod keys;
mod last_change;
mod messages;
mod names;
pub mod operation;
mod outbox;
mod pages;
mod purpose;
mod registration_set;
mod reserved;
mod restore;
mod revocations;
mod rooms;
mod rules;
pub mod scan;
mod segments;
mod session;
pub mod snapshot;
mod state;
mod stubs;
pub(crate) mod timeline;
mod usage;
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
use census::Census;
pub use change::{Change, ChangeKind, ChangeKinds, DirectDeletion, Edges, Event, Route};
use command::{CallId, Called, Command, Generation, Opened, Principal, Write, Written};
pub use database::{Database, Holder, Registration, User};
use erase::ERASURE;
pub use erase::RoomContents;
use keys::Keys;
pub use last_change::LastChange;
pub use messages::{
    Eviction, EvictionTracker, MessageBounds, Messages, Overdue, ReactionForm, ReactionView,
    Reactions, Scope, StoredMessage,
};
pub(crate) use messages::{OverdueScan, room_of};
pub use outbox::OutboxRecord;
pub(crate) use pages::count_visit;
pub use purpose::Purpose;
pub use revocations::Revocations;
pub use rules::{MembersSend, MembersWrite, Rule, Rules};
use session::{Lookup, Session};
use snapshot::{Builder, MessageItem};
use state::{Failure, StoredEntry};
pub use state::{KeyPrefixes, RoomStates, StateEvent, StateVersion};

/// How many ended sessions the replicated state remembers, so that a client's retry of a write
/// still gets the original result (rule R35 of docs/internals/replication.md).
const ENDED_SESSIONS: usize = 100_000;
/// The approximate size in bytes of one `Command::Load` chunk, comparable to other log entries.
pub(crate) const LOAD_BYTES: usize = 8 * 1024;
/// The maximum total number of write results retained for ended sessions. A per-session limit alone
/// would allow gigabytes, and clients can create sessions at no cost.
const ENDED_RESULTS: usize = 1_000_000;

/// The default for how long a session outlives its last connection, until a log command sets this
/// grace period. It also applies to logs and snapshots from versions without that command.
pub const INITIAL_GRACE: Duration = Duration::from_secs(10);

/// Limits on what clients can add to the replicated state. They are replicated because they are
/// enforced when a command is applied, and all servers must reach the same result. The existing
/// state may exceed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bounds {
    /// The maximum number of registrations. Further ones fail with [`Written::Full`].
    pub registrations: usize,
    /// The maximum number of live sessions. Further ones fail with [`Opened::Full`].
    pub sessions: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { registrations: 5_000_000, sessions: 1_000_000 }
    }
}

/// The replicated state, changed by passing commands to [`Directory::apply`] in log order. A clone
/// copies only a few pointers and later changes are copy-on-write, so a clone serves as a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    database: Database,
    sessions: OrdMap<ClientId, Arc<Session>>,
    /// Ended sessions, ordered by when they ended. One command may end several.
    ended: OrdSet<(Index, ClientId)>,
    /// The total number of write results that are kept for ended sessions, to answer retries.
    ended_results: usize,
    /// The limit on write results kept for ended sessions: [`ENDED_RESULTS`], or fewer in a test.
    max_ended_results: usize,
    live: Census,
    /// The index of the last command applied.
    applied: Index,
    /// The initial revision of the replicated state, before any change was applied.
    first: Revision,
    /// The next sequence number.
    next_number: u64,
    /// The number of log entries before this cluster was restored from a backup. A session's
    /// generation (its unique number) is the log index that opened it plus this number, so
    /// generations keep increasing after a restore.
    earlier_entries: u64,
    /// The partly restored state, while `Command::Load` commands are loading a backup in chunks.
    loading: Option<Box<Builder>>,
    bounds: Bounds,
    /// How long a session outlives its last connection. The leader enforces it; it is replicated so
    /// that all servers know it.
    grace: Duration,
    call_results: CallResults,
    keys: Keys,
    /// The list of the cluster's servers from the latest membership change in the log, or `None` if
    /// the membership has never changed.
    members: Option<Members>,
    last_change: last_change::Observed,
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of [`Command::Open`].
    Opened(Opened),
    /// The result of [`Command::Write`].
    Written(Written),
    /// The result of [`Command::Expire`]: whether the command ended a live session.
    Expired(bool),
    /// The result of [`Command::Begin`], a no-op that marks the cluster as in use.
    Begun,
    /// The result of a command that changes a replicated setting or expires old data.
    Set,
    /// The result of [`Command::Load`]: whether the restore is complete.
    Loaded(bool),
    /// The result of [`Command::Call`], a write outside any session. It is `None` if the write was
    /// ignored because it is too old to tell whether an earlier attempt was already applied.
    Called(CallId, Option<Called>),
}

/// A side effect of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The replicated state changed.
    Changed(Change),
    /// A session took over a device's registration from another session of the same owner
    /// (principal).
    Replaced {
        /// The session that held the registration before.
        holder: (ClientId, Principal),
        /// The registration's username.
        username: Username,
        /// The registration's device.
        device: Device,
    },
    /// An operator ended this session.
    Ended((ClientId, Principal)),
    /// The tokens of this token subject were revoked.
    Revoked(Subject),
}

impl Directory {
    /// Creates an empty replicated state whose first change gets the revision after `first`.
    #[must_use]
    pub fn new(first: Revision, bounds: Bounds) -> Self {
        Self {
            database: Database::new(first),
            sessions: OrdMap::new(),
            ended: OrdSet::new(),
            ended_results: 0,
            max_ended_results: ENDED_RESULTS,
            live: Census::default(),
            applied: Index(0),
            first,
            next_number: 1,
            earlier_entries: 0,
            loading: None,
            bounds,
            grace: INITIAL_GRACE,
            call_results: CallResults::default(),
            keys: Keys::default(),
            members: None,
            last_change: last_change::Observed::default(),
        }
    }

    /// Raises the next sequence number to at least `number`.
    #[must_use]
    pub fn with_numbers_from(mut self, number: u64) -> Self {
        self.next_number = self.next_number.max(number);
        self
    }

    /// Sets the session grace period.
    #[must_use]
    pub const fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets the log's initial format.
    #[must_use]
    pub const fn in_format(mut self, format: Format) -> Self {
        self.database.format = format;
        self
    }

    /// The part of the state that requests read. A clone is a cheap, immutable snapshot.
    #[must_use]
    pub const fn database(&self) -> &Database {
        &self.database
    }

    /// The revision of the last change.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.database.revision()
    }

    /// The initial revision of the replicated state, before any change was applied.
    #[must_use]
    pub const fn first_revision(&self) -> Revision {
        self.first
    }

    /// Whether the state was loaded from a backup.
    #[must_use]
    pub const fn is_restored(&self) -> bool {
        self.earlier_entries > 0
    }

    /// The index of the last command applied, 0 before the first.
    #[must_use]
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// The limits on registrations and sessions.
    #[must_use]
    pub const fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// How long a session outlives its last connection.
    #[must_use]
    pub const fn grace(&self) -> Duration {
        self.grace
    }

    /// The replicated log's current format (encoding version), which all servers support.
    ///
    /// A command that needs a newer format must not be appended, so that every server can decode
    /// every entry (rule R38 of docs/internals/replication.md).
    #[must_use]
    pub const fn format(&self) -> Format {
        self.database.format
    }

    /// The list of the cluster's servers from the latest membership change in the log, or `None` if
    /// the membership has never changed.
    #[must_use]
    pub const fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// The next sequence number.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.next_number
    }

    /// The generation (unique number) of a session opened by the log entry at `index`. It is higher
    /// than that of any session from before a restore from a backup.
    #[must_use]
    pub const fn generation_at(&self, index: Index) -> Generation {
        Generation(self.earlier_entries.saturating_add(index.0))
    }

    /// The number that identifies a session to its client. It is unique even if the cluster is
    /// recreated or restored from a backup.
    #[must_use]
    pub const fn session_number(&self, generation: Generation) -> SessionNumber {
        SessionNumber(self.first.0.saturating_add(generation.0))
    }

    /// How many sessions are live.
    #[must_use]
    pub const fn live_sessions(&self) -> usize {
        self.live.sessions
    }

    pub(crate) const fn census(&self) -> &Census {
        &self.live
    }

    pub(crate) fn registrations_of(
        &self,
        client: &ClientId,
    ) -> impl Iterator<Item = &(Username, Device)> + use<'_> {
        self.sessions.get(client).into_iter().flat_map(|session| session.registrations.iter())
    }

    /// The generation and principal of the live session of `client`.
    #[must_use]
    pub fn live_session(&self, client: &ClientId) -> Option<(Generation, &Principal)> {
        let session = self.sessions.get(client).filter(|session| session.is_live())?;
        Some((session.generation, session.principal()))
    }

    /// The client id and principal of each live session in client id order, starting after `after`
    /// if given.
    pub fn live_sessions_after(
        &self,
        after: Option<&ClientId>,
    ) -> impl Iterator<Item = (&ClientId, &Principal)> {
        let after = after.map_or(Bound::Unbounded, |client| Bound::Excluded(client.as_str()));
        let sessions = self.sessions.range::<_, str>((after, Bound::Unbounded));
        let live = sessions.filter(|(_, session)| session.is_live());
        live.map(|(client, session)| (client, session.principal()))
    }

    /// The gateways that `client` is connected to. Each is identified by the log position at which
    /// it joined the cluster.
    pub(crate) fn attached(&self, client: &ClientId) -> &[Position] {
        self.sessions.get(client).map_or(&[], |session| &session.attached)
    }

    /// The log index of the last command in which a gateway reported that `client` is connected to
    /// it.
    pub(crate) fn attached_at(&self, client: &ClientId) -> Index {
        self.sessions.get(client).map_or_else(Index::default, |session| session.attached_at)
    }

    /// Records whether `gateway` has connections of `client`, and drops gateways that have
    /// departed.
    pub(crate) fn set_attached(
        &mut self,
        client: &ClientId,
        gateway: Position,
        is_attached: bool,
        is_current: impl Fn(Position) -> bool,
    ) {
        let applied = self.applied;
        let Some(session) = self.session_mut(client) else { return };
        session.attached.retain(|it| *it != gateway && is_current(*it));
        if is_attached {
            session.attached.push(gateway);
            session.attached_at = applied;
        }
    }

    /// A request id above all applied requests of `client`, or `None` if it has no live or
    /// remembered session.
    #[must_use]
    pub fn next_id(&self, client: &ClientId) -> Option<RequestId> {
        self.sessions.get(client).map(|session| session.results.next_id())
    }

    /// The number of the oldest earlier session of `client` whose write results are still kept.
    ///
    /// A client's new session takes over the results of its earlier ones, so that it can answer
    /// retries of their writes (rule R35 of docs/internals/replication.md).
    #[must_use]
    pub fn results_since(&self, client: &ClientId) -> Option<SessionNumber> {
        Some(self.session_number(self.sessions.get(client)?.results_since?))
    }

    /// Applies the command of the entry at `index` and appends its side effects to `effects`, in
    /// order. Not every entry is a command, so indexes may have gaps.
    ///
    /// # Panics
    /// If `index` is not above that of the last command: no entry may be applied twice.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn apply(&mut self, index: Index, command: Command, effects: &mut Vec<Effect>) -> Outcome {
        assert!(index > self.applied, "entries are applied once and in order");
        if let Command::Load(piece) = command {
            return Outcome::Loaded(self.load(piece));
        }
        self.loading = None;
        self.observe_change(index, &command);
        self.applied = index;
        self.advance_date(&command);
        match command {
            Command::Open { client, principal } => {
                return Outcome::Opened(self.open(client, principal));
            }
            Command::Write { client, generation, request, write, issued_at_s } => {
                let written = self.write(&client, generation, request, write, issued_at_s, effects);
                return Outcome::Written(written);
            }
            Command::Expire { client, generation } => {
                let was_live = self.expire(&client, generation, Reason::Expired, effects);
                return Outcome::Expired(was_live);
            }
            Command::Call(it) => return Outcome::Called(it.id, self.call(*it, effects)),
            Command::Begin => return Outcome::Begun,
            Command::Bounds(bounds) => self.bounds = bounds,
            Command::Grace(grace) => self.grace = grace,
            Command::Format(format) => self.database.format = self.format().max(format),
            Command::SetMessageRetention(bounds) => {
                self.database.change_messages(|it| it.set_bounds(bounds))
            }
            Command::EvictMessages(before) => {
                self.database.change_messages(|it| it.evict_before(before))
            }
            Command::Members(members) => self.members = Some(members),
            Command::ExpireRecords(now_ms) => self.expire_records(now_ms, effects),
            Command::Rules(rules) => self.set_rules(rules),
            Command::Trim(now_ms) => self.trim(now_ms),
            Command::TrimAfter(it) => self.database.change_messages(|all| all.trim_after(it)),
            Command::Configure(step) => self.configure(*step),
            Command::Load(_) => unreachable!("`Load` is handled above"),
        }
        Outcome::Set
    }

    fn open(&mut self, client: ClientId, principal: Principal) -> Opened {
        let generation = self.generation_at(self.applied);
        let full = self.live.sessions >= self.bounds.sessions;
        let Some(session) = self.sessions.get(&client) else {
            if full {
                return Opened::Full;
            }
            self.live.add(&principal);
            let fresh = Session::new(generation, Holder::new(client.clone(), principal));
            let next_id = fresh.results.next_id();
            self.sessions.insert(client, Arc::new(fresh));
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
        self.live.add(&principal);
        let records_origin = self.format() >= Format(7);
        if let Some(session) = self.session_mut(&client) {
            if records_origin {
                session.results_since.get_or_insert(session.generation);
            }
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
        // Check first whether the write is a retry, so that it gets its stored result even if the
        // session has ended since. Rule R23 of docs/internals/replication.md specifies the order of
        // the checks in this function.
        let digest = write.digest(self.format());
        match session.results.lookup(request) {
            Lookup::Known(it) if it.answers(&write, digest) => {
                return Written::Applied(it.result.clone());
            }
            Lookup::Known(_) => return Written::Reused,
            Lookup::Dropped => return Written::Stale,
            Lookup::New => {}
        }
        if !session.is_live() || session.generation != generation {
            return Written::NotCurrent;
        }
        // Older versions apply out-of-order writes, so refuse them only from log format 4 on. The
        // format is replicated, so every replica starts refusing them at the same log entry.
        if self.format() >= Format(4)
            && let Some(refusal) = session.results.out_of_order(request, &write)
        {
            return refusal;
        }
        if self.is_revoked(session.principal(), &write, issued_at_s) {
            return Written::Revoked;
        }
        let holder = session.holder.clone();
        let result = match self.apply_new_write(holder, write, effects) {
            Ok(result) => result,
            Err(refusal) => return refusal,
        };
        if let Some(session) = self.session_mut(client) {
            let before = session.results.len();
            session.results.remember(request, result.clone(), digest);
            // The write may have ended its own session. Its result then counts toward the limit for
            // ended sessions.
            let further = session.results.len() - before;
            if !session.is_live() {
                self.ended_results += further;
                self.evict_ended_sessions();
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
        let holder = session.holder.clone();
        self.ended_results += results;
        self.live.remove(holder.principal());
        self.end_session_entries(client, effects);
        for (username, device) in registrations.into_all() {
            self.remove(&username, &device, reason, effects);
        }
        if planted(Fault::ExpirySharesRevision) {
            let last = self.database.revision();
            for effect in effects.iter_mut() {
                if let Effect::Changed(change) = effect {
                    change.revision = last;
                }
            }
        }
        self.ended.insert((ended_at, client.clone()));
        self.evict_ended_sessions();
        true
    }

    /// Evicts the oldest ended sessions until they are within the retention limits.
    fn evict_ended_sessions(&mut self) {
        while self.ended.len() > ENDED_SESSIONS || self.ended_results > self.max_ended_results {
            let Some(oldest) = self.ended.get_min().cloned() else { return };
            self.remove_ended(&oldest);
        }
    }

    fn remove_ended(&mut self, ended: &(Index, ClientId)) {
        self.ended.remove(ended);
        if let Some(session) = self.sessions.remove(&ended.1) {
            self.ended_results -= session.results.len();
        }
    }

    /// Returns a session for modification, copying it first if a snapshot shares it.
    fn session_mut(&mut self, client: &ClientId) -> Option<&mut Session> {
        self.sessions.get_mut(client).map(Arc::make_mut)
    }
}

/// Hashes only the counters. Equal states have equal counters, as `Eq` requires. Collisions are
/// rare because the applied index determines a cluster's state, and traversing the whole state
/// would be expensive.
impl Hash for Directory {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.applied, self.database.revision(), self.next_number).hash(state);
    }
}

#[cfg(test)]
mod tests;
