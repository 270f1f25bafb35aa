//! A WebSocket on Tokio: connecting, concurrent reading and writing, and closing.
//!
//! Sets the socket's size limits, and knows nothing of the Rollcall protocol.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use rollcall_shared::limits;
use rollcall_shared::wire::SUBPROTOCOL;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::ClientRequestBuilder;
use tokio_tungstenite::tungstenite::http::{StatusCode, Uri};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream};

use crate::Roots;
use crate::incoming::{NO_CLOSE_FRAME, SocketEvent, TRY_AGAIN_LATER, inflate};

/// A WebSocket, open or being opened.
pub(crate) struct Socket {
    stage: Stage,
    /// Messages that have not been written yet.
    outbox: VecDeque<Message>,
    unflushed: bool,
}

enum Stage {
    Opening(Pin<Box<dyn Future<Output = Result<Stream, Failure>> + Send>>),
    Open(Box<Stream>),
    Closed,
}

/// The close code and the cause of a failed handshake.
type Failure = (u16, String);
type Stream = WebSocketStream<MaybeTlsStream<TcpStream>>;

impl Socket {
    pub(crate) fn open(url: Arc<str>, roots: Roots) -> Self {
        Self {
            stage: Stage::Opening(Box::pin(async move { connect(&url, &roots).await })),
            outbox: VecDeque::new(),
            unflushed: false,
        }
    }

    pub(crate) fn send(&mut self, text: String) {
        self.outbox.push_back(Message::text(text));
    }

    /// Writes the queued messages and polls for the next socket event.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<SocketEvent> {
        match &mut self.stage {
            Stage::Closed => Poll::Pending,
            Stage::Opening(opening) => Poll::Ready(match ready!(opening.as_mut().poll(cx)) {
                Ok(stream) => {
                    self.stage = Stage::Open(Box::new(stream));
                    SocketEvent::Opened
                }
                Err((code, reason)) => self.closed(code, reason),
            }),
            Stage::Open(_) => {
                let written = self.poll_write(cx);
                match (self.poll_read(cx), written) {
                    // Report a write error only when nothing is left to read: a close frame may
                    // give the cause.
                    (Poll::Pending, Poll::Ready(Err(reason))) => {
                        Poll::Ready(self.closed(NO_CLOSE_FRAME, reason))
                    }
                    (read, _) => read,
                }
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        let Stage::Open(stream) = &mut self.stage else {
            return Poll::Ready(Ok(()));
        };
        while !self.outbox.is_empty() {
            ready!(stream.poll_ready_unpin(cx)).map_err(|error| error.to_string())?;
            if let Some(message) = self.outbox.pop_front() {
                stream.start_send_unpin(message).map_err(|error| error.to_string())?;
                self.unflushed = true;
            }
        }
        if self.unflushed {
            ready!(stream.poll_flush_unpin(cx)).map_err(|error| error.to_string())?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<SocketEvent> {
        let Stage::Open(stream) = &mut self.stage else {
            return Poll::Pending;
        };
        Poll::Ready(match ready!(stream.poll_next_unpin(cx)) {
            Some(Ok(Message::Text(text))) => SocketEvent::Text(text),
            Some(Ok(Message::Binary(data))) => match inflate(&data) {
                Some(text) => SocketEvent::Text(text.into()),
                None => self.closed(NO_CLOSE_FRAME, "invalid compressed message".to_owned()),
            },
            Some(Ok(Message::Close(frame))) => {
                let (code, reason) = frame.map_or_else(
                    || (1005, String::new()),
                    |frame| (u16::from(frame.code), frame.reason.to_string()),
                );
                self.finish(None);
                SocketEvent::Closed(code, reason)
            }
            Some(Ok(_)) => SocketEvent::Alive,
            Some(Err(error)) => self.closed(NO_CLOSE_FRAME, error.to_string()),
            None => self.closed(NO_CLOSE_FRAME, "ended without a close frame".to_owned()),
        })
    }

    fn closed(&mut self, code: u16, reason: String) -> SocketEvent {
        self.stage = Stage::Closed;
        SocketEvent::Closed(code, reason)
    }

    /// Spawns a task that writes the queued messages and a close frame, with a timeout.
    pub(crate) fn close(mut self, code: u16) -> Option<tokio::task::JoinHandle<()>> {
        self.finish(Some(code))
    }

    fn finish(&mut self, code: Option<u16>) -> Option<tokio::task::JoinHandle<()>> {
        let Stage::Open(mut stream) = std::mem::replace(&mut self.stage, Stage::Closed) else {
            return None;
        };
        let outbox = std::mem::take(&mut self.outbox);
        Some(tokio::spawn(async move {
            let handshake = async {
                if let Some(code) = code {
                    for message in outbox {
                        stream.feed(message).await?;
                    }
                    let frame = CloseFrame { code: CloseCode::from(code), reason: "".into() };
                    stream.send(Message::Close(Some(frame))).await?;
                }
                // Read until the close handshake is complete, whichever side started it.
                while stream.next().await.transpose()?.is_some() {}
                Ok::<_, Error>(())
            };
            // The connection is closed either way, so ignore errors and timeouts.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, handshake).await;
        }))
    }
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Socket").field("outbox", &self.outbox.len()).finish_non_exhaustive()
    }
}

async fn connect(url: &str, roots: &Roots) -> Result<Stream, Failure> {
    let uri: Uri = url.parse().map_err(|error| (NO_CLOSE_FRAME, format!("{url}: {error}")))?;
    let stream =
        roots.connect(&uri).await.map_err(|error| (NO_CLOSE_FRAME, format!("{url}: {error}")))?;
    let request = ClientRequestBuilder::new(uri).with_sub_protocol(SUBPROTOCOL);
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_write_buffer_size(2 * limits::MESSAGE_BYTES)
        .max_message_size(Some(limits::MESSAGE_BYTES))
        .max_frame_size(Some(limits::MESSAGE_BYTES));
    tokio_tungstenite::client_async_with_config(request, stream, Some(config))
        .await
        .map(|(stream, _)| stream)
        .map_err(|error| (close_code(&error), format!("{url}: {error}{}", response_detail(&error))))
}

/// The statuses with which a running server or its proxy refuses a handshake.
const BUSY: [StatusCode; 2] = [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE];

fn close_code(error: &Error) -> u16 {
    match error {
        Error::Http(response) if BUSY.contains(&response.status()) => TRY_AGAIN_LATER,
        _ => NO_CLOSE_FRAME,
    }
}

/// The cause of a rejected upgrade, usually the first line of the response body, as a suffix for
/// the error message.
fn response_detail(error: &Error) -> String {
    let Error::Http(response) = error else { return String::new() };
    if response.status() == StatusCode::UPGRADE_REQUIRED {
        // HTTP 426 means that the server saw no WebSocket upgrade. This client always requests one,
        // so a proxy must have changed the request.
        return "; a proxy removed the Upgrade header, configure it to forward WebSocket connections".to_owned();
    }
    let text = response.body().as_deref().map(String::from_utf8_lossy).unwrap_or_default();
    let line = text.lines().next().filter(|line| !line.contains(char::is_control));
    line.map_or_else(String::new, |line| format!(": {}", &line[..line.floor_char_boundary(200)]))
}

/// The read and write buffer size. It fits a burst of small messages, and is small because a
/// process may have thousands of clients.
const BUFFER_BYTES: usize = 4 * 1024;
/// The timeout of the close handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
