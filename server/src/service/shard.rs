//! The service on one thread: dispatches client requests, and the backend's results and changes, to
//! its components.
//!
//! A shard never leaves its thread, so nothing here is locked.

mod admission;
mod joins;

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher as _, RandomState};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use rollcall_replica::{ClientInput, ClientOutput};
use rollcall_shared::close::CloseCode;
use rollcall_shared::wire::{Error, Request, RequestKind, SessionReplaced};
use tokio::sync::{Semaphore, mpsc, watch};

use super::batcher::Batcher;
use super::hub::Hub;
use super::link::{Closing, Link, Ticket};
use super::links::Links;
use super::ops::admit::Admission;
use super::ops::results;
use super::output::{Notice, Response};
use super::reads::{Query, Read, Reads};
use super::sessions::Sessions;
use super::{Service, error_texts, limits};
use crate::backend::{ChangeInterest, Delivery, State};
use crate::config::access::Access;
use crate::context::Context;
use crate::runtime::clock;

pub(crate) struct Shard {
    pub(crate) service: Arc<Service>,
    pub(crate) links: Links,
    pub(crate) hub: Rc<Hub>,
    pub(crate) batcher: Batcher,
    pub(super) admission: Admission,
    /// A random id for the unordered messages that this shard publishes without a session, and
    /// their count.
    pub(super) published: Cell<(u64, u64)>,
    reads: Reads,
    /// The reloadable access control settings. A change stays marked as unseen until all
    /// connections have been checked against it.
    access: RefCell<watch::Receiver<Arc<Access>>>,
    /// Whether the Pusher name prefix was reserved in the last state that this shard received.
    is_isolated: Cell<bool>,
    /// Session numbers below this one may date from before a restore from backup. The value is
    /// `u64::MAX` until the first `Hello` that names a session has made the shard look it up.
    former_sessions_below: Cell<u64>,
    /// Limits how many helper threads verify tokens for this shard. Only the shard whose thread
    /// also runs replication has it, because verifying there would delay replication. The other
    /// shards verify tokens on their own thread.
    verifiers: Option<Semaphore>,
    /// A reference to this shard for the tasks that it spawns.
    this: Weak<Self>,
    /// Whether the backend has stopped responding.
    stopped: watch::Sender<bool>,
}

impl Shard {
    pub(crate) fn new(service: Arc<Service>, number: usize, interest: ChangeInterest) -> Rc<Self> {
        Rc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            verifiers: (number == 0).then(|| Semaphore::new(admission::VERIFIERS)),
            links: Links::new(Arc::clone(&service), number as u64),
            hub: Hub::new(Arc::clone(&service), interest),
            batcher: Batcher::default(),
            reads: Reads::new(Arc::clone(&service), number as u64),
            access: RefCell::new(service.context.access_changes()),
            is_isolated: Cell::new(false),
            former_sessions_below: Cell::new(u64::MAX),
            admission: Admission::new(Arc::clone(&service)),
            published: Cell::new((RandomState::new().hash_one(number), 0)),
            stopped: watch::Sender::new(false),
            service,
        })
    }

    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.service.context
    }

    pub(crate) fn sessions(&self) -> Sessions<'_> {
        let Self { service, links, batcher, hub, .. } = self;
        Sessions { service, links, batcher, hub }
    }

    /// If the configuration was reloaded, checks all connections against the new settings. This
    /// runs before every request and event, because a reload is reported as complete before this
    /// thread is notified of it.
    pub(crate) fn apply_reload(&self) {
        if self.access.borrow().has_changed().unwrap_or(false) {
            self.access.borrow_mut().mark_unchanged();
            self.sessions().renew_grants();
        }
    }

    /// Whether a message that was just read from the connection may be processed under the current
    /// settings.
    pub(crate) fn still_accepts(&self, link: &Link) -> bool {
        self.apply_reload();
        link.state().closing.is_none()
    }

    /// Authorizes, limits and executes a request. The connection's sink receives the result, now or
    /// later. Returns false if the request has failed the checks.
    pub(crate) fn handle(&self, link: &Rc<Link>, ticket: Ticket, request: Request) -> bool {
        let is_next = link.state().deferred.steps.is_empty();
        // `Ping` and `Hello` never wait behind reads, because a late heartbeat or token renewal
        // would end the connection.
        let is_urgent = matches!(ticket.kind, RequestKind::Ping | RequestKind::Hello);
        // A read need not be deferred here. It later queues for its turn behind the connection's
        // earlier reads anyway.
        if is_next || is_urgent || takes_turns(ticket.kind) {
            return self.dispatch(link, ticket, request);
        }

        self.defer_behind_reads(link, ticket, request);
        true
    }

    /// Queues a request behind its connection's reads that still wait for their turn, so that it
    /// cannot overtake them. The connection is not read until the request has started.
    fn defer_behind_reads(&self, link: &Rc<Link>, ticket: Ticket, request: Request) {
        link.state().deferred.pauses_reading = true;

        let shard = self.shared();
        let sender = Rc::clone(link);
        let step = move || {
            sender.state().deferred.pauses_reading = false;
            let started = clock::timer_now();
            if shard.still_accepts(&sender)
                && !shard.dispatch(&sender, Ticket { started, ..ticket }, request)
            {
                // Charge the refused request against the connection's rate limit. The protocol
                // layer normally does that, but `handle` reported success to it when this request
                // was queued.
                sender.charge_extra(1, started);
            }
        };
        self.hub.defer(link, Box::new(step));
    }

    /// Starts a request, or responds with the reason for refusing it and returns false.
    fn dispatch(&self, link: &Rc<Link>, ticket: Ticket, request: Request) -> bool {
        link.state().trace.begin_request(ticket.id, &request);
        let admitted = if request.kind().is_write() {
            self.write(link, ticket, request)
        } else {
            self.execute(link, ticket, request)
        };

        if let Err(error) = admitted {
            self.service.respond(link, ticket, Err(error));
            return false;
        }
        true
    }

    /// Admits and starts a request that writes nothing.
    fn execute(&self, link: &Rc<Link>, ticket: Ticket, request: Request) -> Result<(), Error> {
        self.admission.admit_read(link, &request, ticket.started)?;
        // Users take turns on this thread according to the time that their reads have used. Count
        // the time spent on this request so far, because decoding and authorizing a long list of
        // names can cost more than the read itself.
        if link.sink.is_connection() && takes_turns(ticket.kind) && limits::cost(&request) > 0 {
            self.hub.turns.charge_since(link, ticket.started);
        }

        let respond = |result| self.service.respond(link, ticket, result);
        let read = |query| self.read(link, ticket, query);
        match request {
            Request::Hello(hello) => self.hello(link, ticket, hello),
            Request::GetMessages(page) => read(Query::Messages(page)),
            Request::GetState(page) => read(Query::State(page)),
            Request::GetRooms(page) => read(Query::Rooms(page)),
            Request::GetUserAddress(lookup) => read(Query::Users(lookup.usernames)),
            Request::Subscribe(subscribe) => self.subscribe(link, ticket, subscribe),
            Request::Unsubscribe(payload) => respond(self.hub.unsubscribe(link, payload)),
            Request::GetStatus => {
                // Until the token has been checked for revocation, the caller gets the same status
                // as one without a token.
                let state = link.state();
                let grant = if state.is_unconfirmed { None } else { state.grant.as_ref() };
                let is_full = self.service.shows_full_status(grant);
                drop(state);

                let status = self.service.status(link.url_choice, is_full);
                respond(Ok(Response::Status(Box::new(status))));
            }
            Request::Ping => respond(Ok(Response::Pong)),
            _ => return Err(error_texts::unexpected()),
        }
        Ok(())
    }

    pub(super) fn read(&self, link: &Rc<Link>, ticket: Ticket, query: Query) {
        self.reads.start(Read { link: Rc::clone(link), ticket, query }, &self.batcher, &self.hub);
    }

    /// Whether a read would succeed. Afterwards, the backend's state includes all earlier writes.
    pub(crate) fn is_readable(&self) -> impl Future<Output = bool> + Send + use<> {
        let probe = self.reads.probe(&self.batcher);
        async { probe.await.unwrap_or(false) }
    }

    /// Releases everything that a closed connection holds.
    pub(crate) fn unlink(&self, link: &Link) {
        self.sessions().suspect(link);
        self.links.remove(link);
        self.hub.drop_subscriptions(link);

        let mut state = link.state();
        state.clear();
        state.deferred.close();
        state.recent.waiter = None;

        let is_known_to_backend = state.linked || state.borrows_session;
        // If this server is stopping and may take a final backup, do not report the closed
        // connection. Its session could otherwise expire before the backup is taken, although the
        // client will resume it after the restart.
        if is_known_to_backend && !self.service.archive.final_backup.is_planned() {
            self.batcher.submit(ClientInput::Unlinked { link: link.id() });
        }
    }

    /// Processes the backend's output until the backend stops. Write results are sent at once.
    /// Reads and events are served in small portions, so that other tasks can run in between.
    pub(crate) async fn run_inbox(&self, mut inbox: mpsc::Receiver<Delivery>) {
        loop {
            if self.has_work() {
                tokio::task::yield_now().await;
            } else {
                let Some(delivery) = inbox.recv().await else { return };
                self.apply_delivery(delivery);
            }

            self.drain(&mut inbox);
            self.work();
        }
    }

    /// Takes the backend's waiting deliveries before any socket is written, so that one write to a
    /// socket carries the events of several.
    ///
    /// It stops once the hub has as many changes queued as it can send in one step. The rest stays
    /// in the channel, because an overflow of the hub's queue closes all subscribers.
    fn drain(&self, inbox: &mut mpsc::Receiver<Delivery>) {
        for _ in 0..inbox.len() {
            let Ok(delivery) = inbox.try_recv() else { return };
            self.apply_delivery(delivery);
            if self.hub.has_full_turn() {
                return;
            }
        }
    }

    /// Delivers unordered messages as they arrive.
    pub(crate) async fn run_unordered(&self) {
        loop {
            if self.hub.unwritten.is_empty() {
                self.hub.unordered_arrival().await;
            }

            self.apply_reload();
            let has_more = self.hub.deliver_unordered();
            self.hub.unwritten.write_some();

            if has_more || !self.hub.unwritten.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    fn has_work(&self) -> bool {
        self.reads.has_work() || self.hub.has_work() || !self.hub.unwritten.is_empty()
    }

    fn work(&self) {
        self.reads.answer_some(&self.hub);
        self.hub.announce_some(&self.links);
        self.hub.unwritten.write_some();
    }

    fn apply_delivery(&self, delivery: Delivery) {
        let Delivery { state, steps, outputs, stopped: has_stopped } = delivery;
        self.apply_reload();
        self.expel_revoked(&outputs, &state.database);
        self.isolate(&state.database);

        // Deliver the waiting unordered messages first, and only then the changes that the backend
        // has just sent. Those changes may include a sender's leave, which must not overtake the
        // sender's message. If earlier changes are still queued, the hub delivers the messages
        // after those instead.
        if !self.hub.has_work() {
            self.hub.deliver_unordered();
        }

        self.hub.follow_rules(&state.database, || self.links.all());
        self.hub.enqueue(steps, &state);

        for output in outputs {
            self.handle_output(output, &state);
        }
        if has_stopped {
            self.stop();
        }
    }

    fn handle_output(&self, output: ClientOutput, state: &Arc<State>) {
        let Self { service, links, hub, reads, .. } = self;
        match output {
            ClientOutput::Opened { link, request, session, next_id, results_since } => {
                links.with(link, |link| {
                    self.sessions().welcome(link, request, session, next_id, results_since)
                });
            }
            ClientOutput::Written { link, request, written } => {
                links.with(link, |link| {
                    if !self.holds_back(link, request, &written) {
                        results::complete(service, link, request, written);
                    }
                    self.continue_writes(link);
                    self.continue_joins(link);
                });
            }
            ClientOutput::Refused { link, request, why } => {
                links.with(link, |link| {
                    results::refuse(service, link, request, why);
                    self.continue_writes(link);
                    self.continue_joins(link);
                });
            }
            ClientOutput::Replaced { link, username, device } => {
                let lost = SessionReplaced::new(username, device);
                links.with(link, |link| {
                    service.record_takeover(link, &lost);
                    link.sink.notify(link, Notice::Replaced(lost));
                });
            }
            ClientOutput::SessionEnded { link } => {
                links.with(link, |link| link.close(Closing::AfterQueue(CloseCode::SessionEnded)));
            }
            ClientOutput::Ended { link } => links.with(link, |link| {
                hub.drop_subscriptions(link);
                link.close(Closing::AfterQueue(CloseCode::Ended));
            }),
            ClientOutput::Readable { read } => reads.resolve(read, Some(state), links, hub),
            ClientOutput::Unreadable { read } => reads.resolve(read, None, links, hub),
            ClientOutput::CheckStandby { link } => self.sessions().check_standby(link),
            ClientOutput::ServerLost { node } => self.sessions().raise_alarm(node),
            // `expel_revoked` has already closed the connections whose tokens were revoked.
            ClientOutput::Revoked { .. } => {}
            ClientOutput::CutOff => self.cut_off(follows_state),
            ClientOutput::Stale { age } => self.handle_stale(age),
            ClientOutput::Current => {
                links.is_in_outage.set(false);
                for link in links.all() {
                    if std::mem::take(&mut link.state().is_in_outage) {
                        link.sink.notify(&link, Notice::OutageEnded);
                    }
                }
            }
        }
    }

    /// Handles an outage of this gateway's log store that has lasted for `age`.
    ///
    /// Clients that asked for outage notices get one. The other clients can be notified only by
    /// closing their connections, which happens once the outage has lasted for `MAX_HIDDEN_OUTAGE`.
    fn handle_stale(&self, age: Duration) {
        self.links.is_in_outage.set(true);
        if age >= MAX_HIDDEN_OUTAGE {
            self.cut_off(|link| follows_state(link) && !link.state().wants_outages);
        }

        for link in self.links.all() {
            self.sessions().report_outage(&link);
        }
    }

    /// Closes the connections that `is_affected` selects, because of an outage. If Pusher sockets
    /// are among them, it notifies the other servers, so that those clients get time to reconnect
    /// before their sessions expire.
    fn cut_off(&self, is_affected: impl Fn(&Link) -> bool) {
        if self.links.all().iter().any(|link| link.is_adapted && is_affected(link)) {
            self.service.advise_closed_sockets();
        }
        self.links.close_where(CloseCode::CutOff, is_affected);
    }

    /// Waits until the backend has stopped responding.
    pub(crate) async fn stopped(&self) {
        let _ = self.stopped.subscribe().wait_for(|stopped| *stopped).await;
    }

    /// Closes all connections without waiting for pending requests, which clients retry elsewhere.
    fn stop(&self) {
        self.stopped.send_replace(true);
        self.links.drain();
        self.reads.fail_all(&self.links, &self.hub);

        for link in self.links.all() {
            let mut state = link.state();
            state.pending.clear();
            state.recent.waiter = None;
            state.waiting -= std::mem::take(&mut state.joins).len();
            state.wake();
        }
    }
}

/// Whether a connection has a subscription or may have a session, and so is affected by an outage.
///
/// A connection that never requested a session still has one if the replicated log opens one for
/// its client id (rule R29 of docs/internals/replication.md).
fn follows_state(link: &Link) -> bool {
    let state = link.state();
    state.linked || link.is_adapted || !state.subscriptions.is_empty()
}

/// Whether requests of this kind are reads whose cost depends on the data, and which therefore take
/// turns with the reads of other users.
const fn takes_turns(kind: RequestKind) -> bool {
    use RequestKind::{GetMessages, GetRooms, GetState, GetUserAddress, Subscribe};
    matches!(kind, GetMessages | GetRooms | GetState | GetUserAddress | Subscribe)
}

/// How long a connection stays open during an outage of the log store, if its client has not asked
/// for outage notices. That is longer than a usual failover of the store.
const MAX_HIDDEN_OUTAGE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests;
