//! The client's session: requests in flight, retries, held registrations, subscriptions, backoff
//! and liveness, as a pure state machine that a driver feeds.
//!
//! Owns no socket, clock or randomness, and does not read what the application asked for: payloads
//! pass through as JSON text. The native client and the browser's are thin drivers of it.

mod answers;
mod backoff;
mod buffer;
mod calls;
mod config;
mod cursor;
mod event;
mod features;
mod flow;
mod health;
mod in_flight;
mod link;
mod links;
mod liveness;
mod primary;
mod probes;
mod registrations;
mod renewal;
mod requests;
mod round_trips;
mod servers;
mod standby;
mod table;
mod tokens;
mod transient;
mod view;
mod watch_event;
mod watch_queue;
mod watches;
mod window;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use backoff::{Backoff, Random};
use calls::{Calls, Stage};
use in_flight::InFlight;
use link::Link;
use liveness::GRACE;
use probes::Probes;
use registrations::Registrations;
use renewal::Refresh;
use servers::Servers;
use watches::Watches;

pub use buffer::ChangeBuffer;
pub use config::{Config, Token};
pub use cursor::{Baseline, Cursor};
pub use event::{
    CallId, ChangeKind, Code, Error, Event, LinkId, Output, State, WatchChange, WatchId,
};
pub use table::Table;
pub use transient::DROPPED;
pub use view::View;
pub use watch_event::WatchEvent;
pub use watch_queue::WatchQueue;

use crate::id::{ClientId, Device, NodeId, RequestId, Revision, SessionNumber};
use crate::limits;
use crate::time::Instant;
use crate::wire::{ErrorCode, Filter, Request, Subscribe};

/// A client's session.
///
/// # How to drive it
///
/// Hand it what happens by the `handle_*` methods and what the application wants by
/// [`Session::call`] and its neighbours, each with the present time. After *every* such call drain
/// [`Session::poll`] until it gives `None`, carry out what it says in that order, then wait
/// for the next input, no longer than until [`Session::poll_timeout`], which is to be answered by
/// [`Session::handle_timeout`]. A timer that fires late does no harm, one that never fires does.
///
/// Once [`Session::is_closed`], and its outputs are drained, nothing more comes of it.
///
/// ```
/// use rollcall_shared::id::ClientId;
/// use rollcall_shared::client_session::{Config, Output, Session};
/// use rollcall_shared::time::Instant;
///
/// let config = Config {
///     servers: vec!["ws://127.0.0.1:7101/ws".into()],
///     ..Config::default()
/// };
/// let client = ClientId::new("kJ2v0b9QX3mPz7Lw").unwrap();
/// let now = Instant::from_millis(0);
/// let mut session = Session::new(config, client, 7, 1_790_000_000_000, now);
/// assert!(matches!(session.poll(), Some(Output::Open { .. })));
/// ```
#[derive(Debug)]
pub struct Session {
    config: Config,
    client: ClientId,
    random: Random,
    backoff: Backoff,
    servers: Servers,
    probes: Probes,
    /// The time of the input that is being taken in.
    now: Instant,
    /// Every link that is open or being opened, to each server one.
    links: Table<LinkId, Link>,
    last_link: u64,
    /// The last link that there was when the session took another client id.
    renamed: u64,
    /// Before then no link is opened, while no server has welcomed the session.
    next_open: Instant,
    /// The link that requests go to.
    primary: Option<LinkId>,
    /// Where that leads, or led last.
    primary_server: Option<(NodeId, Arc<str>)>,
    /// Why it was lost, for [`Event::Failover`].
    failure: String,
    /// The link whose latency was measured last.
    last_measured: Option<LinkId>,
    lifecycle: Lifecycle,
    state: State,
    /// The payload of the `Welcome` on the primary link, present or last.
    welcome: Option<Arc<str>>,
    /// Why the server that was reached last did not welcome the session, until one does, or it is gone.
    refusal: Option<Error>,
    /// Which one that was, by its place.
    refused_by: Option<usize>,
    /// The latest token failure that the driver has not polled.
    error: Option<Error>,
    refresh: Refresh,
    /// Until this time, messages with `store: false` are dropped because of the rate limit.
    rate_limited_until: Instant,
    cluster_session: Option<ClusterSession>,
    next_request: u64,
    calls: Calls,
    in_flight: InFlight,
    registrations: Registrations,
    watches: Watches,
    wakes: Wakes,
    outputs: VecDeque<Output>,
}

/// Whether the session goes on.
#[derive(Debug)]
enum Lifecycle {
    Running,
    /// It takes back what it holds, until this time at the latest.
    Closing(Instant),
    Closed(Error),
}

/// The session that the cluster keeps for this client, as the last `Welcome` named it.
#[derive(Debug)]
struct ClusterSession {
    /// The cluster's name, which is another one after it lost its memory.
    cluster: String,
    number: SessionNumber,
}

/// When the driver last slept through a deadline: calls that ran out meanwhile get a short grace,
/// each once.
#[derive(Clone, Copy, Debug, Default)]
struct Wakes {
    last: Option<Instant>,
    /// Deadlines up to here have had their grace.
    spent: Instant,
}

impl Session {
    /// A session that starts to connect at once.
    ///
    /// `seed` decides the jitter of delays. `unix_ms` is the wall clock's time: the first request
    /// id comes from it, so that a client that forgot its last id does not use one twice.
    #[must_use]
    pub fn new(config: Config, client: ClientId, seed: u64, unix_ms: u64, now: Instant) -> Self {
        let mut random = Random::new(seed);
        let first = random.below(config.servers.len() as u64) as usize;
        let mut session = Self {
            random,
            backoff: Backoff::new(config.min_reconnect_delay, config.max_reconnect_delay),
            servers: Servers::new(&config.servers, first),
            now,
            links: Table::default(),
            last_link: 0,
            renamed: 0,
            next_open: now,
            primary: None,
            primary_server: None,
            probes: Probes::default(),
            error: None,
            failure: String::new(),
            last_measured: None,
            lifecycle: Lifecycle::Running,
            state: State::Connecting,
            welcome: None,
            refusal: None,
            refused_by: None,
            refresh: Refresh::default(),
            rate_limited_until: now,
            cluster_session: None,
            next_request: unix_ms.saturating_mul(1024).clamp(1, limits::REQUEST_ID / 2),
            calls: Calls::default(),
            in_flight: InFlight::default(),
            registrations: Registrations::default(),
            watches: Watches::default(),
            wakes: Wakes::default(),
            outputs: VecDeque::new(),
            config,
            client,
        };
        if session.servers.is_empty() {
            session.end(Error::invalid(
                "servers",
                "servers is empty; pass at least one URL".to_owned(),
            ));
        }
        session.reconcile();
        session
    }

    /// Asks the cluster something. [`Event::Done`] brings the reply's payload.
    ///
    /// `ConnectUser` makes a registration that the session holds: whenever the session began anew, it
    /// is made again, until it is disconnected, replaced or lost. If it is still waiting when the next one for the
    /// same device is called, it is skipped and gets that call's result.
    /// `Hello`, `Subscribe` and `Unsubscribe` are the session's own, and to ask for them is a bug of the driver: see
    /// [`Session::subscribe`].
    pub fn call(&mut self, now: Instant, request: Request) -> CallId {
        self.now = now;
        let usernames: &[_] = match &request {
            Request::GetUserAddress(lookup) => &lookup.usernames,
            _ => &[],
        };
        let is_own =
            matches!(request, Request::Hello(_) | Request::Subscribe(_) | Request::Unsubscribe(_));
        debug_assert!(!is_own, "the session sends this request itself");
        let call = self.calls.next_id();
        if self.must_drop(&request) {
            self.done(call, Ok(DROPPED.to_owned()));
        } else if self.admit(call, usernames) {
            let key = registrations::key(&request);
            self.calls.insert(call, now, self.config.timeout, Stage::Queued(request));
            if let Some(key) = &key {
                self.registrations
                    .drop_last_waiting(key, |older| self.calls.supersede(older, call));
            }
            if key.is_none_or(|key| self.registrations.begin_write(key, call)) {
                self.calls.make_ready(call);
            }
        }
        self.reconcile();
        call
    }

    /// Watches who matches, and what is said there where that is `wanted` too. Once the call is done,
    /// [`Session::view`] has the set; the [`Event::Change`]s that follow lead from each set to the next, over all
    /// links.
    ///
    /// It first replays the events after `since`, or else after `wanted.since`.
    pub fn subscribe(
        &mut self,
        now: Instant,
        wanted: Subscribe,
        since: Option<Cursor>,
    ) -> (CallId, WatchId) {
        let since = since.or_else(|| wanted.since.map(Cursor::from));
        self.now = now;
        let usernames: &[_] = match &wanted.filter {
            Filter::Usernames(usernames) => usernames,
            _ => &[],
        };
        let call = self.calls.next_id();
        if !self.admit(call, usernames) {
            return (call, WatchId(0));
        }
        let watch = self.watches.insert(wanted, since, call);
        self.calls.insert(call, now, self.config.timeout, Stage::Subscribing(watch));
        self.reconcile();
        (call, watch)
    }

    /// Ends a watch: no event of it comes after this.
    pub fn unsubscribe(&mut self, now: Instant, watch: WatchId) -> CallId {
        self.now = now;
        let call = self.calls.next_id();
        let result = match self.watches.remove(watch) {
            Some((number, waiting)) => {
                if let Some(waiting) = waiting {
                    self.finish_call(waiting, Err(Error::new(Code::Closed, "unsubscribed")));
                }
                if let Some(number) = number {
                    self.end_subscription(number);
                }
                // Nothing more is told of it, whatever that server still says.
                Ok("{}".to_owned())
            }
            None => {
                let code = Code::Refused(ErrorCode::NotFound);
                Err(Error::new(code, "subscription not found"))
            }
        };
        self.done(call, result);
        self.reconcile();
        call
    }

    /// Ends the session: its calls fail as closed, and what it holds is disconnected, which may
    /// take a moment; then the link is closed.
    pub fn close(&mut self, now: Instant) {
        if matches!(self.lifecycle, Lifecycle::Running) {
            self.now = now;
            self.lifecycle = Lifecycle::Closing(now + GOODBYE);
            self.fail_all(&closed_by_application());
            self.registrations.release_all();
            self.reconcile();
        }
    }

    /// The driver has a token for a link, none, or a reason why it could not get one.
    pub fn handle_token(
        &mut self,
        now: Instant,
        link: LinkId,
        token: Result<Option<String>, String>,
    ) {
        self.now = now;
        match token {
            _ if self.refresh.awaits(link) => self.handle_refreshed_token(token),
            Ok(token) => self.token_ready(link, token),
            Err(why) => self.handle_token_failure(link, &why),
        }
        self.reconcile();
    }

    /// What this client joins rooms as.
    #[must_use]
    pub fn device(&self) -> Device {
        self.config.token.device_of(&self.client)
    }

    /// The session is known by this client id from now on: the answer to [`Output::Rename`].
    pub fn rename(&mut self, client: ClientId) {
        self.client = client;
    }

    /// A WebSocket is open.
    pub fn handle_opened(&mut self, now: Instant, link: LinkId) {
        self.now = now;
        self.greet(link);
        self.reconcile();
    }

    /// A WebSocket was closed by the other side, or could not be opened; `code` is 1006 where no
    /// close frame came.
    pub fn handle_closed(&mut self, now: Instant, link: LinkId, code: u16) {
        self.now = now;
        self.handle_link_closed(link, code);
        self.reconcile();
    }

    /// A text message came.
    pub fn handle_text(&mut self, now: Instant, link: LinkId, text: &str) {
        self.now = now;
        self.receive(link, text);
        self.reconcile();
    }

    /// Something else came that shows that the other side lives, such as a WebSocket ping.
    pub fn handle_alive(&mut self, now: Instant, link: LinkId) {
        self.now = now;
        // Other connections keep sending `Ping`, which is how they request standby.
        let is_primary = self.primary == Some(link);
        if let Some(ready) = self.ready_mut(link)
            && (is_primary || ready.standby_heartbeat.is_none())
        {
            ready.liveness.handle_heard(now);
        }
        self.reconcile();
    }

    /// The application may have slept, or the network may have changed: links are asked for a sign
    /// of life, and a wait before the next attempt is over.
    pub fn handle_wake(&mut self, now: Instant) {
        self.now = now;
        self.servers.retry_all(now);
        self.next_open = now;
        self.check_links(Link::handle_hint);
        self.reconcile();
    }

    /// A deadline has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        let Some(due) = self.poll_timeout().filter(|due| *due <= now) else {
            return;
        };
        self.now = now;
        if now.since(due) > LATE {
            self.wakes.spent = self.wakes.last.unwrap_or_default();
            self.wakes.last = Some(now);
            self.check_links(Link::handle_wake);
        }
        self.check_links(Link::handle_timeout);
        // A call whose time is up is not tried once more: its last refusal is its answer.
        self.expire_calls();
        self.handle_due_requests();
        self.reconcile();
    }

    /// Decides all that follows from what is known now: which link is the primary one, which links are opened,
    /// what is sent and on which link. Every input only changes what is known, and then ends here, so that no
    /// decision is made on half of the news and none has to be made twice.
    fn reconcile(&mut self) {
        if self.is_closed() {
            return;
        }
        let failover = self.choose_primary();
        if self.has_said_goodbye() {
            return self.end(closed_by_application());
        }
        self.open_probe();
        self.open_links();
        self.plan_probe();
        self.tell_state();
        if let Some(failover) = failover {
            self.event(failover);
        }
        self.send_requests();
        self.send_renewals();
        self.settle_refresh();
    }

    /// When [`Session::handle_timeout`] is wanted next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let closing = match self.lifecycle {
            Lifecycle::Running => None,
            Lifecycle::Closing(deadline) => Some(deadline),
            Lifecycle::Closed(_) => return None,
        };
        let links = self.links.iter().map(|(_, link)| link.deadline()).min();
        let request = self.in_flight.next_due();
        let call = self.calls.first().map(|(_, deadline)| self.with_grace(deadline));
        [self.next_open(), links, request, call, closing, self.refresh.deadline(self.now)]
            .into_iter()
            .flatten()
            .min()
    }

    /// What to do next, until there is nothing.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// How the session stands.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Whether it has ended for good.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Closed(_))
    }

    /// Why it has ended for good.
    #[must_use]
    pub fn closed_because(&self) -> Option<&Error> {
        match &self.lifecycle {
            Lifecycle::Closed(error) => Some(error),
            Lifecycle::Running | Lifecycle::Closing(_) => None,
        }
    }

    /// Why the server that was reached last did not welcome the session, unless one has since, or it is gone: the
    /// cluster may have no quorum.
    #[must_use]
    pub fn refusal(&self) -> Option<&Error> {
        self.refusal.as_ref()
    }

    /// The link that requests go to.
    #[must_use]
    pub fn primary_link(&self) -> Option<LinkId> {
        self.primary
    }

    /// The payload of the `Welcome` on that link, present or last, as JSON text.
    #[must_use]
    pub fn welcome(&self) -> Option<&str> {
        self.welcome.as_deref()
    }

    /// Who is there as far as a watch knows, and the revision that is true at. None before its
    /// first answer.
    #[must_use]
    pub fn view(&self, watch: WatchId) -> Option<(&View, Revision)> {
        self.watches.view(watch)
    }

    /// The latest snapshot of a watch, for its [`WatchQueue`]. Read it when the subscribe call is done, and at each
    /// [`Event::Resync`].
    #[must_use]
    pub fn baseline(&self, watch: WatchId) -> Option<Baseline> {
        self.watches.baseline(watch)
    }

    /// Until when a call with this deadline may wait: longer, if the driver slept through it.
    fn with_grace(&self, deadline: Instant) -> Instant {
        match self.wakes.last {
            Some(wake) if deadline <= wake && deadline > self.wakes.spent => {
                deadline.max(wake + GRACE)
            }
            _ => deadline,
        }
    }

    /// Whether a session that is being closed has taken back what it held, or can do no more about it.
    fn has_said_goodbye(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Closing(deadline)
            if self.registrations.is_empty() || self.primary.is_none() || deadline <= self.now)
    }

    /// The session is over.
    fn end(&mut self, why: Error) {
        self.primary = None;
        while let Some((link, _)) = self.links.pop_first() {
            self.output(Output::Close { link, code: NORMAL });
        }
        self.fail_all(&why);
        self.lifecycle = Lifecycle::Closed(why);
        self.set_state(State::Closed);
    }

    /// Tells how the session stands, if that is something new.
    fn tell_state(&mut self) {
        self.set_state(match self.primary {
            Some(_) => State::Connected,
            None if self.links.is_empty() => State::Disconnected,
            None => State::Connecting,
        });
    }

    fn set_state(&mut self, state: State) {
        let previous = std::mem::replace(&mut self.state, state);
        if previous != state {
            let retry_at = self.next_open().filter(|_| state == State::Disconnected);
            self.event(Event::State { state, previous, retry_at });
        }
    }

    fn next_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request - 1)
    }

    fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    #[inline(never)]
    fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }
}

fn closed_by_application() -> Error {
    Error::new(Code::Closed, "the application closed the client")
}

/// The close code of an ordinary end.
const NORMAL: u16 = 1000;
/// A timer that fires later than this after its deadline shows that the driver slept.
const LATE: Duration = Duration::from_secs(2);
/// How long taking back registrations may take at the end.
const GOODBYE: Duration = Duration::from_secs(2);
