//! The server's threads, and which tasks run on each.
//!
//! One event loop runs everything on a write's critical path: the node that owns the state, the
//! peer connections and the first shard. No handover between them has to wake a thread. Further
//! shards have their own threads, which also do the slow TLS and HTTP handshakes.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

use crate::archive::driver;
use crate::backend::{
    self, Batch, ChangeInterest, Channels, Delivery, HAND_OVER_TIMEOUT, Source, StopResult, ToShard,
};
use crate::limits::{connections, handshakes};
use crate::net::PeerEndpoint;
use crate::platform::set_thread_nice;
use crate::service::shard::Shard;
use crate::service::{Service, member_lists};
use crate::transport::http::{self, Host};
use crate::transport::placement::{FirstShard, NewConnection};
use crate::webhooks;

/// The server's running threads, each as a channel that closes when the thread exits.
#[derive(Default)]
pub(super) struct Threads(FuturesUnordered<oneshot::Receiver<()>>);

impl Threads {
    /// Waits for the next thread to exit. Returns `None` if all have exited.
    pub(super) async fn next(&mut self) -> Option<()> {
        self.0.next().await.map(|_| ())
    }

    /// Starts the shards, the webhook sender, the threads of the archive and the outbox, and the
    /// backend.
    pub(super) fn start(
        &mut self,
        service: &Arc<Service>,
        source: Box<dyn Source>,
        stopped: &watch::Receiver<bool>,
    ) -> io::Result<Started> {
        let (to_backend, requests) = mpsc::channel(backend::BATCHES);
        // Each shard (a thread that serves clients) drops its clone of `clients_open` once its
        // clients have been notified of the shutdown. The channel thus closes when all shards have
        // done so.
        let (clients_open, clients) = mpsc::channel(1);
        let (running, shards_exited) = mpsc::channel(1);
        let count = service.context.config.tuning.threads;
        let (mut shards, mut incoming, mut channels) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..count {
            let (deliveries, delivered) = mpsc::channel(backend::DELIVERIES);
            let (to_arrive, arrived) = mpsc::channel(connections::MAX_HTTP_CONNECTIONS);
            let (to_backend, stopped, clients_open) =
                (to_backend.clone(), stopped.clone(), clients_open.clone());
            let interest = ChangeInterest::default();
            shards.push(ToShard { deliveries, interest: interest.clone() });
            incoming.push(to_arrive);
            let peers = source.peer_endpoint();
            channels.push(ShardChannels {
                peers,
                to_backend,
                delivered,
                interest,
                arrived,
                stopped,
                clients_open,
            });
        }
        let first = (count > 1).then(|| FirstShard::new(incoming.remove(0), count));
        let mut shard_threads = channels.into_iter().enumerate().map(|(number, channels)| {
            let (service, first) = (Arc::clone(service), first.clone());
            let running = running.clone();
            (number, move || run_shard(service, number, first, channels, running))
        });
        let (_, first_shard) = shard_threads.next().expect("there is a shard");
        for (number, run) in shard_threads {
            self.spawn(format!("shard-{number}"), run)?;
        }
        drop(running);
        let hold = BackendHold { to_backend, clients_open, shards_exited };
        self.start_archive(Arc::clone(service), stopped.clone(), hold)?;
        self.start_outbox(Arc::clone(service), stopped.clone())?;
        let (webhooks, backend) =
            (Arc::clone(&service.context.webhooks), Arc::clone(&service.backend));
        let mut stopped = stopped.clone();
        self.spawn("webhooks".into(), move || async move {
            tokio::select! {
                _ = stopped.changed() => {}
                never = webhooks::run(webhooks, backend) => match never {},
            }
        })?;
        let (report_stop, stop_result) = oneshot::channel();
        let run = source.start(Channels { requests, shards, clients, stopped: report_stop })?;
        let is_gateway = service.context.config.log.is_some();
        self.spawn("node".into(), move || {
            if !is_gateway {
                set_thread_nice(NICE);
            }
            let source = run();
            async move {
                // Group this thread's client connections into one task. That task regularly yields,
                // so the replica and the peer connections get their turn.
                let clients =
                    spawn_local(async move { LocalSet::new().run_until(first_shard()).await });
                source.await;
                clients.await.expect("the first shard has not failed");
            }
        })?;
        Ok(Started { incoming, stop_result })
    }

    /// Starts the archive's thread. The archiver encodes objects and scans all archived rooms,
    /// which must not delay clients or webhooks.
    fn start_archive(
        &mut self,
        service: Arc<Service>,
        stopped: watch::Receiver<bool>,
        hold: BackendHold,
    ) -> io::Result<()> {
        self.spawn("archive".into(), move || async move {
            tokio::select! {
                () = hold.until_backed_up(&service, stopped) => {}
                never = driver::run(&service.archive, &*service.backend, &service.context) => match never {},
            }
        })
    }

    fn start_outbox(
        &mut self,
        service: Arc<Service>,
        mut stopped: watch::Receiver<bool>,
    ) -> io::Result<()> {
        if service.context.outbox.is_none() {
            return Ok(());
        }

        self.spawn("outbox".into(), move || async move {
            let outbox = service.context.outbox.as_ref().expect("it was checked above");
            tokio::select! {
                _ = stopped.changed() => {}
                never = outbox.run(&*service) => match never {},
            }
        })
    }

    /// Creates and runs a future on a new thread. Tasks that it spawns stay on that thread.
    fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        name: String,
        run: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<()> {
        let (ended, end) = oneshot::channel::<()>();
        let (built, is_built) = std::sync::mpsc::channel();
        thread::Builder::new().name(name).spawn(move || {
            // Keep the channel's sender on this thread. Dropping it signals the thread's exit, even
            // after a panic.
            let _ended = ended;
            let runtime = match runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(built.send(Err(error))),
            };
            // Sending cannot fail, because the spawning thread waits for this message.
            let _ = built.send(Ok(()));
            runtime.block_on(async {
                spawn_local(run()).await.expect("the thread's main task does not panic")
            });
            // Do not wait for a pending DNS lookup.
            runtime.shutdown_background();
        })?;
        is_built.recv().expect("the thread reports whether its runtime was built")?;
        self.0.push(end);
        Ok(())
    }
}

/// Builds the event loop for the current thread.
fn runtime() -> io::Result<LocalRuntime> {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().event_interval(EVENT_INTERVAL);
    // Blocking helper threads must not inherit this thread's raised priority.
    builder.on_thread_start(|| set_thread_nice(0));
    builder.build_local(LocalOptions::default())
}

/// The channels to the started threads.
pub(super) struct Started {
    /// The channels that pass new connections to the shards, round robin.
    pub(super) incoming: Vec<mpsc::Sender<NewConnection>>,
    /// Reports why the backend has stopped.
    pub(super) stop_result: oneshot::Receiver<StopResult>,
}

/// Keeps the backend (which runs the replicated state) alive after the shards (which serve clients)
/// have exited, until the final backup is stored.
///
/// The backend stops only when all senders of its channels are dropped, so this holds the same
/// senders as a shard does.
struct BackendHold {
    to_backend: mpsc::Sender<Batch>,
    clients_open: mpsc::Sender<Infallible>,
    shards_exited: mpsc::Receiver<Infallible>,
}

impl BackendHold {
    /// Waits until the server begins to shut down. If a final backup is planned, this then takes it
    /// once the shards have exited, and only afterwards lets the backend stop.
    async fn until_backed_up(mut self, service: &Service, mut stopped: watch::Receiver<bool>) {
        let _ = stopped.changed().await;
        if !service.archive.final_backup.is_planned() {
            return;
        }

        // Once the shards have exited, no write can be acknowledged, so the backup includes every
        // acknowledged one.
        self.shards_exited.recv().await;
        service.archive.take_final_backup(&*service.backend, &service.context).await;

        // Dropping `clients_open` starts the orderly shutdown of the backend (the replicated
        // state). The sender `to_backend` is dropped only afterwards, because the backend exits at
        // once when its input channel has no sender left.
        drop(self.clients_open);
        let _ = timeout(HAND_OVER_TIMEOUT, service.backend.calls().closed()).await;
        drop(self.to_backend);
    }
}

/// A shard's channels: to and from the backend, for new connections, and for shutdown.
struct ShardChannels {
    peers: Arc<dyn PeerEndpoint>,
    to_backend: mpsc::Sender<Batch>,
    delivered: mpsc::Receiver<Delivery>,
    interest: ChangeInterest,
    arrived: mpsc::Receiver<NewConnection>,
    stopped: watch::Receiver<bool>,
    /// Dropped once the shard's clients have been notified of the shutdown.
    clients_open: mpsc::Sender<Infallible>,
}

async fn run_shard(
    service: Arc<Service>,
    number: usize,
    first: Option<FirstShard>,
    channels: ShardChannels,
    running: mpsc::Sender<Infallible>,
) {
    // Client connections must be spawned on this `LocalSet`, so that the runtime schedules them as
    // one task. That task yields after polling a few connections, which lets replication work on
    // the same thread run.
    let links = LocalSet::new();
    links.run_until(serve_shard(&links, service, number, first, channels)).await;

    // Dropping the `LocalSet` ends the tasks that could still answer a client. Only then does
    // dropping `running` report that this shard has exited.
    drop(links);
    drop(running);
}

async fn serve_shard(
    links: &LocalSet,
    service: Arc<Service>,
    number: usize,
    first: Option<FirstShard>,
    channels: ShardChannels,
) {
    let ShardChannels {
        peers,
        to_backend,
        delivered,
        interest,
        mut arrived,
        mut stopped,
        clients_open,
    } = channels;
    let shard = Shard::new(service, number, interest);
    let (sending, inbox) = (Rc::clone(&shard), Rc::clone(&shard));
    let mut batcher = links.spawn_local(async move { sending.batcher.run(to_backend).await });
    let mut inbox = links.spawn_local(async move { inbox.run_inbox(delivered).await });
    let unordered = Rc::clone(&shard);
    links.spawn_local(async move { unordered.run_unordered().await });
    let hub = Rc::clone(&shard.hub);
    links.spawn_local(async move { hub.run_turns().await });
    links.spawn_local(shard.service.shards.attach(Rc::clone(&shard)));
    links.spawn_local(drain_on_request(Rc::clone(&shard)));
    links.spawn_local(push_member_changes(Rc::clone(&shard)));
    if number == 0 {
        links.spawn_local(run_upkeep(Arc::clone(&shard.service)));
    }
    let host = Host::new(Rc::clone(&shard), first, peers);
    // `give_turns` lets waiting handshakes start. It is polled directly in the loop below. If it
    // were spawned on `links`, the task set of this shard's connections, it would wait behind all
    // busy connections before each handshake.
    let mut turns = Box::pin(host.give_turns());
    let mut arrivals = Box::pin(receive_connections(&mut arrived, links, &host));
    let mut access = shard.context().access_changes();
    loop {
        tokio::select! {
            biased;
            _ = stopped.changed() => break,
            Ok(()) = access.changed() => shard.apply_reload(),
            // The server cannot run without the tasks that carry messages to and from the backend.
            _ = &mut batcher => panic!("the task that sends to the backend has exited"),
            _ = &mut inbox => panic!("the task that receives from the backend has exited"),
            () = &mut arrivals => break,
            never = &mut turns => match never {},
        }
    }
    drop((arrivals, turns));
    arrived.close();
    while let Some(arrival) = arrived.recv().await {
        // Serve WebSockets that were upgraded just as shutdown began, so that their clients are
        // told to move to another server.
        if let NewConnection::Link(link) = arrival {
            links.spawn_local(link.serve(Rc::clone(&shard)));
        }
    }
    // Keep starting the handshakes that are still queued. The stopping server then refuses them, so
    // their clients move to another server at once.
    let last = Rc::clone(&host);
    links.spawn_local(async move { last.give_turns().await });
    shard.hub.report_progress(&shard.links);
    shard.links.drain();
    // Give in-flight requests a short time to complete before leadership is transferred.
    let _ = timeout(IN_FLIGHT_TIMEOUT, shard.links.all_removed()).await;
    drop(clients_open);
    let backend_stays = shard.service.archive.final_backup.is_planned();
    let closed = async {
        shard.links.sockets_closed().await;
        if backend_stays {
            shard.links.all_removed().await;
        }
    };
    if timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::debug!("shutdown timed out; dropping the remaining connections");
    }
    if !backend_stays {
        // Keep receiving updates from the backend until it reports that it has transferred
        // leadership and stopped.
        let _ = timeout(HAND_OVER_TIMEOUT, shard.stopped()).await;
    }
    batcher.abort();
    inbox.abort();
}

/// Starts a task for each connection that is handed to this shard.
async fn receive_connections(
    arrived: &mut mpsc::Receiver<NewConnection>,
    links: &LocalSet,
    host: &Rc<Host>,
) {
    let mut batch = Vec::new();
    while arrived.recv_many(&mut batch, ARRIVALS_PER_ROUND).await > 0 {
        host.handshakes.handle_arrivals(batch.len());
        for arrival in batch.drain(..) {
            match arrival {
                NewConnection::Connection(connection) => {
                    spawn_local(http::serve(connection, Rc::clone(host)))
                }
                NewConnection::Link(link) => links.spawn_local(link.serve(Rc::clone(&host.shard))),
                NewConnection::Publisher(connection, place) => {
                    spawn_local(http::resume(connection, place, Rc::clone(host)))
                }
            };
        }
        // Let existing connections run before accepting more.
        tokio::task::yield_now().await;
    }
}

/// The background tasks that run on only one of a server's shards.
async fn run_upkeep(service: Arc<Service>) {
    tokio::join!(service.reserve_for_apps(), service.tend_memory());
}

async fn push_member_changes(shard: Rc<Shard>) {
    member_lists::push_changes(&shard.service, &shard.links).await;
}

async fn drain_on_request(shard: Rc<Shard>) {
    shard.context().drain_begins().await;
    shard.hub.report_progress(&shard.links);
    shard.links.drain_gradually().await;
}

/// The nice value (scheduling priority) of the thread that runs replication. At 0, ten competing
/// processes per CPU delayed the thread by up to 270 ms. At -10 it makes other threads wait longer,
/// because it also serves clients.
///
/// A gateway keeps the normal priority, because a delay cannot cost it an election. On a busy host,
/// a raised priority would make it write many small batches, whose fixed cost would leave no time
/// for handshakes.
const NICE: i32 = -5;
/// How many tasks a thread runs before it polls for I/O again. On the main event loop, all client
/// connections together count as one task. That task polls about sixty connections each time it
/// runs.
const EVENT_INTERVAL: u32 = 8;
/// How many new connections a shard receives before it lets other tasks run. It must receive them
/// faster than it completes handshakes. Otherwise a peer's connection would wait in the channel
/// behind clients, before it can be recognized as a peer's.
const ARRIVALS_PER_ROUND: usize = 32;
const _: () = assert!(ARRIVALS_PER_ROUND > handshakes::MAX_TURNS);
/// How long in-flight requests may take once shutdown has begun.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long connections may take to close at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    /// Yields to other tasks and asks to be polled again at once.
    async fn yield_once() {
        let mut is_next = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut is_next, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    #[test]
    fn busy_connections_do_not_starve_the_node() {
        let turns = Rc::new(Cell::new(0));
        runtime().unwrap().block_on(async {
            let of_links = Rc::clone(&turns);
            let clients = spawn_local(async move {
                let links = LocalSet::new();
                for _ in 0..2_000 {
                    let turns = Rc::clone(&of_links);
                    links.spawn_local(async move {
                        loop {
                            turns.set(turns.get() + 1);
                            yield_once().await;
                        }
                    });
                }
                links.run_until(std::future::pending::<()>()).await;
            });
            let of_cluster = spawn_local(async move {
                for _ in 0..100 {
                    let before = turns.get();
                    yield_once().await;
                    assert!(turns.get() - before <= 200, "{} turns", turns.get() - before);
                }
                assert!(turns.get() > 2_000, "the connection tasks were starved");
            });
            of_cluster.await.unwrap();
            clients.abort();
        });
    }
}
