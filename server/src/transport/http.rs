//! Serves one HTTP connection: the TLS handshake, timeouts, and its slot in the connection limit.
//! [`router`] lists the routes.

mod archive;
mod assets;
mod backup;
mod body;
mod client_address;
mod coding;
mod cors;
mod counted;
mod destructive;
mod download;
mod drain;
mod erasures;
mod error;
mod events;
mod exchange;
mod export;
mod files;
mod finish_upgrade;
mod guards;
mod handshake;
mod import;
mod keep_alive;
mod members;
mod messages;
mod monitoring;
mod new_folder;
mod operators;
mod outbox;
mod polling;
mod pusher;
mod pusher_console;
mod pusher_socket;
mod query;
mod ranking;
mod reductions;
mod refusals;
mod revocations;
mod rooms;
mod router;
mod sequence;
mod state;
mod survey;
mod token;
mod top;
mod upgrade;
mod users;
mod webhooks;
mod who;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io::Write as _;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::SEC_WEBSOCKET_KEY;
use hyper::server::conn::http1::UpgradeableConnection;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, copy, sink};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::placement::{Connection, FirstShard, Http};
use crate::config::Tuning;
use crate::context::Context;
use crate::limits::connections::{EVICTION_GRACE, Slot};
use crate::limits::quotas::ConnectionPermit;
use crate::net::remote::{Channel, Remote};
use events::Takeover;
use exchange::Exchange;
pub(crate) use exchange::Host;
use handshake::early::{self, Waited};
use keep_alive::{Phase, Progress};

/// Serves one TCP connection until it closes or is upgraded. An upgraded connection stays on this
/// shard or moves to the server's first shard.
pub(crate) async fn serve(connection: Connection, host: Rc<Host>) {
    let shard = &host.shard;
    let peer = connection.peer;
    let config = &shard.context().config;

    // Count the connection against the connection limit of its IP address. A trusted proxy's
    // connection is counted later instead, once a request names the client's address.
    let permit = if config.trusts_proxy(peer.ip()) {
        Ok(None)
    } else {
        shard.service.quotas.admit_connection(peer.ip())
    };
    let Ok(permit) = permit else {
        shard.context().metrics.limited("address_connections");
        // Try once to send the error response, without waiting for a client that is over its
        // connection limit.
        let _ = (&connection.stream).write(TOO_MANY);
        return;
    };

    if let Some(waited) = early::wait(connection, &host).await {
        // Boxed, so that a connection that only waits has a small task.
        Box::pin(serve_admitted(waited, permit, &host)).await;
    }
}

async fn serve_admitted(waited: Waited, mut permit: Option<ConnectionPermit>, host: &Rc<Host>) {
    let shard = &host.shard;
    let Connection { stream, peer, is_inside, slot } = waited.connection;
    let Ok(local) = stream.local_addr() else { return };
    // A port on `[::]` reports an IPv4 address as `::ffff:10.0.0.1`, which must not appear in URLs.
    let local = SocketAddr::new(local.ip().to_canonical(), local.port());
    // Disable Nagle's algorithm so that small responses are sent at once.
    let _ = stream.set_nodelay(true);

    let slot = Arc::new(slot);
    let opened = Instant::now();
    let entered = tokio::select! {
        biased;
        entered = handshake::accept(stream, peer, handshake::lane_of(is_inside), host) => entered,
        () = slot.evicted() => return shard.context().metrics.limited("http_connections"),
    };
    let Some((mut stream, channel)) = entered else { return };
    stream.limit_unsent(Some(UNSENT_BYTES));

    // A connection from another server does not count against its address's connection limits. The
    // number of connections that a server opens to forward requests depends on its clients, who
    // could otherwise use up the limit and so block the connections for replication.
    if let Some(permit) = permit.take_if(|_| channel == Channel::Peer) {
        permit.refund();
    }

    let permit = Arc::new(permit);
    let had_turn = waited.had_turn || channel != Channel::Plain;
    let remote =
        Remote { peer, local, is_inside, channel, had_turn, slot: Arc::clone(&slot), permit };
    serve_requests(Http { stream, remote, slot, opened, requests: 0 }, host, host.first.as_ref())
        .await;
}

/// Continues to serve an HTTP connection that has moved to the first shard. A connection that
/// publishes repeatedly moves there because that shard's thread also runs replication, so its
/// writes need not pass between threads.
pub(crate) async fn resume(http: Box<Http>, _place: OwnedSemaphorePermit, host: Rc<Host>) {
    let Ok(stream) = http.stream.attach() else { return };
    serve_requests(Http { stream, ..*http }, &host, None).await;
}

/// Serves requests until the connection ends, is evicted to keep within the connection limit, or is
/// taken over by an event stream.
///
/// A connection that publishes repeatedly moves to the shard `first`, whose thread also runs
/// replication, if that shard can take another one.
async fn serve_requests(http: Http, host: &Rc<Host>, first: Option<&FirstShard>) {
    let Http { mut stream, remote, slot, opened, requests } = http;
    let context = host.shard.context();
    let tuning = &context.config.tuning;
    let progress = Progress::new(stream.watch(), requests);

    let place = RefCell::new(None);
    let sends_file = Cell::new(false);
    let refused_body = Cell::new(false);
    let (take_over, mut takeovers) = mpsc::channel(1);

    let respond = async |request: Request<Incoming>| {
        let is_publish = router::is_publish(&request) && progress.state().0 > 1;
        sends_file.set(assets::find(request.uri().path()).is_some());
        // A client does not reuse the connection of a refused WebSocket handshake.
        let is_handshake = request.headers().contains_key(SEC_WEBSOCKET_KEY);

        let (request, unread) = keep_alive::lend_body(request, &progress);
        let exchange = Exchange::new(remote.clone(), Rc::clone(host), progress.state().0);
        let mut reply = router::route(exchange, request.map(Body::new)).await?;
        if let Some(takeover) = Takeover::from_reply(&mut reply) {
            let _ = take_over.try_send(Box::new(takeover));
            return pending().await;
        }

        refused_body.set(!unread.discard().await);
        let is_last = refused_body.get()
            || is_handshake
            || opened.elapsed() >= tuning.http_connection
            || remote.channel != Channel::Peer && context.leaving.load(Ordering::Relaxed);
        keep_alive::announce(&mut reply, is_last, tuning);

        let moves_to = first.filter(|_| is_publish && !is_last && reply.status().is_success());
        place.replace(moves_to.and_then(FirstShard::reserve_for_publisher));
        progress.end_request(reply.extensions_mut().remove());
        Ok::<_, Infallible>(reply)
    };

    let service = service_fn(|request| {
        progress.begin_request();
        respond(request)
    });
    let mut serving = hyper::server::conn::http1::Builder::new()
        .header_read_timeout(None)
        .max_buf_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();

    let close = |serving: &mut UpgradeableConnection<_, _>| Pin::new(serving).graceful_shutdown();
    let may_move = || place.borrow().is_some();
    let served =
        drive(&mut serving, close, may_move, &progress, tuning, (&slot, opened), &sends_file);
    let end = tokio::select! {
        Some(takeover) = takeovers.recv() => End::TakenOver(takeover),
        end = served => end,
    };

    let Some(parts) = serving.into_parts() else { return };
    let stream = parts.io.into_inner();
    match (end, first.zip(place.take())) {
        (End::TakenOver(takeover), _) => takeover.start(stream, host).await,
        (End::Moving, Some((first, place))) => {
            let stream = stream.rewind(parts.read_buf);
            let requests = progress.state().0;
            let http = Http { stream, remote: remote.clone(), slot, opened, requests };
            first.send_publisher(http, place).await;
        }
        (end, _) => {
            log_end(&end, remote.peer, context);
            if refused_body.get() {
                // Closing with unread input resets the connection, which could destroy the error
                // response.
                let _ = timeout(LINGER, copy(&mut stream.take(LINGER_BYTES), &mut sink())).await;
            }
        }
    }
}

/// Why a shard stops serving the requests of an HTTP connection.
enum End {
    Closed(hyper::Result<()>),
    /// A response took too long.
    TimedOut,
    /// An event stream takes the connection over.
    TakenOver(Box<Takeover>),
    /// The connection is between two requests and continues on another shard.
    Moving,
}

/// Polls an HTTP connection until it ends, with the timeout of its current phase (headers, response
/// or idle). The callback `close` ends the connection after the current response, and `may_move`
/// returns whether the connection should move to another thread once it is idle.
async fn drive<S: Future<Output = hyper::Result<()>> + Unpin>(
    serving: &mut S,
    close: impl Fn(&mut S),
    may_move: impl Fn() -> bool,
    progress: &Progress,
    tuning: &Tuning,
    (slot, opened): (&Slot, Instant),
    sends_file: &Cell<bool>,
) -> End {
    let mut state = progress.state();
    let mut is_new_phase = false;
    let mut is_closing = false;
    let mut deadline = pin!(sleep(state.1.timeout(tuning)));
    let mut download_time = pin!(sleep(tuning.first_message));
    let mut evicted = pin!(slot.evicted_since(opened));

    loop {
        let grace_ends = deadline.deadline() - state.1.timeout(tuning) + EVICTION_GRACE;
        let step = poll_fn(|cx| {
            // If the connection has just entered a new phase (headers, response or idle), only the
            // timers below need to be polled again. The connection was polled a moment ago, and
            // wakes this task when it can continue.
            if std::mem::take(&mut is_new_phase) {
                return Poll::Pending;
            }
            match Pin::new(&mut *serving).poll(cx) {
                Poll::Pending if progress.state() != state => Poll::Ready(None),
                polled => polled.map(Some),
            }
        });

        tokio::select! {
            biased;
            ended = step => {
                if let Some(result) = ended {
                    return End::Closed(result);
                }
                if progress.state().1 == Phase::Idle && !is_closing && may_move() {
                    return End::Moving;
                }

                if progress.state().0 != state.0 && !is_closing {
                    evicted.set(slot.evicted_since(opened));
                }
                state = progress.state();
                is_new_phase = true;
                deadline.as_mut().reset(Instant::now() + state.1.timeout(tuning));
                continue;
            }
            () = &mut evicted, if !is_closing => {}
            // A connection that must give up its slot to another gets only a short time to finish
            // sending its request. hyper alone would keep it open until the request is complete.
            () = sleep_until(grace_ends), if is_closing && progress.is_receiving() => {
                if progress.is_receiving() {
                    return End::TimedOut;
                }
            }
            // A slow file download is aborted if another client needs the connection slot.
            () = &mut download_time, if is_closing && sends_file.get() => return End::TimedOut,
            () = &mut deadline => match state.1 {
                Phase::Headers => return End::Closed(Ok(())),
                Phase::Idle | Phase::Response if progress.has_advanced() => {
                    deadline.as_mut().reset(Instant::now() + Phase::Response.timeout(tuning));
                    continue;
                }
                // The connection seems idle, but a streamed response may be waiting for its next
                // part. Allow it the timeout of a response to finish.
                Phase::Idle if !is_closing => {
                    deadline.as_mut().reset(Instant::now() + Phase::Response.timeout(tuning));
                }
                Phase::Idle | Phase::Response => return End::TimedOut,
            },
        }

        is_closing = true;
        close(serving);
    }
}

/// Logs a connection that failed or timed out.
fn log_end(end: &End, peer: SocketAddr, context: &Context) {
    match end {
        End::Closed(Ok(())) | End::TakenOver(_) | End::Moving => {}
        End::Closed(Err(error)) if error.is_parse_too_large() => {
            let text = format!(
                "request headers too large; reduce the cookies for this host, or remove the Cookie \
                 header at the proxy: address={} limit_bytes={MAX_HEADER_BYTES}",
                peer.ip()
            );
            context.throttled_log.warn("headers", &text);
        }
        End::Closed(Err(error)) => tracing::debug!(%peer, %error, "HTTP connection failed"),
        End::TimedOut => {
            context.metrics.limited("http_connections");
            tracing::debug!(%peer, "HTTP connection timed out");
        }
    }
}

/// The response to a client whose address has too many connections.
const TOO_MANY: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 1\r\nconnection: close\r\n\
    content-type: text/plain\r\n\r\ntoo many connections from your address\n";
/// Limits on the time and bytes spent reading and discarding the body of a refused request before
/// the socket closes.
const LINGER: Duration = Duration::from_secs(2);
const LINGER_BYTES: u64 = 32 << 20;
/// Maximum unsent response bytes in the kernel's socket buffer, which bounds the memory held for a
/// client that does not read.
const UNSENT_BYTES: u32 = 16 * 1024;
/// Maximum size of a request's line and headers.
const MAX_HEADER_BYTES: usize = 16 * 1024 + rollcall_shared::limits::TOKEN_BYTES;

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use futures::StreamExt as _;
    use futures::future::LocalBoxFuture;
    use tokio::net::TcpStream;

    use super::*;
    use crate::backend::ChangeInterest;
    use crate::backend::in_memory::InMemory;
    use crate::config::Config;
    use crate::limits::connections::ConnectionSlots;
    use crate::net::PeerEndpoint;
    use crate::net::reply::Reply;
    use crate::service::Service;
    use crate::service::shard::Shard;

    /// Serves a client that never reads; returns the simulated time until it is disconnected.
    async fn time_until_cut(is_crowded: bool) -> Duration {
        let mut config = Config::default();
        config.tuning.http_connection = Duration::from_secs(20);
        let context = Arc::new(Context::new(config, Vec::new()).unwrap());
        let shard =
            Shard::new(Service::new(context, InMemory::new(true)), 0, ChangeInterest::default());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nonblocking(true).unwrap();
        // Send as many requests as the socket accepts, so that the unread responses fill the
        // buffers.
        let requests = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(1000);
        while client.write(&requests).is_ok() {}
        let (stream, peer) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let slots = ConnectionSlots::new(1);
        let slot = slots.acquire().await;
        if is_crowded {
            tokio::spawn(async move { slots.acquire().await });
        }
        let connection = Connection { stream, peer, is_inside: false, slot };
        let (started, lifetime) = (Instant::now(), shard.context().config.tuning.http_connection);
        let host = Host::new(Rc::clone(&shard), None, InMemory::new(true));
        let served = serve(connection, host);
        timeout(2 * lifetime, served).await.expect("the connection is closed in time");
        let metrics = &shard.context().metrics;
        let text = metrics.render(&metrics.scrape(), false);
        assert!(text.contains("limited_total{limit=\"http_connections\"} 1"), "{text}");
        started.elapsed()
    }

    /// Sends each text after its pause in seconds, to a server with the default settings. Returns
    /// the responses and the simulated seconds until the server closed the connection.
    async fn converse(script: &[(u64, &str)]) -> (String, u64) {
        converse_with(Config::default(), InMemory::new(true), script).await
    }

    async fn converse_with(
        config: Config,
        peers: Arc<dyn PeerEndpoint>,
        script: &[(u64, &str)],
    ) -> (String, u64) {
        let context = Arc::new(Context::new(config, Vec::new()).unwrap());
        let shard =
            Shard::new(Service::new(context, InMemory::new(true)), 0, ChangeInterest::default());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nodelay(true).unwrap();
        let (stream, peer) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let slot = ConnectionSlots::new(1).acquire().await;
        let host = Host::new(shard, None, peers);
        let mut served = pin!(serve(Connection { stream, peer, is_inside: false, slot }, host));
        let started = Instant::now();
        for (pause_s, text) in script {
            let ended = timeout(Duration::from_secs(*pause_s), &mut served).await;
            assert!(ended.is_err(), "closed before {text:?}");
            client.write_all(text.as_bytes()).unwrap();
        }
        // Simulated time jumps to the next timer, so short steps let the input arrive first.
        while timeout(Duration::from_millis(20), &mut served).await.is_err() {}
        let mut responses = String::new();
        client.read_to_string(&mut responses).unwrap();
        (responses, started.elapsed().as_secs())
    }

    async fn get(host: &Rc<Host>, path: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        write!(client, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
        let (stream, peer) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let slot = ConnectionSlots::new(1).acquire().await;
        let reader = tokio::task::spawn_blocking(|| std::io::read_to_string(client));
        let served = serve(Connection { stream, peer, is_inside: true, slot }, Rc::clone(host));
        let tasks = tokio::task::LocalSet::new();
        timeout(Duration::from_secs(60), tasks.run_until(served)).await.expect(path);
        reader.await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn a_server_whose_reads_are_late_stays_ready_if_it_is_overloaded() {
        let context = Arc::new(Context::new(Config::default(), Vec::new()).unwrap());
        let service = Service::new(Arc::clone(&context), InMemory::new(false));
        let shard = Shard::new(service, 0, ChangeInterest::default());
        let host = Host::new(shard, None, InMemory::new(true));
        assert!(get(&host, "/readyz").await.contains(" 503 "));
        context.metrics.refused_for_backlog(crate::runtime::clock::now() + Duration::from_secs(60));
        assert!(get(&host, "/readyz").await.contains("200 OK"));
    }

    #[tokio::test]
    async fn monitoring_responds_while_rankings_run() {
        use futures::FutureExt as _;
        let context = Arc::new(Context::new(Config::default(), Vec::new()).unwrap());
        let service = Service::new(context, InMemory::new(true));
        let mut running = Vec::new();
        let mut endless = || {
            let (end, ended) = std::sync::mpsc::channel::<String>();
            running.push(end);
            move || ended.recv().unwrap_or_default()
        };
        assert!(service.usage_rankings.fresh(endless()).now_or_never().is_none());
        for rankings in [&service.usage_rankings, &service.state_rankings] {
            assert!(rankings.shared(String::new(), endless()).now_or_never().is_none());
        }
        let shard = Shard::new(Arc::clone(&service), 0, ChangeInterest::default());
        let host = Host::new(shard, None, InMemory::new(true));
        let check = async |path: &str| {
            let response = get(&host, path).await;
            assert!(response.contains("200 OK"), "{path}: {response}");
        };
        check("/v1/state/rooms").await;
        assert!(service.state_rankings.fresh(endless()).now_or_never().is_none());
        check("/metrics").await;
    }

    #[tokio::test]
    async fn a_proved_peer_counts_toward_no_address_and_stays_during_a_drain() {
        use tokio::io::AsyncWriteExt as _;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "0123456789abcdef0123456789abcdef").unwrap();
        let mut config = Config { cluster_secret: Some(file.path().into()), ..Config::default() };
        config.tuning.address_connections = 1;
        let context = Arc::new(Context::new(config, Vec::new()).unwrap());
        context.leaving.store(true, Ordering::Relaxed);
        let service = Service::new(Arc::clone(&context), InMemory::new(true));
        let shard = Shard::new(Arc::clone(&service), 0, ChangeInterest::default());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        // Loopback is exempt, so the connection is attributed to another address.
        let peer = SocketAddr::from(([192, 0, 2, 1], 1));
        let slot = ConnectionSlots::new(1).acquire().await;
        let host = Host::new(shard, None, InMemory::new(true));
        let requests = async {
            let secret = context.cluster_secret.as_ref().unwrap();
            let mut client = secret.connect(client).await.unwrap();
            client.write_all(b"POST /peer HTTP/1.1\r\nhost: rollcall\r\n\r\n").await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            assert!(!head.contains("connection: close"), "{head}");
            assert!(service.quotas.admit_connection(peer.ip()).is_ok());
        };
        tokio::select! {
            () = serve(Connection { stream, peer, is_inside: false, slot }, Rc::clone(&host)) => panic!("closed"),
            never = host.give_turns() => match never {},
            () = requests => {}
        }
    }

    const GET: &str = "GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";

    #[tokio::test(start_paused = true)]
    async fn by_default_an_idle_connection_outlives_load_balancers_and_announces_its_end() {
        let (responses, closed_s) = converse(&[(0, GET), (30, GET), (600, GET)]).await;
        let closes: Vec<_> =
            responses.split("200 OK").skip(1).map(|it| it.contains("connection: close")).collect();
        assert_eq!((closes, closed_s), (vec![false, false, true], 630));
        assert_eq!(converse(&[(0, GET)]).await.1, 620);
    }

    #[tokio::test(start_paused = true)]
    async fn every_response_but_the_last_invites_reuse_for_a_slow_heartbeat() {
        let (responses, _) = converse(&[(0, GET), (30, GET), (49, GET)]).await;
        let responses = responses.split("200 OK").skip(1);
        let hints: Vec<_> = responses.map(|it| it.contains("keep-alive: timeout=25\r")).collect();
        assert_eq!(hints, [true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_headers_keep_the_short_timeout() {
        assert_eq!(converse(&[]).await.1, 5);
        assert_eq!(converse(&[(0, "GET /"), (4, "heal")]).await.1, 5);
        assert_eq!(converse(&[(0, GET), (30, "GET /"), (4, "heal")]).await.1, 35);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_body_is_discarded_or_the_response_announces_the_end() {
        let head = "GET /healthz HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n";
        let (responses, _) = converse(&[(0, head), (0, "{}"), (1, head)]).await;
        let closes: Vec<_> =
            responses.split("200 OK").skip(1).map(|it| it.contains("connection: close")).collect();
        assert_eq!(closes, [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_download_lasts_while_it_advances() {
        let traffic = Arc::<crate::net::stream::Traffic>::default();
        traffic.is_blocked.store(true, Ordering::Relaxed);
        let (progress, advancing) = (Progress::new(traffic, 1), download::Advancing::default());
        progress.end_request(Some(advancing.clone()));
        tokio::spawn(async move {
            for _ in 0..20 {
                sleep(Duration::from_secs(50)).await;
                advancing.0.store(true, Ordering::Relaxed);
            }
        });
        let (slot, started) = (ConnectionSlots::new(1).acquire().await, Instant::now());
        let (tuning, sends_file) = (Tuning::default(), Cell::new(false));
        drive(&mut pending(), |_| {}, || false, &progress, &tuning, (&slot, started), &sends_file)
            .await;
        assert_eq!(started.elapsed().as_secs(), 1080);
    }

    /// A gateway whose snapshot has 20 parts, one every 10 s.
    struct SlowGateway;

    impl PeerEndpoint for SlowGateway {
        fn link_server(&self, _: Request<Body>, _: Remote) -> LocalBoxFuture<'_, Reply> {
            let parts = futures::stream::iter(0..20).then(async |_| {
                sleep(Duration::from_secs(10)).await;
                Ok::<_, Infallible>("part")
            });
            Box::pin(async { Reply::new(Body::from_stream(parts)) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_for_another_gateway_lasts_while_it_advances() {
        let mut config = Config::default();
        config.tuning.http_idle = Duration::from_secs(20);
        let script = [(0, "GET /peer HTTP/1.1\r\nhost: rollcall\r\n\r\n")];
        let (response, _) = converse_with(config, Arc::new(SlowGateway), &script).await;
        assert_eq!(response.matches("part").count(), 20, "{response}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_download_is_cut_and_sooner_if_its_slot_is_needed() {
        assert_eq!(time_until_cut(false).await.as_secs(), 20);
        assert_eq!(time_until_cut(true).await.as_secs(), 5);
    }
}
