//! Webhook status and metrics: the replicated backlogs, combined with this server's own
//! observations.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use rollcall_replica::webhooks::Backlog;
use rollcall_shared::time::Instant;
use rollcall_shared::wire::WebhookStatus;

use super::lag::Lag;
use crate::backend::{Backend, WebhookView};
use crate::runtime::clock;
use crate::telemetry::metrics::Scrape;

/// The webhook delivery statistics of this server, by endpoint name.
#[derive(Default)]
pub(crate) struct Monitor(Mutex<BTreeMap<String, Observed>>);

#[derive(Default)]
struct Observed {
    lag: Lag,
    requests: u64,
    failed_requests: u64,
    consecutive_failures: u64,
    last_error: Option<String>,
}

impl Monitor {
    pub(super) fn observe(&self, view: &WebhookView, now: Instant) {
        let mut all = self.lock();
        all.retain(|name, _| view.webhooks.get(name).is_some());
        for backlog in view.webhooks.iter() {
            let observed = all.entry(backlog.endpoint().name.clone()).or_default();
            observed.lag.observe(backlog.cursor(), backlog.newest(), now);
            if !view.is_sender {
                (observed.consecutive_failures, observed.last_error) = (0, None);
            }
        }
    }

    /// Counts one delivery attempt.
    pub(super) fn record(&self, name: &str, result: Result<(), String>) {
        let mut all = self.lock();
        let observed = all.entry(name.to_owned()).or_default();
        observed.requests += 1;
        observed.failed_requests += u64::from(result.is_err());
        observed.consecutive_failures =
            if result.is_ok() { 0 } else { observed.consecutive_failures + 1 };
        observed.last_error = result.err();
    }

    /// Replaces a webhook endpoint's last error without counting a delivery attempt. `None` clears
    /// the error, and resets the count of consecutive failures.
    pub(super) fn set_error(&self, name: &str, error: Option<String>) {
        let mut all = self.lock();
        let observed = all.entry(name.to_owned()).or_default();
        if error.is_none() {
            observed.consecutive_failures = 0;
        }
        observed.last_error = error;
    }

    /// The status of every webhook endpoint in the replicated state.
    pub(crate) fn status(&self, backend: &dyn Backend) -> Vec<WebhookStatus> {
        let sender = backend.calls().webhooks().borrow().is_sender;
        let (state, all, unobserved) = (backend.state(), self.lock(), Observed::default());
        let status = |backlog: &Backlog| {
            let name = backlog.endpoint().name.clone();
            let observed = all.get(&name).unwrap_or(&unobserved);
            WebhookStatus::default()
                .name(name)
                .backlog_events(backlog.len() as u64)
                .backlog_bytes(backlog.bytes())
                .dropped_events(backlog.dropped())
                .cursor(backlog.cursor())
                .lag_ms(observed.lag.after(backlog.cursor(), clock::now()).as_millis() as u64)
                .sender(sender)
                .requests(observed.requests)
                .failed_requests(observed.failed_requests)
                .failures(observed.consecutive_failures)
                .last_error(observed.last_error.clone())
                .removed(backlog.missing_since_ms().map(|_| true))
        };
        state.database.webhooks().iter().map(status).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Observed>> {
        self.0.lock().expect("no holder of the lock panics")
    }
}

/// Adds the metrics of these endpoints to a scrape.
pub(crate) fn add_metrics(now: &mut Scrape, endpoints: &[WebhookStatus]) {
    let each =
        |value: fn(&WebhookStatus) -> u64| endpoints.iter().map(move |it| (&it.name, value(it)));
    let help = "Age of the endpoint's oldest undelivered event since this server first saw it, in whole seconds";
    now.gauges("webhook_lag_seconds", help, "webhook", each(|it| it.lag_ms / 1000));
    let help = "Undelivered events of the endpoint";
    now.gauges("webhook_backlog_events", help, "webhook", each(|it| it.backlog_events));
    let help =
        "Memory used by the endpoint's undelivered events, in bytes; limited by its backlog_bytes";
    now.gauges("webhook_backlog_bytes", help, "webhook", each(|it| it.backlog_bytes));
    let help =
        "Events skipped, or dropped from the endpoint's full backlog; the same on every server";
    now.counters("webhook_dropped_events", help, "webhook", each(|it| it.dropped_events));
    let help = "Webhook requests attempted by this server, including retries";
    now.counters("webhook_requests", help, "webhook", each(|it| it.requests));
    let help = "Webhook requests of this server that did not receive a 2xx response";
    now.counters("webhook_failures", help, "webhook", each(|it| it.failed_requests));
}
