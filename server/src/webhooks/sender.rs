//! Delivery to one endpoint: one request at a time, in revision order, retried until it succeeds or
//! is skipped.
//!
//! [`super::encoding`] builds each request's body and headers.
//!
//! An endpoint that refuses everything must lose nothing. So a refused event is skipped only once
//! the endpoint accepts something else: a `gap` event in its place or, in Pusher's format, a later
//! event. Say that an endpoint refuses events 1 and 2, and accepts 3. It may have been repaired
//! just before 3, so 1 and 2 are each offered once more, and skipped only if they are refused
//! again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rollcall_replica::command::Call;
use rollcall_replica::webhooks::Backlog;
use rollcall_shared::id::Revision;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::standard::Payload;
use super::{OBSERVE_INTERVAL, Webhook, Webhooks};
use crate::backend::{Backend, Calls, WebhookView};
use crate::net::http_client::{HttpClient, Posted};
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
        max_bytes: Payload::EVENT_BYTES,
        refused_ahead: Revision(0),
        accepted_ahead: Revision(0),
    };
    // Deliver batches and record the delivery position in the replicated log concurrently, so that
    // the next webhook request does not wait until the previous one's position is committed.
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
    client: Option<HttpClient>,
    /// The current size limit of a batch of webhook events. It halves after a timeout or a refusal,
    /// and doubles after a quick success.
    max_bytes: usize,
    /// When the endpoint refuses an event, the sender offers it later events to test whether it
    /// accepts any. This is the last of those later revisions that the endpoint has refused too.
    refused_ahead: Revision,
    /// A later revision that the endpoint has accepted out of order while it refused earlier
    /// events, or 0 if there is none. It shows that the endpoint works, so the refused events may
    /// be skipped.
    accepted_ahead: Revision,
}

/// A batch of events that the webhook endpoint has not accepted yet.
struct Pending {
    payload: Payload,
    first: Revision,
    through: Revision,
    omitted: Omitted,
    /// Whether a smaller batch is possible, because the events have several revisions.
    is_divisible: bool,
    /// The `gap` event to send instead if the endpoint refuses this batch. Set only if the batch is
    /// not divisible.
    replacement: Option<String>,
    /// Whether the batch reached the end of the webhook backlog.
    is_last: bool,
}

/// Describes the webhook events, up to the end of a batch, that were dropped or skipped and will
/// not be delivered. If this changes, the batch is outdated.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Omitted {
    /// The revision range of the webhook events that were dropped because the backlog was full.
    dropped: Option<(Revision, Revision)>,
    skipped: usize,
}

impl Omitted {
    fn of(backlog: &Backlog, after: Revision, through: Revision) -> Self {
        let dropped = backlog.gap().filter(|(_, to)| *to > after);
        Self { dropped, skipped: backlog.skipped(after, through) }
    }
}

/// A failed webhook request.
struct Failure {
    text: String,
    cause: Cause,
    retry_after: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Timeout,
    /// The endpoint responded with an HTTP status that its `skip_refused` setting lists as a
    /// permanent refusal.
    Refusal,
    Other,
}

impl Failure {
    fn of(result: io::Result<Posted>, refusals: &[u16]) -> Option<Self> {
        let Posted { status, retry_after, excerpt } = match result {
            Ok(posted) if posted.status.is_success() => return None,
            Ok(posted) => posted,
            Err(error) => {
                let is_timeout = error.kind() == io::ErrorKind::TimedOut;
                let cause = if is_timeout { Cause::Timeout } else { Cause::Other };
                return Some(Self { text: error.to_string(), cause, retry_after: Duration::ZERO });
            }
        };
        let text = if status.is_redirection() {
            format!("HTTP {status}; redirects are not followed, so configure the final URL")
        } else if excerpt.is_empty() {
            format!("HTTP {status}")
        } else {
            format!("HTTP {status}: {excerpt}")
        };
        let is_refusal = retry_after.is_none() && refusals.contains(&status.as_u16());
        let cause = if is_refusal { Cause::Refusal } else { Cause::Other };
        Some(Self { text, cause, retry_after: retry_after.unwrap_or_default() })
    }
}

impl Sender<'_> {
    /// Delivers one batch, retrying until it is accepted. Returns `None` if the server is stopping.
    async fn deliver_batch(&mut self) -> Option<()> {
        let (endpoint, mut failures) = (self.name, 0);
        let mut pending = self.next_batch(None).await?;
        while !pending.payload.events.is_empty() && pending.through != self.accepted_ahead {
            let webhook = self.configuration().await?;
            let Err(failure) = self.deliver(&webhook, &pending).await else { break };
            let must_shrink = failure.cause != Cause::Other && pending.is_divisible;
            if must_shrink {
                self.max_bytes = pending.payload.event_bytes() / 2;
            }
            // Delay the retry unless a refused batch is being split in half. A refusal shows that
            // the endpoint is working, so the halves can follow at once.
            if !must_shrink || failure.cause == Cause::Timeout {
                let delay =
                    retry_delay(failures, failure.retry_after, getrandom::u32().unwrap_or(0));
                failures += 1;
                let (error, retry_in_s) = (failure.text, delay.as_secs());
                tracing::warn!(endpoint, error, failures, retry_in_s, "webhook delivery failed");
                self.wait(delay, &pending).await;
            }
            pending = self.next_batch(Some(pending).filter(|_| !must_shrink)).await?;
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

    /// Posts a batch of webhook events. If the endpoint refuses a batch of one revision, that
    /// revision is skipped, but only once the endpoint has accepted a `gap` event or a later event.
    /// An endpoint that refuses everything therefore loses nothing.
    async fn deliver(&mut self, webhook: &Webhook, pending: &Pending) -> Result<(), Failure> {
        let Some((refusal, gap)) = self.offer(webhook, pending).await? else { return Ok(()) };
        let endpoint = self.name;
        let revision = pending.through;

        if webhook.encoding.has_gaps() {
            self.post(webhook, &pending.payload.with_events(vec![gap]), pending).await?;
            let error = refusal.text;
            tracing::warn!(endpoint, %revision, error, "webhook event refused; replaced by a gap");
        } else {
            if self.accepted_ahead < revision {
                self.find_accepted(webhook, revision, &refusal).await?;
                if self.offer(webhook, pending).await?.is_none() {
                    return Ok(());
                }
            }
            self.webhooks.monitor.set_error(endpoint, None);
            tracing::warn!(endpoint, %revision, error = refusal.text, "webhook event refused; skipped");
        }

        // Record the skip in the log. The result is ignored, because delivery continues past this
        // event either way, and the write only counts the event as dropped.
        let skip = Call::SkipWebhook { name: endpoint.to_owned(), revision };
        let _ = self.backend.calls().call(skip).await;
        Ok(())
    }

    /// Posts a batch, and returns `None` if the endpoint accepts it. If the endpoint permanently
    /// refuses a batch that cannot be divided, this returns the refusal and the `gap` event that
    /// can be sent in the batch's place.
    async fn offer(
        &mut self,
        webhook: &Webhook,
        pending: &Pending,
    ) -> Result<Option<(Failure, String)>, Failure> {
        let Err(failure) = self.post(webhook, &pending.payload, pending).await else {
            self.refused_ahead = Revision(0);
            // The endpoint has accepted this batch. If it accepted a later event out of order
            // before, forget that, so that the later event is sent again and the endpoint receives
            // the newer one last.
            self.accepted_ahead = Revision(0);
            return Ok(None);
        };
        match &pending.replacement {
            Some(gap) if failure.cause == Cause::Refusal => Ok(Some((failure, gap.clone()))),
            _ => Err(failure),
        }
    }

    /// Offers the revisions after `refused` one by one, until the endpoint accepts one. The next
    /// call continues where this one stops, so an endpoint that refuses everything is offered each
    /// revision only once.
    async fn find_accepted(
        &mut self,
        webhook: &Webhook,
        refused: Revision,
        refusal: &Failure,
    ) -> Result<(), Failure> {
        while let Some(later) = self.batch(webhook, refused.max(self.refused_ahead), 0) {
            if !later.payload.events.is_empty() {
                match self.post(webhook, &later.payload, &later).await {
                    Ok(()) => {
                        self.accepted_ahead = later.through;
                        return Ok(());
                    }
                    Err(failure) if failure.cause == Cause::Refusal => {}
                    Err(failure) => return Err(failure),
                }
            }
            self.refused_ahead = later.through;
        }

        let text = format!("{}; skipped once the endpoint accepts a later event", refusal.text);
        self.webhooks.monitor.set_error(self.name, Some(text.clone()));
        Err(Failure { text, ..*refusal })
    }

    /// Waits before retrying a webhook request. A configuration reload ends the wait, because it
    /// may have corrected the URL or the secret. The wait also ends if an operator skips an event
    /// of the batch.
    async fn wait(&mut self, delay: Duration, pending: &Pending) {
        let (name, after, mut view) = (self.name, *self.delivered.borrow(), self.view.clone());
        let skipped = async {
            while view.changed().await.is_ok() {
                let backlog = view.borrow().webhooks.get(name).cloned();
                if backlog
                    .is_some_and(|it| it.skipped(after, pending.through) > pending.omitted.skipped)
                {
                    return;
                }
                sleep(OBSERVE_INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = sleep(delay) => {}
            _ = self.configured.changed() => {}
            () = skipped => {}
        }
    }

    /// Waits for undelivered webhook events. A failed batch is repeated unchanged, unless the
    /// backlog has since dropped or skipped events.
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
        // Clone the webhook state out of its watch channel. A borrow holds the channel's lock, so
        // encoding a batch under it would block the thread that sends each new state.
        let view = self.view.borrow_and_update().clone();
        let backlog = view.webhooks.get(self.name).filter(|_| view.is_sender)?;
        let after = *self.delivered.borrow();
        // If the endpoint has accepted a later revision out of order, send one revision per batch
        // until that one is reached. A larger batch could include that revision and deliver it
        // twice.
        let max_bytes = if after < self.accepted_ahead { 0 } else { self.max_bytes };
        let failed = failed.filter(|it| it.omitted == Omitted::of(backlog, after, it.through));
        failed.or_else(|| self.batch(webhook, after, max_bytes))
    }

    fn batch(&self, webhook: &Webhook, after: Revision, max_bytes: usize) -> Option<Pending> {
        let view = self.view.borrow().clone();
        let backlog = view.webhooks.get(self.name).filter(|_| view.is_sender)?;
        let batch = webhook.encoding.batch(backlog, after, max_bytes)?;
        let through = batch.through;
        // A batch can be divided if the smallest possible batch ends at an earlier revision.
        // Counting its revisions would not show that, because a batch for a Pusher endpoint can
        // start with revisions that produce no event in Pusher's format.
        let is_divisible = webhook.encoding.batch(backlog, after, 0)?.through < through;

        let origin = batch.origin.map(|cluster| format!("{:016x}", cluster.0));
        let cluster = origin.unwrap_or_else(|| self.backend.cluster().id);
        Some(Pending {
            payload: Payload::new(cluster, batch.events),
            first: batch.first,
            through,
            omitted: Omitted::of(backlog, after, through),
            is_divisible,
            replacement: backlog.gap_for(through).filter(|_| !is_divisible),
            is_last: through >= backlog.newest(),
        })
    }

    async fn configuration(&mut self) -> Option<Webhook> {
        let is_own = |webhook: &Webhook| webhook.endpoint.name == self.name;
        let all = self.configured.wait_for(|all| all.iter().any(is_own)).await.ok()?;
        all.iter().find(|webhook| is_own(webhook)).cloned()
    }

    /// Posts `payload` to the webhook endpoint once, and records the result. The payload has the
    /// events of the batch `pending`, or a `gap` event in their place.
    async fn post(
        &mut self,
        webhook: &Webhook,
        payload: &Payload,
        pending: &Pending,
    ) -> Result<(), Failure> {
        let Webhook { url, encoding, timeout, refusals, .. } = webhook;
        self.client.take_if(|client| client.url != *url || client.timeout != *timeout);
        let client = self.client.get_or_insert_with(|| HttpClient::new(url.clone(), *timeout));
        client.has_title_case = encoding.has_title_case();
        let (headers, body) = encoding.sign(payload, clock::unix_millis());
        let started = Instant::now();
        let Some(mut failure) = Failure::of(client.post(headers, body).await, refusals) else {
            if started.elapsed() < *timeout / 4 {
                let doubled = 2 * self.max_bytes.max(payload.event_bytes());
                self.max_bytes = doubled.min(Payload::EVENT_BYTES);
            }
            self.webhooks.monitor.record(self.name, Ok(()));
            return Ok(());
        };
        failure.text += &match (pending.first, pending.through) {
            (first, through) if first == through => format!(" (revision {first})"),
            (first, through) => format!(" (revisions {first} to {through})"),
        };
        self.webhooks.monitor.record(self.name, Err(failure.text.clone()));
        Err(failure)
    }
}

/// Advances the webhook endpoint's replicated cursor to the last delivered revision, one write at a
/// time.
async fn acknowledge(name: &str, calls: &Calls, mut delivered: watch::Receiver<Revision>) {
    while delivered.changed().await.is_ok() {
        let through = *delivered.borrow_and_update();
        if calls.call(Call::AckWebhook { name: name.to_owned(), through }).await.is_err() {
            sleep(BACKOFF_MIN).await;
            delivered.mark_changed();
        }
    }
}

/// The backoff or the endpoint's `Retry-After`, whichever is longer, plus up to a quarter as
/// jitter.
fn retry_delay(earlier_failures: u32, retry_after: Duration, random: u32) -> Duration {
    let delay = backoff(earlier_failures).max(retry_after.min(RETRY_AFTER_MAX));
    delay + (delay / 4).mul_f64(f64::from(random) / f64::from(u32::MAX))
}

fn backoff(earlier_failures: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(BACKOFF_MAX)
}

const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The pause after the webhook backlog was emptied. Without it, every commit would cause a webhook
/// request and a second commit to record its delivery.
const LINGER: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_from_one_to_thirty_seconds() {
        let delays = [0, 1, 2, 3, 4, 5, 32, u32::MAX].map(|failures| backoff(failures).as_secs());
        assert_eq!(delays, [1, 2, 4, 8, 16, 30, 30, 30]);
    }

    #[test]
    fn jitter_only_lengthens_the_backoff_and_retry_after() {
        let delays = |failures, retry_after_s| {
            let retry_after = Duration::from_secs(retry_after_s);
            [0, u32::MAX].map(|random| retry_delay(failures, retry_after, random).as_secs())
        };
        assert_eq!([delays(3, 0), delays(3, 2), delays(3, 100)], [[8, 10], [8, 10], [100, 125]]);
        assert_eq!(delays(0, u64::MAX), [3600, 4500]);
    }
}
