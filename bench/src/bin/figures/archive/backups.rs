//! Periodic backups: the writes at risk, and the cost in latency, memory and bytes.

use std::{
    thread,
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use rollcall_tests::{
    http::get_as_operator,
    server::{Server, StorageMode, new_directory},
};
use tokio::time::sleep;

use super::{
    bucket::{Bucket, wait_for_rule},
    long_room::publish,
};
use crate::{
    figure::{Figure, row},
    link::Link,
    live_room::LiveRoom,
    turns::scaled,
    usage::memory_kib,
};

pub(crate) const FIGURE: Figure = Figure {
    name: "periodic-backups",
    description: "An on-disk server has 200,000 messages in memory, and as many in a bucket that is 30 ms away. It delivers \
           1,000 messages a second in three turns: alone, beside snapshots, and beside continuous backups. With a backup \
           every 10 s, the oldest write at risk is the highest age of the newest backup. Then the archive grows tenfold.",
    rows: &[
        row("usual p99", "ms"),
        row("p99 during backups / usual", "").at_most(1.5),
        row("peak memory with snapshots", "MiB"),
        row("peak memory: backups / snapshots", "").at_most(1.0),
        row("one upload", "s"),
        row("oldest write at risk", "s"),
        // The archiver looks at its timer every 20 ms.
        row("at risk / (interval + upload)", "").at_most(1.01),
        row("one backup", "MiB"),
        row("backup with ten times the archive / before", "").at_most(1.5),
    ],
    measure: |_| measure().boxed_local(),
};

async fn measure() -> Vec<f64> {
    let bucket = Bucket::start(RULES).await;
    let data = new_directory();
    let start = async |flag: &str| {
        let flags =
            [bucket.flags(), vec![flag.to_owned(), "--journal-bytes=8GiB".to_owned()]].concat();
        let mut server =
            Server::begin_with_storage(1, StorageMode::In(data.path().to_owned()), flags);
        server.listens().await;
        wait_for_rule(&server).await;
        server
    };

    let messages = scaled(200_000);
    let server = start(SNAPSHOTS).await;
    for room in ["kept/room", "long"] {
        publish(&mut Link::open(&server), room, messages);
    }
    // After this, every turn starts from a snapshot.
    chat(&server);
    drop(server);
    bucket.move_away();

    let (snapshot_mib, _) = chat(&start(SNAPSHOTS).await);
    let (backup_mib, backup_p99) = chat(&start("--backup-every-s=1").await);
    let (_, usual_p99) = chat(&start("--erase-within-s=1h").await);

    let periodic = format!("--backup-every-s={INTERVAL_S}");
    let (at_risk_s, upload_s) = watch_backups(&start(&periodic).await).await;
    let before = bucket.backup_bytes().await;

    let server = start(&periodic).await;
    publish(&mut Link::open(&server), "long", 9 * messages);
    watch_backups(&server).await;
    drop(server);
    vec![
        usual_p99,
        backup_p99 / usual_p99,
        snapshot_mib,
        backup_mib / snapshot_mib,
        upload_s,
        at_risk_s,
        at_risk_s / (INTERVAL_S + upload_s),
        before / 1_048_576.0,
        bucket.backup_bytes().await / before,
    ]
}

/// The server's peak memory in MiB, and the p99 of a chat in milliseconds.
fn chat(server: &Server) -> (f64, f64) {
    let pid = server.pid();
    let mut room = LiveRoom::open(server, 1000);
    room.delivery_times();
    room.p99_ms_during(|| {
        let sample = |_| {
            thread::sleep(SAMPLE_INTERVAL);
            memory_kib(&[pid]).expect("the server runs") / 1024.0
        };
        (0..1000).map(sample).fold(0.0, f64::max)
    })
}

/// Waits for two new backups. Returns the newest one's age in seconds, just before and after the second is complete.
async fn watch_backups(server: &Server) -> (f64, f64) {
    let began = Instant::now();
    let mut last_s = None;
    loop {
        let waited_s = began.elapsed().as_secs_f64();
        let status = get_as_operator(server, "/v1/status").await.expect(200);
        let age_s = status["backup_age_ms"].as_f64().unwrap_or(f64::INFINITY) / 1e3;
        match last_s {
            Some(last_s) if age_s < last_s => return (last_s, age_s),
            _ if age_s < waited_s => last_s = Some(age_s),
            _ => {}
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

const RULES: &str = "message_bytes = '8MiB'\nroom_message_bytes = '16GiB'\n[[rooms]]\nprefix = 'live/'\n\
    [[rooms]]\nprefix = 'kept/'\nmessage_bytes = '1GiB'\nroom_message_bytes = '1GiB'";
/// Each erasure writes a snapshot.
const SNAPSHOTS: &str = "--erase-within-s=4";
const INTERVAL_S: f64 = 10.0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
