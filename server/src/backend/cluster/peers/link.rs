//! The driver of one peer connection: encodes and decodes frames without interpreting them.
//!
//! It reads and writes concurrently, so two servers that both write cannot deadlock.

mod backlog;

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use rollcall_replica::consensus::message::Frame;
use rollcall_replica::consensus::peer::CloseReason;
use rollcall_replica::wire;
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::CapacityError;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::unordered::Lane;
use super::{Current, FromPeer, Peers, ToPeer};
use crate::backend::cluster::report::Report;
use crate::net::metered_stream::Metered;
use crate::net::stream::Traffic;
use crate::runtime::clock;
use backlog::Backlog;

/// Why a peer connection closed.
#[derive(Debug)]
pub(super) enum End {
    /// The connection broke or the peer went away.
    Lost(String),
    /// A newer connection to the same peer replaced this one.
    Replaced,
    /// This server closed the connection, or the peer closed it in order to reconnect.
    Closed(CloseReason),
    /// The peer sent an invalid message.
    Garbage(String),
    /// The peer closed the connection with a protocol error.
    Refused(String),
}

type Socket = WebSocketStream<Metered>;

/// Carries frames until the connection ends. The closing handshake runs in the background, so that
/// an unresponsive peer does not delay the next connection.
pub(super) async fn drive(
    peers: &Peers,
    peer: NodeId,
    current: &Rc<Current>,
    mut socket: Socket,
    queued: mpsc::Receiver<ToPeer>,
    sender_dropped: oneshot::Receiver<Infallible>,
) -> End {
    let traffic = socket.get_mut().watch();
    let (mut sink, mut stream) = socket.split();
    let backlog = Backlog::new(current.format, queued);
    let (tick, ticks) = watch::channel(None);
    let lane = Lane::new(&peers.published.relay);
    let stuck = async {
        // Once the replica's task drops its end of the send queue, allow a short time to flush the
        // queued frames. A longer flush means that the peer is not reading.
        let _ = sender_dropped.await;
        sleep(LINGER).await;
    };
    let end = tokio::select! {
        end = read(peers, peer, current, &lane, &traffic, &mut stream) => end,
        Err(end) = write(peers, &lane, &mut sink, backlog, ticks) => end,
        never = schedule(peers, peer, current, tick) => match never {},
        () = current.replaced.notified() => End::Replaced,
        () = stuck => End::Lost("the peer stopped reading".to_owned()),
    };
    current.ping.take();
    let close_frame = CloseFrame { code: end.code().into(), reason: end.reason().into() };
    let closing = async move {
        let _ = sink.send(Message::Close(Some(close_frame))).await;
        // Drain incoming data, so that a TCP reset does not overtake the close frame.
        while let Some(Ok(_)) = stream.next().await {}
    };
    tokio::task::spawn_local(timeout(LINGER, closing));
    end
}

/// Forwards received frames to the node in batches, until the connection ends.
async fn read(
    peers: &Peers,
    peer: NodeId,
    current: &Current,
    lane: &Lane,
    traffic: &Traffic,
    stream: &mut SplitStream<Socket>,
) -> End {
    let link = current.link;
    let mut forwarded_at = clock::now();
    loop {
        // `None` means that bytes have arrived, but no whole message.
        let mut next = poll_fn(|cx| {
            let polled = stream.poll_next_unpin(cx);
            match (polled, traffic.has_bytes.swap(false, Ordering::Relaxed)) {
                (Poll::Pending, true) => Poll::Ready(None),
                (polled, _) => polled.map(Some),
            }
        })
        .await;
        let (mut frames, mut bytes) = (Vec::new(), 0);
        let ended = loop {
            let message = match next {
                Some(Some(Ok(message))) => message,
                Some(Some(Err(error))) => break Some(end_of(&error)),
                Some(None) => break Some(End::Lost("closed by the peer".to_owned())),
                None => break None,
            };
            bytes += message.len();
            match decode_message(peers, peer, current, lane, message) {
                Ok(Some(frame)) => {
                    if !current.has_received_frame.replace(true) {
                        peers.log_reconnected(peer);
                    }
                    frames.push(frame);
                }
                Ok(None) => {}
                Err(end) => break Some(end),
            }
            if frames.len() >= BATCH_FRAMES || bytes >= BATCH_BYTES {
                break None;
            }
            next = stream.next().now_or_never();
        };
        let now = clock::now();
        current.last_received.set(now);
        peers.context().metrics.peer_received(bytes as u64);
        if !frames.is_empty() || now.since(forwarded_at) >= RECEIVING_INTERVAL {
            forwarded_at = now;
            let event = match frames.is_empty() {
                true => FromPeer::Receiving { peer, link },
                false => FromPeer::Frames { peer, link, frames },
            };
            if peers.to_node.send(event).await.is_err() {
                return End::Lost("this server is shutting down".to_owned());
            }
        }
        if let Some(end) = ended {
            return end;
        }
    }
}

/// Decodes a peer's WebSocket message into a replication frame. Returns `None` for the messages
/// that the replica does not need: status reports, pings, pongs and unordered messages (those that
/// bypass the replicated log).
fn decode_message(
    peers: &Peers,
    peer: NodeId,
    current: &Current,
    lane: &Lane,
    message: Message,
) -> Result<Option<Frame>, End> {
    match message {
        Message::Binary(bytes) if Lane::owns(&bytes) => match lane.receive(&bytes) {
            Ok(()) => Ok(None),
            Err(_) => Err(End::Garbage("invalid unordered message or scope".to_owned())),
        },
        Message::Binary(bytes) => match wire::decode(current.format, &bytes) {
            Ok(frame) => Ok(Some(frame)),
            Err(error) => Err(End::Garbage(error.to_string())),
        },
        Message::Text(text) => match Report::decode(&text) {
            Some(report) => {
                peers.published.take_report(peer, report);
                Ok(None)
            }
            None => Err(End::Garbage("invalid status report".to_owned())),
        },
        Message::Close(Some(frame)) if u16::from(frame.code) == REFUSED => {
            Err(End::Refused(frame.reason.to_string()))
        }
        Message::Close(Some(frame)) if *frame.reason == CloseReason::Joined.to_string() => {
            Err(End::Closed(CloseReason::Joined))
        }
        Message::Close(Some(frame)) if !frame.reason.is_empty() => {
            Err(End::Lost(format!("closed by the peer: {}", frame.reason)))
        }
        Message::Close(_) => Err(End::Lost("closed by the peer".to_owned())),
        Message::Pong(payload) => {
            if let Ok(sent) = <[u8; 8]>::try_from(&*payload) {
                current.ping.take();
                let sent = Instant::from_micros(u64::from_be_bytes(sent));
                peers.published.record_round_trip(peer, clock::now().since(sent));
            }
            Ok(None)
        }
        Message::Ping(_) | Message::Frame(_) => Ok(None),
    }
}

/// Wakes the connection's writing half, through `tick`, when a ping or this server's status report
/// is due. Only one ping is in flight at a time.
///
/// A ping's round trip is measured from the moment that it is due and not from its write, so that
/// it includes any wait for a blocked socket.
async fn schedule(
    peers: &Peers,
    peer: NodeId,
    current: &Current,
    tick: watch::Sender<Option<Instant>>,
) -> Infallible {
    let mut ticks = interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        tick.send_modify(|ping_at| {
            if current.ping.borrow().is_none() {
                current.ping.replace(Some(peers.published.begin_round_trip(peer)));
                *ping_at = Some(clock::now());
            }
        });
    }
}

/// A WebSocket ping that carries its own send time. The peer's WebSocket library echoes that in the
/// pong, whichever release the peer runs.
fn ping(at: Instant) -> Message {
    Message::Ping(Bytes::copy_from_slice(&at.as_micros().to_be_bytes()))
}

/// Sends queued frames, then unordered messages, and this server's status report whenever it
/// changes.
async fn write(
    peers: &Peers,
    lane: &Lane,
    sink: &mut SplitSink<Socket, Message>,
    mut backlog: Backlog,
    mut ticks: watch::Receiver<Option<Instant>>,
) -> Result<Infallible, End> {
    // Send this server's status report first. It lists client URLs, which the peer may have to give
    // to clients right away.
    let mut last_report = peers.published.report();
    let mut last_ping_at = None;
    let mut messages = vec![Message::text(last_report.encode())];
    loop {
        let frames = messages.iter().filter(|message| message.is_binary());
        let bytes: usize = frames.map(Message::len).sum();
        let send = async {
            for message in messages.drain(..) {
                sink.feed(message).await?;
            }
            sink.flush().await
        };
        backlog.fill_during(send).await.map_err(|error| end_of(&error))?;
        peers.context().metrics.peer_sent(bytes as u64);
        let mut next = None;
        let mut unordered = None;
        tokio::select! {
            biased;
            Ok(()) = ticks.changed() => {
                let report = peers.published.report();
                if report != last_report {
                    messages.push(Message::text(report.encode()));
                    last_report = report;
                }
                let ping_at = *ticks.borrow();
                if std::mem::replace(&mut last_ping_at, ping_at) != ping_at {
                    messages.extend(ping_at.map(ping));
                }
            }
            frame = backlog.next() => next = Some(frame),
            frame = lane.next() => unordered = Some(frame),
        }
        let mut bytes = 0;
        while let Some(frame) = next.take() {
            let frame = match frame {
                Ok(frame) => frame,
                Err(end) => {
                    // Send the collected messages now, because the process may exit before the
                    // close frame is sent. They may include this stopping server's vote (`Promise`)
                    // for the next leader. Without that vote, the next leader would have to wait
                    // before it serves requests (rule R24 in `docs/internals/replication.md`).
                    for message in messages {
                        sink.feed(message).await.map_err(|error| end_of(&error))?;
                    }
                    let _ = sink.flush().await;
                    return Err(end);
                }
            };
            bytes += frame.len();
            messages.push(Message::Binary(frame));
            if bytes < BATCH_BYTES {
                next = backlog.next().now_or_never();
            }
        }
        let unordered = unordered.into_iter().chain(std::iter::from_fn(|| lane.try_next()));
        messages.extend(unordered.map(Message::Binary));
    }
}

impl End {
    /// The close code, which tells the peer whether it violated the protocol.
    const fn code(&self) -> u16 {
        match self {
            Self::Garbage(_) | Self::Closed(CloseReason::Violation(_)) => REFUSED,
            _ => AWAY,
        }
    }

    fn reason(&self) -> String {
        let text = match self {
            Self::Lost(_) | Self::Refused(_) => "goodbye".to_owned(),
            Self::Replaced => "replaced by a newer connection".to_owned(),
            Self::Closed(why) => why.to_string(),
            Self::Garbage(what) => what.clone(),
        };
        let fits = (0..=REASON_BYTES.min(text.len())).rev().find(|&at| text.is_char_boundary(at));
        text[..fits.unwrap_or(0)].to_owned()
    }
}

fn end_of(error: &Error) -> End {
    match error {
        Error::Capacity(CapacityError::MessageTooLong { .. }) => {
            End::Garbage(wire::BadFrame::TooLarge.to_string())
        }
        Error::Protocol(
            tokio_tungstenite::tungstenite::error::ProtocolError::ResetWithoutClosingHandshake,
        ) => End::Lost("the connection was reset".to_owned()),
        // TLS reports a connection reset as an unexpected EOF.
        Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            End::Lost("the connection was reset".to_owned())
        }
        Error::Protocol(_) | Error::Utf8(_) => End::Garbage(error.to_string()),
        other => End::Lost(other.to_string()),
    }
}

/// WebSocket settings for peer connections: buffers sized for a few busy connections, and the frame
/// size limit.
pub(super) fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_write_buffer_size(BUFFER_BYTES + 2 * wire::MAX_FRAME_BYTES)
        .max_message_size(Some(wire::MAX_FRAME_BYTES))
        .max_frame_size(Some(wire::MAX_FRAME_BYTES))
}

/// Close code for a protocol violation by the peer.
const REFUSED: u16 = 4100;
/// Close code for all cases other than a protocol violation.
const AWAY: u16 = 1001;
/// Maximum length of a close frame's reason.
const REASON_BYTES: usize = 123;
/// Maximum number of received peer frames that are passed on as one batch.
const BATCH_FRAMES: usize = 256;
/// A batch of peer frames is passed to the node or the socket once it reaches this many bytes.
const BATCH_BYTES: usize = 256 * 1024;
/// While a peer's frame has arrived only in part, the replica's task is notified at this interval
/// that bytes are still arriving.
const RECEIVING_INTERVAL: Duration = Duration::from_millis(25);
/// The size of a peer connection's read buffer. It is small, because the WebSocket library zeroes
/// the buffer before every read.
const READ_BUFFER_BYTES: usize = 8 * 1024;
const BUFFER_BYTES: usize = 32 * 1024;
/// How often to measure the round trip, and to send this server's status report if it has changed.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long the closing handshake may take.
const LINGER: Duration = Duration::from_secs(1);
