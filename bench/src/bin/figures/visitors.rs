//! Load generator workloads that register, unregister and look up users.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::{self, Write as _},
    ops::Range,
    time::Duration,
};

use futures::future::join_all;
use rollcall_loadgen::{
    Heard, Link, Outcome, Protocol, ask_all, ask_for,
    websocket::{WebSocket, ask, upgrade},
};
use rollcall_tests::server::Server;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

/// The requests that each connection sends.
#[derive(Clone, Copy)]
pub(crate) enum Do {
    /// Alternately register and unregister small batches of users.
    ComeAndGo,
    /// Register this many users and leave them registered.
    Come(u64),
    /// Look up users one at a time, from among this many registered earlier.
    LookUp(u64),
}

/// Runs a workload for half a second on 64 new connections to these servers.
pub(crate) async fn ask_servers(servers: &[&Server], what: Do, round: u64) -> Outcome {
    let pids: Vec<_> = servers.iter().map(|server| server.pid()).collect();
    let links = open(servers, 0..LINKS, what, round).await;
    let outcome = ask_for(links, IN_FLIGHT, TIME, &pids).await.expect("links stay");
    assert!(outcome.errors.is_empty(), "requests failed: {:?}", outcome.errors);
    outcome
}

/// The servers' CPU time per request over these runs, in microseconds.
pub(crate) fn cost(outcomes: &[Outcome]) -> f64 {
    let worked = outcomes.iter().map(|it| it.worked_servers.expect("Linux tells it"));
    let done: u64 = outcomes.iter().map(Outcome::done).sum();
    worked.sum::<Duration>().as_secs_f64() * 1e6 / done as f64
}

/// Registers these users, `each` per connection, and leaves them registered.
pub(crate) async fn register(server: &Server, users: Range<u64>, each: u64) {
    // Open connections in batches, to stay within the limit for one client address.
    let links: Vec<_> = (users.start / each..users.end / each).collect();
    for links in links.chunks(AT_ONCE) {
        let (first, last) = (links[0], links[links.len() - 1]);
        let links = open(&[server], first..last + 1, Do::Come(each), STAYS).await;
        let expected = links.len() as u64 * each;
        let (_, outcome) = ask_all(links, IN_FLIGHT).await.expect("links stay");
        assert_eq!(outcome.done(), expected, "some were refused: {:?}", outcome.errors);
    }
}

/// Opens connections round robin over these servers, and completes the `Hello` on each.
async fn open(
    servers: &[&Server],
    links: Range<u64>,
    what: Do,
    round: u64,
) -> Vec<(Link<TcpStream>, WebSocket<Visitors>)> {
    let open = async |link: u64| {
        let server = servers[link as usize % servers.len()];
        let request = server.url().into_client_request().expect("it is a URL");
        let stream = TcpStream::connect(server.address()).await.expect("the server listens");
        stream.set_nodelay(true).expect("TCP knows it");
        let mut socket = upgrade(stream, request).await.expect("it speaks WebSocket");
        let number = socket.next_number();
        let hello = format!(r#"{{"type":"Hello","id":{number}}}"#);
        ask(&mut socket, &hello).await.expect("it welcomes us");
        (socket, WebSocket::new(Visitors { round, link, what }))
    };
    join_all(links.map(open)).await
}

/// Generates the requests of one connection. Usernames are hashed, so they spread evenly over the directory's key
/// order.
struct Visitors {
    round: u64,
    link: u64,
    what: Do,
}

impl Protocol for Visitors {
    fn request(&mut self, number: u64, to_send: &mut Vec<u8>) -> bool {
        let Self { round, link, what } = *self;
        // Request 1 was the `Hello`.
        let made = number - 2;
        let (turn, place) = (made / IN_FLIGHT as u64, made % IN_FLIGHT as u64);
        let (kind, field, who) = match what {
            Do::Come(users) if made >= users => return false,
            Do::Come(_) => ("ConnectUser", r#""username":"#, (round, link, made)),
            Do::ComeAndGo if turn.is_multiple_of(2) => {
                ("ConnectUser", r#""username":"#, (round, link, turn << 8 | place))
            }
            Do::ComeAndGo => {
                ("DisconnectUser", r#""username":"#, (round, link, (turn - 1) << 8 | place))
            }
            Do::LookUp(users) => {
                let who = (link * users / LINKS + made * STRIDE) % users;
                let who = (STAYS, who / OF_A_SESSION, who % OF_A_SESSION);
                ("GetUserAddress", r#""usernames":"#, who)
            }
        };
        let mut name = DefaultHasher::new();
        who.hash(&mut name);
        let name = name.finish();
        let name = if let Do::LookUp(_) = what {
            format!(r#"["{name:016x}"]"#)
        } else {
            format!(r#""{name:016x}""#)
        };
        write!(to_send, r#"{{"type":"{kind}","id":{number},"payload":{{{field}{name}}}}}"#)
            .expect("a Vec takes all that is written");
        true
    }

    fn hear(&mut self, text: &[u8], _: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>> {
        let offline = br#""online":false"#;
        let refused = text.starts_with(br#"{"type":"Error""#)
            || matches!(self.what, Do::LookUp(_))
                && text.windows(offline.len()).any(|part| part == offline);
        let error = refused.then(|| String::from_utf8_lossy(text).into_owned());
        Ok(Some((text.len(), Heard::Answer { number: None, error })))
    }
}

const LINKS: u64 = 64;
const IN_FLIGHT: usize = 16;
const TIME: Duration = Duration::from_millis(500);
/// The round number that is hashed into the names of users that stay registered.
const STAYS: u64 = u64::MAX;
/// Users per connection: half of a session's registration limit.
pub(crate) const OF_A_SESSION: u64 = 5_000;
/// The number of connections open at a time while registering.
const AT_ONCE: usize = 500;
/// A prime stride, so that consecutive lookups are for distant users.
const STRIDE: u64 = 7_919;
