//! The CPU time of opening a connection, on a server that has nothing else to do.

use std::fs;

use futures::{FutureExt as _, SinkExt as _, StreamExt as _, stream};
use rollcall_tests::{
    server::{Server, binary, new_directory},
    tls,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
    task::block_in_place,
};

use crate::{
    figure::{Figure, row},
    history::baseline,
    turns::{self, compare, scaled, take_rounds},
    usage::CpuMeter,
};

pub(crate) const FIGURE: Figure = Figure {
    name: "connection-cost",
    description: "Clients connect to an in-memory server, open a session and close their socket: one at a time, and 50 at \
           a time. This build takes turns with ROLLCALL_BASELINE_BIN. The rows are the server's \
           CPU time per connection.",
    rows: &[
        row("one at a time", "µs"),
        row("one at a time / baseline", "").at_most(1.1),
        row("50 at a time", "µs"),
        row("50 at a time / baseline", "").at_most(1.1),
        row("TLS, one at a time", "µs"),
        row("TLS, one at a time / baseline", "").at_most(1.1),
        row("TLS, 50 at a time", "µs"),
        row("TLS, 50 at a time / baseline", "").at_most(1.1),
    ],
    measure: |_| async { block_in_place(measure) }.boxed_local(),
};

fn measure() -> Vec<f64> {
    let directory = new_directory();
    let setting = |name: &str, pem: String| {
        let path = directory.path().join(name);
        fs::write(&path, pem).expect("the directory is writable");
        format!("{name}={}", path.display())
    };
    let issued =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("the name is valid");
    let certificate = setting("TLS_CERT", issued.cert.pem());
    let key = setting("TLS_KEY", issued.key_pair.serialize_pem());

    let plain = costs(&[GRACE], async |server| {
        visit(TcpStream::connect(server.address()).await.expect("the server listens")).await;
    });
    let encrypted = costs(&[GRACE, &certificate, &key], async |server| {
        visit(tls::dial(server.address(), tls::CLIENTS).await.expect("the server has TLS")).await;
    });
    [plain, encrypted].concat()
}

/// This build's cost and its ratio to the baseline's, for each concurrency.
fn costs(settings: &[&str], connect: impl AsyncFn(&Server)) -> Vec<f64> {
    let Some(baseline) = baseline() else { return vec![f64::NAN; 4] };
    let servers = [baseline, binary()].map(|binary| turns::start(&binary, settings));
    let count = scaled(200);
    let cost = |server: &Server, concurrency: usize| {
        let meter = CpuMeter::start(&[server.pid()]);
        let visits = stream::iter(0..count).for_each_concurrent(concurrency, |_| connect(server));
        Handle::current().block_on(visits);
        meter.micros() / count as f64
    };

    let results =
        [1, 50].map(|concurrency| take_rounds(ROUNDS, |at| cost(&servers[at], concurrency)));
    results.into_iter().flat_map(|turns| compare(turns).split_off(1)).collect()
}

async fn visit(stream: impl AsyncRead + AsyncWrite + Unpin) {
    let upgrade = tokio_tungstenite::client_async("ws://127.0.0.1/ws", stream);
    let (mut socket, _) = upgrade.await.expect("the upgrade succeeds");
    socket.send(HELLO.into()).await.expect("the socket is open");

    let response = socket.next().await.and_then(Result::ok).expect("the server responds");
    assert!(response.to_string().contains("Welcome"), "{response}");
}

const HELLO: &str = r#"{"id":1,"type":"Hello","payload":{}}"#;
/// No session expires during a later turn.
const GRACE: &str = "SESSION_GRACE_MS=600000";
const ROUNDS: usize = 15;
