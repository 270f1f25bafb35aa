//! Metrics of the requests to the archive's object storage.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::telemetry::latency::{RecentMean, Waiting};

#[derive(Debug)]
pub(crate) struct ArchiveMetrics {
    requests: Family<[(&'static str, &'static str); 2], Counter>,
    latency: Family<[(&'static str, &'static str); 1], Histogram>,
    pub(super) recent: RecentMean,
    pub(crate) damaged: Counter,
    pub(crate) floods: Counter,
}

impl ArchiveMetrics {
    pub(super) fn new(to: &mut Registry) -> Self {
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 4.0, 8));
        let latency = Family::new_with_constructor(histogram);
        let (requests, damaged, floods) = Default::default();
        let metrics = Self { requests, latency, recent: RecentMean::default(), damaged, floods };
        let help = "Requests to the archive's storage, by operation (get, put, delete or list) and result (ok, \
            missing, error, or unreadable for a marker or an object that is known to fail)";
        to.register("archive_requests", help, metrics.requests.clone());
        let help = "Duration of requests to the archive's storage, in seconds";
        to.register("archive_request_seconds", help, metrics.latency.clone());
        let help = "Reads of an archived object that was missing or corrupt";
        to.register("archive_damaged_reads", help, metrics.damaged.clone());
        let help = "Uploads of a room that has received a hundredth of its room_message_bytes within ten minutes";
        to.register("archive_floods", help, metrics.floods.clone());
        metrics
    }

    /// Notes the start of a request, if the status reports the latency of its kind.
    pub(crate) fn begin(&self, operation: &'static str) -> Option<Waiting> {
        matches!(operation, "get" | "put").then(|| self.recent.begin())
    }

    pub(crate) fn requested(&self, operation: &'static str, result: &'static str, took: Duration) {
        self.requests.get_or_create(&[("operation", operation), ("result", result)]).inc();
        self.latency.get_or_create(&[("operation", operation)]).observe(took.as_secs_f64());
        // A listing takes many round trips, and a quick failure must not look like fast storage.
        match (operation, result) {
            ("get" | "put", "ok" | "missing") => self.recent.observe(took),
            ("get" | "put", "error") => self.recent.clear(),
            _ => {}
        }
    }
}
