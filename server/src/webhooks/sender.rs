//! Delivery to one endpoint: one request at a time, in revision order, retried until it succeeds.
//!
//! [`super::encoding`] builds each request's body and headers.

use std::sync::Arc;
use std::time::Duration;

use rollcall_replica::command::Call;
use rollcall_shared::id::Revision;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::standard::Payload;
use super::{Webhook, Webhooks};
use crate::backend::{Backend, Calls, WebhookView};
use crate::net::http_client::{HttpClient, Url};
use crate::runtime::clock;

/// Delivers the pending events of the webhook endpoint with this name.
pub(super) async fn run(name: String, webhooks: Arc<Webhooks>, backend: Arc<dyn Backend>) {
    let (delivered, to_acknowledge) = watch::channel(Revision(0));
    let mut sender = Sender {
        name: &name,
        webhooks: &webhooks,
        backend: &*backend,
        view: backend.calls().webhooks(),
        configured: webhooks.configured.subscribe(),
        delivered,
        client: None,
    };
    // The next webhook request does not wait until the previous delivery's cursor is committed.
    tokio::select! {
        () = async { while sender.deliver_batch().await.is_some() {} } => {}
        () = acknowledge(&name, backend.calls(), to_acknowledge) => {}
    }
}

struct Sender<'a> {
    name: &'a str,
    webhooks: &'a Webhooks,
    backend: &'a dyn Backend,
    view: watch::Receiver<WebhookView>,
    configured: watch::Receiver<Vec<Webhook>>,
    /// The last revision that the endpoint has accepted from this sender.
    delivered: watch::Sender<Revision>,
    client: Option<(Url, HttpClient)>,
}

/// A batch of events that the webhook endpoint has not accepted yet.
struct Pending {
    payload: Payload,
    through: Revision,
    /// The revision range of the events that the webhook backlog had dropped when this batch was taken.
    gap: Option<(Revision, Revision)>,
    /// Whether the batch reached the end of the webhook backlog.
    is_last: bool,
}

impl Sender<'_> {
    /// Delivers one batch, retrying until it is accepted. Returns `None` if the server is stopping.
    async fn deliver_batch(&mut self) -> Option<()> {
        let (endpoint, mut failures) = (self.name, 0);
        let mut pending = self.next_batch(None).await?;
        while !pending.payload.events.is_empty() {
            let webhook = self.configuration().await?;
            let result = self.post(&webhook, &pending.payload).await;
            self.webhooks.monitor.record(endpoint, result.clone());
            let Err(error) = result else { break };
            let delay = backoff(failures);
            failures += 1;
            let retry_in_s = delay.as_secs();
            tracing::warn!(endpoint, error, failures, retry_in_s, "webhook delivery failed");
            // A configuration reload may have corrected the webhook's URL or secret, so it ends the retry delay.
            let _ = timeout(delay, self.configured.changed()).await;
            pending = self.next_batch(Some(pending)).await?;
        }
        if failures > 0 {
            tracing::info!(endpoint, failures, "webhook delivery recovered");
        }
        self.delivered.send_replace(pending.through);
        if pending.is_last {
            sleep(LINGER).await;
        }
        Some(())
    }

    /// Waits for undelivered webhook events. A failed batch is repeated unchanged, unless the backlog has since
    /// dropped events.
    async fn next_batch(&mut self, mut failed: Option<Pending>) -> Option<Pending> {
        loop {
            let webhook = self.configuration().await?;
            if let Some(pending) = self.take_batch(&webhook, failed.take()) {
                return Some(pending);
            }
            self.view.changed().await.ok()?;
        }
    }

    fn take_batch(&mut self, webhook: &Webhook, failed: Option<Pending>) -> Option<Pending> {
        // Clone the webhook state, because encoding under the borrow would block the thread that commits.
        let view = self.view.borrow_and_update().clone();
        let backlog = view.webhooks.get(self.name).filter(|_| view.is_sender)?;
        let after = *self.delivered.borrow();
        let gap = backlog.gap().filter(|(_, to)| *to > after);
        failed.filter(|failed| failed.gap == gap).or_else(|| {
            let batch = webhook.encoding.batch(backlog, after)?;
            let origin = batch.origin.map(|cluster| format!("{:016x}", cluster.0));
            let cluster = origin.unwrap_or_else(|| self.backend.cluster().id);
            let payload = Payload::new(cluster, batch.events);
            let is_last = batch.through >= backlog.newest();
            Some(Pending { payload, through: batch.through, gap, is_last })
        })
    }

    async fn configuration(&mut self) -> Option<Webhook> {
        let is_own = |webhook: &Webhook| webhook.endpoint.name == self.name;
        let all = self.configured.wait_for(|all| all.iter().any(is_own)).await.ok()?;
        all.iter().find(|webhook| is_own(webhook)).cloned()
    }

    async fn post(&mut self, webhook: &Webhook, payload: &Payload) -> Result<(), String> {
        let Webhook { url, encoding, .. } = webhook;
        self.client.take_if(|(connected, _)| connected != url);
        let connect = || (url.clone(), HttpClient::new(url.clone(), REQUEST_TIMEOUT));
        let (_, client) = self.client.get_or_insert_with(connect);
        let (headers, body) = encoding.sign(payload, clock::unix_millis());
        match client.post(headers, body).await.map_err(|error| error.to_string())? {
            status if status.is_success() => Ok(()),
            status if status.is_redirection() => Err(format!(
                "HTTP {status}; redirects are not followed, so configure the final URL"
            )),
            status => Err(format!("HTTP {status}")),
        }
    }
}

/// Advances the webhook endpoint's replicated cursor to the last delivered revision, one write at a time.
async fn acknowledge(name: &str, calls: &Calls, mut delivered: watch::Receiver<Revision>) {
    while delivered.changed().await.is_ok() {
        let through = *delivered.borrow_and_update();
        if calls.call(Call::AckWebhook { name: name.to_owned(), through }).await.is_err() {
            sleep(BACKOFF_MIN).await;
            delivered.mark_changed();
        }
    }
}

fn backoff(earlier_failures: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(BACKOFF_MAX)
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The pause after the webhook backlog was emptied. Without it, every commit would cause a webhook request and a
/// second commit to record its delivery.
const LINGER: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_from_one_to_thirty_seconds() {
        let delays = [0, 1, 2, 3, 4, 5, 32, u32::MAX].map(|failures| backoff(failures).as_secs());
        assert_eq!(delays, [1, 2, 4, 8, 16, 30, 30, 30]);
    }
}
