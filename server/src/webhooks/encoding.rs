//! The formats in which an endpoint can receive its events.

use std::sync::Arc;

use bytes::Bytes;
use hyper::HeaderMap;
use rollcall_replica::webhooks::{Backlog, Batch};
use rollcall_shared::id::Revision;

use super::pusher;
use super::standard::{Payload, Secret};
use crate::pusher::apps::App;

/// A webhook format with its credentials. An endpoint never changes format, because native and
/// Pusher endpoint names cannot collide.
#[derive(Clone)]
pub(super) enum Encoding {
    /// The format of the Standard Webhooks specification, with its signing secrets. There are two
    /// during a rotation.
    Standard(Vec<Secret>),
    Pusher(Arc<App>),
}

impl Encoding {
    pub(super) fn batch(
        &self,
        backlog: &Backlog,
        after: Revision,
        max_bytes: usize,
    ) -> Option<Batch> {
        match self {
            Self::Standard(_) => backlog.batch(after, max_bytes),
            Self::Pusher(app) => {
                backlog.batch_with(after, max_bytes, |event| pusher::encode(app, event))
            }
        }
    }

    /// Whether this webhook format has a `gap` event, which notifies the endpoint that some events
    /// will not be delivered.
    pub(super) const fn has_gaps(&self) -> bool {
        matches!(self, Self::Standard(_))
    }

    /// Whether header names are capitalized. Pusher's PHP SDK looks up `X-Pusher-Key` by that exact
    /// spelling, while Standard Webhooks spells its names in lower case.
    pub(super) const fn has_title_case(&self) -> bool {
        matches!(self, Self::Pusher(_))
    }

    /// The signed headers and body for one delivery attempt.
    pub(super) fn sign(&self, payload: &Payload, now_ms: u64) -> (HeaderMap, Bytes) {
        match self {
            Self::Standard(secrets) => payload.sign(secrets, now_ms),
            Self::Pusher(app) => sign_for_app(app, &payload.events, now_ms),
        }
    }
}

/// Signs a Pusher webhook. Each attempt has the current time, because SDKs reject an old `time_ms`.
fn sign_for_app(app: &App, events: &[String], now_ms: u64) -> (HeaderMap, Bytes) {
    let body = format!(r#"{{"time_ms":{now_ms},"events":[{}]}}"#, events.join(","));
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("content-type", "application/json"),
        ("x-pusher-key", &app.key),
        ("x-pusher-signature", &app.secret.sign(&body)),
    ] {
        headers.insert(name, value.parse().expect("the value is printable ASCII"));
    }
    (headers, body.into())
}
