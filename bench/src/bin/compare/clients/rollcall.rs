//! A simulated Rollcall user for benchmarks. The production client session opens the sockets, picks
//! the primary connection and handles heartbeats.
//!
//! In the idle, failover and storm workloads the session handles all other traffic too. In the
//! other workloads, room messages bypass the session and its JSON parsing. That keeps the
//! comparison fair, because the load generator does not parse the JSON of other products either.
//!
//! Like the client libraries, every connection asks for the compact envelope.

use std::time::Duration;

use rollcall_shared::{
    client_session::{CallId, Config, Event, LinkId, Output, Session, State, Token, WatchEvent},
    id::ClientId,
    time::Instant,
    wire::{Request, RequestKind},
};
use serde_json::{Map, Value};

use crate::{
    client::{Action, Client, Context, Input},
    payload::{after, number},
    plan::Workload,
};

pub(super) struct Rollcall {
    urls: Vec<String>,
    token: Option<String>,
    /// Whether the user has lost its connections in a storm, and its subscription has not resumed
    /// yet.
    is_returning: bool,
    session: Option<Box<Session>>,
    welcomes: usize,
    /// Whether the session has had a primary connection.
    can_send: bool,
    registering: Option<CallId>,
    subscribing: Option<CallId>,
    bypass: Option<Bypass>,
}

impl Client for Rollcall {
    fn handle(&mut self, context: &mut Context, input: Input<'_>) {
        if self.bypass.as_mut().is_some_and(|bypass| bypass.handle(context, input)) {
            return;
        }
        let now = instant(context.now);
        let mut session = self.session.take().unwrap_or_else(|| self.new_session(context));
        if let Some(bypass) = &mut self.bypass
            && let Some(at) = bypass.received.take()
        {
            session.handle_alive(instant(at), LinkId(bypass.connection));
        }
        match input {
            Input::Join
                if matches!(
                    context.plan.workload,
                    Workload::Idle { .. } | Workload::Failover | Workload::Storm
                ) =>
            {
                let request = request(RequestKind::ConnectUser, &registration(context));
                self.registering = Some(session.call(now, request));
            }
            Input::Join => {
                let LinkId(connection) = session.primary_link().expect("the user is connected");
                let bypass = self.bypass.insert(Bypass { connection, ..Bypass::default() });
                bypass.join(context);
            }
            Input::Publish(payload) => {
                session.call(now, request(RequestKind::SendMessage, &message(context, payload)));
            }
            Input::Opened(link) => session.handle_opened(now, LinkId(link)),
            Input::Message(link, text) if kind(text) == b"Welcome" => {
                session.handle_text(now, LinkId(link), &adapt_welcome(context, text));
                self.handle_welcome(context, text);
            }
            Input::Message(link, text) => {
                session.handle_text(now, LinkId(link), &String::from_utf8_lossy(text));
                if kind(text) == b"Subscribed" && std::mem::take(&mut self.is_returning) {
                    context.push(Action::Joined);
                }
            }
            Input::Closed(link) => {
                self.is_returning = context.plan.workload == Workload::Storm;
                session.handle_closed(now, LinkId(link), 1006);
            }
            Input::Timer => session.handle_timeout(now),
            Input::Connect | Input::Resume => {}
        }
        while let Some(output) = session.poll() {
            self.handle_output(context, &mut session, output);
        }
        context.actions.extend(
            session.poll_timeout().map(|at| Action::Timer(at.since(instant(Duration::ZERO)))),
        );
        self.session = Some(session);
    }
}

impl Rollcall {
    pub(super) const fn new(urls: Vec<String>, token: Option<String>) -> Self {
        Self {
            urls,
            token,
            is_returning: false,
            session: None,
            welcomes: 0,
            can_send: false,
            registering: None,
            subscribing: None,
            bypass: None,
        }
    }

    fn new_session(&self, context: &Context) -> Box<Session> {
        let token = self.token.clone().map_or(Token::None, Token::Fixed);
        let config = Config { servers: self.urls.clone(), token, ..Config::default() };
        let id =
            ClientId::new(&format!("{:022x}", fastrand::u64(..))).expect("the id is alphanumeric");
        Box::new(Session::new(config, id, fastrand::u64(..), UNIX_MS, instant(context.now)))
    }

    fn handle_welcome(&mut self, context: &mut Context, welcome: &[u8]) {
        self.welcomes += 1;
        if self.welcomes == self.urls.len() && context.plan.workload != Workload::Connect {
            context.actions.extend(field(welcome, r#""leader":"#).map(|id| Action::Leader(id - 1)));
            context.push(Action::Connected);
        }
    }

    fn handle_output(&mut self, context: &mut Context, session: &mut Session, output: Output) {
        match output {
            Output::Open { link, url } => match self.urls.iter().position(|it| **it == *url) {
                Some(server) => {
                    context.push(Action::Open { connection: link.0, server, path: "/ws" })
                }
                None => {
                    context.push(Action::Fail(format!("a server advertised the unknown URL {url}")))
                }
            },
            // The client libraries ask the server to split large responses into chunks. Remove that
            // option, because the memory workload measures the cost of the largest responses.
            Output::Send { link, text } if context.plan.workload == Workload::Memory => {
                let mut request: Map<_, _> =
                    serde_json::from_str(&text).expect("requests are JSON objects");
                request.remove("part_bytes");
                context.push(Action::Send(link.0, Value::from(request).to_string()));
            }
            // The resume workload reads revisions from the plain form.
            Output::Send { link, mut text }
                if kind(text.as_bytes()) == b"Hello"
                    && context.plan.workload != Workload::Resume =>
            {
                text.insert_str(text.len() - 1, r#","compact":true"#);
                context.push(Action::Send(link.0, text));
            }
            Output::Send { link, text } => context.push(Action::Send(link.0, text)),
            Output::Close { link, .. } => context.push(Action::Close(link.0)),
            // Other workloads wait for the standby connections too, so that their handshakes do not
            // disturb the measurement.
            Output::Event(Event::State { state: State::Connected, .. })
                if context.plan.workload == Workload::Connect && !self.can_send =>
            {
                self.can_send = true;
                context.push(Action::Connected);
            }
            Output::Event(Event::Change { change: WatchEvent::Change(change), .. }) => {
                if let Some(data) = change.change.data {
                    context.deliver(data.as_str().as_bytes());
                }
            }
            // Only the results of a join are checked here. A failed message shows up as a lost
            // delivery.
            Output::Event(Event::Done { call, result })
                if [self.registering, self.subscribing].contains(&Some(call)) =>
            {
                if let Err(error) = result {
                    context.push(Action::Fail(format!("join failed: {error}")));
                } else if self.subscribing.is_some() {
                    context.push(Action::Joined);
                } else if let Request::Subscribe(wanted) =
                    request(RequestKind::Subscribe, &subscription(context, ""))
                {
                    self.subscribing =
                        Some(session.subscribe(instant(context.now), wanted, None).0);
                }
            }
            _ => {}
        }
    }
}

/// Sends and receives room messages directly, bypassing the client session. It uses the connection
/// that was primary when the user joined the room.
#[derive(Default)]
struct Bypass {
    connection: u64,
    requests: usize,
    /// Whether the join's `Subscribe` waits for the response to its `ConnectUser`.
    subscribes_later: bool,
    resumes: usize,
    /// The last message's revision. Tracked only in the resume workload.
    revision: usize,
    /// When the latest data arrived that the benchmark handled itself, bypassing the client
    /// session. Reset to `None` once the session has been notified of this activity.
    received: Option<Duration>,
}

impl Bypass {
    /// Registers and subscribes. In an audience, only the sender of a broadcast registers.
    fn join(&mut self, context: &mut Context) {
        let is_broadcaster = context.plan.workload == Workload::Broadcast && context.user == 0;
        if is_broadcaster || !context.plan.has_audience() {
            self.send(context, "ConnectUser", &registration(context));
            // A broadcast's subscription has no inbox, so the server would not order it after the
            // registration.
            self.subscribes_later = is_broadcaster;
        }
        if !self.subscribes_later {
            self.send(context, "Subscribe", &subscription(context, ""));
        }
    }

    /// Handles `input` if it is room traffic, which bypasses the client session. Returns whether it
    /// was.
    fn handle(&mut self, context: &mut Context, input: Input<'_>) -> bool {
        match input {
            Input::Publish(payload) => {
                self.send(context, "SendMessage", &message(context, payload))
            }
            Input::Resume => {
                self.resumes += 1;
                self.send(
                    context,
                    "Unsubscribe",
                    &format!(r#"{{"subscription":{}}}"#, self.resumes),
                );
                let since = format!(r#","since":{}"#, self.revision);
                self.send(context, "Subscribe", &subscription(context, &since));
            }
            Input::Message(_, text) if self.receive(context, text) => {
                self.received = Some(context.now)
            }
            _ => return false,
        }
        true
    }

    fn receive(&mut self, context: &mut Context, text: &[u8]) -> bool {
        if text.starts_with(b"[") {
            // In the compact envelope, `Sent` starts with two numbers, and a `Message` has its
            // sender's name there.
            if text[1..].split(|byte| *byte == b',').take(2).any(|item| item.starts_with(b"\"")) {
                context.deliver(text);
            }
            return true;
        }
        match kind(text) {
            b"Message" => {
                context.deliver(text);
                if context.plan.workload == Workload::Resume {
                    self.revision = field(text, r#""revision":"#).unwrap_or_default();
                }
            }
            b"UserConnected" => context.members(text),
            b"Connected" if self.subscribes_later => {
                self.send(context, "Subscribe", &subscription(context, ""))
            }
            b"Connected" | b"Sent" | b"Unsubscribed" => {}
            b"Subscribed" if self.resumes > 0 && after(text, r#""recovered":true"#).is_none() => {
                context.unexpected(text)
            }
            b"Subscribed" | b"Users" => {
                context.members(text);
                if after(text, r#""more":true"#).is_none() {
                    context.push(Action::Joined);
                }
            }
            b"Error" if field(text, r#""id":"#) > Some(BYPASS_IDS) => context.unexpected(text),
            _ => return false,
        }
        true
    }

    fn send(&mut self, context: &mut Context, kind: &str, payload: &str) {
        self.requests += 1;
        let id = BYPASS_IDS + self.requests;
        context.push(Action::Send(
            self.connection,
            format!(r#"{{"type":"{kind}","id":{id},"payload":{payload}}}"#),
        ));
    }
}

fn registration(context: &Context) -> String {
    format!(r#"{{"username":"{}/{}"}}"#, context.room(), context.name())
}

/// Removes the hint that delays standby connections, unless connecting is what the workload
/// measures. The setup of the others waits for every standby, and would take minutes.
fn adapt_welcome(context: &Context, welcome: &[u8]) -> String {
    let text = String::from_utf8_lossy(welcome);
    if context.plan.workload == Workload::Connect {
        text.into_owned()
    } else {
        text.replace(r#","busy":true"#, "")
    }
}

/// Builds the payload of the subscription request that the client libraries send when joining a
/// room. An audience listens without presence.
fn subscription(context: &Context, extra: &str) -> String {
    let (room, name) = (context.room(), context.name());
    if context.plan.has_audience() {
        return format!(r#"{{"room":"{room}","messages":0,"presence":false}}"#);
    }
    format!(
        r#"{{"prefix":"{room}/","messages":0,"inbox":"{room}/{name}","deletions":true{extra}}}"#
    )
}

fn message(context: &Context, payload: &str) -> String {
    let store = if context.plan.workload == Workload::Cursors { r#","store":false"# } else { "" };
    format!(r#"{{"username":"{}/{}","data":{payload}{store}}}"#, context.room(), context.name())
}

fn request(kind: RequestKind, payload: &str) -> Request {
    Request::read(kind, payload).expect("the benchmark's requests are valid")
}

/// A message's `type`, which the server writes first.
fn kind(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'"').nth(3).unwrap_or_default()
}

fn field(text: &[u8], key: &str) -> Option<usize> {
    number(after(text, key)?)
}

fn instant(time: Duration) -> Instant {
    Instant::from_millis(0) + time
}

/// A fixed wall-clock time in Unix milliseconds, from which the client session derives its request
/// ids.
const UNIX_MS: u64 = 1_800_000_000_000;
/// Ids of requests that bypass the client session start here, above all of the session's own
/// request ids.
const BYPASS_IDS: usize = 2_000_000_000_000_000;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use serde_json::json;

    use super::*;
    use crate::{
        payload::encode,
        plan::{Plan, System},
    };

    #[test]
    fn a_join_ends_with_the_last_part_of_the_member_list() {
        let mut context = Context::new(Plan::example(System::Rollcall, Workload::Join));
        let mut receive = |text: &str| Bypass::default().receive(&mut context, text.as_bytes());
        assert!(receive(r#"{"type":"Subscribed","payload":{"users":["user@00003"],"more":true}}"#));
        assert!(!receive(r#"{"type":"Pong","id":1}"#));
        assert!(receive(r#"{"type":"Users","payload":{"users":["user@00004"],"more":false}}"#));
        assert_eq!(context.actions, [Action::Member(3), Action::Member(4), Action::Joined]);
    }

    #[test]
    fn a_join_subscribes_once_and_without_waiting() {
        let mut context = Context::new(Plan::example(System::Rollcall, Workload::Join));
        let mut bypass = Bypass::default();
        bypass.join(&mut context);
        assert_eq!(context.actions.len(), 2);
        assert!(bypass.receive(&mut context, br#"{"type":"Connected"}"#));
        assert_eq!(context.actions.len(), 2);
    }

    #[test]
    fn the_compact_envelope_is_requested_and_read() {
        let mut context = Context::new(Plan::example(System::Rollcall, Workload::Cursors));
        let mut client = Rollcall::new(vec!["ws://127.0.0.1:1/ws".to_owned()], None);
        let Action::Open { connection, .. } = context.check(&mut client, Input::Connect)[0] else {
            panic!("the client opens a connection first")
        };
        let actions = context.check(&mut client, Input::Opened(connection));
        let Action::Send(_, hello) = &actions[0] else { panic!("{actions:?}") };
        assert_eq!(serde_json::from_str::<Value>(hello).unwrap()["compact"], true);

        client.bypass = Some(Bypass::default());
        let mut receive =
            |text: &str| context.check(&mut client, Input::Message(0, text.as_bytes()));
        assert_eq!(receive("[2000000000000001,17]"), []);
        assert_eq!(receive(r#"[2000000000000002,0,{"ordered":false}]"#), []);
        assert_eq!(receive(&format!(r#"["ann",{},17,5]"#, encode(7, 40))), [Action::Delivered(7)]);
        assert!(matches!(receive(r#"["ann","damaged",18,5]"#)[..], [Action::Fail(_)]));
    }

    fn welcome(hello: &str, node: usize, urls: &[String]) -> Vec<u8> {
        let members: Vec<_> =
            (1..).zip(urls).map(|(node, url)| json!({ "node": node, "url": url })).collect();
        let payload = json!({
            "node": node, "client": "me", "cluster": "c", "session": 5, "next_id": 1,
            "members": members, "features": [], "heartbeat_ms": 5000,
        });
        let id = field(hello.as_bytes(), r#""id":"#).unwrap();
        format!(r#"{{"type":"Welcome","id":{id},"payload":{payload}}}"#).into_bytes()
    }

    #[test]
    fn only_the_connect_workload_ends_before_the_standbys_are_open() {
        for (workload, expected) in [(Workload::Connect, [1, 0, 0]), (Workload::Join, [0, 0, 1])] {
            let mut context = Context::new(Plan::example(System::Rollcall, workload));
            let urls = (1..=3).map(|port| format!("ws://127.0.0.1:{port}/ws")).collect();
            let mut client = Rollcall::new(urls, None);
            let mut pending = VecDeque::from(context.check(&mut client, Input::Connect));

            let mut reports = Vec::new();
            while let Some(action) = pending.pop_front() {
                let Action::Open { connection, server, .. } = action else { continue };
                let actions = context.check(&mut client, Input::Opened(connection));
                let Action::Send(_, hello) = &actions[0] else { panic!("{actions:?}") };
                let welcome = welcome(hello, server + 1, &client.urls);
                let actions = context.check(&mut client, Input::Message(connection, &welcome));
                reports.push(actions.iter().filter(|action| **action == Action::Connected).count());
                pending.extend(actions);
            }
            assert_eq!(reports, expected, "{workload:?}");
        }
    }

    #[test]
    fn only_the_connect_workload_follows_a_busy_servers_hint() {
        let welcome = r#"{"type":"Welcome","payload":{"node":1,"busy":true}}"#;
        for (workload, expected) in
            [(Workload::Connect, json!(true)), (Workload::Join, Value::Null)]
        {
            let context = Context::new(Plan::example(System::Rollcall, workload));
            let adapted = adapt_welcome(&context, welcome.as_bytes());

            let adapted: Value = serde_json::from_str(&adapted).unwrap();
            assert_eq!(adapted["payload"]["busy"], expected, "{workload:?}");
        }
    }

    #[test]
    fn a_resume_starts_at_the_last_message_and_must_recover() {
        let mut context = Context::new(Plan::example(System::Rollcall, Workload::Resume));
        let mut client =
            Rollcall { bypass: Some(Bypass::default()), ..Rollcall::new(Vec::new(), None) };
        let mut check = |input: Input<'_>| context.check(&mut client, input);
        let message = format!(
            r#"{{"type":"Message","payload":{{"data":{},"revision":42}}}}"#,
            encode(7, 200)
        );
        assert_eq!(check(Input::Message(0, message.as_bytes())), [Action::Delivered(7)]);
        assert!(
            matches!(&check(Input::Resume)[1], Action::Send(_, text) if text.contains(r#""since":42"#))
        );
        let snapshot = br#"{"type":"Subscribed","payload":{"recovered":false}}"#;
        assert!(matches!(check(Input::Message(0, snapshot))[..], [Action::Fail(_)]));
    }
}
