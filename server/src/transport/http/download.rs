//! A response of any length, which a thread of its own produces at the pace of the client.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use futures::stream;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use tokio::sync::mpsc;

use crate::net::reply::{Reply, text};
use crate::runtime::background;

/// Marks a response whose timeout restarts as long as the client keeps reading. The flag is set
/// whenever another chunk of the body is sent.
#[derive(Clone, Default)]
pub(super) struct Advancing(pub(super) Arc<AtomicBool>);

/// The producer's end of a download.
pub(super) struct Parts(pub(super) mpsc::Sender<Option<Vec<u8>>>);

/// The download ended early, because its client is gone or its producer failed.
pub(super) struct Aborted;

impl Parts {
    pub(super) async fn send(&self, part: Vec<u8>) -> Result<(), Aborted> {
        self.0.send(Some(part)).await.map_err(|_| Aborted)
    }

    /// Ends the download successfully. Without this call, the client sees a broken connection.
    pub(super) async fn finish(&self) -> Result<(), Aborted> {
        self.0.send(None).await.map_err(|_| Aborted)
    }

    /// Gives the client time to read the last part, which a broken connection could discard.
    pub(super) async fn linger(&self) {
        let _ = tokio::time::timeout(LINGER, self.0.closed()).await;
    }
}

/// Runs `produce` on a thread of its own, and returns a response of the content type `kind` that
/// streams the chunks which `produce` sends.
pub(super) fn start<F: Future<Output = Result<(), Aborted>>>(
    kind: &'static str,
    produce: impl FnOnce(Parts) -> F + Send + 'static,
) -> Reply {
    let (sender, mut parts) = mpsc::channel(QUEUED_PARTS);
    background::spawn("download", move || async move { _ = produce(Parts(sender)).await });
    let body = stream::poll_fn(move |cx| {
        parts.poll_recv(cx).map(|part| match part {
            Some(part) => part.map(Ok),
            None => Some(Err(io::Error::other("the download was aborted"))),
        })
    });
    let mut reply = text(StatusCode::OK, "");
    *reply.body_mut() = Body::from_stream(body);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    // nginx would otherwise hold back lines of progress until its buffer is full.
    reply.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    while_advancing(reply)
}

/// Lets a response take any time, as long as its client keeps reading.
pub(super) fn while_advancing(mut reply: Reply) -> Reply {
    let advancing = Advancing::default();
    reply.extensions_mut().insert(advancing.clone());
    reply.map(|body| {
        Body::new(body.map_frame(move |frame| {
            advancing.0.store(true, Ordering::Relaxed);
            frame
        }))
    })
}

/// The number of parts, each of about 128 KiB at most, that wait for the socket.
const QUEUED_PARTS: usize = 8;
const LINGER: Duration = Duration::from_secs(5);
