//! The order in which a thread starts handshakes.
//!
//! One starts per round of the event loop, so those in progress finish first. A turn is not held: a
//! client that is slow to continue delays nobody. Each waiter has an HTTP connection slot, which
//! bounds the queue.
//!
//! A gateway that is short of CPU time has long rounds, so several can start after each. With
//! rounds of 100 ms, it would otherwise admit ten clients a second. That is too few to keep the
//! sessions of a returning crowd from expiring.
//!
//! A handshake is only the cheap half of connecting, so the turns also slow down while sessions are
//! late. Clients then wait here, where giving up costs neither TLS nor an entry in the log.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use rollcall_replica::LinkId;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

use super::account::charged_address;

/// The handshakes that wait on one thread.
#[derive(Default)]
pub(crate) struct Handshakes {
    lanes: [RefCell<Queue>; 3],
    arrived: Notify,
    /// Whether the last round brought a single connection, and no handshake has asked for a turn
    /// since.
    has_spare_turn: Cell<bool>,
    waiting: Gauge<u64, AtomicU64>,
    hellos: Rc<Hellos>,
}

/// The `Hello` requests of one thread that wait for the backend, oldest first.
#[derive(Default)]
pub(crate) struct Hellos(RefCell<BTreeSet<(Instant, LinkId)>>);

/// Counts among its thread's [`Hellos`] until it is dropped.
pub(crate) struct WaitingHello {
    hellos: Rc<Hellos>,
    key: (Instant, LinkId),
}

impl Hellos {
    pub(crate) fn insert(self: &Rc<Self>, link: LinkId) -> WaitingHello {
        let key = (Instant::now(), link);
        self.0.borrow_mut().insert(key);
        WaitingHello { hellos: Rc::clone(self), key }
    }

    /// Whether many have waited long. A burst that is answered quickly does not count, and neither
    /// do a few clients of a slow store.
    pub(crate) fn are_late(&self) -> bool {
        let waiting = self.0.borrow();
        waiting.iter().nth(LATE_HELLOS).is_some_and(|(since, _)| since.elapsed() >= OVERLOAD_WAIT)
    }
}

impl Drop for WaitingHello {
    fn drop(&mut self) {
        self.hellos.0.borrow_mut().remove(&self.key);
    }
}

/// Lanes take turns. None has priority, because anyone can claim to be a peer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Client,
    /// A client that opens a polling connection. It waits in the clients' lane, behind the others
    /// of its address, because a client that gets this response and no WebSocket concludes that
    /// WebSockets are blocked.
    Polling,
    Peer,
    /// Other connections to `listen_inside`.
    Inside,
}

impl Lane {
    pub(crate) fn for_polling(self) -> Self {
        if self == Self::Client { Self::Polling } else { self }
    }
}

impl Handshakes {
    const fn queue(&self, lane: Lane) -> &RefCell<Queue> {
        let [clients, peers, inside] = &self.lanes;
        match lane {
            Lane::Client | Lane::Polling => clients,
            Lane::Peer => peers,
            Lane::Inside => inside,
        }
    }

    pub(crate) fn new(waiting: Gauge<u64, AtomicU64>, hellos: Rc<Hellos>) -> Self {
        Self { waiting, hellos, ..Self::default() }
    }

    /// Records how many connections have arrived in this round of the event loop.
    pub(crate) fn handle_arrivals(&self, count: usize) {
        self.has_spare_turn.set(count == 1 && !self.hellos.are_late());
    }

    /// Whether the next handshake starts at once. With nothing to order, the queue would only cost
    /// CPU time.
    pub(crate) fn is_idle(&self) -> bool {
        self.has_spare_turn.get() && self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.borrow().waiters.is_empty())
    }

    /// Completes when the caller may start its handshake. Dropping the future leaves the queue.
    pub(crate) async fn turn(&self, lane: Lane, from: IpAddr) {
        if self.has_spare_turn.take() && self.is_empty() {
            return;
        }

        let (start, started) = oneshot::channel();
        let key = self.queue(lane).borrow_mut().push(lane, from, start);
        self.waiting.inc();
        let _queued = Queued { handshakes: self, lane, key };
        self.arrived.notify_one();
        let _ = started.await;
    }

    /// Gives out the turns. A long round earns several only while `may_hurry` returns true.
    pub(crate) async fn run(&self, may_hurry: impl Fn() -> bool) -> Infallible {
        let mut turns = 1;
        loop {
            while self.is_empty() {
                self.arrived.notified().await;
                turns = 1;
            }

            let began = Instant::now();
            let mut used = 0;
            for lane in &self.lanes {
                if lane.borrow().waiters.is_empty() {
                    continue;
                }
                used = used.max(lane.borrow_mut().start(turns));
                tokio::task::yield_now().await;
            }

            turns = if may_hurry() { next_turns(used, began.elapsed()) } else { 1 };
            if self.hellos.are_late() {
                turns = 1;
                sleep(SLOW_TURN).await;
            }
        }
    }
}

/// The turns of each lane, after a round that lasted for `took`, in which a lane used `turns`.
///
/// Handshakes themselves lengthen a round, which delays the thread's open connections. So there are
/// never more turns than would fit into [`OVERLOAD_WAIT`] at that round's pace. For example, a
/// round of 100 ms with one turn earns ten, but only five fit.
fn next_turns(turns: usize, took: Duration) -> usize {
    let earned = took.div_duration_f64(SLOW_TURN);
    let fitting = turns as f64 * OVERLOAD_WAIT.div_duration_f64(took);
    (earned.min(fitting) as usize).clamp(1, MAX_TURNS)
}

#[derive(Default)]
struct Queue {
    waiters: BTreeMap<Key, Waiter>,
    arrivals: u64,
    /// The address that had the last turn.
    served: Option<IpAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    address: Option<IpAddr>,
    is_polling: bool,
    arrival: u64,
}

struct Waiter {
    since: Instant,
    start: oneshot::Sender<()>,
}

impl Queue {
    fn push(&mut self, lane: Lane, from: IpAddr, start: oneshot::Sender<()>) -> Key {
        self.arrivals += 1;
        let is_polling = lane == Lane::Polling;
        let key = Key { address: charged_address(from), is_polling, arrival: self.arrivals };
        self.waiters.insert(key, Waiter { since: Instant::now(), start });
        key
    }

    /// Lets up to `turns` waiters start their handshakes, and returns how many did.
    fn start(&mut self, turns: usize) -> usize {
        let waiters = std::iter::from_fn(|| self.pop()).take(turns);
        waiters.filter_map(|waiter| waiter.start.send(()).ok()).count()
    }

    /// Takes a waiter of the next address: its oldest, or under overload its newest. The oldest
    /// would then give up during its handshake, and so would each one after it.
    fn pop(&mut self) -> Option<Waiter> {
        let served = Key { address: self.served, is_polling: true, arrival: u64::MAX };
        let (oldest, waiter) = self.waiters.range(served..).chain(&self.waiters).next()?;
        let (newest, _) = self.waiters.range(..Key { arrival: u64::MAX, ..*oldest }).next_back()?;
        let key = if waiter.since.elapsed() < OVERLOAD_WAIT { *oldest } else { *newest };
        self.served = key.address;
        self.waiters.remove(&key)
    }
}

/// Removes a waiter when dropped.
struct Queued<'a> {
    handshakes: &'a Handshakes,
    lane: Lane,
    key: Key,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.handshakes.queue(self.lane).borrow_mut().waiters.remove(&self.key);
        self.handshakes.waiting.dec();
    }
}

/// A wait that shows overload. Peers and health checks may give up after twice this time.
const OVERLOAD_WAIT: Duration = Duration::from_millis(500);
/// How many `Hello` requests of a thread may wait that long before its turns slow down.
const LATE_HELLOS: usize = 128;
/// The interval between a lane's turns then. They never stop, because a connection may be a peer's
/// or a health check. A longer round of the event loop earns one turn per this interval.
const SLOW_TURN: Duration = Duration::from_millis(10);
/// The most turns of a lane in one round.
pub(crate) const MAX_TURNS: usize = 16;

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    /// Queues handshakes, each with the last byte of its address. Returns the order of their turns
    /// after `wait`.
    async fn order(arrivals: &[(Lane, u8)], wait: Duration) -> Vec<usize> {
        let handshakes = Handshakes::default();
        let mut turns = Vec::new();
        for (lane, host) in arrivals {
            let mut turn = Box::pin(handshakes.turn(*lane, [192, 0, 2, *host].into()).fuse());
            assert!(poll!(&mut turn).is_pending());
            turns.push(turn);
        }
        tokio::time::advance(wait).await;
        let mut running = pin!(handshakes.run(|| true));
        let mut order = Vec::new();
        for round in 1..=turns.len() {
            assert!(poll!(&mut running).is_pending());
            order.extend((0..turns.len()).filter(|at| (&mut turns[*at]).now_or_never().is_some()));
            assert_eq!(order.len(), round, "one handshake starts per round");
        }
        order
    }

    /// Queues 100 clients, and returns how many start in each round of these lengths.
    async fn started(handshakes: &Handshakes, may_hurry: bool, rounds_ms: &[u64]) -> Vec<usize> {
        let turn = |_| Box::pin(handshakes.turn(Lane::Client, [192, 0, 2, 1].into()));
        let mut waiting = Vec::from_iter((0..100).map(turn));
        let mut count_started = || {
            let before = waiting.len();
            waiting.retain_mut(|turn| turn.now_or_never().is_none());
            before - waiting.len()
        };
        assert_eq!(count_started(), 0);

        let mut running = pin!(handshakes.run(|| may_hurry));
        let mut counts = Vec::new();
        for round_ms in rounds_ms {
            assert!(poll!(&mut running).is_pending());
            counts.push(count_started());
            tokio::time::advance(Duration::from_millis(*round_ms)).await;
        }
        counts
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_round_earns_a_bounded_number_of_turns() {
        let counts = started(&Handshakes::default(), true, &[19, 105, 105, 200, 0, 1]).await;
        assert_eq!(counts, [1, 1, 4, 10, MAX_TURNS, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn unused_turns_do_not_count_toward_the_pace_of_a_round() {
        let handshakes = Handshakes::default();
        let turn = |_| Box::pin(handshakes.turn(Lane::Client, [192, 0, 2, 1].into()));
        let mut running = pin!(handshakes.run(|| true));
        let mut waiting = Vec::new();

        // The second round has four turns, and uses one.
        for arrivals in [2, 0, 100] {
            waiting.extend((0..arrivals).map(turn));
            waiting.retain_mut(|turn| turn.now_or_never().is_none());
            assert!(poll!(&mut running).is_pending());
            tokio::time::advance(Duration::from_millis(105)).await;
        }
        assert_eq!(handshakes.queue(Lane::Client).borrow().waiters.len(), 96);
    }

    #[test]
    fn costly_handshakes_do_not_lengthen_rounds_into_an_overload() {
        for (cost_ms, expected) in [(2, 2), (15, MAX_TURNS), (50, 9), (125, 3), (900, 1)] {
            let took = |turns| Duration::from_millis(20 + cost_ms * turns as u64);
            let mut turns = 1;
            for _ in 0..20 {
                turns = next_turns(turns, took(turns));
                assert!(turns == 1 || took(turns) <= OVERLOAD_WAIT, "{turns} of {cost_ms} ms");
            }
            assert_eq!(turns, expected, "{cost_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_round_earns_no_turns_unless_the_server_may_hurry() {
        assert_eq!(started(&Handshakes::default(), false, &[100; 3]).await, [1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_round_earns_no_turns_while_sessions_are_late() {
        let handshakes = Handshakes::default();
        let links = (0..=LATE_HELLOS as u64).map(LinkId);
        let _late = Vec::from_iter(links.map(|link| handshakes.hellos.insert(link)));
        tokio::time::advance(OVERLOAD_WAIT).await;

        // Every other round passes in the pause between two turns.
        assert_eq!(started(&handshakes, true, &[100; 5]).await, [1, 0, 1, 0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_goes_first_only_under_overload() {
        assert_eq!(order(&[(Lane::Client, 1); 3], OVERLOAD_WAIT / 2).await, [0, 1, 2]);
        assert_eq!(order(&[(Lane::Client, 1); 3], OVERLOAD_WAIT).await, [2, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn peers_and_operators_pass_waiting_clients() {
        let lanes = [Lane::Client, Lane::Client, Lane::Client, Lane::Peer, Lane::Inside];
        assert_eq!(order(&lanes.map(|lane| (lane, 1)), Duration::ZERO).await, [0, 3, 4, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn polling_waits_only_for_the_websockets_of_its_own_address() {
        let arrivals =
            [(Lane::Polling, 1), (Lane::Client, 1), (Lane::Client, 1), (Lane::Polling, 2)];
        assert_eq!(order(&arrivals, Duration::ZERO).await, [1, 3, 2, 0]);
        assert_eq!(order(&arrivals, OVERLOAD_WAIT).await, [2, 3, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn false_peers_lock_out_neither_clients_nor_a_real_peer() {
        let mut arrivals = vec![(Lane::Peer, 1); 4];
        arrivals.extend([(Lane::Peer, 2), (Lane::Client, 3), (Lane::Client, 3)]);
        assert_eq!(order(&arrivals, Duration::ZERO).await, [5, 0, 6, 4, 1, 2, 3]);
    }

    #[tokio::test]
    async fn only_a_single_arrival_at_an_empty_queue_starts_at_once() {
        let handshakes = Handshakes::default();
        let turn = || handshakes.turn(Lane::Client, [192, 0, 2, 1].into());
        handshakes.handle_arrivals(2);
        assert!(turn().now_or_never().is_none());

        handshakes.handle_arrivals(1);
        handshakes.handle_arrivals(1);
        assert!(turn().now_or_never().is_some());
        let mut waiter = pin!(turn());
        assert!(poll!(&mut waiter).is_pending(), "spare turns do not add up");

        handshakes.handle_arrivals(1);
        assert!(turn().now_or_never().is_none(), "no handshake passes a waiter");
    }

    #[tokio::test]
    async fn a_dropped_waiter_leaves_the_queue() {
        let handshakes = Handshakes::default();
        assert!(handshakes.turn(Lane::Client, [192, 0, 2, 1].into()).now_or_never().is_none());
        assert!(handshakes.lanes.iter().all(|lane| lane.borrow().waiters.is_empty()));
        assert_eq!(handshakes.waiting.get(), 0);
    }
}
