//! The cost of HTTP publishing, event streams and pages, on three servers on disk.

use std::time::{Duration, Instant};

use futures::{SinkExt as _, StreamExt as _, future::join_all};
use rollcall_tests::{
    api::{Events, JSON},
    cluster::Cluster,
    http::Connection,
    server::{Server, StorageMode},
    wire::{Client, revision},
};
use serde_json::{Value, json};
use tokio::{net::TcpStream, task::JoinSet};
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{Message, protocol::WebSocketConfig},
};

const PUBLISHERS: u64 = 12;
const BATCH: u32 = 64;
const SUBSCRIBERS: u32 = 300;
/// The length of one turn. The transports alternate, so that drift affects both.
const TURN: Duration = Duration::from_secs(2);
const TURNS: u32 = 3;

pub(crate) async fn publish() -> Vec<f64> {
    let cluster = Cluster::direct(3, StorageMode::OnDisk).await;
    let over_websocket = async |n: u64| {
        let mut socket = Socket::open(cluster.server(n % 3 + 1)).await;
        let payload = message(&format!("room-{n}")).to_string();
        repeat(async || socket.call("Publish", &payload, BATCH, "\"Published\"").await).await
    };
    let over_http = async |n: u64| {
        let mut connection = Connection::open(cluster.server(n % 3 + 1)).await;
        let body =
            json!({ "messages": vec![message(&format!("room-{n}")); BATCH as usize] }).to_string();
        repeat(async || post(&mut connection, &body).await).await
    };
    let rate = |batches: Vec<f64>| {
        batches.iter().sum::<f64>() * f64::from(BATCH) / (TURN * TURNS).as_secs_f64()
    };
    let (mut websocket, mut http) = (0.0, 0.0);
    for _ in 0..TURNS {
        websocket += rate(join_all((0..PUBLISHERS).map(&over_websocket)).await);
        http += rate(join_all((0..PUBLISHERS).map(&over_http)).await);
    }
    vec![websocket, http, http / websocket]
}

pub(crate) async fn events() -> Vec<f64> {
    let cluster = Cluster::direct(3, StorageMode::OnDisk).await;
    let servers = || (0..u64::from(SUBSCRIBERS)).map(|n| cluster.server(n % 3 + 1));
    let mut streams = join_all(servers().map(async |server| {
        let mut events = Events::open(server, "room=b", "").await;
        events.expect("Subscribed").await;
        events.0
    }))
    .await;
    // Open the WebSockets last, because they answer pings only while they are read.
    let mut sockets = join_all(servers().map(async |server| {
        let mut socket = Socket::open(server).await;
        socket.call("Subscribe", r#"{"room":"a","messages":0}"#, 1, "\"Subscribed\"").await;
        socket
    }))
    .await;
    let mut publisher = Connection::open(cluster.server(1)).await;
    let (mut websocket, mut sse) = (0.0, 0.0);
    for _ in 0..TURNS {
        websocket += cpu_us(&cluster, async || {
            post(&mut publisher, &message("a").to_string()).await;
            for socket in &mut sockets {
                socket.expect("\"Message\"").await;
            }
        })
        .await;
        sse += cpu_us(&cluster, async || {
            post(&mut publisher, &message("b").to_string()).await;
            for stream in &mut streams {
                while !stream.chunk().await.starts_with("event: Message") {}
            }
        })
        .await;
    }
    let deliveries = f64::from(TURNS * SUBSCRIBERS);
    vec![websocket / deliveries, sse / deliveries, sse / websocket]
}

pub(crate) async fn pages() -> Vec<f64> {
    let (large, small) = (filled(2000).await, filled(200).await);
    let cost = async |(cluster, _, requests): &Filled, index: usize| {
        let mut connection = Connection::open(cluster.server(cluster.leader().await)).await;
        cpu_us(cluster, async || {
            assert_eq!(connection.send(&requests[index], "", "").await.expect(200)["more"], true);
        })
        .await
    };
    let mut ratios = Vec::new();
    for index in 0..2 {
        // Measure both clusters at once, so that other load on the machine affects them alike.
        let (large, small) = tokio::join!(cost(&large, index), cost(&small, index));
        ratios.push(large / small);
    }
    ratios
}

/// A cluster, the task that keeps its members online, and requests for its middle pages.
type Filled = (Cluster, JoinSet<()>, [String; 2]);

async fn filled(size: usize) -> Filled {
    let cluster = Cluster::direct(3, StorageMode::OnDisk).await;
    let server = cluster.server(cluster.leader().await);
    let (mut client, mut revisions) = (Client::new(server).await, Vec::new());
    for first in (0..size).step_by(25) {
        let mut ids = Vec::new();
        for n in first..first + 25 {
            client.submit("ConnectUser", json!({ "username": format!("room-{n:04}/ann") })).await;
            ids.push(client.submit("Publish", json!({ "room": "a", "data": 1 })).await);
        }
        for id in ids {
            client.reply(id - 1).await;
            revisions.push(revision(&client.reply(id).await["payload"]));
        }
    }
    let requests = [
        format!("GET /v1/messages?room=a&before={}", revisions[size / 2]),
        format!("GET /v1/rooms?after=room-{:04}", size / 2),
    ];
    (cluster, JoinSet::from_iter([client.stay()]), requests)
}

/// Repeats an operation for one turn and returns the count.
async fn repeat(mut operation: impl AsyncFnMut()) -> f64 {
    let (started, mut count) = (Instant::now(), 0.0);
    while started.elapsed() < TURN {
        operation().await;
        count += 1.0;
    }
    count
}

/// The CPU time of all servers per operation, in microseconds.
async fn cpu_us(cluster: &Cluster, operation: impl AsyncFnMut()) -> f64 {
    let used = || (1..=3).map(|id| cluster.server(id).cpu_time().as_secs_f64()).sum::<f64>();
    let before = used();
    let count = repeat(operation).await;
    (used() - before) * 1e6 / count
}

fn message(room: &str) -> Value {
    json!({ "room": room, "data": "x".repeat(200) })
}

async fn post(connection: &mut Connection, body: &str) {
    let response = connection.send("POST /v1/messages", JSON, body).await;
    assert_eq!(response.status, 200, "{}", response.text());
}

/// A WebSocket client that parses no JSON, so that it does not limit the rate.
struct Socket {
    stream: WebSocketStream<TcpStream>,
    last_id: u64,
}

impl Socket {
    async fn open(server: &Server) -> Self {
        let tcp = TcpStream::connect(server.address()).await.expect("the server accepts");
        tcp.set_nodelay(true).expect("the socket is open");
        let config = WebSocketConfig::default().read_buffer_size(8192);
        let upgraded = client_async_with_config(server.url(), tcp, Some(config)).await;
        Self { stream: upgraded.expect("the server upgrades").0, last_id: 0 }
    }

    async fn call(&mut self, kind: &str, payload: &str, count: u32, reply: &str) {
        for _ in 0..count {
            self.last_id += 1;
            let text = format!(r#"{{"type":"{kind}","id":{},"payload":{payload}}}"#, self.last_id);
            self.stream.feed(text.into()).await.expect("the socket is open");
        }
        self.stream.flush().await.expect("the socket is open");
        for _ in 0..count {
            self.expect(reply).await;
        }
    }

    async fn expect(&mut self, kind: &str) {
        loop {
            match self.stream.next().await {
                Some(Ok(Message::Ping(_))) => {}
                Some(Ok(Message::Text(text))) if text.contains(kind) => return,
                other => panic!("expected {kind}, got {other:?}"),
            }
        }
    }
}
