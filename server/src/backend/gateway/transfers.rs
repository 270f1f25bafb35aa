//! Transfers of a gateway's state: snapshots for other gateways, and backups for operators.
//!
//! A gateway requests a snapshot at `/peer` after proving the cluster secret, like a server of the
//! built-in cluster. The response holds the whole state, including the secret client ids. A `HEAD`
//! request returns only the checkpoint, a record of how far the gateway has seen the log, and the
//! log position of its state.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream;
use http_body_util::{BodyExt as _, Empty};
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue};
use hyper::http::uri::Uri;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rollcall_io::dial;
use rollcall_log_store::{Evidence, Log};
use rollcall_replica::consensus::ids::{ClusterId, Index, Position};
use rollcall_replica::gateway::entry::GatewayInfo;
use rollcall_replica::gateway::state::State as ReplicatedState;
use rollcall_shared::id::NodeId;
use rollcall_storage::{backup, gateway as stored};
use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::checkpoint::Checkpoint;
use super::published::Published;
use super::snapshots::Manifest;
use super::startup::Base;
use super::{MAX_REPLAYED_ENTRIES, salt};
use crate::backend::Backup;
use crate::context::Context;
use crate::net::cluster_secret::ClusterSecret;
use crate::net::remote::{Channel, Remote};
use crate::net::reply::{Reply, text};
use crate::net::stream::{Socket, Stream};
use crate::runtime::clock;

/// Serves snapshots and backups of the node's state.
pub(super) struct Transfers {
    pub(super) to_node: mpsc::Sender<oneshot::Sender<ReplicatedState>>,
    /// The bearer token that other gateways must present.
    pub(super) key: String,
}

impl Transfers {
    async fn take(&self) -> Option<ReplicatedState> {
        let (to, snapshot) = oneshot::channel();
        // The channel operations fail only if the gateway's task cannot provide a snapshot.
        let _ = self.to_node.send(to).await;
        snapshot.await.ok()
    }

    /// A backup for `rollcall backup`, in the same format as from the built-in cluster.
    pub(super) async fn backup(&self, directory: ClusterId) -> Option<Backup> {
        let ReplicatedState { directory: state, .. } = self.take().await?;
        let index = Index(state.applied().0);
        let head = backup::Backup::of(directory, index, &state, clock::unix_millis());
        Some(Backup { head, directory: state })
    }

    /// Responds to another gateway's snapshot request. The requester must present the bearer token
    /// that is stored in the shared log. If a cluster secret is set, it must also prove that it
    /// knows the secret.
    pub(super) async fn serve(
        &self,
        request: Request<Body>,
        remote: Remote,
        published: &Published,
    ) -> Reply {
        let context = &published.context;
        let is_proved = context.cluster_secret.is_none() || remote.channel == Channel::Peer;
        let authorization = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
        if !is_proved
            || !authorization
                .is_some_and(|published| published.ct_eq(bearer(&self.key).as_bytes()).into())
        {
            context.metrics.peer_refused("secret");
            let why =
                "this endpoint requires a gateway with the same --store and --cluster-secret\n";
            return text(StatusCode::FORBIDDEN, why);
        }
        if request.method() == Method::HEAD {
            let mut reply = text(StatusCode::OK, "");
            reply.headers_mut().insert(POSITION, published.position().0.into());
            return with_checkpoint(reply, published);
        }
        let Some((state, salt)) = self.take().await.zip(salt().ok()) else {
            return text(StatusCode::SERVICE_UNAVAILABLE, "this gateway has no state yet\n");
        };
        tracing::info!(peer = %remote.peer.ip(), "sending a snapshot to another gateway");
        let parts = stored::encode(salt, published.directory(), state);
        let frames = parts.map(|part| Ok::<_, Infallible>(Bytes::from(part)));
        let body = Body::from_stream(stream::iter(frames));
        with_checkpoint(Response::new(body), published)
    }
}

fn with_checkpoint(mut reply: Reply, published: &Published) -> Reply {
    let value = STANDARD.encode(published.checkpoint().encode());
    reply
        .headers_mut()
        .insert(CHECKPOINT, value.try_into().expect("Base64 is a valid header value"));
    reply
}

fn checkpoint_in(headers: &HeaderMap) -> Option<Checkpoint> {
    serde_json::from_slice(&STANDARD.decode(headers.get(CHECKPOINT)?).ok()?).ok()
}

fn bearer(key: &str) -> String {
    format!("Bearer {key}")
}

/// Fetches the checkpoints (records of how far a gateway has seen the log) of the other gateways
/// that respond in time. One of them may show that the log store has lost entries, even if that
/// gateway could not report the loss.
pub(super) async fn checkpoints(
    log: &Log,
    base: &Base,
    own_urls: &[String],
    secret: Option<&ClusterSecret>,
) -> Vec<Checkpoint> {
    let urls = peer_urls(log, |_, url| !own_urls.contains(url)).await;
    let requests = urls
        .iter()
        .map(|url| timeout(CHECKPOINT_TIMEOUT, request_peer(Method::HEAD, url, base, secret)));
    let responses = join_all(requests).await.into_iter();
    responses.filter_map(|response| checkpoint_in(&response.ok()?.ok()?.0)).collect()
}

async fn peer_urls(log: &Log, is_peer: impl Fn(NodeId, &String) -> bool) -> Vec<String> {
    let mut urls = Vec::new();
    for gateway in log.gateways().await.unwrap_or_default() {
        let about: GatewayInfo = serde_json::from_slice(&gateway.about).unwrap_or_default();
        urls.extend(about.urls.into_iter().filter(|url| is_peer(gateway.node, url)));
    }
    urls
}

/// Fetches a snapshot newer than log position `position` from the log store or another gateway.
/// `is_needed` is false if this gateway can catch up by reading the log instead. Only the store and
/// [one gateway](best_source) are then tried, each once.
pub(super) async fn fetch(
    log: &Log,
    base: &Base,
    position: Position,
    is_needed: bool,
    context: &Context,
) -> Option<ReplicatedState> {
    loop {
        match from_store(log, base, position).await {
            Ok(None) => {}
            Ok(state) => return state,
            Err(error) => tracing::warn!(%error, "cannot load the snapshot from the store"),
        }

        let mut urls = peer_urls(log, |node, _| node != context.node()).await;
        if !is_needed {
            let ask = |url| position_of(url, base, context);
            urls = Vec::from_iter(best_source(&urls, position, ask).await);
        }
        for url in urls {
            match from_peer(&url, log, base, context).await {
                Ok(state) if state.position > position => return Some(state),
                Ok(_) => tracing::debug!(%url, "gateway has no newer state"),
                Err(error) => tracing::warn!(%url, %error, "cannot load a snapshot from a gateway"),
            }
        }
        if !is_needed {
            return None;
        }
        context.throttled_log.warn("state", NO_SNAPSHOT);
        sleep(RETRY_DELAY).await;
    }
}

/// Asks all gateways at once for their position. Returns the one that is furthest ahead, if its
/// snapshot would save much of the log's replay.
///
/// After a restart of all gateways, their ports are crowded with clients. To try a download from
/// each in turn would cost a timeout per gateway, while sessions expire.
async fn best_source<'a, F: Future<Output = Option<Position>>>(
    urls: &'a [String],
    own: Position,
    ask: impl Fn(&'a str) -> F,
) -> Option<String> {
    let positions = join_all(urls.iter().map(|url| timeout(POSITION_TIMEOUT, ask(url)))).await;
    let responses = positions.into_iter().zip(urls);
    let (position, url) = responses.filter_map(|(at, url)| Some((at.ok()??, url))).max()?;

    (position.0 > own.0 + MAX_REPLAYED_ENTRIES).then(|| url.clone())
}

async fn position_of(url: &str, base: &Base, context: &Context) -> Option<Position> {
    let secret = context.cluster_secret.as_ref();
    let (headers, _) = request_peer(Method::HEAD, url, base, secret).await.ok()?;
    headers.get(POSITION)?.to_str().ok()?.parse().ok().map(Position)
}

async fn from_store(
    log: &Log,
    base: &Base,
    after: Position,
) -> io::Result<Option<ReplicatedState>> {
    let mut records = log.records();
    let manifest = Manifest::find(&mut records, base).await?;
    let Some(manifest) = manifest.filter(|manifest| manifest.position > after) else {
        return Ok(None);
    };
    let state = manifest.load(&mut records, base).await?;
    drop(records);
    adopt(log, &manifest.evidence).await?;
    tracing::info!(position = state.position.0, "snapshot loaded from the store");
    Ok(Some(state))
}

async fn from_peer(
    url: &str,
    log: &Log,
    base: &Base,
    context: &Context,
) -> io::Result<ReplicatedState> {
    let (headers, reader) =
        request_peer(Method::GET, url, base, context.cluster_secret.as_ref()).await?;
    let state = reader.finish(base.directory()).map_err(io::Error::other)?;
    let state = state.ok_or_else(|| io::Error::other("it serves another directory"))?;
    let checkpoint = checkpoint_in(&headers).ok_or_else(|| io::Error::other(NO_CHECKPOINT))?;
    adopt(log, &checkpoint.evidence).await?;
    Ok(state)
}

/// Checks, before a fetched snapshot is used, that the log store still has the log entries that the
/// snapshot includes. If the store has lost them, this returns an error, and the next request to
/// the store halts this gateway.
async fn adopt(log: &Log, evidence: &Evidence) -> io::Result<()> {
    log.adopt(evidence);
    if log.records().contains(evidence).await? {
        return Ok(());
    }
    Err(io::Error::other("the snapshot includes entries that the store has lost"))
}

async fn request_peer(
    method: Method,
    url: &str,
    base: &Base,
    secret: Option<&ClusterSecret>,
) -> io::Result<(HeaderMap, stored::Reader)> {
    let uri: Uri = url.parse().map_err(io::Error::other)?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let port =
        uri.port_u16().unwrap_or_else(|| if uri.scheme_str() == Some("wss") { 443 } else { 80 });
    let connecting = async {
        let stream = dial::connect((host, port)).await?;
        match secret {
            Some(secret) => secret.connect(stream).await,
            None => Ok(Stream::Plain(Socket::new(stream))),
        }
    };
    let stream = within(CONTACT_TIMEOUT, "connection", connecting).await??;
    // The kernel accepts TCP connections even for a frozen gateway. With a cluster secret, the
    // completed handshake has shown that the gateway runs, so it gets the longer timeout to
    // respond.
    let response_timeout = if secret.is_some() { STALL_TIMEOUT } else { CONTACT_TIMEOUT };
    download(stream, method, url, &base.key, response_timeout).await
}

async fn download(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    method: Method,
    url: &str,
    key: &str,
    response_timeout: Duration,
) -> io::Result<(HeaderMap, stored::Reader)> {
    let (mut to, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    let exchange = async move {
        let request = Request::builder().method(method).uri("/peer").header(HOST, "rollcall");
        let request = request.header(AUTHORIZATION, bearer(key)).body(Empty::<Bytes>::new());
        let responding = to.send_request(request.map_err(io::Error::other)?);
        let mut response =
            within(response_timeout, "response", responding).await?.map_err(io::Error::other)?;
        if response.status() != StatusCode::OK {
            return Err(io::Error::other(format!("HTTP status {}", response.status())));
        }
        let (mut reader, mut bytes, mut logged_at) = (stored::Reader::new(url), 0, clock::now());
        while let Some(frame) = within(STALL_TIMEOUT, "further data", response.frame()).await? {
            if let Some(data) = frame.map_err(io::Error::other)?.data_ref() {
                reader.push(data).map_err(io::Error::other)?;
                bytes += data.len();
            }
            if clock::now().since(logged_at) >= PROGRESS_INTERVAL {
                logged_at = clock::now();
                tracing::info!(%url, bytes, "snapshot download in progress");
            }
        }
        Ok((response.into_parts().0.headers, reader))
    };
    // The connection closes once the request is done. A connection error also fails the response.
    tokio::join!(exchange, connection).0
}

async fn within<T>(limit: Duration, what: &str, step: impl Future<Output = T>) -> io::Result<T> {
    timeout(limit, step).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("no {what} within {} s", limit.as_secs()))
    })
}

const NO_SNAPSHOT: &str = "the log is trimmed and no snapshot is available yet; start a gateway that still has its \
                           data directory, or restore a backup under a new directory name";
const NO_CHECKPOINT: &str =
    "its snapshot has no checkpoint, so a rollback would go undetected; upgrade that gateway";
/// The response header with the sender's checkpoint, as Base64 of JSON.
const CHECKPOINT: &str = "rollcall-checkpoint";
/// The response header with the log position of the sender's state.
const POSITION: &str = "rollcall-position";
/// How long a starting gateway waits for the others' positions before it replays the log.
const POSITION_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for asking another gateway how far it has seen the log. It bounds how long an
/// unreachable gateway delays this one's start.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for each step of a request to another gateway, until that gateway has shown that it
/// runs. It is short, because a different gateway may respond sooner.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for each step of a request to another gateway, once that gateway has shown that it runs.
/// It is long, because a gateway can pause for seconds while many clients reconnect. Starting the
/// download again from a different gateway would only add to the load.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between progress logs of a snapshot download.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before retrying when no snapshot is available.
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use rollcall_replica::Format;
    use rollcall_shared::id::Revision;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::Instant;

    use super::*;

    /// Downloads a snapshot whose sender pauses before each of its last bytes. Returns the result
    /// and the simulated seconds.
    async fn check(pauses_s: &'static [u64]) -> (Result<Position, String>, u64) {
        let (near, mut far) = duplex(4096);
        let state = ReplicatedState::new(Position(7), Revision(1), Format::NEWEST);
        let body: Vec<u8> = stored::encode(1, ClusterId(1), state).flatten().collect();
        tokio::spawn(async move {
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            let (prompt, late) = body.split_at(body.len() - pauses_s.len());
            far.read_u8().await?;
            far.write_all(&[head.as_bytes(), prompt].concat()).await?;
            for (pause_s, byte) in pauses_s.iter().zip(late) {
                sleep(Duration::from_secs(*pause_s)).await;
                far.write_u8(*byte).await?;
            }
            io::Result::Ok(())
        });

        let started = Instant::now();
        let result = match download(near, Method::GET, "peer", "key", CONTACT_TIMEOUT).await {
            Ok((_, reader)) => Ok(reader.finish(ClusterId(1)).unwrap().unwrap().position),
            Err(error) => Err(error.to_string()),
        };
        (result, started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_lasts_while_it_advances() {
        assert_eq!(check(&[14; 10]).await, (Ok(Position(7)), 140));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_download_times_out() {
        assert_eq!(check(&[10, 3600]).await, (Err("no further data within 15 s".into()), 25));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_gateway_far_ahead_is_a_source_and_silent_ones_share_a_timeout() {
        let urls = ["silent", "silent", "400", "1600", "failed", "1501", "silent"];
        let urls = urls.map(String::from);
        let ask = async |url: &str| match url {
            "silent" => std::future::pending().await,
            _ => url.parse().ok().map(Position),
        };

        let started = Instant::now();
        assert_eq!(best_source(&urls, Position(500), ask).await.as_deref(), Some("1600"));
        assert_eq!(started.elapsed(), POSITION_TIMEOUT);

        assert!(best_source(&urls, Position(599), ask).await.is_some());
        assert_eq!(best_source(&urls, Position(600), ask).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_gateway_costs_only_the_short_timeout() {
        let (near, _far) = duplex(4096);
        let result = download(near, Method::GET, "peer", "key", CONTACT_TIMEOUT).await;
        assert_eq!(result.err().unwrap().to_string(), "no response within 5 s");
    }
}
