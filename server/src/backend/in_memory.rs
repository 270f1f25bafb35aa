//! A backend for tests. It keeps the replicated state in memory, where the test changes it
//! directly.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rollcall_replica::command::{
    Call, CallId, Called, Command, Generation, Principal, Submitted, Write,
};
use rollcall_replica::consensus::ids::ClusterId;
use rollcall_replica::directory::{Bounds, Effect, Outcome};
use rollcall_replica::gate::Share;
use rollcall_replica::{ClientInput, Directory, Format, Rules};
use rollcall_shared::id::{ClientId, RequestId, SessionNumber};
use rollcall_shared::wire::{MemberState, Presence};
use rollcall_storage::backup::Backup as Head;

use super::calls::CallPort;
use super::*;
use crate::net::remote::Remote;
use crate::net::reply::Reply;
use crate::runtime::clock::unix_millis;

/// The client URL that the other server advertises.
pub(crate) const ADVERTISED_URL: &str = "ws://said.example/ws";
/// The peer URL that operators configured for the other server.
const PEER_URL: &str = "ws://told.example:7101/peer";

/// A stand-in for a cluster, with only what the service needs.
pub(crate) struct InMemory {
    calls: Calls,
    /// The channel for writes that belong to no session, with its receiving end. It is used instead
    /// of `calls` once the test has called [`InMemory::lead`], which applies those writes.
    served: OnceLock<(Calls, Mutex<CallPort>)>,
    date_ms: AtomicU64,
    pub(crate) relay: OnceLock<Arc<Relay>>,
    directory: Mutex<(Directory, Arc<State>)>,
    history: Mutex<History<Announcement>>,
    pub(crate) is_readable: AtomicBool,
    /// Set by a test to imitate a follower that holds a read lease, but whose reads must wait until
    /// a log entry is committed.
    pub(crate) awaits_commit: AtomicBool,
    clients: Mutex<HashMap<LinkId, (ClientId, Principal)>>,
    log_bytes: AtomicUsize,
    /// One entry for each write without a session that [`InMemory::lead`] has applied: the identity
    /// under which that write would take turns with other users' writes during an overload.
    pub(crate) shares: Mutex<Vec<Share>>,
}

impl InMemory {
    pub(crate) fn new(is_readable: bool) -> Arc<Self> {
        let directory = Directory::new(Revision(0), Bounds::default()).in_format(Format::NEWEST);
        let state = State::new(directory.database().clone());
        let history = Mutex::new(state.start_history(&Config::default()));
        let directory = Mutex::new((directory, Arc::new(state)));
        Arc::new(Self {
            calls: Calls::channel().0,
            served: OnceLock::new(),
            date_ms: AtomicU64::new(0),
            relay: OnceLock::new(),
            directory,
            history,
            is_readable: is_readable.into(),
            awaits_commit: AtomicBool::new(false),
            clients: Mutex::default(),
            log_bytes: AtomicUsize::new(0),
            shares: Mutex::default(),
        })
    }

    /// Replaces the change history by an empty one with the limits of `config`.
    pub(crate) fn limit_history(&self, config: &Config) {
        let (directory, state) = &mut *self.directory.lock().unwrap();
        *state = Arc::new(State::new(directory.database().clone()));
        *self.history.lock().unwrap() = state.start_history(config);
    }

    /// Registers a user and returns the resulting update for a shard.
    pub(crate) fn connect(&self, name: &str) -> Delivery {
        let (username, device) = (name.parse().unwrap(), "d".parse().unwrap());
        let presence = Presence::default();
        self.write(name, Write::Connect { username, device, presence, issued_at_s: None })
    }

    /// Applies a write in the session that [`InMemory::connect`] uses for `name`.
    pub(crate) fn write(&self, name: &str, write: Write) -> Delivery {
        let client =
            ClientId::new(&name.replace(|c: char| !c.is_ascii() || c == '/', "-")).unwrap();
        let generation = self.open(&client, &Principal::Client(client.clone()));
        let request = RequestId(self.directory.lock().unwrap().0.applied().0 + 1);
        let command = Command::Write { client, generation, request, write, issued_at_s: None };
        self.publish(self.apply(command).1, Vec::new())
    }

    /// Applies a shard's inputs, as a single server would.
    pub(crate) fn serve(&self, batch: Vec<ClientInput>) -> Delivery {
        let (mut effects, mut outputs) = (Vec::new(), Vec::new());
        let mut clients = self.clients.lock().unwrap();
        for input in batch {
            match input {
                ClientInput::Linked { link, client, principal } => {
                    clients.insert(link, (client, principal));
                }
                ClientInput::Open { link, request } => {
                    let (client, principal) = &clients[&link];
                    let session = SessionNumber(self.open(client, principal).0);
                    let next_id = self.directory.lock().unwrap().0.next_id(client).unwrap();
                    let results_since = self.directory.lock().unwrap().0.results_since(client);
                    outputs.push(ClientOutput::Opened {
                        link,
                        request,
                        session,
                        next_id,
                        results_since,
                    });
                }
                ClientInput::Write { link, request, mut write, issued_at_s } => {
                    if let Write::Commit { at_ms, .. } = &mut write {
                        *at_ms = self.date_ms.load(Ordering::Relaxed);
                    }
                    let (client, principal) = clients[&link].clone();
                    let generation = self.open(&client, &principal);
                    let command =
                        Command::Write { client, generation, request, write, issued_at_s };
                    let (Outcome::Written(written), caused) = self.apply(command) else {
                        unreachable!("a write has the outcome of a write");
                    };
                    effects.extend(caused);
                    outputs.push(ClientOutput::Written { link, request, written });
                }
                ClientInput::Borrow { .. } => unreachable!("one-shot requests need HTTP"),
                ClientInput::Read { read } => outputs.push(ClientOutput::Readable { read }),
                ClientInput::Suspect { .. } | ClientInput::Unlinked { .. } => {}
            }
        }
        self.publish(effects, outputs)
    }

    /// Removes the state entries that expire by `now_ms`. This backend dates each write at the time
    /// that was last passed to [`InMemory::lead`], or at 0 before that.
    pub(crate) fn expire(&self, now_ms: u64) -> Delivery {
        self.publish(self.apply(Command::ExpireRecords(now_ms)).1, Vec::new())
    }

    /// Does what a leader would do at the time `now_ms`: applies the queued writes that belong to
    /// no client session, and removes the room state entries that have expired.
    pub(crate) fn lead(&self, now_ms: u64) -> Delivery {
        self.date_ms.store(now_ms, Ordering::Relaxed);
        let (_, port) = self.served.get_or_init(|| {
            let (calls, port) = Calls::channel();
            (calls, Mutex::new(port))
        });
        let (mut port, mut results) = (port.lock().unwrap(), Vec::new());
        port.feed(|waiting, share| {
            self.shares.lock().unwrap().push(share);
            results.push((self.apply_call(waiting.call.clone()), waiting));
        });
        let delivery = self.expire(now_ms);
        port.publish(&self.directory.lock().unwrap().0, true);
        results.into_iter().rev().for_each(|(called, waiting)| waiting.finish(Ok(called)));
        delivery
    }

    /// The encoded size of all commands so far.
    pub(crate) fn log_bytes(&self) -> usize {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Returns the client's live session, after opening one if needed.
    fn open(&self, client: &ClientId, principal: &Principal) -> Generation {
        let live = || Some(self.directory.lock().unwrap().0.live_session(client)?.0);
        live().unwrap_or_else(|| {
            self.apply(Command::Open { client: client.clone(), principal: principal.clone() });
            live().expect("the session is opened")
        })
    }

    fn publish(&self, effects: Vec<Effect>, outputs: Vec<ClientOutput>) -> Delivery {
        let steps = effects.into_iter().filter_map(|effect| match effect {
            Effect::Changed(change) => Some(Step::Changed(Announcement::new(change))),
            _ => None,
        });
        let steps: Arc<[Step]> = steps.collect();
        let (directory, state) = &mut *self.directory.lock().unwrap();
        let history = &mut self.history.lock().unwrap();
        *state = Arc::new(State::after(history, &steps, directory.database()));
        Delivery { state: Arc::clone(state), steps: vec![steps], outputs, stopped: false }
    }

    pub(crate) fn set_rules(&self, rules: Rules) {
        self.apply(Command::Rules(rules));
        self.publish(Vec::new(), Vec::new());
    }

    pub(crate) fn reserve(&self, prefix: &str) {
        self.apply_call(Call::Reserve(prefix.parse().unwrap()));
    }

    /// Applies a write that belongs to no client session.
    pub(crate) fn apply_call(&self, call: Call) -> Called {
        let since = self.directory.lock().unwrap().0.applied();
        let (id, at_ms) =
            (CallId { origin: 1, number: since.0 }, self.date_ms.load(Ordering::Relaxed));
        let submitted = Submitted { id, floor: id.number, since, at_ms, call, token: None };
        let (Outcome::Called(_, Some(called)), effects) =
            self.apply(Command::Call(Box::new(submitted)))
        else {
            unreachable!("a new call has a result");
        };
        self.publish(effects, Vec::new());
        called
    }

    /// An update for a shard that has the current state and no changes.
    pub(crate) fn delivery(&self) -> Delivery {
        Delivery { state: self.state(), steps: Vec::new(), outputs: Vec::new(), stopped: false }
    }

    fn apply(&self, command: Command) -> (Outcome, Vec<Effect>) {
        let entry = Format::NEWEST.write(&command, Vec::new()).unwrap();
        self.log_bytes.fetch_add(entry.len(), Ordering::Relaxed);
        let (directory, _) = &mut *self.directory.lock().unwrap();
        let (next, mut effects) = (directory.applied().next(), Vec::new());
        (directory.apply(next, command, &mut effects), effects)
    }
}

impl Backend for InMemory {
    fn calls(&self) -> &Calls {
        self.served.get().map_or(&self.calls, |it| &it.0)
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.directory.lock().unwrap().1)
    }

    fn is_readable(&self) -> bool {
        self.is_readable.load(Ordering::Relaxed)
    }

    fn holds_lease(&self) -> bool {
        self.is_readable() || self.awaits_commit.load(Ordering::Relaxed)
    }

    fn relay(&self) -> Option<&Arc<Relay>> {
        self.relay.get()
    }

    fn cluster(&self) -> Cluster {
        let status = MemberStatus::new(NodeId(2), String::new(), MemberState::Up).lag(0);
        Cluster {
            id: String::new(),
            role: Role::Leader,
            leader: Some(NodeId(1)),
            epoch: 1,
            commit: 0,
            session_grace_ms: 0,
            bounds: Bounds::default(),
            readable: self.is_readable(),
            behind: Duration::ZERO,
            append_wait: Duration::ZERO,
            has_write_timeouts: false,
            client_links: None,
            members: vec![Member { urls: vec![ADVERTISED_URL.to_owned()], peer_url: None, status }],
            peer_urls: vec![PEER_URL.to_owned()],
            leader_peer_url: None,
        }
    }

    fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn backup(&self) -> BoxFuture<'_, Option<Backup>> {
        let directory = self.directory.lock().unwrap().0.clone();
        let head = Head::of(ClusterId(1), directory.applied(), &directory, unix_millis());
        Box::pin(std::future::ready(Some(Backup { head, directory })))
    }
}

impl PeerEndpoint for InMemory {
    fn link_server(&self, _: axum::extract::Request, _: Remote) -> LocalBoxFuture<'_, Reply> {
        unreachable!("no test has another server")
    }
}
