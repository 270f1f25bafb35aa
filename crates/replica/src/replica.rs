//! The state machine of one server in the built-in cluster. Its inputs are client connections,
//! client requests and peer messages; its outputs are responses, changes, peer messages and journal
//! records.
//!
//! It combines [`Consensus`] on the log, the [`Directory`] that the log is applied to, and client
//! sessions across servers (section 7 of docs/internals/replication.md). The simulator and the
//! server run this same code.

mod apply;
mod calls;
mod clients;
mod compaction;
mod leading;
mod rules;
mod standby;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::id::{NodeId, RequestId, Revision};
use rollcall_shared::time::Instant;

use crate::budget::Budget;
use crate::caller::Caller;
use crate::clock::Clock;
use crate::consensus::config::Members;
use crate::consensus::ids::{Epoch, Index, Lsn, PeerLink, ReadId};
use crate::consensus::journal::{Record, Stored};
use crate::consensus::message::Frame;
use crate::consensus::peer::CloseReason;
use crate::consensus::{self, Consensus, MemberChange, StopReason, Unchanged};
use crate::directory::{Change, Database, Directory, Effect, MessageBounds, OverdueScan};
use crate::fault::{Fault, planted};
use crate::rule_sync::RuleSync;
use crate::sessions::advisory::Advisory;
use crate::sessions::attached::Attached;
use crate::sessions::links::Links;
use crate::sessions::message::{SessionBody, SessionMessage};
use crate::sessions::timers::Timers;
use crate::sessions::writes::Writes;
use crate::{ClientInput, ClientOutput, Format, LinkId, Refused};
pub use compaction::Compaction;
use compaction::Compactor;

/// A replica's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The consensus settings.
    pub consensus: consensus::config::Config,
    /// How long a request waits for a leader's result before it fails.
    pub timeout: Duration,
    /// The number of entries between snapshots, each of which compacts the log.
    pub snapshot_every: u64,
    /// Two more limits that trigger a snapshot, besides the number of log entries: the log's size
    /// in bytes, and how long a discarded message may stay on disk.
    pub compaction: Compaction,
    /// The most committed entries that are applied in one *round*, that is, before other input is
    /// handled.
    ///
    /// With a large backlog, the limit rises to 1/16 of the committed entries that wait to be
    /// applied. A round also ends after a fixed number of state changes or bytes.
    pub apply_at_once: u64,
    /// The message retention limits, which apply to the cluster while this server leads.
    pub messages: MessageBounds,
}

impl Config {
    /// The default number of committed entries applied before other input is handled: a few
    /// milliseconds of work.
    pub const APPLY_AT_ONCE: u64 = 2_048;
    /// The default request timeout.
    pub const TIMEOUT: Duration = Duration::from_secs(1);
    /// The default number of log entries between snapshots.
    pub const SNAPSHOT_EVERY: u64 = 32_768;
}

/// An input to the replica state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// A peer connection is open and ready for messages.
    PeerUp {
        /// The connected server.
        peer: NodeId,
        /// The new peer connection.
        link: PeerLink,
        /// The format negotiated for the connection.
        format: Format,
    },
    /// A peer connection has closed.
    PeerDown {
        /// The disconnected server.
        peer: NodeId,
        /// The closed peer connection.
        link: PeerLink,
    },
    /// A message arrived from another server.
    Received {
        /// The sending server.
        peer: NodeId,
        /// The peer connection on which the message arrived.
        link: PeerLink,
        /// The received message.
        frame: Frame,
    },
    /// Bytes arrived from another server without completing a message. They keep the connection
    /// open, but never count as a heartbeat (R3). While they arrive, the code that reads the socket
    /// should pass this input about once per heartbeat interval.
    Receiving {
        /// The sending server.
        peer: NodeId,
        /// The peer connection on which the bytes arrived.
        link: PeerLink,
    },
    /// All records up to `through` are durable. Records are numbered 1, 2, … in the order in which
    /// [`Output::Store`] was polled.
    Stored {
        /// The number of the last durable record.
        through: Lsn,
    },
    /// A record could not be stored. The server stops without sending any output that depended on
    /// it.
    StorageFailed,
    /// Starts a graceful shutdown, which ends with [`Output::Stop`].
    Shutdown,
    /// Transfers leadership if this server leads, in preparation for a later shutdown.
    HandOver,
    /// Allows this server to create a new cluster. A server that was started with the flag
    /// `is_bootstrap_held` creates none until it receives this input. Without that flag, the input
    /// makes no difference.
    PermitBootstrap,
    /// A client request or connection event.
    Client(ClientInput),
    /// A server's announcement about its clients (an advisory), which affects when sessions expire.
    /// It comes from another server or from this one.
    Advisory(NodeId, Advisory),
}

/// An action that the replica's driver, the code that does its network and disk I/O, must perform.
/// The driver must perform the actions in the order in which it receives them.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a message to another server.
    Send {
        /// The destination server.
        peer: NodeId,
        /// The peer connection to send on.
        link: PeerLink,
        /// The message to send.
        frame: Frame,
    },
    /// Close a peer connection.
    ClosePeer {
        /// The server to disconnect.
        peer: NodeId,
        /// The peer connection to close.
        link: PeerLink,
        /// The reason for closing the connection.
        why: CloseReason,
    },
    /// Append a record to the journal, this server's write-ahead file, after all earlier records.
    Store(Record),
    /// A response or notification for clients.
    Client(ClientOutput),
    /// The replicated state changed.
    Changed(Change),
    /// The replicated state was replaced as a whole, by bootstrap or a snapshot install.
    /// Subscriptions at an earlier revision have missed the events in between.
    Installed {
        /// The revision of the newly installed state. Later changes continue from it.
        revision: Revision,
    },
    /// The cluster's new member list, with each server's address.
    Members(Members),
    /// The server must stop.
    Stop(StopReason),
}

/// The replica state machine. After each input or group of inputs, drain [`Replica::poll_output`],
/// then set a timer for [`Replica::poll_timeout`]. Inputs handled before the outputs are drained
/// are replicated as one batch.
///
/// A large backlog of committed entries is applied over several such rounds, each due immediately,
/// so that heartbeats and other input are handled in between, and the driver never holds more than
/// one round's changes. While [`Replica::is_falling_behind`], the driver should run further rounds
/// before it takes more input.
#[derive(Clone, Debug)]
pub struct Replica {
    consensus: Consensus,
    timeout: Duration,
    compactor: Compactor,
    apply_at_once: u64,
    messages: MessageBounds,
    rules: RuleSync,
    now: Instant,
    overdue: OverdueScan,
    directory: Directory,
    /// The last entry that was applied.
    applied: Index,
    /// The last entry known to be committed.
    committed: Index,
    /// How much more of the log this server may apply before it pauses to handle other input.
    budget: Budget,
    /// The size, in bytes, of the unapplied log entries at the last time that this server was
    /// keeping up with new entries. While more bytes than this are unapplied, the server is falling
    /// behind, and applies more entries before it takes new input.
    ///
    /// It is set to `u64::MAX` at startup and when a log is received from another server, so that
    /// replaying that log does not hold back other input.
    unapplied_bytes: u64,
    /// The reason for stopping, while this server applies its remaining committed entries. Once
    /// they are applied, the reason is returned in [`Output::Stop`].
    stopping: Option<StopReason>,
    links: Links,
    writes: Writes,
    caller: Caller,
    /// The leader's record of which servers each client is connected to. `None` unless this server
    /// leads.
    leading: Option<Attached>,
    /// The expiry timers, which run while this server leads.
    timers: Timers,
    /// Set once a quorum of the servers has this new leader's log. Holds the leader's epoch, and
    /// the log index up to which the leader must apply entries before it starts managing sessions.
    settles: Option<(Epoch, Index)>,
    following: Option<Following>,
    /// The last known time of contact with a leader. Once the timeout `Timings::cutoff` has passed
    /// since then, this server closes its client connections (R34).
    last_contact: Instant,
    /// The value that `last_contact` had when this server last sent its clients to other servers
    /// for lack of a leader. Comparing the two ensures that this happens only once per outage.
    cut_off: Option<Instant>,
    /// The earliest time at which more sessions may be expired.
    expires_from: Instant,
    /// The earliest time of the next message retention check.
    next_maintenance: Instant,
    /// The deadlines of requests and reads, in time order.
    deadlines: VecDeque<(Instant, Waiter)>,
    /// The pending reads. Each has its *read point* once that is known: the log index that this
    /// server must apply before it answers the read.
    reads: BTreeMap<ReadId, Option<Index>>,
    /// The pending reads that only wait for this server to apply the log up to a known index,
    /// sorted by that index.
    readable: BTreeSet<(Index, ReadId)>,
    outputs: VecDeque<Output>,
    /// A reused buffer for the effects of the command that is being applied.
    effects: Vec<Effect>,
    relayed: Relayed,
}

/// Counts of the requests that this server has forwarded to a leader since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Relayed {
    /// Forwarded client writes. A write that is forwarded again counts again.
    pub writes: u64,
    /// Session requests forwarded for client connections.
    pub sessions: u64,
    /// Requests to the leader for the log index that this server must apply before it answers a
    /// read. One request serves all reads that were waiting.
    pub reads: u64,
}

/// The leader to which this server has reported its client connections.
#[derive(Clone, Copy, Debug)]
struct Following {
    leader: NodeId,
    link: PeerLink,
    epoch: Epoch,
    /// When this server reported its client connections to the leader.
    since: Instant,
}

/// A request or read that has a deadline.
#[derive(Clone, Copy, Debug)]
enum Waiter {
    Request(LinkId, RequestId),
    Read(ReadId),
}

impl Replica {
    /// Creates a replica that starts at `now` from the persisted state `stored`.
    #[must_use]
    pub fn new(now: Instant, config: Config, stored: Stored) -> Self {
        // Until the first log entry is applied, the replicated state is empty and belongs to no
        // cluster.
        let mut directory = Directory::new(Revision(0), config.consensus.bounds);
        let mut applied = Index(0);
        if let Some(snapshot) = stored.log.snapshot() {
            directory = snapshot.directory.clone();
            applied = snapshot.index;
        }

        let mut compactor = Compactor::new(config.snapshot_every, config.compaction);
        if stored.log.last() > Index(0) {
            compactor.erasure.arm_soon(now);
        }

        Self {
            timers: Timers::new(config.consensus.timings.grace),
            consensus: Consensus::new(now, config.consensus, stored),
            timeout: config.timeout,
            compactor,
            apply_at_once: config.apply_at_once.max(1),
            messages: config.messages,
            rules: RuleSync::default(),
            now,
            overdue: OverdueScan::default(),
            directory,
            applied,
            committed: applied,
            budget: Budget::new(config.apply_at_once.max(1)),
            unapplied_bytes: u64::MAX,
            stopping: None,
            links: Links::default(),
            writes: Writes::default(),
            caller: Caller::default(),
            leading: None,
            settles: None,
            following: None,
            last_contact: now,
            cut_off: None,
            expires_from: now,
            next_maintenance: now,
            deadlines: VecDeque::new(),
            reads: BTreeMap::new(),
            readable: BTreeSet::new(),
            outputs: VecDeque::new(),
            effects: Vec::new(),
            relayed: Relayed::default(),
        }
    }

    /// The database of this server's applied state.
    #[must_use]
    pub const fn database(&self) -> &Database {
        self.directory.database()
    }

    /// This server's applied state.
    #[must_use]
    pub const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The consensus state machine.
    #[must_use]
    pub const fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    #[cfg(test)]
    pub(crate) const fn consensus_mut(&mut self) -> &mut Consensus {
        &mut self.consensus
    }

    /// The last entry that this server has applied.
    #[must_use]
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// How many sessions are live.
    #[must_use]
    pub const fn live_sessions(&self) -> usize {
        self.directory.live_sessions()
    }

    /// The grace period: how long sessions outlive their last connection.
    ///
    /// The value comes from the replicated state or, until the cluster's first command has been
    /// applied, from this server's own configuration.
    #[must_use]
    pub fn grace(&self) -> Duration {
        let is_new = self.directory.applied() == Index(0);
        if is_new { self.consensus.config().timings.grace } else { self.directory.grace() }
    }

    /// Counts of the requests that this server has forwarded to leaders.
    #[must_use]
    pub const fn relayed(&self) -> Relayed {
        Relayed { reads: self.consensus.read_point_requests(), ..self.relayed }
    }

    /// The time until which other threads may answer reads from the applied state without
    /// consulting this state machine.
    ///
    /// That is the end of this server's read lease. The result is `None` until the server has
    /// applied the log up to the index that the lease requires, because a read must reflect every
    /// write that was acknowledged before it arrived (R19).
    ///
    /// The caller must pass this deadline to those threads together with the current state. When
    /// the deadline changes, the caller must pass on the new one before it sends any output polled
    /// afterwards. Such outputs may rely on the lease having ended, or on this server having newer
    /// entries.
    #[must_use]
    pub fn readable_until(&self, now: Instant) -> Option<Instant> {
        let (point, end) = self.consensus.read_lease(now)?;
        let is_applied = point <= self.applied || planted(Fault::PublishedWithoutTail);
        (is_applied && self.database().is_served()).then_some(end)
    }

    /// Supplies the wall-clock time at `now`, in Unix milliseconds. Call it before each group of
    /// inputs if the time has changed, and at least every
    /// [`READ_INTERVAL`](crate::clock::READ_INTERVAL). It may cause outputs.
    pub fn set_date(&mut self, now: Instant, wall_ms: u64) {
        self.consensus.set_date(now, wall_ms);
    }

    /// The *agreed time*: the wall-clock time as estimated from the servers' clocks together. A
    /// leader uses it for timestamps and for the expiry of data, never for protocol timeouts.
    #[must_use]
    pub const fn clock(&self) -> &Clock {
        self.consensus.clock()
    }

    /// Starts a membership change if this server leads. Returns true if the members already match;
    /// otherwise the change completes with [`Output::Members`].
    ///
    /// # Errors
    /// [`Unchanged`] gives the reason why the change is not possible, or not yet.
    pub fn change_members(
        &mut self,
        now: Instant,
        change: &MemberChange,
    ) -> Result<bool, Unchanged> {
        self.now = now;
        if self.leading.is_some() && !self.database().is_served() {
            return Err(Unchanged::Busy);
        }

        self.consensus.change_members(now, change)
    }

    /// Handles an input that arrived at `now`.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;

        let input = match input {
            Input::Client(input) => return self.handle_client(input),
            Input::Advisory(node, advisory) => {
                return self.timers.handle_advisory(now, node, advisory);
            }
            Input::PeerUp { peer, link, format } => consensus::Input::LinkUp { peer, link, format },
            Input::PeerDown { peer, link } => consensus::Input::LinkDown { peer, link },
            Input::Received { peer, link, frame } => {
                consensus::Input::Received { peer, link, frame }
            }
            Input::Receiving { peer, link } => consensus::Input::Receiving { peer, link },
            Input::Stored { through } => consensus::Input::Stored { through },
            Input::StorageFailed => consensus::Input::StorageFailed,
            Input::Shutdown => consensus::Input::Shutdown,
            Input::HandOver => consensus::Input::HandOver,
            Input::PermitBootstrap => consensus::Input::PermitBootstrap,
        };

        self.consensus.handle(now, input);
    }

    fn handle_client(&mut self, input: ClientInput) {
        match input {
            ClientInput::Linked { link, client, principal } => {
                self.handle_connected(link, (client, principal));
            }
            ClientInput::Open { link, request } => self.handle_open(link, request),
            ClientInput::Borrow { link, request, client, principal, session } => {
                let identity = (client, principal);
                let response = self.links.lend(&self.directory, link, request, identity, session);
                self.outputs.push_back(Output::Client(response));
            }
            ClientInput::Write { link, request, write, issued_at_s } => {
                self.handle_write(link, request, write, issued_at_s);
            }
            ClientInput::Read { read } => self.handle_read(read),
            ClientInput::Suspect { link } => self.handle_suspect(link),
            ClientInput::Unlinked { link } => self.handle_disconnected(link),
        }
    }

    /// Runs the timers. Call it at the time returned by [`Replica::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
        self.consensus.handle_timeout(now);
        self.expire_requests();
        self.flush_calls();

        if self.consensus.has_stopped() {
            return;
        }

        self.upgrade_format();
        self.sync_rules();
        self.maintain_retention();
        self.expire_sessions();
        self.cut_off_clients();
    }

    /// When [`Replica::handle_timeout`] is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let leading = if self.consensus.has_stopped() { None } else { self.leading.as_ref() };
        let session_timer = leading.and_then(|_| self.timers.next());
        let session_expiry = session_timer.map(|due| due.max(self.expires_from));
        let request_deadline = self.deadlines.front().map(|(deadline, _)| *deadline);
        let next_round = self.is_behind().then_some(self.now);
        let data_expiry = if leading.is_some() { self.next_expiry() } else { None };
        let maintenance = data_expiry.map(|due| due.max(self.next_maintenance));
        let calls = self.caller.poll_timeout();

        [
            self.consensus.poll_timeout(),
            calls,
            session_expiry,
            request_deadline,
            next_round,
            maintenance,
            self.next_erasure(),
            self.next_rule_sync(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the next output, or `None` when there are no more.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }

            if let Some(why) = self.stopping {
                // Apply all committed entries before stopping, so that their clients get a
                // response.
                if !self.is_behind() {
                    self.stopping = None;
                    return Some(Output::Stop(why));
                }
                if self.budget.is_spent() {
                    self.budget = Budget::new(u64::MAX);
                    return None;
                }
                self.apply_some();
            } else if let Some(output) = self.consensus.poll_output() {
                self.handle_output(output);
            } else if self.is_behind() && !self.budget.is_spent() {
                // Apply committed entries only after all outputs of consensus are handled. One of
                // those outputs may install a snapshot that has replaced these entries.
                self.apply_some();
            } else if !self.settle()
                && !self.answer_pending_attaches()
                && !self.erase()
                && !self.free_state()
            {
                self.end_round();
                return None;
            }
        }
    }

    /// Resets the limit on how many committed entries are applied before other input is handled.
    fn end_round(&mut self) {
        // Let each round apply at least a fixed fraction of the committed but unapplied entries, so
        // that a large backlog of small entries takes few rounds.
        let behind = self.committed.0.saturating_sub(self.applied.0);
        self.budget = Budget::new(self.apply_at_once.max(behind / BACKLOG_DIVISOR));

        if !self.is_falling_behind() {
            self.unapplied_bytes = self.unapplied_bytes();
        }
    }

    /// Whether some committed entries wait to be applied.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.applied < self.committed && !self.consensus.stored().log.is_freed()
    }

    /// Whether the driver, the code that does this replica's I/O, should let it apply more entries
    /// before passing it new input.
    ///
    /// That is so if committed entries wait to be applied, and either the last input has made the
    /// unapplied part of the log grow or the server is stopping.
    ///
    /// The replica applies only a limited amount after each input. Without such extra turns, the
    /// unapplied part could keep growing.
    #[must_use]
    pub fn is_falling_behind(&self) -> bool {
        self.is_behind()
            && (self.stopping.is_some() || self.unapplied_bytes() > self.unapplied_bytes)
    }

    fn unapplied_bytes(&self) -> u64 {
        self.consensus.stored().log.bytes_between(self.applied, self.consensus.last())
    }

    /// Passes an output of consensus on to the driver, or acts on it here.
    fn handle_output(&mut self, output: consensus::Output) {
        use consensus::Output as ConsensusOutput;
        match output {
            ConsensusOutput::Send { peer, link, frame } => {
                self.outputs.push_back(Output::Send { peer, link, frame });
            }
            ConsensusOutput::Close { peer, link, why } => {
                self.outputs.push_back(Output::ClosePeer { peer, link, why });
            }
            ConsensusOutput::Store(record) => {
                // `Adopt` replaces this server's log with a new leader's. The replaced entries are
                // never applied here, but their data stays on disk, so schedule its erasure.
                if matches!(record, Record::Adopt(_)) {
                    self.compactor.erasure.arm(self.now);
                    // A log that was received from another server is replayed like the server's own
                    // log at startup. That backlog must not make the driver hold back other input.
                    self.unapplied_bytes = u64::MAX;
                }
                self.outputs.push_back(Output::Store(record));
            }
            ConsensusOutput::Unlinked { peer, link } => self.server_lost(peer, link),
            ConsensusOutput::Lost(node) => {
                self.outputs.push_back(Output::Client(ClientOutput::ServerLost { node }));
            }
            ConsensusOutput::Leading { epoch } => self.begin_leading(epoch),
            ConsensusOutput::Settled { epoch } => self.settles = Some((epoch, self.committed)),
            ConsensusOutput::Resigned { replaced, .. } => self.resigned(replaced),
            ConsensusOutput::Following { leader, link, epoch } => self.follow(leader, link, epoch),
            ConsensusOutput::Committed(index) => self.committed = self.committed.max(index),
            ConsensusOutput::Members(members) => {
                if !members.contains(self.consensus.me()) {
                    self.outputs.push_back(Output::Client(ClientOutput::CutOff));
                }
                self.outputs.push_back(Output::Members(members));
            }
            ConsensusOutput::Installed(snapshot) => self.install(&snapshot),
            ConsensusOutput::ReadPoint { read, point } => self.handle_read_point(read, point),
            ConsensusOutput::Session { peer, link, message } => {
                self.handle_session(peer, link, message)
            }
            ConsensusOutput::Stop(why) => {
                self.stopping = Some(why);
                self.budget.unlimit_operations();
            }
        }
    }

    /// Routes another server's message about client sessions: a leader's message to this server's
    /// follower code, and a follower's to its leader code. A message from another epoch, or from an
    /// earlier connection to the leader, is dropped (R30).
    fn handle_session(&mut self, peer: NodeId, link: PeerLink, message: SessionMessage) {
        let SessionMessage { epoch, body } = message;
        match body {
            SessionBody::Attached { .. }
            | SessionBody::Overloaded { .. }
            | SessionBody::CheckStandby(_)
            | SessionBody::CallOverloaded(_) => {
                if let Some(following) = self.following
                    && (following.leader, following.link, following.epoch) == (peer, link, epoch)
                {
                    self.handle_from_leader(following, body);
                }
            }
            SessionBody::Attach(_)
            | SessionBody::Detach { .. }
            | SessionBody::Write { .. }
            | SessionBody::Suspect(_)
            | SessionBody::Configured(_)
            | SessionBody::Call(_) => {
                if self.leading.as_ref().is_some_and(|leading| leading.epoch() == epoch) {
                    self.handle_from_follower(peer, link, body);
                }
            }
        }
    }
}

/// When many committed entries are waiting, their number is divided by this value to get how many
/// are applied before other input is handled.
const BACKLOG_DIVISOR: u64 = 16;

#[cfg(test)]
mod tests;
