//! A connection with what waits to be sent and what has not been looked at, and what is spoken on it.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Whatever bytes go through: TCP, or TLS over it.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// What is said on a link and how answers are told from all else.
pub trait Protocol: Send + 'static {
    /// Appends the next request, which gets this number: 1, 2, … on each link. `false` if there is none any more.
    fn request(&mut self, number: u64, to_send: &mut Vec<u8>) -> bool;

    /// Called when the requests that leave together are all in `to_send`.
    fn complete(&mut self, _to_send: &mut Vec<u8>) {}

    /// Looks at the beginning of what came: how long the first message is, and what it means. `None` if it is not
    /// whole yet. What must be said at once goes to `to_send`.
    ///
    /// # Errors
    /// What the server sent that ends the link.
    fn hear(&mut self, came: &[u8], to_send: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>>;
}

/// What a message is to who makes load.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    /// The answer to the request of this number, or to the oldest one; with the error's name where it failed.
    Answer { number: Option<u64>, error: Option<String> },
    /// What a subscriber waits for.
    Push,
    /// Something that nobody waits for.
    Other,
}

impl Heard {
    /// The oldest request was done.
    pub const DONE: Self = Self::Answer { number: None, error: None };
}

/// A connection.
#[derive(Debug)]
pub struct Link<S> {
    stream: S,
    /// The number of the last request.
    last: u64,
    came: Vec<u8>,
    pub(crate) to_send: Vec<u8>,
}

impl<S: Stream> Link<S> {
    /// On a connection of which nothing was read.
    pub const fn new(stream: S) -> Self {
        Self { stream, last: 0, came: Vec::new(), to_send: Vec::new() }
    }

    /// The number of the next request.
    pub const fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Puts the next request behind what waits to be sent, and returns its number.
    pub(crate) fn request(&mut self, protocol: &mut impl Protocol) -> Option<u64> {
        let number = self.next_number();
        protocol.request(number, &mut self.to_send).then_some(number)
    }

    /// Sends these bytes, for protocols that begin with some.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.to_send.extend_from_slice(bytes);
        self.flush().await
    }

    /// Sends all that waits, in one piece.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.to_send.is_empty() {
            return Ok(());
        }
        self.stream.write_all(&self.to_send).await?;
        self.to_send.clear();
        self.stream.flush().await
    }

    /// Waits until something comes. May be cancelled.
    pub(crate) async fn receive(&mut self) -> io::Result<()> {
        self.came.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.came).await? {
            0 => Err(io::Error::other("the server closed a connection")),
            _ => Ok(()),
        }
    }

    /// Takes the whole messages among what came.
    pub(crate) fn take(
        &mut self,
        protocol: &mut impl Protocol,
        mut each: impl FnMut(Heard),
    ) -> io::Result<()> {
        let mut taken = 0;
        while let Some((length, heard)) = protocol.hear(&self.came[taken..], &mut self.to_send)? {
            taken += length;
            each(heard);
        }
        self.came.drain(..taken);
        Ok(())
    }

    /// Waits for the first message that means something: the answer to what was sent before.
    ///
    /// # Errors
    /// If the connection is lost, or the protocol says so.
    pub async fn first(&mut self, protocol: &mut impl Protocol) -> io::Result<Heard> {
        loop {
            while let Some((length, heard)) = protocol.hear(&self.came, &mut self.to_send)? {
                self.came.drain(..length);
                if heard != Heard::Other {
                    return Ok(heard);
                }
            }
            self.flush().await?;
            self.receive().await?;
        }
    }
}

/// Room for what is read at once: enough for all answers to what is under way on a link.
const READ_BYTES: usize = 16 * 1024;
