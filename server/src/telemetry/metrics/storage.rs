//! Metrics of the disk storage. They stay at 0 if the state is kept in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::telemetry::latency::{RecentMean, Waiting};

/// Metrics of the journal and snapshots. Clones share the same values.
#[derive(Clone, Debug)]
pub(crate) struct StorageMetrics {
    syncs: Histogram,
    pub(super) recent: RecentMean,
    groups: Histogram,
    snapshots: Counter,
    lacks_space: Arc<AtomicBool>,
    snapshot_bytes: Gauge<u64, AtomicU64>,
    journal_bytes: Gauge<u64, AtomicU64>,
}

impl Default for StorageMetrics {
    fn default() -> Self {
        Self {
            syncs: Histogram::new(SYNC_SECONDS),
            recent: RecentMean::default(),
            groups: Histogram::new(super::BATCH_SIZES),
            snapshots: Counter::default(),
            lacks_space: Arc::default(),
            snapshot_bytes: Gauge::default(),
            journal_bytes: Gauge::default(),
        }
    }
}

impl StorageMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        let help = "Time to sync a group of journal records to disk, in seconds";
        to.register("storage_sync_seconds", help, self.syncs.clone());
        let help = "Journal records persisted by one disk sync";
        to.register("storage_group_records", help, self.groups.clone());
        to.register("storage_snapshots", "Snapshots written to disk", self.snapshots.clone());
        let help = "Size of the current snapshot, in bytes";
        to.register("storage_snapshot_bytes", help, self.snapshot_bytes.clone());
        let help = "Size of the journal written since the current snapshot, in bytes";
        to.register("storage_journal_bytes", help, self.journal_bytes.clone());
    }

    /// Notes the start of a journal write, so that the status shows a disk that hangs.
    pub(crate) fn begin_write(&self) -> Waiting {
        self.recent.begin()
    }

    /// Records the duration and record count of one group commit.
    pub(crate) fn synced(&self, took: Duration, records: u32) {
        self.syncs.observe(took.as_secs_f64());
        self.recent.observe(took);
        self.groups.observe(f64::from(records));
    }

    /// Counts a snapshot that is complete on disk.
    pub(crate) fn snapshot_written(&self) {
        self.snapshots.inc();
        self.lacks_space.store(false, Ordering::Relaxed);
    }

    /// Notes a snapshot that did not fit on the disk.
    pub(crate) fn snapshot_abandoned(&self) {
        self.lacks_space.store(true, Ordering::Relaxed);
    }

    /// Whether the last snapshot did not fit on the disk.
    pub(crate) fn lacks_snapshot_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }

    /// The sizes of the current snapshot and of the journal written since, in bytes.
    pub(crate) fn sizes(&self) -> (u64, u64) {
        (self.snapshot_bytes.get(), self.journal_bytes.get())
    }

    /// Sets the sizes of the current snapshot and of the journal written since, in bytes.
    pub(crate) fn set_sizes(&self, snapshot: u64, journal: u64) {
        self.snapshot_bytes.set(snapshot);
        self.journal_bytes.set(journal);
    }
}

/// Upper bounds of the sync latency buckets, in seconds.
const SYNC_SECONDS: [f64; 10] =
    [0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.5, 5.0];
