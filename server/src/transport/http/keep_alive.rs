//! When an HTTP connection ends. A client that reuses a connection just as the server closes it
//! loses its request, so a response announces the end wherever possible, and an idle connection
//! outlasts a load balancer's own timeout.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, EXPECT, HeaderName, HeaderValue};
use hyper::{Request, StatusCode};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::download::Advancing;
use crate::config::Tuning;
use crate::net::reply::Reply;
use crate::net::stream::Traffic;

/// Tracks the progress of the requests on one HTTP connection, to choose its timeout.
pub(super) struct Progress {
    requests: Cell<u64>,
    is_handling: Cell<bool>,
    traffic: Arc<Traffic>,
    /// Set if the last response is a download, which has no time limit as long as the client keeps
    /// reading.
    download: RefCell<Option<Advancing>>,
    /// The current request's body holds a clone of this `Arc` until it has been read, so the
    /// reference count shows whether the request is still arriving.
    reading: Arc<()>,
}

/// What an HTTP connection is waiting for. Each phase has its own timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection waits for the headers of its first request, or for the remaining headers of a
    /// later one.
    Headers,
    /// The connection waits for the request handler, or for a client that reads the response
    /// slowly.
    Response,
    /// The connection is idle and waits for the next request.
    Idle,
}

impl Progress {
    /// Starts to track an HTTP connection on which `requests` requests have already been served.
    pub(super) fn new(traffic: Arc<Traffic>, requests: u64) -> Self {
        let (requests, is_handling) = (Cell::new(requests), Cell::new(false));
        Self {
            requests,
            is_handling,
            traffic,
            download: RefCell::new(None),
            reading: Arc::default(),
        }
    }

    pub(super) fn begin_request(&self) {
        self.requests.set(self.requests.get() + 1);
        self.is_handling.set(true);
    }

    pub(super) fn end_request(&self, download: Option<Advancing>) {
        self.download.replace(download);
        self.is_handling.set(false);
        self.traffic.has_input.store(false, Relaxed);
    }

    /// Whether the headers or the body of a request are incomplete.
    pub(super) fn is_receiving(&self) -> bool {
        self.state().1 == Phase::Headers || Arc::strong_count(&self.reading) > 1
    }

    /// Whether a download has sent a part since the last call.
    pub(super) fn has_advanced(&self) -> bool {
        self.download.borrow().as_ref().is_some_and(|it| it.0.swap(false, Relaxed))
    }

    /// The number of requests so far and what the HTTP connection is waiting for. Its timeout
    /// restarts when either changes.
    pub(super) fn state(&self) -> (u64, Phase) {
        let phase = if self.is_handling.get() || self.traffic.is_blocked.load(Relaxed) {
            Phase::Response
        } else if self.requests.get() == 0 || self.traffic.has_input.load(Relaxed) {
            Phase::Headers
        } else {
            Phase::Idle
        };
        (self.requests.get(), phase)
    }
}

impl Phase {
    pub(super) fn timeout(self, tuning: &Tuning) -> Duration {
        match self {
            Self::Headers => tuning.first_message,
            Self::Response => tuning.http_connection.max(RESPONSE_MIN),
            Self::Idle => tuning.http_idle,
        }
    }
}

/// Sets `Connection: close` on a connection's last response, and otherwise a `Keep-Alive` header
/// with the time that it may stay idle. Without that header, many clients close an idle connection
/// after 4 s.
pub(super) fn announce(reply: &mut Reply, is_last: bool, tuning: &Tuning) {
    if reply.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    if is_last {
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    } else {
        // A load balancer may silently drop an idle connection, so the advertised idle time is at
        // most the longest heartbeat interval. The load balancer must tolerate that much silence
        // anyway, or it would drop WebSockets too.
        let tolerated = tuning.heartbeat.max(tuning.max_heartbeat).min(MAX_IDLE_HINT);
        let hint = format!("timeout={}", tuning.http_idle.min(tolerated).as_secs());
        reply.headers_mut().insert(KEEP_ALIVE, hint.try_into().expect("the hint is ASCII"));
    }
}

/// A request body whose unread rest is handed back to the HTTP connection if the handler does not
/// read it to the end.
pub(super) struct Lent(Option<Loan>);

struct Loan {
    body: Incoming,
    sender: oneshot::Sender<Incoming>,
    _reading: Arc<()>,
}

/// The handle through which an HTTP connection receives the part of a request body that the handler
/// did not read.
pub(super) struct Unread {
    rest: oneshot::Receiver<Incoming>,
    awaits_continue: bool,
}

pub(super) fn lend_body(
    request: Request<Incoming>,
    progress: &Progress,
) -> (Request<Lent>, Unread) {
    let (sender, rest) = oneshot::channel();
    let awaits_continue = request.headers().contains_key(EXPECT);
    let lend = |body| Loan { body, sender, _reading: Arc::clone(&progress.reading) };
    let request = request.map(|body| Lent((!body.is_end_stream()).then(|| lend(body))));
    (request, Unread { rest, awaits_continue })
}

impl Unread {
    /// Reads and discards the part of the request body that the handler left unread, if that is
    /// quick. Returns whether the connection can be reused for another request.
    pub(super) async fn discard(mut self) -> bool {
        let Ok(rest) = self.rest.try_recv() else { return true };
        if self.awaits_continue || rest.size_hint().lower() > DISCARD_BYTES as u64 {
            return rest.is_end_stream();
        }
        let discarded = Limited::new(rest, DISCARD_BYTES).collect();
        timeout(DISCARD_TIMEOUT, discarded).await.is_ok_and(|result| result.is_ok())
    }
}

impl Body for Lent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(Loan { body, .. }) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|loan| loan.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), |loan| loan.body.size_hint())
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(Loan { body, sender, .. }) = self.0.take() {
            let _ = sender.send(body);
        }
    }
}

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
/// The longest idle time that the `Keep-Alive` header advertises. Many load balancers drop an idle
/// connection after a minute, but Node.js would keep using it for as long as the header allows, up
/// to ten minutes.
const MAX_IDLE_HINT: Duration = Duration::from_secs(50);
/// The lower bound on the timeout for a request and its response. It is long enough to include both
/// the timeout for receiving the request's body and that for a replicated write.
const RESPONSE_MIN: Duration = Duration::from_secs(15);
/// Limits on the unread request body that is discarded to keep the connection open.
const DISCARD_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);
