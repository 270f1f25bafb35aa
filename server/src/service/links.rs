//! The connections of one shard, and the notices that go to all of them: drain, shutdown and
//! membership.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_replica::LinkId;
use rollcall_shared::close::CloseCode;
use rollcall_shared::id::Subject;
use rollcall_shared::wire::GoingAway;
use tokio::sync::{Notify, watch};
use tokio::time::{interval, timeout};

use super::Service;
use super::link::{Closing, Link, Sink};
use super::output::Notice;
use super::url_choice::UrlChoice;
use crate::auth::Grant;
use crate::backend::{HAND_OVER_TIMEOUT, SHARD_SHIFT};
use crate::limits::account::{Account, Rate};
use crate::limits::handshakes::Hellos;
use crate::runtime::clock;

pub(crate) struct Links {
    service: Arc<Service>,
    last_id: Cell<u64>,
    open: RefCell<HashMap<LinkId, Rc<Link>>>,
    /// The long-lived connections whose tokens can be revoked, ordered by the token's subject, so
    /// that a revocation can find that subject's connections.
    by_subject: RefCell<BTreeSet<(Subject, LinkId)>>,
    pub(crate) hellos: Rc<Hellos>,
    /// Measures the rate of new connections against [`QUIET_ARRIVALS`]. Above that rate, `Welcome`
    /// asks clients to delay their standby connections.
    arrivals: RefCell<Account>,
    /// Whether the gateway has reported an outage that has not ended.
    pub(super) is_in_outage: Cell<bool>,
    removed: Notify,
    /// Counts the open sockets: each one holds a receiver of this channel. They are counted
    /// separately because a socket outlives its connection state during the closing handshake.
    sockets: watch::Sender<()>,
}

impl Links {
    pub(super) fn new(service: Arc<Service>, shard: u64) -> Self {
        Self {
            service,
            last_id: Cell::new(shard << SHARD_SHIFT),
            open: RefCell::default(),
            by_subject: RefCell::default(),
            hellos: Rc::default(),
            arrivals: RefCell::default(),
            is_in_outage: Cell::new(false),
            removed: Notify::new(),
            sockets: watch::Sender::new(()),
        }
    }

    /// Counts a connection's first `Welcome`, and returns whether many clients are connecting. The
    /// `Welcome` then asks the client to delay its standby connections.
    ///
    /// If 5,000 clients of three servers each opened their two standby connections at once, the
    /// last client's first connection would wait for 15,000 handshakes instead of 5,000.
    pub(super) fn count_arrival(&self, now: Instant) -> bool {
        self.arrivals.borrow_mut().take(QUIET_ARRIVALS, 1, clock::from_timer(now)).is_err()
    }

    /// Adds a connection, which stays until `Shard::unlink`.
    pub(crate) fn open(
        &self,
        peer: SocketAddr,
        url_choice: UrlChoice,
        sink: Rc<dyn Sink>,
    ) -> Rc<Link> {
        let context = &self.service.context;
        self.last_id.update(|id| id + 1);
        let id = LinkId(self.last_id.get());
        let link = Rc::new(Link::new(id, peer, url_choice, sink, &context.config.tuning));
        self.open.borrow_mut().insert(id, Rc::clone(&link));
        if link.sink.is_connection() {
            context.metrics.link_opened();
            if !self.service.is_accepting() {
                self.close_with_going_away(&link);
            }
        }
        link
    }

    pub(super) fn remove(&self, link: &Link) {
        self.open.borrow_mut().remove(&link.id());
        self.forget_subject(link);
        if link.sink.is_connection() {
            self.service.context.metrics.dropped(link.state().dropped);
            self.service.context.metrics.link_ended();
        }
        self.removed.notify_one();
    }

    pub(super) fn set_grant(&self, link: &Link, grant: Option<Grant>) {
        self.forget_subject(link);
        link.state().grant = grant;
        if self.contains(link) {
            self.by_subject.borrow_mut().extend(subject_key(link));
        }
    }

    fn forget_subject(&self, link: &Link) {
        if let Some(key) = subject_key(link) {
            self.by_subject.borrow_mut().remove(&key);
        }
    }

    /// The long-lived connections that have a signed token for `subject`.
    pub(super) fn of_subject(&self, subject: &Subject) -> Vec<Rc<Link>> {
        let open = self.open.borrow();
        let keys = (subject.clone(), LinkId(0))..=(subject.clone(), LinkId(u64::MAX));
        self.by_subject.borrow().range(keys).map(|(_, id)| Rc::clone(&open[id])).collect()
    }

    pub(super) fn contains(&self, link: &Link) -> bool {
        self.open.borrow().contains_key(&link.id())
    }

    /// Calls `act` with the connection that has this id, unless it has closed.
    pub(super) fn with(&self, id: LinkId, act: impl FnOnce(&Rc<Link>)) {
        let link = self.open.borrow().get(&id).map(Rc::clone);
        link.as_ref().map(act);
    }

    pub(super) fn all(&self) -> Vec<Rc<Link>> {
        self.open.borrow().values().map(Rc::clone).collect()
    }

    pub(super) fn ids(&self) -> Vec<LinkId> {
        self.open.borrow().keys().copied().collect()
    }

    pub(super) fn close_where(&self, code: CloseCode, which: impl Fn(&Link) -> bool) {
        for link in self.open.borrow().values().filter(|link| which(link)) {
            link.close(Closing::Now(code));
        }
    }

    /// Counts a socket as open until the result is dropped.
    pub(crate) fn open_socket(&self) -> watch::Receiver<()> {
        self.sockets.subscribe()
    }

    /// Waits until all connections have been removed. Their sockets may still be open.
    pub(crate) async fn all_removed(&self) {
        while !self.open.borrow().is_empty() {
            self.removed.notified().await;
        }
    }

    /// Waits until all sockets have closed.
    pub(crate) async fn sockets_closed(&self) {
        self.sockets.closed().await;
    }

    /// Tells all clients to move to other servers, and closes their connections.
    pub(crate) fn drain(&self) {
        for link in self.all() {
            self.close_with_going_away(&link);
        }
    }

    /// Waits for a drain to start, transfers leadership, and then closes the connections one by one
    /// on the drain's schedule.
    pub(crate) async fn drain_gradually(&self) {
        let drain = self.service.context.drain_begins().await;
        let _ = timeout(HAND_OVER_TIMEOUT, self.service.backend.hand_over()).await;
        // A draining server accepts no new connections, so this list is complete.
        let mut left = self.ids();
        let all = left.len();
        let mut ticks = interval(drain.pace(all));
        while !left.is_empty() {
            ticks.tick().await;
            let stay = drain.allowed_open(all, clock::now()).min(left.len());
            for id in left.split_off(stay) {
                self.with(id, |link| self.close_with_going_away(link));
            }
        }
    }

    /// Sends `GoingAway`, with a reconnect delay during a drain, and closes the connection.
    fn close_with_going_away(&self, link: &Link) {
        if link.state().closing.is_some() {
            return;
        }
        let delay = self
            .service
            .context
            .drain()
            .map(|drain| drain.reconnect_delay(clock::now(), self.service.is_alone()));
        let payload = GoingAway::new(if delay.is_some() { "drain" } else { "shutdown" }.to_owned())
            .retry_after_ms(
                delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
            );
        link.sink.notify(link, Notice::GoingAway(payload));
        link.close(Closing::AfterQueue(CloseCode::Shutdown));
    }
}

fn subject_key(link: &Link) -> Option<(Subject, LinkId)> {
    if !link.sink.is_connection() {
        return None;
    }

    let state = link.state();
    let grant = state.grant.as_ref().filter(|grant| grant.is_signed())?;
    Some((grant.subject.clone()?, link.id()))
}

/// Up to this rate of new connections on a thread, clients open their standby connections at once.
const QUIET_ARRIVALS: Rate = Rate::new(50, Duration::from_secs(2));
