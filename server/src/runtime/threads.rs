//! The threads of a server, and what runs on which.
//!
//! One event loop has all that decides how long a write takes: the node that owns the state, the links to the
//! other servers, and the first shard of clients; no hand-over between them wakes a thread. Further shards have
//! threads of their own, for further processors. What takes long before somebody is a client, TLS and HTTP, is
//! done by those.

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

use crate::backend::{self, Batch, Delivery, Ends, Follows, HAND_OVER, Over, Source, ToShard};
use crate::limits::connections;
use crate::net::PeerEndpoint;
use crate::platform::set_thread_nice;
use crate::service::Service;
use crate::service::shard::Shard;
use crate::transport::http::{self, Host};
use crate::transport::placement::{FirstShard, Newcomer};
use crate::webhooks;

/// The ends of the threads.
#[derive(Default)]
pub(crate) struct Threads(FuturesUnordered<oneshot::Receiver<()>>);

impl Threads {
    /// Waits for the end of another one; none if all have ended.
    pub(crate) async fn next(&mut self) -> Option<()> {
        self.0.next().await.map(|_| ())
    }

    /// Starts the shards and what they serve clients from.
    pub(crate) fn start(
        &mut self,
        service: &Arc<Service>,
        source: Box<dyn Source>,
        stopped: &watch::Receiver<bool>,
    ) -> io::Result<Started> {
        let (to_backend, requests) = mpsc::channel(backend::BATCHES);
        // Dropped by each shard when its clients have been told that this server ends.
        let (told, clients) = mpsc::channel(1);
        let count = service.context.config.tuning.threads;
        let (mut shards, mut newcomers, mut ways) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..count {
            let (deliveries, delivered) = mpsc::channel(backend::DELIVERIES);
            let (to_arrive, arrived) = mpsc::channel(connections::OTHERS);
            let (to_backend, stopped, told) = (to_backend.clone(), stopped.clone(), told.clone());
            let follows = Follows::default();
            shards.push(ToShard { deliveries, follows: follows.clone() });
            newcomers.push(to_arrive);
            let peers = source.peer_endpoint();
            ways.push(Ways { peers, to_backend, delivered, follows, arrived, stopped, told });
        }
        drop((to_backend, told));
        let first = (count > 1).then(|| FirstShard::new(newcomers.remove(0), count));
        let mut shard_threads = ways.into_iter().enumerate().map(|(number, ways)| {
            let (service, first) = (Arc::clone(service), first.clone());
            (number, move || run_shard(service, number, first, ways))
        });
        let (_, beside_the_node) = shard_threads.next().expect("there is a shard");
        for (number, run) in shard_threads {
            self.spawn(format!("shard-{number}"), run)?;
        }
        let (webhooks, backend) =
            (Arc::clone(&service.context.webhooks), Arc::clone(&service.backend));
        let mut stopped = stopped.clone();
        self.spawn("webhooks".into(), move || async move {
            tokio::select! {
                _ = stopped.changed() => {}
                never = webhooks::run(webhooks, backend) => match never {},
            }
        })?;
        let (over, is_over) = oneshot::channel();
        let run = source.start(Ends { requests, shards, clients, over })?;
        self.spawn("node".into(), move || {
            set_thread_nice(NICE);
            let source = run();
            async move {
                // For the loop all of them are one task, which gives way to the cluster's own after some of theirs.
                let clients =
                    spawn_local(async move { LocalSet::new().run_until(beside_the_node()).await });
                source.await;
                clients.await.expect("the first shard has not failed");
            }
        })?;
        Ok(Started { newcomers, over: is_over })
    }

    /// Runs a future on a thread of its own; it is made there, and what it spawns stays there.
    fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        name: String,
        run: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<()> {
        let (ended, end) = oneshot::channel::<()>();
        let (built, is_built) = std::sync::mpsc::channel();
        thread::Builder::new().name(name).spawn(move || {
            // Dropped at the end of the thread, by a panic too.
            let _ended = ended;
            let runtime = match runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(built.send(Err(error))),
            };
            // Whoever started this thread waits for it.
            let _ = built.send(Ok(()));
            runtime.block_on(async { spawn_local(run()).await.expect("it has not failed") });
            // Not to wait for the name of a server that is being looked up.
            runtime.shutdown_background();
        })?;
        is_built.recv().expect("the thread says whether it has a runtime")?;
        self.0.push(end);
        Ok(())
    }
}

/// The event loop of this thread.
fn runtime() -> io::Result<LocalRuntime> {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().event_interval(TASKS_AT_ONCE);
    // Those that help this thread are as nice as others.
    builder.on_thread_start(|| set_thread_nice(0));
    builder.build_local(LocalOptions::default())
}

/// What runs, and how to reach it.
pub(crate) struct Started {
    /// Connections go here, to each of these shards in turn.
    pub(crate) newcomers: Vec<mpsc::Sender<Newcomer>>,
    /// Says why the server takes no part in its cluster any more.
    pub(crate) over: oneshot::Receiver<Over>,
}

/// How a shard reaches the backend, and hears from it, of newcomers and of the end.
struct Ways {
    peers: Arc<dyn PeerEndpoint>,
    to_backend: mpsc::Sender<Batch>,
    delivered: mpsc::Receiver<Delivery>,
    follows: Follows,
    arrived: mpsc::Receiver<Newcomer>,
    stopped: watch::Receiver<bool>,
    /// Dropped when the clients have been told that the server ends.
    told: mpsc::Sender<Infallible>,
}

async fn run_shard(service: Arc<Service>, number: usize, first: Option<FirstShard>, ways: Ways) {
    // For its thread all links are one task, which gives way to others, such as the cluster's, after some of
    // theirs had a turn. They must be spawned through this set for that.
    let links = LocalSet::new();
    links.run_until(serve_shard(&links, service, number, first, ways)).await;
}

async fn serve_shard(
    links: &LocalSet,
    service: Arc<Service>,
    number: usize,
    first: Option<FirstShard>,
    ways: Ways,
) {
    let Ways { peers, to_backend, delivered, follows, mut arrived, mut stopped, told } = ways;
    let shard = Shard::new(service, number, follows);
    let (outbox, inbox) = (Rc::clone(&shard), Rc::clone(&shard));
    let mut outbox = links.spawn_local(async move { outbox.outbox.run(to_backend).await });
    let mut inbox = links.spawn_local(async move { inbox.run_inbox(delivered).await });
    let emptied = Rc::clone(&shard);
    links.spawn_local(async move { emptied.links.empty().await });
    let members = Rc::clone(&shard);
    links.spawn_local(async move { members.links.tell_members().await });
    if number == 0 {
        let service = Arc::clone(&shard.service);
        links.spawn_local(async move { service.reserve_for_apps().await });
    }
    let host = Rc::new(Host { shard: Rc::clone(&shard), first, peers });
    let mut access = shard.context().access_changes();
    loop {
        tokio::select! {
            biased;
            _ = stopped.changed() => break,
            Ok(()) = access.changed() => shard.apply_reload(),
            // The server must not go on without one of these.
            _ = &mut outbox => panic!("nothing goes to the node any more"),
            _ = &mut inbox => panic!("nothing comes from the node any more"),
            next = arrived.recv() => {
                match next {
                    Some(Newcomer::Connection(connection)) => {
                        spawn_local(http::serve(connection, Rc::clone(&host)));
                    }
                    Some(Newcomer::Link(link)) => {
                        links.spawn_local(link.serve(Rc::clone(&shard)));
                    }
                    None => break,
                }
                // Whoever is here already has a turn before the next one comes in.
                tokio::task::yield_now().await;
            }
        }
    }
    arrived.close();
    while let Some(newcomer) = arrived.recv().await {
        // Who has become a link meanwhile is told to move.
        if let Newcomer::Link(link) = newcomer {
            links.spawn_local(link.serve(Rc::clone(&shard)));
        }
    }
    shard.links.drain();
    // What was asked before is answered before this server hands over, unless that takes long.
    let _ = timeout(LAST_ANSWERS, shard.links.emptied()).await;
    drop(told);
    if timeout(DRAIN, shard.links.drained()).await.is_err() {
        tracing::debug!("shutdown timed out; dropping the remaining connections");
    }
    // The node says when it has handed over; without it nobody is told anything more.
    let _ = timeout(HAND_OVER, shard.stopped()).await;
    outbox.abort();
    inbox.abort();
}

/// How nice the thread is that keeps the cluster together. With 0, ten programs of others for each processor kept it
/// waiting for up to 270 ms. It serves clients too: with -10 those beside it wait longer.
const NICE: i32 = -5;
/// How many tasks of a thread run before it looks again what has come. One of them is all clients of the first
/// shard, of which some sixty have a turn then.
const TASKS_AT_ONCE: u32 = 8;
/// How long requests may take that were there when the shutdown began.
const LAST_ANSWERS: Duration = Duration::from_millis(100);
/// How long links may take to end at a shutdown.
const DRAIN: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    /// Lets others have their turn, and wants the next one at once.
    async fn give_way() {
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
    fn however_many_links_are_busy_the_cluster_has_its_turn_after_a_few() {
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
                            give_way().await;
                        }
                    });
                }
                links.run_until(std::future::pending::<()>()).await;
            });
            let of_cluster = spawn_local(async move {
                for _ in 0..100 {
                    let before = turns.get();
                    give_way().await;
                    assert!(turns.get() - before <= 200, "{} turns", turns.get() - before);
                }
                assert!(turns.get() > 2_000, "links had no turn");
            });
            of_cluster.await.unwrap();
            clients.abort();
        });
    }
}
