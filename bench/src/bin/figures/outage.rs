//! Measures how long clients go unserved when one of three in-memory servers is killed, paused or shut down.

use std::{cell::OnceCell, time::Duration};

use futures::future::{join_all, select_all};
use rollcall_tests::{
    cluster::Cluster,
    etcd::Etcd,
    process::is_alive,
    server::{Keeps, send_signal},
};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::client::{Client, first_answer};

/// A failure scenario and the writers that run during it. Each surviving server also has one reading client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    /// The signal to send to the server in the role `to`.
    pub(crate) signal: Signal,
    pub(crate) to: Role,
    /// The number of writing clients. Each is connected to all servers.
    pub(crate) writers: usize,
    /// The server that the writers use first.
    pub(crate) at: Role,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    Leader,
    /// Alternates between the two followers, so that it is the next leader in half of the runs.
    Follower,
}

/// When the signal was sent, and when the process had exited or stopped.
#[derive(Clone, Copy, Debug)]
struct Hurt {
    began: Instant,
    done: Instant,
}

/// The send and response times of one client's consecutive requests.
#[derive(Debug)]
struct Course {
    answers: Vec<(Instant, Instant)>,
    hurt: Hurt,
}

/// Runs one outage. Returns, in milliseconds: the time from the signal to the next write's response and the longest
/// gap between writes (both only if there are writers), then the time to the next read's response and the longest
/// read latency.
pub(crate) async fn measure(run: usize, outage: Outage) -> Vec<f64> {
    let mut cluster = Cluster::direct(3, Keeps::Memory).await;
    let leader = cluster.leader().await;
    let server = |role| match role {
        Role::Leader => leader,
        Role::Follower => cluster.others(leader)[run % 2],
    };
    let (victim, first) = (server(outage.to), server(outage.at));
    let mut places = cluster.places();
    places.sort_by_key(|place| place.id != first);
    let mut readers = Vec::new();
    for id in cluster.others(victim) {
        readers.push(Client::open(&[cluster.place(id)]).await);
    }
    let mut writers = Vec::new();
    for _ in 0..outage.writers {
        writers.push(Client::open(&places).await);
    }

    let hurt = OnceCell::new();
    let (number, lookup) = (&json!({}), &json!({ "usernames": ["nobody"] }));
    let writes = writers.iter_mut().map(|client| {
        let ask = async move || client.ask("GetSequenceNumber", number).await;
        served(&hurt, Duration::ZERO, ask)
    });
    let reads = readers.iter_mut().map(|client| {
        served(&hurt, READ_PAUSE, async move || client.ask("GetUserAddress", lookup).await)
    });
    let (written, read, ()) = tokio::join!(
        join_all(writes),
        join_all(reads),
        send(outage.signal, victim, &mut cluster, run, &hurt)
    );
    let slowest =
        |courses: &[Course], time: fn(&Course) -> Duration| courses.iter().map(time).max().map(ms);
    let numbers = [
        slowest(&written, Course::next),
        slowest(&written, Course::longest_gap),
        slowest(&read, Course::next),
        slowest(&read, Course::longest_wait),
    ];
    numbers.into_iter().flatten().collect()
}

/// Kills or pauses the etcd leader behind three gateways. Returns the time to the next write's response and the
/// longest read latency, in milliseconds.
pub(crate) async fn of_etcd(signal: Signal) -> Vec<f64> {
    let mut etcd = Etcd::start(3).await;
    let cluster = Cluster::of_gateways(&vec![etcd.address("it"); 3], Keeps::Memory).await;
    let leader = etcd.leader().await;
    let mut writer = Client::open(&cluster.places()).await;
    let mut reader = Client::open(&cluster.places()).await;
    let (number, lookup) = (&json!({}), &json!({ "usernames": ["nobody"] }));
    let hurt = OnceCell::new();
    let (written, read, ()) = tokio::join!(
        served(&hurt, Duration::ZERO, async || writer.ask("GetSequenceNumber", number).await),
        served(&hurt, READ_PAUSE, async || reader.ask("GetUserAddress", lookup).await),
        async {
            sleep(CALM).await;
            let began = Instant::now();
            match signal {
                Signal::STOP => etcd.pause(leader),
                _ => etcd.kill(leader),
            }
            hurt.set(Hurt { began, done: Instant::now() }).expect("it happens once");
        }
    );
    vec![ms(written.next()), ms(read.longest_wait())]
}

/// The time from launching a new three-server cluster to its first acknowledged write, in milliseconds.
pub(crate) async fn from_nothing() -> Vec<f64> {
    let begun = Instant::now();
    let cluster = Cluster::begin_direct(3, &Keeps::Memory);
    let number = json!({});
    let writes = cluster.places().into_iter();
    select_all(writes.map(|place| Box::pin(first_answer(place, "GetSequenceNumber", &number))))
        .await;
    vec![ms(begun.elapsed())]
}

/// Sends the signal after a warm-up, at a different phase of the heartbeat interval in each run.
async fn send(signal: Signal, id: u64, cluster: &mut Cluster, run: usize, hurt: &OnceCell<Hurt>) {
    sleep(CALM + HEARTBEAT.mul_f64((run as f64 * GOLDEN_RATIO).fract())).await;
    let began = Instant::now();
    if signal == Signal::STOP {
        cluster.stop(id).await;
    } else {
        let pid = cluster.server(id).pid();
        send_signal(pid, signal);
        while is_alive(pid) {
            sleep(Duration::from_millis(1)).await;
        }
    }
    hurt.set(Hurt { began, done: Instant::now() }).expect("it happens once");
}

/// Sends requests one at a time until the client has been served for a while after the failure.
async fn served(hurt: &OnceCell<Hurt>, pause: Duration, mut ask: impl AsyncFnMut()) -> Course {
    let mut answers = Vec::new();
    loop {
        let sent = Instant::now();
        ask().await;
        let answered = Instant::now();
        answers.push((sent, answered));
        if let Some(&hurt) = hurt.get()
            && sent >= hurt.done
            && answered >= hurt.began + AFTERWARDS
        {
            return Course { answers, hurt };
        }
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

impl Course {
    /// The time from the signal to the response to the first request sent after the signal took effect.
    fn next(&self) -> Duration {
        let next = self.answers.iter().find(|(sent, _)| *sent >= self.hurt.done);
        next.expect("clients go on until there is one").1 - self.hurt.began
    }

    /// The longest latency among requests that were in flight at the signal or sent after it.
    fn longest_wait(&self) -> Duration {
        let late = self.answers.iter().filter(|(_, answered)| *answered > self.hurt.began);
        late.map(|(sent, answered)| *answered - *sent).max().unwrap_or_default()
    }

    /// The longest gap between consecutive responses, from the signal until the failed server's leases have
    /// expired. Later gaps are noise from the machine.
    fn longest_gap(&self) -> Duration {
        let over = self.hurt.done + LEASES;
        let ends = self.answers.windows(2).map(|pair| (pair[0].1, pair[1].1));
        let during = ends.filter(|(one, next)| *next > self.hurt.began && *one < over);
        during.map(|(one, next)| next - one).max().unwrap_or_default()
    }
}

pub(crate) fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// The warm-up before the failure, long enough for leases to be granted.
const CALM: Duration = Duration::from_millis(400);
/// How long clients keep running after the signal.
const AFTERWARDS: Duration = Duration::from_millis(800);
/// An upper bound on the time until a failed server's leases have expired.
const LEASES: Duration = Duration::from_millis(200);
/// The pause between reads. Without it, two readers would saturate a small machine.
const READ_PAUSE: Duration = Duration::from_millis(1);
/// The servers' heartbeat interval.
const HEARTBEAT: Duration = Duration::from_millis(25);
/// The fractional parts of multiples of the golden ratio spread evenly over the unit interval.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;
