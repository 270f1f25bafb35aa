//! A stream that counts what passes through it, so that its owner can tell a slow peer from a dead
//! one.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net::stream::Stream;

/// A connection, what was read of it and not asked for yet, and counts of both ways.
#[derive(Debug)]
pub(crate) struct Metered {
    stream: Stream,
    ahead: Bytes,
    /// Whether the last read found nothing.
    is_drained: bool,
    /// Bytes of [`Metered::send`] that the socket has not accepted yet. They precede any later write.
    backlog: Bytes,
    /// Bytes that came from the peer.
    pub(crate) received: u64,
    /// Those that came in turns, and for each frame, however little is in it, [`FRAME_BYTES`] more.
    pub(crate) work: u64,
    frames: Frames,
    /// Bytes that the system took over for the peer.
    pub(crate) sent: u64,
    /// In how many calls it did.
    pub(crate) writes: u64,
    /// How much more work may come from the peer, a client, before others have their turn; none where nobody waits.
    pub(crate) turn: Option<usize>,
}

impl Metered {
    /// A stream whose first bytes, `ahead`, were read with the HTTP request.
    pub(crate) fn new(stream: Stream, ahead: Bytes) -> Self {
        // Even an empty slice would keep the whole buffer of the HTTP request.
        let ahead = if ahead.is_empty() { Bytes::new() } else { ahead };
        let (received, work, frames) = (0, 0, Frames::Begin);
        let backlog = Bytes::new();
        Self {
            stream,
            ahead,
            is_drained: false,
            backlog,
            received,
            work,
            frames,
            sent: 0,
            writes: 0,
            turn: None,
        }
    }

    /// Writes what the socket accepts and keeps the rest for `poll_flush`, which must have completed.
    pub(crate) fn send(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> io::Result<()> {
        assert!(self.backlog.is_empty(), "the previous send was flushed");
        let written = match self.poll_counted(cx, bytes)? {
            Poll::Ready(written) => written,
            Poll::Pending => 0,
        };
        self.backlog = Bytes::copy_from_slice(&bytes[written..]);
        Ok(())
    }

    /// Whether the last read found nothing and nothing has arrived since, in which case input wakes the task.
    /// This is much cheaper than a read through the WebSocket and TLS layers.
    pub(crate) fn awaits_input(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_drained && !self.stream.is_readable(cx)
    }

    pub(crate) const fn unsent(&self) -> usize {
        self.backlog.len()
    }

    fn poll_backlog(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.backlog.is_empty() {
            let rest = self.backlog.clone();
            self.backlog = match std::task::ready!(self.poll_counted(cx, &rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written == rest.len() => Bytes::new(),
                written => rest.slice(written..),
            };
        }
        Poll::Ready(Ok(()))
    }

    fn poll_counted(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = std::task::ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.sent += count as u64;
        self.writes += 1;
        Poll::Ready(Ok(count))
    }
}

/// Where in the frames of a client its bytes are: the library does not tell how many a message has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Frames {
    Begin,
    Length,
    /// So many bytes of the length are left, which is this so far.
    LongLength(u8, u64),
    /// So many bytes are left until the next one.
    Within(u64),
}

impl Frames {
    /// Goes on with these bytes; how many frames have begun in them.
    fn pass(&mut self, mut bytes: &[u8]) -> usize {
        let mut begun = 0;
        while let [byte, rest @ ..] = bytes {
            let within = |length: u64| Self::Within(length.saturating_add(MASK_BYTES));
            bytes = rest;
            *self = match *self {
                Self::Begin => {
                    begun += 1;
                    Self::Length
                }
                Self::Length => match byte & 0x7f {
                    126 => Self::LongLength(2, 0),
                    127 => Self::LongLength(8, 0),
                    length => within(length.into()),
                },
                Self::LongLength(left, length) => {
                    match (left - 1, length << 8 | u64::from(*byte)) {
                        (0, length) => within(length),
                        (left, length) => Self::LongLength(left, length),
                    }
                }
                Self::Within(left) => {
                    let more = usize::try_from(left - 1).unwrap_or(usize::MAX).min(rest.len());
                    bytes = &rest[more..];
                    match left - 1 - more as u64 {
                        0 => Self::Begin,
                        left => Self::Within(left),
                    }
                }
            };
        }
        begun
    }
}

/// A frame is about as much work as so many bytes.
const FRAME_BYTES: usize = 64;
/// They stand before what a client's frame carries.
const MASK_BYTES: u64 = 4;

/// So much is read from the system together.
const AT_ONCE: usize = 4 * 1024;

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let this = &mut *self;
        if this.turn == Some(0) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        this.is_drained = true;
        if this.ahead.is_empty() && buffer.remaining() >= AT_ONCE {
            std::task::ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
        } else if this.ahead.is_empty() {
            // A link has a small buffer, for it is kept while nothing comes. What it has no room for waits here.
            let mut room = [MaybeUninit::uninit(); AT_ONCE];
            let mut read = ReadBuf::uninit(&mut room);
            std::task::ready!(Pin::new(&mut this.stream).poll_read(cx, &mut read))?;
            let fits = read.filled().len().min(buffer.remaining());
            let (first, rest) = read.filled().split_at(fits);
            buffer.put_slice(first);
            if !rest.is_empty() {
                this.ahead = Bytes::copy_from_slice(rest);
            }
        } else {
            let count = this.ahead.len().min(buffer.remaining());
            buffer.put_slice(&this.ahead[..count]);
            this.ahead.advance(count);
            if this.ahead.is_empty() {
                this.ahead = Bytes::new();
            }
        }
        this.is_drained = false;
        let count = buffer.filled().len() - before;
        this.received += count as u64;
        if let Some(turn) = &mut this.turn {
            let work = count + FRAME_BYTES * this.frames.pass(&buffer.filled()[before..]);
            *turn = turn.saturating_sub(work);
            this.work += work as u64;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_backlog(cx))?;
        self.poll_counted(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_backlog(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_backlog(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_counted_in_whatever_pieces_they_come() {
        let frame = |head: &[u8], length: usize| [head, &[7; 4], &vec![0xff; length]].concat();
        let frames = [
            frame(&[0x01, 0x80], 0),
            frame(&[0x00, 0x85], 5),
            frame(&[0x00, 0xfe, 1, 0], 256),
            frame(&[0x80, 0xff, 0, 0, 0, 0, 0, 1, 0, 0], 65_536),
            frame(&[0x89, 0x80], 0),
        ];
        let bytes = frames.concat();
        for piece in [1, 2, 3, 7, 512, bytes.len()] {
            let mut at = Frames::Begin;
            let begun: usize = bytes.chunks(piece).map(|piece| at.pass(piece)).sum();
            assert_eq!((begun, at), (frames.len(), Frames::Begin), "in pieces of {piece}");
        }
    }
}
