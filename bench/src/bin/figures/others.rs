//! Measures the latency of a few lightly loaded clients while the same servers handle other load.

use std::time::Duration;

use futures::future::join_all;
use rollcall_tests::{cluster::Cluster, wire::Client};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::outage::ms;

/// Runs clients that alternate between a registration and a lookup every few milliseconds for `time`. Returns their
/// p99 latency in milliseconds.
pub(crate) async fn ask_now_and_then(cluster: &Cluster, servers: &[u64], time: Duration) -> f64 {
    let ask = |other: usize| async move {
        let mut client = Client::new(cluster.server(servers[other % servers.len()])).await;
        let name = format!("other-{}", client.id());
        let (mut turns, mut took, start) = (interval(PAUSE), Vec::new(), Instant::now());
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while start.elapsed() < time {
            turns.tick().await;
            let begun = Instant::now();
            if took.len() % 2 == 0 {
                client.register(&name, 1).await;
            } else {
                client.lookup(&[&name]).await;
            }
            took.push(ms(begun.elapsed()));
        }
        took
    };
    let mut took = join_all((0..OTHERS).map(ask)).await.concat();
    took.sort_by(f64::total_cmp);
    took[took.len() * 99 / 100]
}

const OTHERS: usize = 12;
const PAUSE: Duration = Duration::from_millis(10);
