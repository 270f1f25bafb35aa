//! Carries unordered messages, which bypass the replicated log, on a peer connection. It also sends
//! the peer the rooms and users (*scopes*) that have listeners on this server.
//!
//! The peer acknowledges these frames, and at most [`WINDOW_BYTES`] are unacknowledged. A
//! replication heartbeat therefore never waits behind much more than that in the socket's buffers.
//! Further messages wait in a bounded queue on this server.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use rollcall_replica::Format;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::backend::relay::{Malformed, Outgoing, Reach, Relay, Route, Scope};

/// The part of one peer connection that carries unordered messages, which bypass the replicated
/// log. It connects the two servers' `Relay`s, which route such messages to their listeners.
pub(super) struct Lane {
    relay: Arc<Relay>,
    route: Route,
    /// The bytes sent and not yet acknowledged by the peer.
    in_flight: Cell<usize>,
    /// The bytes received and not yet acknowledged to the peer.
    owed: Cell<usize>,
    /// Notified when an acknowledgement has arrived or is due.
    wake: Notify,
}

/// The part of a frame after [`MARKER`]. The variant order is part of the peer protocol.
#[derive(Serialize, Deserialize)]
enum Head {
    /// The rest of the frame is one encoded unordered message.
    Message,
    Listen(Scope),
    Unlisten(Scope),
    /// Acknowledges this many bytes of frames, received since the previous acknowledgement.
    Received(usize),
}

impl Lane {
    pub(super) fn new(relay: &Arc<Relay>) -> Self {
        let (in_flight, owed, wake) = Default::default();
        Self { relay: Arc::clone(relay), route: relay.open(Reach::Peer), in_flight, owed, wake }
    }

    /// Whether a binary WebSocket message is a frame for unordered messages, and not a replication
    /// frame.
    pub(super) fn owns(frame: &[u8]) -> bool {
        frame.starts_with(&MARKER)
    }

    pub(super) fn receive(&self, frame: &[u8]) -> Result<(), Malformed> {
        let body = frame.strip_prefix(&MARKER).ok_or(Malformed)?;
        match FORMAT.read(body).map_err(|_| Malformed)? {
            (Head::Message, envelope) => self.relay.receive(envelope)?,
            (Head::Listen(scope), []) => self.route.set_remote(&scope, true)?,
            (Head::Unlisten(scope), []) => self.route.set_remote(&scope, false)?,
            (Head::Received(bytes), []) => {
                self.in_flight.update(|it| it.saturating_sub(bytes));
                self.wake.notify_one();
                return Ok(());
            }
            _ => return Err(Malformed),
        }
        self.owed.update(|it| it + frame.len());
        if self.owed.get() >= ACKNOWLEDGED_BYTES {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Waits for the next frame to send. Cancelling the future loses nothing.
    pub(super) async fn next(&self) -> Bytes {
        loop {
            if let Some(frame) = self.try_next() {
                return frame;
            }
            tokio::select! {
                outgoing = self.route.next(), if self.is_open() => return self.encode(outgoing),
                () = self.wake.notified() => {}
            }
        }
    }

    pub(super) fn try_next(&self) -> Option<Bytes> {
        if self.owed.get() >= ACKNOWLEDGED_BYTES {
            return Some(frame(&Head::Received(self.owed.take()), &[]));
        }
        self.is_open().then(|| self.route.try_next())?.map(|it| self.encode(it))
    }

    fn is_open(&self) -> bool {
        self.in_flight.get() < WINDOW_BYTES
    }

    fn encode(&self, outgoing: Outgoing) -> Bytes {
        let frame = match outgoing {
            Outgoing::Message(envelope) => frame(&Head::Message, &envelope.bytes()),
            Outgoing::Listen(scope) => frame(&Head::Listen(scope), &[]),
            Outgoing::Unlisten(scope) => frame(&Head::Unlisten(scope), &[]),
        };
        self.in_flight.update(|it| it + frame.len());
        frame
    }
}

fn frame(head: &Head, rest: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(MARKER.len() + 1 + rest.len());
    bytes.extend_from_slice(&MARKER);
    let mut bytes = FORMAT.write(head, bytes).expect("the format has every field");
    bytes.extend_from_slice(rest);
    bytes.into()
}

const FORMAT: Format = Format(5);
/// The first bytes of every frame for unordered messages. No replication frame can start like this:
/// it starts with a varint, and a varint never has a zero byte after a continuation byte.
const MARKER: [u8; 2] = [0x80, 0];
/// No further frame is sent while this many bytes are unacknowledged.
const WINDOW_BYTES: usize = 64 << 10;
/// Received frames are acknowledged once they have this many bytes.
const ACKNOWLEDGED_BYTES: usize = WINDOW_BYTES / 4;

#[cfg(test)]
mod released;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn a_peer_that_does_not_acknowledge_is_sent_one_window() {
        let relay = || Relay::new(&Metrics::new("", ""));
        let (here, there) = (relay(), relay());
        let (sender, receiver) = (Lane::new(&here), Lane::new(&there));
        let mailbox = here.attach();
        (0..2000).for_each(|n| mailbox.listen(&Scope::Room(format!("{n:0100}/").into()), true));
        let mut total = 0;
        while total < 2000 {
            let frames: Vec<_> = std::iter::from_fn(|| sender.try_next()).collect();
            assert!((1..WINDOW_BYTES + 200).contains(&frames.iter().map(Bytes::len).sum()));
            assert!(Lane::owns(&frames[0]));
            frames.iter().for_each(|it| receiver.receive(it).unwrap());
            receiver.try_next().iter().for_each(|it| sender.receive(it).unwrap());
            total += frames.len();
        }
    }
}
