//! A connection as it came or within TLS, which can move to the thread of another runtime.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// A connection.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(Socket),
    Tls(Box<TlsStream<Socket>>),
}

/// Its socket: in the hands of the runtime whose thread uses it, or between two of them.
#[derive(Debug)]
pub(crate) enum Socket {
    Here(TcpStream),
    /// The same, of somebody who may say only so many more bytes.
    Unproved {
        stream: TcpStream,
        left: usize,
    },
    Moving(std::net::TcpStream),
    /// Neither took it.
    Lost,
}

impl Stream {
    /// Takes it from this thread's runtime; [`Stream::arrive`] gives it to the next.
    pub(crate) fn leave(mut self) -> io::Result<Self> {
        let socket = self.socket();
        if let Socket::Here(stream) = std::mem::replace(socket, Socket::Lost) {
            *socket = Socket::Moving(stream.into_std()?);
        }
        Ok(self)
    }

    /// Gives it to the runtime of this thread, unless that has it.
    pub(crate) fn arrive(mut self) -> io::Result<Self> {
        let socket = self.socket();
        *socket = match std::mem::replace(socket, Socket::Lost) {
            Socket::Moving(stream) => Socket::Here(TcpStream::from_std(stream)?),
            here => here,
        };
        Ok(self)
    }

    /// Bounds the bytes that wait in the kernel for a slow reader; `None` restores the system default.
    /// Bytes in flight do not count, so throughput to a fast reader is not capped.
    pub(crate) fn limit_unsent(&mut self, bytes: Option<u32>) {
        if let Ok(stream) = self.socket().here() {
            crate::platform::limit_unsent(&stream, bytes);
        }
    }

    /// Whether the socket may have input. If not, the task is woken when it does.
    pub(crate) fn is_readable(&mut self, cx: &mut Context<'_>) -> bool {
        !self.socket().here().is_ok_and(|stream| stream.poll_read_ready(cx).is_pending())
    }

    fn socket(&mut self) -> &mut Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_mut().0,
        }
    }

    fn io(&mut self) -> Pin<&mut dyn Io> {
        match self {
            Self::Plain(Socket::Here(stream)) => Pin::new(stream),
            Self::Plain(socket) => Pin::new(socket),
            Self::Tls(stream) => Pin::new(&mut **stream),
        }
    }
}

/// What can be read from and written to.
trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Socket {
    /// Lets it say as much as it likes.
    pub(crate) fn trust(&mut self) {
        *self = match std::mem::replace(self, Self::Lost) {
            Self::Unproved { stream, .. } => Self::Here(stream),
            other => other,
        };
    }

    fn here(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        match self {
            Self::Here(stream) | Self::Unproved { stream, .. } => Ok(Pin::new(stream)),
            Self::Moving(_) | Self::Lost => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.here()?.poll_read(cx, buffer))?;
        if let Self::Unproved { left, .. } = &mut *self {
            let said = buffer.filled().len() - before;
            let rest = left.checked_sub(said);
            *left =
                rest.ok_or_else(|| io::Error::other("the peer sent more data than expected"))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.here()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_shutdown(cx)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io().poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self, Self::Plain(_))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn who_has_proved_nothing_is_heard_only_so_far() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut other = TcpStream::connect(address).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut socket = Socket::Unproved { stream, left: 4 };
        let mut heard = [0; 4];
        other.write_all(b"four").await.unwrap();
        socket.read_exact(&mut heard).await.unwrap();
        other.write_all(b"more").await.unwrap();
        assert!(socket.read_exact(&mut heard).await.is_err());
        socket.trust();
        other.write_all(b"well").await.unwrap();
        socket.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"well");
    }
}
