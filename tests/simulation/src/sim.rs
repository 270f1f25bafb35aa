//! The world of one run: its events in order of simulated time, and what each does.
//!
//! Owns the loop, and what all worlds have: clients, subscribers, and what they are told. What clients do is in `crowd` and
//! `watch`; who serves them is a `World`.

mod attendance;
mod backend;
mod chaos;
mod client;
mod cluster;
mod counts;
mod crowd;
mod disk;
mod gateways;
mod keeper;
mod links;
mod lives;
mod network;
mod outputs;
mod plan;
mod progress;
mod server;
mod storing;
mod trace;
mod trial;
mod watch;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;
use std::hash::Hasher;

use rollcall_replica::Refused;
use rollcall_replica::command::{Call, CallId, Called, Token};
use rollcall_replica::directory::Bounds;
use rollcall_replica::{ClientInput, Directory};

use crate::invariants::{Event, Invariant, Truth, observe};
use crate::random::Random;
use client::Client;
pub use client::{Answer, Ask, Operation};
use cluster::{Cluster, Next};
pub use counts::{Count, Counts};
use gateways::Gateways;
pub use plan::{Kind, LogSettings, Plan, Troubles};
use trace::Trace;
pub use trial::{Cut, Trial};
use watch::{Front, Watcher};

/// Why a run failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Which property, or `progress`.
    pub property: String,
    /// What is wrong.
    pub what: String,
    /// When, in microseconds of simulated time.
    pub at: u64,
    /// After how many steps.
    pub steps: u64,
}

/// How a run went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How many events were handled.
    pub steps: u64,
    /// A number that is equal for equal runs only.
    pub trace: u64,
    /// What happened how often.
    pub counts: Counts,
    /// How many entries were committed.
    pub committed: u64,
    /// The highest epoch.
    pub epochs: u64,
}

/// How a run ended.
#[derive(Debug)]
pub struct Run {
    /// How it went, or the first property that did not hold, or that no progress was made once all was well.
    pub end: Result<Report, Failure>,
    /// What was written down.
    pub log: Vec<String>,
}

/// Runs a plan to its end; with `logged`, every event is written down for a person.
#[must_use]
pub fn run(plan: Plan, logged: bool) -> Run {
    match plan.kind {
        Kind::Gateways => Sim::<Gateways>::new(plan, logged).run(),
        _ => Sim::<Cluster>::new(plan, logged).run(),
    }
}

/// Who serves the clients of a run, and all that can happen to them.
pub(crate) trait World: Sized {
    /// What happens next.
    type Next: Copy + Ord + fmt::Debug;

    fn new(plan: &Plan, random: &mut Random) -> Self;

    /// What must hold in it.
    fn invariants() -> Vec<Box<dyn Invariant>>;

    /// A client goes on.
    fn client(client: usize) -> Self::Next;

    /// A subscriber goes on.
    fn watcher(watcher: usize) -> Self::Next;

    /// Plans how it begins.
    fn set_out(sim: &mut Sim<Self>);

    /// Plans what goes wrong.
    fn plan_troubles(sim: &mut Sim<Self>);

    fn handle(sim: &mut Sim<Self>, next: Self::Next) -> Outcome;

    /// Nothing breaks any more: now all must become well.
    fn finish(sim: &mut Sim<Self>) -> Outcome;

    /// Gives a server what a client wants, and does all it says.
    fn tell(sim: &mut Sim<Self>, node: u32, input: ClientInput) -> Outcome;

    /// The same, and what it says is done when it goes on.
    fn tell_later(sim: &mut Sim<Self>, node: u32, input: ClientInput);

    /// Starts a call on a server that is awake.
    fn call(
        sim: &mut Sim<Self>,
        node: u32,
        number: u64,
        call: Call,
        token: Option<Token>,
    ) -> Outcome;

    /// The next result of a server's calls.
    fn poll_called(&mut self, node: u32) -> Option<(CallId, Result<Called, Refused>)>;

    /// Whether a server believes that it is the webhook sender.
    fn sends_webhooks(&self, node: u32) -> bool;

    /// The servers that run.
    fn running(&self) -> Vec<u32>;

    /// The state of one that runs.
    fn directory(&self, node: u32) -> Option<&Directory>;

    /// Whether clients may ask all there is.
    fn says_all(&self) -> bool {
        true
    }

    /// Whether reads may be answered from what a server shows, without asking it.
    fn shows(&self, _node: u32, _now: u64) -> bool {
        false
    }
}

/// One run.
pub(crate) struct Sim<W: World = Cluster> {
    plan: Plan,
    random: Random,
    now: u64,
    queue: BinaryHeap<Reverse<(u64, u64, W::Next)>>,
    scheduled: u64,
    world: W,
    clients: Vec<Client>,
    watchers: Vec<Watcher>,
    /// What servers keep for subscribers.
    fronts: BTreeMap<u32, Front>,
    truth: Truth,
    invariants: Vec<Box<dyn Invariant>>,
    breaking: bool,
    /// Whether there is nothing more to look at.
    is_over: bool,
    last_client_link: u64,
    last_read: u64,
    last_call: u64,
    steps: u64,
    trace: Trace,
    counts: Counts,
    log: Option<Vec<String>>,
}

type Outcome = Result<(), Failure>;

impl<W: World> Sim<W> {
    fn new(plan: Plan, logged: bool) -> Self {
        let mut random = Random::new(plan.seed.wrapping_mul(31).wrapping_add(plan.members.into()));
        let world = W::new(&plan, &mut random);
        let clients = (0..plan.clients).map(|number| Client::new(number, &mut random)).collect();
        let watchers = (0..plan.watchers).map(|_| Watcher::default()).collect();
        let mut sim = Self {
            world,
            clients,
            watchers,
            fronts: BTreeMap::new(),
            invariants: W::invariants(),
            truth: Truth::new(Bounds::default()),
            random,
            now: 0,
            queue: BinaryHeap::new(),
            scheduled: 0,
            breaking: true,
            is_over: false,
            last_client_link: 0,
            last_read: 0,
            last_call: 0,
            steps: 0,
            trace: Trace::new(),
            counts: Counts::default(),
            log: logged.then(Vec::new),
            plan,
        };
        sim.set_out();
        sim
    }

    fn set_out(&mut self) {
        W::set_out(self);
        for client in 0..self.clients.len() {
            let at = self.random.between(100_000, 600_000);
            self.at(at, W::client(client));
        }
        for watcher in 0..self.watchers.len() {
            let at = self.random.between(100_000, 600_000);
            self.at(at, W::watcher(watcher));
        }
        W::plan_troubles(self);
    }

    fn run(mut self) -> Run {
        let end = self.run_to_end().map(|()| Report {
            steps: self.steps,
            trace: self.trace.finish(),
            counts: self.counts.clone(),
            committed: self.truth.last().0,
            epochs: self.truth.committed_in.iter().map(|epoch| epoch.0).max().unwrap_or(0),
        });
        Run { end, log: self.log.unwrap_or_default() }
    }

    fn run_to_end(&mut self) -> Outcome {
        let end = self.plan.break_for;
        self.run_until(end)?;
        W::finish(self)
    }

    fn run_until(&mut self, end: u64) -> Outcome {
        while let Some(Reverse((at, _, next))) = self.queue.peek().copied()
            && at <= end
            && !self.is_over
        {
            self.queue.pop();
            self.now = self.now.max(at);
            self.steps += 1;
            W::handle(self, next)?;
        }
        self.now = self.now.max(end);
        Ok(())
    }

    /// Plans this for some time from now on, after so many milliseconds on average; never where that is 0.
    fn some_time(&mut self, mean: u64, next: W::Next) {
        if mean > 0 {
            let at = self.now + self.random.between(1, 2 * mean * 1_000);
            self.at(at, next);
        }
    }

    fn at(&mut self, at: u64, next: W::Next) {
        self.scheduled += 1;
        self.queue.push(Reverse((at, self.scheduled, next)));
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push(format!("{:>10} {}", self.now, text()));
        }
    }

    fn failure(&self, property: &str, what: String) -> Failure {
        Failure { property: property.to_owned(), what, at: self.now, steps: self.steps }
    }

    fn observe(&mut self, event: &Event<'_>) -> Outcome {
        observe(&mut self.invariants, &self.truth, event)
            .map_err(|(property, what)| self.failure(property, what))
    }
}
