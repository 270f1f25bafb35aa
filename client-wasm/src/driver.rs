//! Drives a session in the browser: feeds it input, sends its output, arms the timer and forwards
//! events.
//!
//! Owns the sockets, the timer and the pending promises, and makes no protocol decisions. Callbacks
//! into the application are queued until no `RefCell` is borrowed, so a listener may call the
//! client again.

mod one_shot;
mod page;
mod token;
mod transport;
mod turns;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use js_sys::{Function, Promise};
use rollcall_shared::client_session::{
    Baseline, CallId, Code, Cursor, Error, Event, LinkId, Output, Session, State, Table,
    WatchEvent, WatchId, WatchOptions,
};
use rollcall_shared::time::Instant;
use rollcall_shared::wire::{Request, Subscribe};
use wasm_bindgen::prelude::*;

use crate::args::Options;
use crate::host::{self, Callback, Listener, Settle, Timer};
use crate::identity::{self, Identity};
use crate::inbox::{Inbox, Need};
use crate::socket::{Socket, SocketEvent};
use crate::{Rollcall, parsed, types};
use page::Page;

/// A handle to the driver of a session.
#[derive(Clone)]
pub(crate) struct Driver(Rc<Inner>);

struct Inner {
    core: RefCell<Core>,
    /// Inputs that arrived while another input was being processed.
    posted: RefCell<VecDeque<Input>>,
    in_callback: Cell<bool>,
    tick: RefCell<Option<Listener>>,
}

type Input = Box<dyn FnOnce(&mut Core, Instant)>;

/// The driver's mutable state.
pub(crate) struct Core {
    pub(crate) session: Session,
    sockets: Table<LinkId, Socket>,
    early_sockets: Option<JsValue>,
    /// The name of the latest primary connection's transport.
    transport: Option<&'static str>,
    inflate: Option<Function>,
    waiting: Table<CallId, (ResolveWith, Settle)>,
    pub(crate) watches: Table<WatchId, Rc<Inbox>>,
    listeners: Vec<(String, Function)>,
    get_token: Option<Function>,
    /// For each unanswered call of `get_token`, a function that abandons the call and frees its
    /// callback.
    token_calls: Table<LinkId, Function>,
    connecting: Option<Connecting>,
    timer: Option<(Instant, Timer)>,
    pub(crate) callbacks: VecDeque<Callback>,
    /// The subscriptions to check for flow control: a reader may have to be paused because it has
    /// too many unread events, or resumed because it has caught up.
    unpaced: Table<WatchId, ()>,
    /// Socket events that are held back while the application's readers catch up, or `None` at
    /// other times. See `turns`.
    held: Option<Vec<(LinkId, SocketEvent)>>,
    await_readers: Function,
    page: Option<Page>,
    identity: Option<Identity>,
}

/// The pending promise of `connect`.
struct Connecting {
    deadline: Instant,
    settle: Settle,
}

/// The value that a call's promise resolves to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResolveWith {
    /// Resolve the promise with the payload of the server's response.
    Payload,
    /// The first of the reserved sequence numbers.
    First,
    /// Resolve the promise with a JavaScript object for the accepted subscription. The given
    /// function builds that object.
    Watch(WatchId, Granted),
    Nothing,
}

/// Creates the event buffer of a subscription and the JavaScript object that the application gets.
pub(crate) type Granted = fn(Driver, WatchId, Baseline) -> (Rc<Inbox>, JsValue);

/// Starts a client and returns the promise for `Rollcall.connect`.
pub(crate) fn connect(options: Options) -> Promise {
    let (promise, settle) = host::promise();
    if host::global("WebSocket").is_undefined() {
        let message = "this runtime has no WebSocket; use Node.js 22 or newer, \
                       or set globalThis.WebSocket to the class from the ws package";
        let error = Error::new(Code::Unreachable, message);
        return Promise::reject(&host::error(&error));
    }
    let Options {
        config,
        client,
        get_token,
        lazy,
        heartbeat_interval,
        early_sockets,
        first_server,
        inflate,
        await_readers,
    } = options;
    identity::choose(client, move |identity| {
        let now = host::now();
        let seed = u64::from_le_bytes(host::random());
        let timeout = config.timeout;
        let client = identity.client.clone();
        let mut core = Core {
            session: Session::new(config, client, seed, host::unix_ms(), now)
                .starting_with(first_server.as_deref())
                .lazy(lazy)
                .heartbeat_interval(heartbeat_interval)
                .compact()
                .compact_state()
                .deflate(inflate.is_some()),
            sockets: Table::default(),
            early_sockets,
            transport: None,
            inflate,
            waiting: Table::default(),
            watches: Table::default(),
            listeners: Vec::new(),
            get_token,
            token_calls: Table::default(),
            connecting: None,
            timer: None,
            callbacks: VecDeque::new(),
            unpaced: Table::default(),
            held: None,
            await_readers,
            page: None,
            identity: Some(identity),
        };
        if !lazy {
            core.connecting = Some(Connecting { deadline: now + timeout, settle: settle.clone() });
        }
        let driver = Driver::new(core);
        let page = Page::attach(driver.clone());
        let client = Rollcall { driver: driver.clone() };
        driver.post(|core, _| {
            core.page = Some(page);
            core.tell_transport("attach", &[client.into()]);
        });
        if lazy {
            let client = Rollcall { driver };
            let _ = settle.resolve.call1(&JsValue::UNDEFINED, &client.into());
        }
    });
    promise
}

impl Driver {
    fn new(core: Core) -> Self {
        let driver = Self(Rc::new(Inner {
            core: RefCell::new(core),
            posted: RefCell::new(VecDeque::new()),
            in_callback: Cell::new(false),
            tick: RefCell::new(None),
        }));
        let tick = host::listener({
            let driver = driver.clone();
            move |_| driver.post(Core::handle_tick)
        });
        driver.0.tick.replace(Some(tick));
        driver
    }

    /// Passes an input to the client session and performs the resulting actions, such as socket
    /// writes. Inputs that arrive meanwhile are queued.
    pub(crate) fn post(&self, input: impl FnOnce(&mut Core, Instant) + 'static) {
        self.0.posted.borrow_mut().push_back(Box::new(input));
        self.run();
    }

    fn receive(&self, link: LinkId, socket_event: SocketEvent) {
        self.post(move |core, now| match &mut core.held {
            Some(held) => held.push((link, socket_event)),
            None => core.handle_socket_event(now, link, socket_event),
        });
    }

    /// Processes the queued inputs. Separate from [`Driver::post`] so that it is not monomorphized
    /// for every closure.
    #[inline(never)]
    fn run(&self) {
        loop {
            let Ok(mut core) = self.0.core.try_borrow_mut() else {
                return; // reentrant call: the call further up the stack processes the queued input
            };
            let Some(input) = self.0.posted.borrow_mut().pop_front() else {
                break;
            };
            input(&mut core, host::now());
            core.process_outputs(self);
            core.pace_readers(self);
            if core.session.state() == State::Closed {
                // Drop the application's functions. They may refer to the client, and the garbage
                // collector cannot free a cycle that passes through WebAssembly memory.
                core.listeners.clear();
                core.get_token = None;
                while let Some((_, end)) = core.token_calls.pop_first() {
                    let _ = end.call0(&JsValue::UNDEFINED);
                }
                core.early_sockets = None;
                self.0.tick.take();
            }
            core.arm(&self.0.tick.borrow());
        }
        self.run_callbacks();
    }

    /// Runs the queued application callbacks while no `RefCell` is borrowed.
    fn run_callbacks(&self) {
        if self.0.in_callback.replace(true) {
            return; // reentrant call: the call further up the stack runs the queued callbacks
        }
        loop {
            let next = self.0.core.borrow_mut().callbacks.pop_front();
            let none = JsValue::UNDEFINED;
            match next {
                Some(Callback::Settle(settle, value)) => {
                    // A promise's `resolve` and `reject` functions do not throw.
                    let _ = settle.call1(&none, &value);
                }
                Some(Callback::Listener(listener, event)) => {
                    if let Err(thrown) = listener.call1(&none, &event) {
                        // Report the listener's exception as an unhandled promise rejection.
                        let _ = Promise::reject(&thrown);
                    }
                }
                Some(Callback::Token(link, get_token, refresh)) => {
                    self.get_token(link, &get_token, refresh)
                }
                None => break,
            }
        }
        self.0.in_callback.set(false);
    }

    pub(crate) fn call(&self, request: Request, resolve_with: ResolveWith, settle: Settle) {
        self.post(move |core, now| {
            core.session.handle_wall_clock(now, host::unix_ms());
            core.prepare_page_for(request.kind());
            let call = core.session.call(now, request);
            core.waiting.insert(call, (resolve_with, settle));
        });
    }

    pub(crate) fn refresh_token(&self, settle: Settle) {
        self.post(move |core, now| {
            core.waiting.insert(core.session.refresh_token(now), (ResolveWith::Nothing, settle));
        });
    }

    pub(crate) fn subscribe(
        &self,
        subscription: Subscribe,
        since: Option<Cursor>,
        options: WatchOptions,
        granted: Granted,
    ) -> Promise {
        let (promise, settle) = host::promise();
        self.post(move |core, now| {
            let (call, watch) = core.session.subscribe_with(now, subscription, since, options);
            core.waiting.insert(call, (ResolveWith::Watch(watch, granted), settle));
        });
        promise
    }

    /// Ends a subscription, and then settles the JavaScript promise `settle` if it is given.
    pub(crate) fn unsubscribe(&self, watch: WatchId, settle: Option<Settle>) {
        self.post(move |core, now| {
            let inbox = core.watches.remove(&watch);
            if let Some(inbox) = &inbox {
                inbox.end(None, &mut core.callbacks);
                let call = core.session.unsubscribe(now, watch);
                if let Some(settle) = settle {
                    core.waiting.insert(call, (ResolveWith::Nothing, settle));
                }
            } else if let Some(settle) = settle {
                // The subscription has already ended.
                core.settle(settle.resolve, JsValue::UNDEFINED);
            }
        });
    }

    pub(crate) fn pace(&self, watch: WatchId) {
        self.post(move |core, _| _ = core.unpaced.insert(watch, ()));
    }

    pub(crate) fn listen(&self, event: &str, listener: Function) {
        let event = event.to_owned();
        self.post(move |core, _| core.listeners.push((event, listener)));
    }

    pub(crate) fn unlisten(&self, event: &str, listener: &Function) {
        let (event, listener) = (event.to_owned(), listener.clone());
        self.post(move |core, _| {
            core.listeners.retain(|(name, known)| *name != event || *known != listener);
        });
    }

    pub(crate) fn close(&self) {
        self.post(Core::close);
    }

    /// Reads the driver's state. Returns `None` if the driver is busy processing an input.
    /// Application code never runs during that time, so it never sees this case.
    pub(crate) fn read<T>(&self, inspect: impl FnOnce(&Core) -> T) -> Option<T> {
        self.0.core.try_borrow().ok().map(|core| inspect(&core))
    }

    pub(crate) fn token_rooms(&self) -> JsValue {
        let rooms = self.0.core.try_borrow_mut().map(|mut core| core.session.token_rooms());
        let rooms = rooms.unwrap_or_default();
        let list = |rooms| host::json(&rollcall_shared::json::text(rooms));
        host::object(&[("refused", list(&rooms.refused)), ("open", list(&rooms.open))])
    }

    pub(crate) fn state(&self) -> State {
        self.read(|core| core.session.state()).unwrap_or(State::Connecting)
    }

    pub(crate) fn device(&self) -> String {
        self.read(|core| core.session.device().as_str().to_owned()).unwrap_or_default()
    }

    pub(crate) fn welcome(&self) -> JsValue {
        self.read(|core| core.session.welcome().map(host::json)).flatten().unwrap_or(JsValue::NULL)
    }
}

impl Core {
    /// Passes a socket event to the session. Events of sockets that the client has closed are
    /// ignored.
    pub(crate) fn handle_socket_event(
        &mut self,
        now: Instant,
        link: LinkId,
        socket_event: SocketEvent,
    ) {
        if self.sockets.get(&link).is_none() {
            return;
        }
        match socket_event {
            SocketEvent::Opened => self.session.handle_opened(now, link),
            SocketEvent::Text(text) => {
                // A compact message is expanded to its plain form only if a `message` listener will
                // see it.
                let is_traced = self.has_listener("message");
                let plain = if is_traced { self.session.expand_all(link, &text) } else { None };
                for text in plain.unwrap_or_else(|| vec![text]) {
                    self.trace("in", &text);
                    self.session.handle_text_with(now, link, &text, Some(parsed::parse));
                }
            }
            SocketEvent::Closed(code) => {
                self.sockets.remove(&link);
                self.session.handle_closed(now, link, self.explain_close(code));
            }
            SocketEvent::Stalled => self.session.handle_unanswered_polls(now, link),
            SocketEvent::Delayed(took) => self.session.handle_slow_poll(now, link, took),
            SocketEvent::Other => {}
        }
    }

    fn handle_tick(&mut self, now: Instant) {
        self.timer = None;
        self.report_polling_delays();
        self.session.handle_timeout(now);
        if self.connecting.as_ref().is_some_and(|connecting| connecting.deadline <= now) {
            let refusal = self.session.refusal().cloned().or_else(|| self.session.pending_token());
            let error = refusal
                .unwrap_or_else(|| Error::new(Code::Unreachable, "no server could be reached"));
            self.connected(Err(&error), None);
            self.session.close(now);
        }
    }

    /// Performs all actions that the client session has queued, such as socket writes and event
    /// delivery.
    #[warn(clippy::wildcard_enum_match_arm)]
    fn process_outputs(&mut self, driver: &Driver) {
        while let Some(output) = self.session.poll() {
            match output {
                Output::Token { link } => {
                    if let Some(get_token) = &self.get_token {
                        let refresh = self.session.needs_fresh_token();
                        self.callbacks.push_back(Callback::Token(link, get_token.clone(), refresh));
                    }
                }
                Output::Rename => self.rename(),
                Output::Open { link, .. } if !self.owns_identity() => self.refuse_socket(link),
                Output::Open { link, url } => self.open_socket(link, &url, driver.clone()),
                Output::Send { link, text } => {
                    self.trace("out", &text);
                    if let Some(socket) = self.sockets.get(&link) {
                        socket.send(text);
                    }
                }
                Output::Close { link, code } => {
                    if let Some(socket) = self.sockets.remove(&link) {
                        socket.close(code);
                    }
                }
                Output::Event(event) => self.dispatch_event(event, driver),
                _ => {}
            }
        }
        self.update_transport();
        if self.session.poll_welcome() {
            self.emit("welcome", || host::object(&[]));
        }
        while let Some(error) = self.session.poll_error() {
            self.emit("error", || host::error(&error));
            // Fail a pending `connect` if no user is signed in. Only a client with the `lazy`
            // option waits for a sign-in.
            if self.connecting.is_some() && self.session.is_signed_out() {
                self.connected(Err(&error), None);
                self.session.close(host::now());
                self.process_outputs(driver);
            }
        }
    }

    fn pace_readers(&mut self, driver: &Driver) {
        while self.held.is_none()
            && let Some((watch, ())) = self.unpaced.pop_first()
        {
            if let Some(inbox) = self.watches.get(&watch) {
                self.session.pace(host::now(), watch, |visit| inbox.for_each_queue(visit));
                self.process_outputs(driver);
            }
        }
    }

    fn deliver(&mut self, watch: WatchId, event: WatchEvent, driver: &Driver) {
        let source = self.session.source(watch);
        let watch = source.watch;
        let Some(inbox) = self.watches.get(&watch) else {
            return;
        };
        let need = inbox.push(source, event, &mut self.callbacks);
        if need >= Need::Pacing {
            self.unpaced.insert(watch, ());
        }
        if Rc::strong_count(inbox) == 1 && !inbox.is_awaited() {
            // The application has dropped its last handle to the subscription.
            self.watches.remove(&watch);
            self.session.unsubscribe(host::now(), watch);
        } else if need == Need::Turn {
            self.start_turn(driver);
        }
    }

    #[warn(clippy::wildcard_enum_match_arm)]
    fn dispatch_event(&mut self, event: Event, driver: &Driver) {
        match event {
            Event::Done { call, result } => self.done(call, result, driver),
            Event::Change { watch, change } => self.deliver(watch, change, driver),
            Event::WatchEnded { watch, error } => {
                if let Some(inbox) = self.watches.remove(&watch) {
                    inbox.end(Some(error), &mut self.callbacks);
                }
            }
            Event::State { state, previous, retry_at } => {
                let ended = self.session.closed_because().cloned();
                let code = ended.as_ref().map(|error| error.code);
                self.emit("state", || types::state(state, previous, retry_at, code));
                match (state, ended) {
                    (State::Connected, _) => {
                        self.confirm_identity();
                        self.connected(Ok(()), Some(driver));
                    }
                    (State::Closed, Some(error)) => self.closed(&error),
                    _ => {}
                }
            }
            Event::Resync { watch } => {
                let source = self.session.source(watch);
                if let Some((inbox, baseline)) =
                    self.watches.get(&source.watch).zip(self.session.baseline(watch))
                {
                    inbox.resync(source, &baseline);
                }
                self.emit("resync", || host::object(&[]));
            }
            Event::Recount { room, through } => {
                self.emit(types::RECOUNT, || types::recount(room.as_str(), through.0));
            }
            Event::UserChanged => self.emit("userchanged", || host::object(&[])),
            Event::Failover { from, to, reason } => self.report_failover(&from, &to, &reason),
            Event::SessionReplaced { username, device } => {
                self.emit("sessionreplaced", || types::registration(&username, &device, None));
            }
            Event::RegistrationRenewed { username, device } => {
                self.emit("registrationrenewed", || types::registration(&username, &device, None));
            }
            Event::RegistrationLost { username, device, error } => {
                let code = Some(error.code);
                self.emit("registrationlost", || types::registration(&username, &device, code));
            }
            _ => {}
        }
    }

    fn done(&mut self, call: CallId, result: Result<String, Error>, driver: &Driver) {
        let Some((resolve_with, settle)) = self.waiting.remove(&call) else {
            return;
        };
        match result {
            Ok(payload) => {
                let value = match resolve_with {
                    ResolveWith::Payload => host::json(&payload),
                    ResolveWith::First => host::property(&host::json(&payload), "first"),
                    ResolveWith::Nothing => JsValue::UNDEFINED,
                    ResolveWith::Watch(id, granted) => {
                        let baseline = self.session.baseline(id).unwrap_or_default();
                        let (inbox, value) = granted(driver.clone(), id, baseline);
                        inbox.start_users(self.session.view(id));
                        self.watches.insert(id, inbox);
                        value
                    }
                };
                self.settle(settle.resolve, value);
            }
            Err(error) => self.settle(settle.reject, host::error(&error)),
        }
    }

    fn settle(&mut self, settle: Function, value: JsValue) {
        self.callbacks.push_back(Callback::Settle(settle, value));
    }

    /// Settles the promise of `connect`, if it is still pending.
    fn connected(&mut self, result: Result<(), &Error>, driver: Option<&Driver>) {
        let Some(Connecting { settle, .. }) = self.connecting.take() else {
            return;
        };
        match (result, driver) {
            (Ok(()), Some(driver)) => {
                let client = Rollcall { driver: driver.clone() };
                self.settle(settle.resolve, client.into());
            }
            (Err(error), _) => self.settle(settle.reject, host::error(error)),
            (Ok(()), None) => {}
        }
    }

    /// Releases the page listeners and the tab's client id after the session has closed.
    fn closed(&mut self, error: &Error) {
        self.connected(Err(error), None);
        self.identity = None;
        self.page = None;
        self.tell_transport("stop", &[]);
    }

    /// Queues an event for its listeners. The event object is built only if there is a listener.
    fn emit(&mut self, name: &str, make: impl FnOnce() -> JsValue) {
        if self.has_listener(name) {
            self.queue(name, &make());
        }
    }

    fn has_listener(&self, name: &str) -> bool {
        self.listeners.iter().any(|(known, _)| known == name)
    }

    /// Queues a call to each listener of the event `name`. Separate from [`Core::emit`] so that it
    /// is not monomorphized for every kind of event.
    #[inline(never)]
    fn queue(&mut self, name: &str, event: &JsValue) {
        for (known, listener) in &self.listeners {
            if known == name {
                self.callbacks.push_back(Callback::Listener(listener.clone(), event.clone()));
            }
        }
    }

    fn trace(&mut self, direction: &str, text: &str) {
        self.emit("message", || types::traced(direction, text));
    }

    /// Arms the timer for the next deadline, unless it is already set to fire earlier.
    fn arm(&mut self, tick: &Option<Listener>) {
        let connecting = self.connecting.as_ref().map(|connecting| connecting.deadline);
        let deadline = [self.session.poll_timeout(), connecting].into_iter().flatten().min();
        match (deadline, &self.timer) {
            (Some(deadline), Some((armed, _))) if tick.is_some() && *armed <= deadline => return,
            (None, None) => return,
            _ => {}
        }
        if let Some((_, timer)) = self.timer.take() {
            timer.stop();
        }
        if let (Some(at), Some(tick)) = (deadline, tick) {
            let timer = Timer::start(tick.as_ref().unchecked_ref(), at);
            self.timer = Some((at, timer));
        }
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Driver")
    }
}
