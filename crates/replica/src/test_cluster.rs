//! A deterministic in-memory cluster for scenario tests. Messages arrive instantly, as do disk
//! syncs unless a test slows them, and time advances only on request.
//!
//! Random faults are covered by the simulator in the `rollcall-tests` crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::id::{ClientId, NodeId, RequestId, Revision};
use rollcall_shared::time::Instant;

use crate::Format;
use crate::command::{Command, Generation, Principal, Write};
use crate::consensus::config::Headroom;
use crate::consensus::config::{Config as ConsensusConfig, Genesis, Members};
use crate::consensus::ids::{Boot, ClusterId, Index, Lsn, PeerLink, ProcessId, ReadId};
use crate::consensus::journal::{Record, Stored};
use crate::consensus::message::{Frame, Message};
use crate::consensus::timings::Timings;
use crate::consensus::{Consensus, MemberChange, RoleKind, StopReason, Unchanged};
use crate::directory::{Bounds, INITIAL_GRACE};
use crate::{ClientInput, ClientOutput, Compaction, Config, Input, LinkId, Output, Replica};

/// The test cluster: its servers, their disks and the messages in flight.
pub(crate) struct World {
    pub(crate) now: Instant,
    pub(crate) members: Vec<u32>,
    pub(crate) servers: BTreeMap<u32, Server>,
    /// Partitioned pairs of servers, which can neither exchange messages nor reconnect.
    pub(crate) cut: BTreeSet<(u32, u32)>,
    /// Pairs of servers whose connection just closed. They reconnect when the next timer fires.
    pub(crate) reconnecting: BTreeSet<(u32, u32)>,
    pub(crate) wires: VecDeque<(u32, u32, PeerLink, Frame)>,
    pub(crate) next_link: u64,
    pub(crate) next_process: u64,
    pub(crate) requests: u64,
    /// If set, collects every frame that is sent.
    pub(crate) record: Option<Vec<Frame>>,
    /// The limits on registrations and sessions, for test servers started from now on.
    pub(crate) bounds: Bounds,
    /// The session grace period for servers that start later.
    pub(crate) grace: Duration,
    /// The number of log entries between snapshots, for test servers started from now on.
    pub(crate) snapshot_every: u64,
    /// The conditions that trigger a snapshot, for test servers started from now on: the log's
    /// size, and the deadline for erasing deleted data from disk.
    pub(crate) compaction: Compaction,
    /// The most log entries applied at once, for test servers started from now on.
    pub(crate) apply_at_once: u64,
    /// For each test server that simulates an older release, the newest format that it supports.
    pub(crate) old: BTreeMap<u32, Format>,
    /// Whether a test server runs its timers after it handles a message or a completed disk sync,
    /// but before it polls the resulting outputs. That order occurs on a busy server.
    pub(crate) runs_timers_before_outputs: bool,
    /// How much memory the memory limit leaves for replication, on test servers started from now
    /// on.
    pub(crate) headroom: Headroom,
}

pub(crate) struct Server {
    pub(crate) replica: Option<Replica>,
    pub(crate) disk: Stored,
    pub(crate) links: BTreeMap<u32, PeerLink>,
    pub(crate) lsn: u64,
    /// The server's outputs that the test has not taken yet, such as client responses and state
    /// changes.
    pub(crate) outputs: Vec<Output>,
    pub(crate) stopped: Option<StopReason>,
    /// The duration of each disk sync that starts from now on.
    pub(crate) sync_time: Duration,
    /// The number of completed syncs.
    pub(crate) syncs: u64,
    /// When the running disk sync ends, and how many of the `unsynced` records it covers.
    syncing: Option<(Instant, usize)>,
    unsynced: Vec<Record>,
}

impl Server {
    fn new(id: u32) -> Self {
        Self {
            replica: None,
            disk: Stored::empty(NodeId(id)),
            links: BTreeMap::new(),
            lsn: 0,
            outputs: Vec::new(),
            stopped: None,
            sync_time: Duration::ZERO,
            syncs: 0,
            syncing: None,
            unsynced: Vec::new(),
        }
    }

    /// Completes the disk syncs that are due. Records that arrive during one sync are grouped into
    /// the next.
    fn sync(&mut self, now: Instant) {
        while !self.unsynced.is_empty() {
            let next = (now + self.sync_time, self.unsynced.len());
            let (end, count) = *self.syncing.get_or_insert(next);
            if end > now {
                return;
            }
            self.unsynced.drain(..count).for_each(|record| self.disk.apply(&record));
            (self.syncing, self.syncs, self.lsn) = (None, self.syncs + 1, self.lsn + count as u64);
            self.replica.as_mut().unwrap().handle(now, Input::Stored { through: Lsn(self.lsn) });
        }
    }
}

impl World {
    pub(crate) fn new(members: u32) -> Self {
        let members: Vec<u32> = (1..=members).collect();
        let server = |&id: &u32| (id, Server::new(id));
        Self {
            now: Instant::from_millis(1000),
            servers: members.iter().map(server).collect(),
            members,
            cut: BTreeSet::new(),
            reconnecting: BTreeSet::new(),
            wires: VecDeque::new(),
            next_link: 0,
            next_process: 0,
            requests: 0,
            record: None,
            bounds: Bounds::default(),
            grace: INITIAL_GRACE,
            snapshot_every: 20,
            compaction: Compaction::default(),
            apply_at_once: Config::APPLY_AT_ONCE,
            old: BTreeMap::new(),
            runs_timers_before_outputs: false,
            headroom: Headroom::default(),
        }
    }

    /// Creates a cluster with all servers started, connected and idle.
    pub(crate) fn started(members: u32) -> Self {
        let mut world = Self::new(members);
        for id in world.members.clone() {
            world.start(id);
        }
        world.advance(100);
        world
    }

    /// Starts a new, empty server that is configured with all existing servers and itself.
    pub(crate) fn add_server(&mut self, id: u32) {
        self.servers.insert(id, Server::new(id));
        self.members.push(id);
        self.start(id);
        self.advance(300);
    }

    /// Requests a membership change from the current leader until it succeeds, for up to one
    /// second.
    pub(crate) fn change(&mut self, change: &MemberChange) -> Result<(), Unchanged> {
        let (mut last, mut taken) = (Unchanged::NotLeader(None), false);
        for _ in 0..100 {
            self.advance(10);
            let Some(leader) = self.leader() else { continue };
            let now = self.now;
            let replica = self.server(leader).replica.as_mut().unwrap();
            match replica.change_members(now, change) {
                Ok(true) => return Ok(()),
                Ok(false) => taken = true,
                Err(Unchanged::HandsOver) => self.deliver(leader, Input::HandOver),
                Err(why) => last = why,
            }
            self.settle();
            if taken && !self.core(leader).is_closed() {
                return Ok(());
            }
        }
        Err(last)
    }

    pub(crate) fn server(&mut self, id: u32) -> &mut Server {
        self.servers.get_mut(&id).unwrap()
    }

    pub(crate) fn replica(&self, id: u32) -> &Replica {
        self.servers[&id].replica.as_ref().unwrap()
    }

    pub(crate) fn core(&self, id: u32) -> &Consensus {
        self.replica(id).consensus()
    }

    pub(crate) fn start(&mut self, id: u32) {
        self.next_process += 1;
        let servers = self.members.iter().map(|id| (NodeId(*id), format!("ws://{id}")));
        let consensus = ConsensusConfig {
            me: NodeId(id),
            members: Members::of(servers.collect()).unwrap(),
            timings: Timings { grace: self.grace, ..Timings::default() },
            bounds: self.bounds,
            process: ProcessId(self.next_process),
            new_boot: Boot(1000 + self.next_process),
            genesis: Genesis {
                cluster: ClusterId(self.next_process),
                first_revision: Revision(self.now.as_micros()),
            },
            seed: self.next_process,
            piece_bytes: ConsensusConfig::PIECE_BYTES,
        };
        let snapshot_every = self.snapshot_every;
        let apply_at_once = self.apply_at_once;
        let timeout = Config::TIMEOUT;
        let messages = crate::directory::MessageBounds::default();
        let compaction = self.compaction;
        let config =
            Config { consensus, timeout, snapshot_every, compaction, apply_at_once, messages };
        let (now, disk) = (self.now, self.server(id).disk.clone());
        let mut replica = Replica::new(now, config, disk);
        replica.set_headroom(self.headroom);
        let server = self.server(id);
        server.replica = Some(replica);
        (server.lsn, server.stopped) = (0, None);
        self.settle();
    }

    /// Kills a server's process and closes its connections.
    pub(crate) fn crash(&mut self, id: u32) {
        let server = self.server(id);
        (server.replica, server.syncing, server.unsynced) = (None, None, Vec::new());
        for other in self.members.clone() {
            self.unlink(id, other);
        }
        self.settle();
    }

    pub(crate) fn lose_disk(&mut self, id: u32) {
        self.server(id).disk = Stored::empty(NodeId(id));
    }

    pub(crate) fn cut(&mut self, a: &[u32], b: &[u32]) {
        for &a in a {
            for &b in b {
                self.cut.insert((a.min(b), a.max(b)));
                self.unlink(a, b);
            }
        }
        self.settle();
    }

    /// Drops all messages between two servers without closing their connection.
    pub(crate) fn silence(&mut self, a: u32, b: u32) {
        self.cut.insert((a.min(b), a.max(b)));
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        self.settle();
    }

    pub(crate) fn unlink(&mut self, a: u32, b: u32) {
        let now = self.now;
        for (one, other) in [(a, b), (b, a)] {
            let server = self.server(one);
            if let Some(link) = server.links.remove(&other)
                && let Some(core) = &mut server.replica
            {
                core.handle(now, Input::PeerDown { peer: NodeId(other), link });
            }
        }
    }

    /// Connects all unpartitioned pairs and delivers messages until the cluster is idle.
    ///
    /// # Panics
    /// If the cluster never becomes idle. Such a loop would spin a real server.
    pub(crate) fn settle(&mut self) {
        for _ in 0..MAX_SETTLE_STEPS {
            self.drain();
            if let Some(wire) = self.wires.pop_front() {
                self.receive(wire);
            } else if !self.link_one() {
                return;
            }
        }
        panic!(
            "the cluster never becomes idle; in flight: {:?}",
            self.wires.iter().take(8).collect::<Vec<_>>()
        );
    }

    fn receive(&mut self, (from, to, link, frame): (u32, u32, PeerLink, Frame)) {
        let now = self.now;
        let runs_timers = self.runs_timers_before_outputs;
        let cut = self.cut.contains(&(from.min(to), from.max(to)));
        let server = self.server(to);
        if server.links.get(&from) == Some(&link)
            && !cut
            && let Some(core) = &mut server.replica
        {
            core.handle(now, Input::Received { peer: NodeId(from), link, frame });
            if runs_timers {
                core.handle_timeout(now);
            }
        }
    }

    /// Delivers the frames that a server has sent before its orderly shutdown.
    fn flush_from(&mut self, id: u32) {
        let (own, others): (VecDeque<_>, _) = self.wires.drain(..).partition(|wire| wire.0 == id);
        self.wires = others;
        own.into_iter().for_each(|wire| self.receive(wire));
    }

    pub(crate) fn link_one(&mut self) -> bool {
        let running =
            |id: &u32| self.servers[id].replica.is_some() && self.servers[id].stopped.is_none();
        let alive: Vec<u32> = self.members.iter().copied().filter(running).collect();
        for &a in &alive {
            for &b in alive.iter().filter(|&&b| b > a) {
                if self.cut.contains(&(a, b))
                    || self.reconnecting.contains(&(a, b))
                    || self.servers[&a].links.contains_key(&b)
                {
                    continue;
                }
                self.next_link += 1;
                let (link, now) = (PeerLink(self.next_link), self.now);
                let older = [a, b].into_iter().filter_map(|id| self.old.get(&id).copied());
                let format = older.fold(Format::NEWEST, Format::min);
                for (one, other) in [(a, b), (b, a)] {
                    let server = self.server(one);
                    server.links.insert(other, link);
                    let core = server.replica.as_mut().unwrap();
                    core.handle(now, Input::PeerUp { peer: NodeId(other), link, format });
                }
                return true;
            }
        }
        false
    }

    pub(crate) fn drain(&mut self) {
        let now = self.now;
        for id in self.members.clone() {
            while let Some(output) = self.server(id).replica.as_mut().and_then(Replica::poll_output)
            {
                match output {
                    Output::Send { peer, link, frame } => {
                        self.record.iter_mut().for_each(|record| record.push(frame.clone()));
                        self.wires.push_back((id, peer.0, link, frame));
                    }
                    Output::ClosePeer { peer, .. } => {
                        self.reconnecting.insert((id.min(peer.0), id.max(peer.0)));
                        self.unlink(id, peer.0);
                    }
                    Output::Store(record) => {
                        let server = self.server(id);
                        server.unsynced.push(record);
                        server.sync(now);
                    }
                    Output::Stop(why) => {
                        self.server(id).stopped = Some(why);
                        if why == StopReason::Shutdown {
                            self.flush_from(id);
                        }
                        self.crash(id);
                    }
                    other => self.server(id).outputs.push(other),
                }
            }
        }
    }

    /// Advances time by `millis` milliseconds, firing each timer in order.
    pub(crate) fn advance(&mut self, millis: u64) {
        let end = Instant::from_micros(self.now.as_micros() + millis * 1000);
        loop {
            let next = |server: &Server| server.replica.as_ref().and_then(Replica::poll_timeout);
            let syncs = self.servers.values().filter_map(|server| Some(server.syncing?.0));
            let next = self.servers.values().filter_map(next).chain(syncs).min();
            let Some(at) = next.filter(|at| *at <= end) else { break };
            self.now = self.now.max(at);
            self.reconnecting.clear();
            for id in self.members.clone() {
                let now = self.now;
                let runs_timers = self.runs_timers_before_outputs;
                self.server(id).sync(now);
                if let Some(core) = &mut self.server(id).replica
                    && (runs_timers || core.poll_timeout().is_some_and(|at| at <= now))
                {
                    core.handle_timeout(now);
                }
            }
            self.settle();
        }
        self.now = end;
    }

    /// The id of the leader that has completed its election and accepts writes, if there is one.
    pub(crate) fn leader(&self) -> Option<u32> {
        let leads = |server: &&Server| {
            server.replica.as_ref().is_some_and(|replica| replica.consensus().is_settled())
        };
        let mut leaders = self.servers.values().filter(leads);
        let leader =
            leaders.next().and_then(|server| Some(server.replica.as_ref()?.consensus().me().0));
        assert!(leaders.next().is_none(), "two settled leaders");
        leader
    }

    /// Proposes a write on server `id`. Returns the entry's index and whether it has committed.
    pub(crate) fn write(&mut self, id: u32) -> Option<(Index, bool)> {
        self.requests += 1;
        let client: ClientId = "c".parse().unwrap();
        let (generation, request) = (Generation(1), RequestId(self.requests));
        let write = Write::Sequence { count: 1 };
        let now = self.now;
        let core = self.server(id).replica.as_mut()?.consensus_mut();
        let command = Command::Write { client, generation, request, write, issued_at_s: None };
        let index = core.propose(now, command).ok()?;
        self.settle();
        Some((index, self.core(id).commit() >= index))
    }

    /// Starts a read on server `id`. [`World::is_read`] reports whether it was answered.
    pub(crate) fn read(&mut self, id: u32) -> ReadId {
        self.requests += 1;
        let read = ReadId(self.requests);
        self.deliver(id, Input::Client(ClientInput::Read { read }));
        read
    }

    pub(crate) fn is_read(&self, id: u32, read: ReadId) -> bool {
        let answered = |output: &Output| matches!(output, Output::Client(ClientOutput::Readable { read: r }) if *r == read);
        self.servers[&id].outputs.iter().any(answered)
    }

    /// Passes an input to server `id` and runs the cluster until it is idle.
    pub(crate) fn deliver(&mut self, id: u32, input: Input) {
        let now = self.now;
        self.server(id).replica.as_mut().unwrap().handle(now, input);
        self.settle();
    }

    /// Takes the outputs of server `id` since the last call.
    pub(crate) fn outputs(&mut self, id: u32) -> Vec<Output> {
        std::mem::take(&mut self.server(id).outputs)
    }

    /// Opens a connection of `client` to server `id`.
    pub(crate) fn link(&mut self, id: u32, client: &str) -> LinkId {
        self.next_link += 1;
        let (link, client) = (LinkId(self.next_link), client.parse::<ClientId>().unwrap());
        let principal = Principal::Client(client.clone());
        self.deliver(id, Input::Client(ClientInput::Linked { link, client, principal }));
        link
    }

    /// Delivers `message` to server `to` as if server `from` had sent it. The message gets the
    /// sequence number that `to` expects next on that peer connection.
    pub(crate) fn forge(&mut self, from: u32, to: u32, message: Message) {
        let Some(link) = self.server(to).links.get(&from).copied() else { return };
        let (now, peer) = (self.now, NodeId(from));
        let Some(core) = &mut self.server(to).replica else { return };
        let number = core.consensus().received_from(peer);
        core.handle(now, Input::Received { peer, link, frame: Frame { number, message } });
        self.settle();
    }

    pub(crate) fn roles(&self) -> Vec<Option<RoleKind>> {
        self.servers
            .values()
            .map(|server| server.replica.as_ref().map(|replica| replica.consensus().role()))
            .collect()
    }
}

/// The step limit of `settle`, above what any scenario needs to become idle.
const MAX_SETTLE_STEPS: usize = 100_000;
