//! Queues a plain connection before its HTTP state exists, if its opening request has arrived already.
//!
//! In a storm, most clients give up before their turn. To set up and route each of their requests can take all of the
//! CPU time, and leave none to finish a handshake. A busy server is late, so it finds the request complete.

use std::io::ErrorKind;
use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue, SEC_WEBSOCKET_KEY};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::super::exchange::Host;
use super::super::{client_address, polling, router};
use crate::config::Config;
use crate::limits::handshakes::Lane;
use crate::transport::placement::Connection;

/// A connection whose request is still unread.
pub(in crate::transport::http) struct Waited {
    pub(in crate::transport::http) connection: Connection,
    pub(in crate::transport::http) had_turn: bool,
}

/// Waits for a turn if the connection's input is an opening request. Returns `None` if its client gives up.
pub(in crate::transport::http) async fn wait(
    connection: Connection,
    host: &Host,
) -> Option<Waited> {
    let Some(Opening { lane, from }) = peek(&connection, &host.shard.context().config) else {
        return Some(Waited { connection, had_turn: false });
    };
    let stream = TcpStream::from_std(connection.stream).ok()?;
    let had_turn = tokio::select! {
        biased;
        () = closed(&stream) => return None,
        // The router refuses an evicted connection.
        () = connection.slot.evicted() => false,
        () = host.handshakes.turn(lane, from) => true,
    };
    // A new registration reports the unread input again.
    let connection = Connection { stream: stream.into_std().ok()?, ..connection };
    Some(Waited { connection, had_turn })
}

/// Completes when the client has closed the connection. It clears the readiness of the unread input.
async fn closed(stream: &TcpStream) {
    while stream.ready(Interest::READABLE).await.is_ok_and(|state| !state.is_read_closed()) {
        let _ = stream.try_io(Interest::READABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
    }
}

struct Opening {
    lane: Lane,
    from: IpAddr,
}

fn peek(connection: &Connection, config: &Config) -> Option<Opening> {
    let mut buffer = [0; PEEKED_BYTES];
    let length = connection.stream.peek(&mut buffer).ok()?;
    let input = &buffer[..length];
    let mut headers = [httparse::EMPTY_HEADER; PEEKED_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(body_start) = request.parse(input).ok()? else { return None };
    let named = |name: &str| {
        let is_named = |header: &&httparse::Header<'_>| header.name.eq_ignore_ascii_case(name);
        Vec::from_iter(request.headers.iter().filter(is_named).map(|header| header.value))
    };
    let path = request.path?.split('?').next()?;
    let lane = super::lane_of(connection.is_inside);
    let lane = if !named(SEC_WEBSOCKET_KEY.as_str()).is_empty() {
        router::lane_of_upgrade(path, lane)
    } else if path == router::CLIENT && polling::is_open(&input[body_start..]) {
        lane.for_polling()
    } else {
        return None;
    };
    let name = HeaderName::try_from(client_address::header(config)).ok()?;
    let mut forwarded = HeaderMap::new();
    for value in named(name.as_str()) {
        forwarded.append(&name, HeaderValue::from_bytes(value).ok()?);
    }
    let peer = connection.peer;
    let from = client_address::client(&forwarded, peer, config).unwrap_or(peer).ip();
    Some(Opening { lane, from })
}

/// Limits that fit a browser's request with a few cookies. A larger request waits in the router.
const PEEKED_BYTES: usize = 4096;
const PEEKED_HEADERS: usize = 48;
