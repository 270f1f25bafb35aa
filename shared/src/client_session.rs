//! The client session as a pure state machine: requests in flight, retries, held registrations,
//! subscriptions, backoff and heartbeats.
//!
//! It has no sockets, clock or randomness, and passes response payloads through as JSON text. The
//! Rust and JavaScript clients are thin drivers around it.

mod attempts;
mod backoff;
mod buffer;
mod calls;
mod catch_up;
mod compact;
mod config;
mod copies;
mod cursor;
mod discovery;
mod event;
mod gateways;
mod in_flight;
mod joins;
mod link;
mod links;
mod login;
mod one_shot;
mod opening;
mod outage;
mod overload;
mod partial;
mod path;
mod polling;
mod primary;
mod recovery;
mod registrations;
mod renewal;
mod requests;
mod responses;
mod restore;
mod servers;
mod sharing;
mod sleep;
mod standby;
mod state;
mod state_parts;
mod table;
mod token_rooms;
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

use attempts::Attempts;
use backoff::{Backoff, Random};
use calls::{Calls, Stage};
use discovery::Discovery;
use in_flight::InFlight;
use link::Link;
use login::Login;
use outage::ClusterSession;
use registrations::Registrations;
use renewal::Refresh;
use servers::Servers;
use sharing::Pace;
use sleep::Wakes;
use token_rooms::RoomNeeds;
use tokens::Tokens;
use watches::Watches;

pub use buffer::ChangeBuffer;
pub use catch_up::Source;
pub use config::{Config, Token, WatchOptions};
pub use cursor::{Baseline, Cursor};
pub use event::{
    CallId, ChangeKind, Code, Error, Event, LinkId, Output, State, WatchChange, WatchId,
};
pub use partial::RoomLost;
pub use state::StateUpdate;
pub use table::Table;
pub use token_rooms::TokenRooms;
pub use transient::DROPPED;
pub use view::View;
pub use watch_event::{DirectEviction, WatchEvent};
pub use watch_queue::WatchQueue;

use crate::id::{ClientId, Device, NodeId, RequestId, Revision};
use crate::limits;
use crate::time::Instant;
use crate::wire::{ErrorCode, Filter, Request, Subscribe};

/// A client's session: the protocol state machine, without I/O.
///
/// # Driving a session
///
/// Report I/O events with the `handle_*` methods, and application requests with [`Session::call`]
/// and similar methods, passing the current time. After *every* such call, drain [`Session::poll`]
/// until it returns `None` and execute the outputs in order. Then wait for the next input, or until
/// the time from [`Session::poll_timeout`] and call [`Session::handle_timeout`]. The timer may fire
/// late, but it must fire.
///
/// Once [`Session::is_closed`] is true and the outputs are drained, the session produces nothing
/// more.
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
pub struct Session {
    config: Config,
    client: ClientId,
    /// Whether `Hello` asks the server to send `Message` and `Sent` as short JSON arrays instead of
    /// objects (the compact envelope).
    is_compact: bool,
    /// Whether `Hello` asks the server to send `StateChanged` events as short JSON arrays instead
    /// of objects.
    is_state_compact: bool,
    /// Whether `Hello` accepts compressed messages.
    can_inflate: bool,
    /// Whether the latest connection uses HTTP polling instead of a WebSocket.
    is_polling: bool,
    /// The heartbeat interval that `Hello` asks for.
    heartbeat_ms: Option<u64>,
    random: Random,
    backoff: Backoff,
    servers: Servers,
    discovery: Discovery,
    /// The time of the input that the session is currently processing.
    now: Instant,
    /// All open or opening connections, one per server.
    links: Table<LinkId, Link>,
    last_link: u64,
    /// The id of the newest connection at the time when the session last changed its client id.
    /// Errors on connections up to this one concern the old id, and cause no further change.
    renamed: u64,
    attempts: Attempts,
    /// The primary connection, which carries the requests.
    primary: Option<LinkId>,
    /// The node id and URL of the current or most recent primary server.
    primary_server: Option<(NodeId, Arc<str>)>,
    /// Why the last primary connection was lost, for [`Event::Failover`].
    failure: String,
    /// The connection whose latency was measured most recently.
    last_measured: Option<LinkId>,
    lifecycle: Lifecycle,
    state: State,
    /// The `Welcome` payload of the current or most recent primary connection.
    welcome: Option<Arc<str>>,
    /// The error with which a server last rejected the session. Cleared when a server accepts the
    /// session or the rejecting server becomes unreachable.
    refusal: Option<Error>,
    /// The index in `servers` of the server that sent `refusal`.
    refused_by: Option<usize>,
    /// The latest token failure that the driver has not polled.
    error: Option<Error>,
    tokens: Tokens,
    room_needs: RoomNeeds,
    refresh: Refresh,
    login: Login,
    /// Until this time, messages with `store: false` are dropped because of the rate limit.
    rate_limited_until: Instant,
    cluster_session: Option<ClusterSession>,
    next_request: u64,
    calls: Calls,
    pace: Pace,
    in_flight: InFlight,
    registrations: Registrations,
    watches: Watches,
    wakes: Wakes,
    outputs: VecDeque<Output>,
}

/// Whether the session is running, closing or closed.
#[derive(Debug)]
enum Lifecycle {
    Running,
    /// The session is removing its registrations, until this deadline at the latest.
    Closing(Instant),
    Closed(Error),
}

impl Session {
    /// Creates a session, which starts to connect immediately.
    ///
    /// `seed` determines the jitter of delays. `unix_ms` is the wall-clock time. The first request
    /// id is derived from it, so that a restarted client does not reuse an id.
    #[must_use]
    pub fn new(config: Config, client: ClientId, seed: u64, unix_ms: u64, now: Instant) -> Self {
        let mut random = Random::new(seed);
        // A random first server spreads the clients over the cluster.
        let first = random.below(config.servers.len() as u64) as usize;

        let mut session = Self {
            is_compact: false,
            is_state_compact: false,
            can_inflate: false,
            is_polling: false,
            heartbeat_ms: None,
            random,
            backoff: Backoff::new(config.min_reconnect_delay, config.max_reconnect_delay),
            servers: Servers::new(&config.servers, first),
            now,
            links: Table::default(),
            last_link: 0,
            renamed: 0,
            attempts: Attempts::default(),
            primary: None,
            primary_server: None,
            discovery: Discovery::default(),
            error: None,
            failure: String::new(),
            last_measured: None,
            lifecycle: Lifecycle::Running,
            state: State::Connecting,
            welcome: None,
            refusal: None,
            refused_by: None,
            tokens: Tokens::default(),
            room_needs: RoomNeeds::default(),
            refresh: Refresh::default(),
            login: Login::default(),
            rate_limited_until: now,
            cluster_session: None,
            // Request ids start at 1,024 times the Unix time in milliseconds. So a restarted client
            // starts above its old ids, unless it averaged over 1,024 requests per millisecond. The
            // clamp keeps the first id in the lower half of the valid range, leaving space to count
            // up.
            next_request: unix_ms.saturating_mul(1024).clamp(1, limits::REQUEST_ID / 2),
            calls: Calls::default(),
            pace: Pace::default(),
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

    /// Starts a request. [`Event::Done`] delivers the response's payload.
    ///
    /// The session holds a registration made with `ConnectUser`: it registers it again whenever the
    /// server-side session restarts, until it is disconnected, replaced or lost. A `ConnectUser`
    /// call that is still queued when the next one for the same device is made is skipped, and gets
    /// that call's result. So is a `set` that waits for the rate limit when the next `set` of its
    /// key is made.
    ///
    /// The session sends `Hello`, `Subscribe` and `Unsubscribe` itself, so passing them here is a
    /// bug in the driver. Use [`Session::subscribe`].
    pub fn call(&mut self, now: Instant, request: Request) -> CallId {
        self.advance(now);
        let is_own =
            matches!(request, Request::Hello(_) | Request::Subscribe(_) | Request::Unsubscribe(_));
        debug_assert!(!is_own, "the session sends this request itself");

        let call = self.calls.next_id();
        if self.must_drop(&request) {
            self.done(call, Ok(DROPPED.to_owned()));
        } else if self.admit(call, requests::size_error(&request)) {
            let key = registrations::key(&request);
            self.calls.insert(call, now, self.config.timeout, Stage::Queued(request));
            self.pace_call(call);

            // The writes to one registration are sent one at a time, and a newer `ConnectUser`
            // replaces one that is still waiting.
            if let Some(key) = &key {
                self.registrations
                    .drop_last_waiting(key, |older| self.calls.supersede(older, call));
            }
            if key.is_none_or(|key| self.registrations.begin_write(key, call)) {
                self.make_ready(call);
            }
        }

        self.reconcile();
        call
    }

    /// Subscribes to the matching users and, if `request` asks for them, their messages. Once the
    /// call is done, [`Session::view`] has the snapshot, and the [`Event::Change`]s that follow
    /// keep it current across reconnects and failovers.
    ///
    /// The subscription first replays the events after `since`, or else after `request.since`. It
    /// starts after a pending `ConnectUser` call for its `inbox`, and shares that call's round trip
    /// if the server supports that.
    pub fn subscribe(
        &mut self,
        now: Instant,
        request: Subscribe,
        since: Option<Cursor>,
    ) -> (CallId, WatchId) {
        self.subscribe_with(now, request, since, WatchOptions::default())
    }

    /// Like [`Session::subscribe`], with further `options` that are not sent to the server, because
    /// the client implements them.
    pub fn subscribe_with(
        &mut self,
        now: Instant,
        request: Subscribe,
        since: Option<Cursor>,
        options: WatchOptions,
    ) -> (CallId, WatchId) {
        let since = since.or_else(|| request.since.map(Cursor::from));
        self.advance(now);

        let usernames: &[_] = match &request.filter {
            Filter::Usernames(usernames) => usernames,
            _ => &[],
        };
        let call = self.calls.next_id();
        if !self.admit(call, requests::too_many_usernames(usernames)) {
            return (call, WatchId(0));
        }

        let registration = request.inbox.as_ref().and_then(|inbox| self.registering(inbox, call));
        let watch = self.watches.insert(request, since, options, call, registration);
        self.calls.insert(call, now, self.config.timeout, Stage::Subscribing(watch));

        self.reconcile();
        (call, watch)
    }

    /// Ends a subscription. The session produces no further events for it.
    pub fn unsubscribe(&mut self, now: Instant, watch: WatchId) -> CallId {
        self.advance(now);

        let call = self.calls.next_id();
        let result = match self.watches.remove(watch) {
            Some((number, waiting)) => {
                if let Some(waiting) = waiting {
                    self.finish_call(waiting, Err(Error::new(Code::Closed, "unsubscribed")));
                }
                if let Some(number) = number {
                    self.end_subscription(number);
                }
                self.end_catch_ups(watch, &[]);
                // Complete the call now: any further events from the server are discarded.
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

    /// Closes the session. Pending calls fail with `closed`. The session then removes its
    /// registrations, which may take a moment, and closes its connections.
    pub fn close(&mut self, now: Instant) {
        if matches!(self.lifecycle, Lifecycle::Running) {
            self.advance(now);
            self.lifecycle = Lifecycle::Closing(now + CLOSE_TIMEOUT);
            self.fail_all(&closed_by_application());
            self.registrations.release_all();
            self.reconcile();
        }
    }

    /// The default device name for joining rooms.
    #[must_use]
    pub fn device(&self) -> Device {
        self.config.token.device_of(&self.client)
    }

    /// Changes the session's client id. The driver calls this in response to [`Output::Rename`],
    /// which means that the current id belongs to another principal.
    pub fn rename(&mut self, client: ClientId) {
        self.client = client;
    }

    /// Reports that a WebSocket has opened.
    pub fn handle_opened(&mut self, now: Instant, link: LinkId) {
        self.advance(now);
        self.start_handshake(link);
        self.reconcile();
    }

    /// Reports that a WebSocket was closed by the server or failed to open. `code` is 1006 if no
    /// close frame arrived, or 1013 if the handshake got HTTP status 503.
    pub fn handle_closed(&mut self, now: Instant, link: LinkId, code: u16) {
        self.advance(now);
        self.handle_link_closed(link, code);
        self.reconcile();
    }

    /// Reports a text message received on a connection.
    pub fn handle_text(&mut self, now: Instant, link: LinkId, text: &str) {
        self.handle_text_with(now, link, text, None);
    }

    /// Reports another frame, such as a WebSocket ping, which shows that the server is alive.
    pub fn handle_alive(&mut self, now: Instant, link: LinkId) {
        self.advance(now);

        // A standby connection must keep sending `Ping`, because that message asks the server for
        // the slower heartbeat. So other incoming frames do not reset its ping timer.
        let is_primary = self.primary == Some(link);
        if let Some(ready) = self.ready_mut(link)
            && (is_primary || ready.standby_heartbeat.is_none())
        {
            ready.path.handle_alive(now);
        }

        self.reconcile();
    }

    /// Reports that the application may have slept or the network may have changed. The session
    /// checks its connections with a ping and skips any reconnect delay.
    pub fn handle_wake(&mut self, now: Instant) {
        self.advance(now);
        self.servers.retry_all(now);
        self.forget_old_network();
        self.check_links(|link, now| Some(link.ready_mut()?.path.handle_network_change(now)));
        self.reconcile();
    }

    /// Reports that the deadline from `poll_timeout` has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        let Some(due) = self.poll_timeout().filter(|due| *due <= now) else {
            return;
        };

        self.advance(now);
        self.handle_late_timer(due);
        self.handle_link_timers();
        // Expire calls before retrying, so that a timed-out call fails with its last error instead
        // of being sent again.
        self.expire_calls();
        self.handle_due_requests();
        self.reconcile();
    }

    /// Makes all decisions from the current state: which connection is primary, which connections
    /// to open, and what to send on each. Every input only updates state and then calls this, so no
    /// decision is based on a partial update or made twice.
    fn reconcile(&mut self) {
        if self.is_closed() {
            return;
        }

        self.fetch_token_if_due();
        self.check_doubted_links();

        self.continue_switch();
        let failover = self.choose_primary();
        self.close_surplus_links();
        self.close_surplus_gateways();
        self.probe_alternatives();

        if self.is_done_closing() {
            return self.end(closed_by_application());
        }

        self.open_links();
        self.update_state();
        if let Some(failover) = failover {
            self.event(failover);
        }

        self.send_requests();
        self.send_renewals();
        self.settle_refresh();
    }

    /// The time at which to call [`Session::handle_timeout`] next.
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
        let login = [self.token_deadline(), self.refresh.deadline(self.now), self.login.deadline()];
        let others =
            [self.next_open(), links, request, call, closing, self.pace.deadline(self.now)];
        others.into_iter().chain(login).chain([self.next_move()]).flatten().min()
    }

    /// Returns the next output for the driver to execute, or `None` if there is none.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The current connection state.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Whether the session has closed permanently.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Closed(_))
    }

    /// Why the session closed permanently, if it has.
    #[must_use]
    pub fn closed_because(&self) -> Option<&Error> {
        match &self.lifecycle {
            Lifecycle::Closed(error) => Some(error),
            Lifecycle::Running | Lifecycle::Closing(_) => None,
        }
    }

    /// The error with which a server last rejected the session, such as `no_quorum`. Cleared when a
    /// server accepts the session or the rejecting server becomes unreachable.
    #[must_use]
    pub fn refusal(&self) -> Option<&Error> {
        self.refusal.as_ref()
    }

    /// The primary connection, which carries the requests.
    #[must_use]
    pub fn primary_link(&self) -> Option<LinkId> {
        self.primary
    }

    /// The `Welcome` payload of the current or most recent primary connection, as JSON text.
    #[must_use]
    pub fn welcome(&self) -> Option<&str> {
        if self.login.is_switching() { None } else { self.welcome.as_deref() }
    }

    /// A subscription's current users and their revision, or `None` before its first snapshot.
    #[must_use]
    pub fn view(&self, watch: WatchId) -> Option<(&View, Revision)> {
        self.watches.view(watch)
    }

    /// Whether some server is currently delivering this subscription's events. After a lost
    /// connection, this is false until the subscription has resumed.
    #[doc(hidden)]
    #[must_use]
    pub fn is_subscribed(&self, watch: WatchId) -> bool {
        self.watches.link_of(watch).is_some()
    }

    /// Describes a subscription's latest snapshot, for initializing or updating its queue of events
    /// ([`WatchQueue`]).
    ///
    /// Read it when the subscribe call is done, and whenever a new snapshot replaces the previous
    /// one ([`Event::Resync`]).
    #[must_use]
    pub fn baseline(&self, watch: WatchId) -> Option<Baseline> {
        self.watches.baseline(watch)
    }

    /// Whether a closing session has removed its registrations, lost its primary connection or run
    /// out of time.
    fn is_done_closing(&self) -> bool {
        let Lifecycle::Closing(deadline) = self.lifecycle else { return false };

        let has_left = self.registrations.is_empty() && !self.login.is_switching();
        has_left || self.primary.is_none() || deadline <= self.now
    }

    /// Closes all connections, fails all calls and marks the session as closed.
    fn end(&mut self, cause: Error) {
        self.primary = None;
        while let Some((link, _)) = self.links.pop_first() {
            self.output(Output::Close { link, code: NORMAL_CLOSURE });
        }

        self.fail_all(&cause);
        self.lifecycle = Lifecycle::Closed(cause);
        self.set_state(State::Closed);
    }

    /// Recomputes the connection state, and emits an event if it changed.
    fn update_state(&mut self) {
        let is_in_outage = self.is_in_outage();
        if is_in_outage && self.refusal.is_none() {
            let code = Code::Refused(ErrorCode::NoQuorum);
            self.refusal = Some(Error::new(code, "the gateway has lost its store"));
            self.refused_by = self.primary.and_then(|link| self.servers.position(link));
        }

        self.set_state(match self.primary {
            Some(_) if !self.login.is_switching() && !is_in_outage => State::Connected,
            None if self.links.is_empty() && !self.is_fetching_token() => State::Disconnected,
            _ => State::Connecting,
        });
    }

    fn set_state(&mut self, state: State) {
        let previous = std::mem::replace(&mut self.state, state);
        if previous != state {
            let retry_at = if state == State::Disconnected {
                self.next_open().or_else(|| self.token_deadline())
            } else {
                None
            };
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

/// The WebSocket close code for a normal closure.
const NORMAL_CLOSURE: u16 = 1000;
/// How long a closing session waits for its registrations to be removed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
