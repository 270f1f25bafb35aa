//! Metrics of a gateway's store. They stay at 0 on members of the built-in cluster.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::telemetry::latency::RecentMean;

#[derive(Debug)]
pub(crate) struct StoreMetrics {
    pub(crate) trims: Counter,
    pub(crate) trim_failures: Counter,
    pub(crate) snapshot_bytes: Gauge<u64, AtomicU64>,
    pub(crate) rolled_back: Gauge,
    appends: Histogram,
    pub(crate) recent: RecentMean,
}

impl Default for StoreMetrics {
    fn default() -> Self {
        Self {
            trims: Counter::default(),
            trim_failures: Counter::default(),
            snapshot_bytes: Gauge::default(),
            rolled_back: Gauge::default(),
            appends: super::network_histogram(),
            recent: RecentMean::default(),
        }
    }
}

impl StoreMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        let help = "Times this gateway trimmed the log in etcd or PostgreSQL";
        to.register("store_trims", help, self.trims.clone());
        let help = "Failed attempts to trim the log, or to write the snapshot that a trim requires";
        to.register("store_trim_failures", help, self.trim_failures.clone());
        let help = "Size of the snapshot in the store when this gateway was last the coordinator, in bytes";
        to.register("store_snapshot_bytes", help, self.snapshot_bytes.clone());
        let help = "1 while this gateway is halted because the store has lost committed entries";
        to.register("store_rolled_back", help, self.rolled_back.clone());
        let help = "Time to append a batch of writes to the log in etcd or PostgreSQL, in seconds";
        to.register("store_append_seconds", help, self.appends.clone());
    }

    pub(crate) fn appended(&self, took: Duration) {
        self.appends.observe(took.as_secs_f64());
        self.recent.observe(took);
    }
}
