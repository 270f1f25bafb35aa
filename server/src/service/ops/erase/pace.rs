//! Sizes an erasure's steps, so that its events neither overflow a webhook backlog nor crowd out
//! other writes.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_replica::archive::RoomKey;
use rollcall_replica::webhooks::{Endpoint, EventType};
use tokio::time::{Instant, sleep};

use super::tally::Tally;
use crate::service::Service;

pub(super) struct Pace<'a> {
    service: &'a Service,
    tally: &'a Tally,
    /// The event types that the erasure causes.
    events: &'static [EventType],
    waits: BTreeMap<String, Wait>,
}

/// Whether the erasure is waiting for a webhook endpoint to work off its backlog of events.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Wait {
    #[default]
    Idle,
    /// The erasure waits for the backlog to shrink. `lowest_bytes` is its smallest size during this
    /// wait, reached at `since`. Only a new minimum counts as progress, because other events can
    /// keep the backlog of a working endpoint large forever.
    Draining {
        lowest_bytes: u64,
        since: Instant,
    },
    Abandoned,
}

impl<'a> Pace<'a> {
    pub(super) const fn new(
        service: &'a Service,
        tally: &'a Tally,
        events: &'static [EventType],
    ) -> Self {
        Self { service, tally, events, waits: BTreeMap::new() }
    }

    /// Waits until the webhook backlogs have space for more deletion events from `rooms`. Returns
    /// how many deletions the erasure may make next, from 1 to [`STEP_ITEMS`].
    pub(super) async fn next_step(&mut self, rooms: &[&RoomKey]) -> usize {
        loop {
            sleep(PAUSE).await;
            if let items @ 1.. = self.allowance(rooms) {
                return items;
            }
        }
    }

    fn allowance(&mut self, rooms: &[&RoomKey]) -> usize {
        let mut items = STEP_ITEMS;
        for backlog in self.service.backend.state().database.webhooks().iter() {
            let endpoint = backlog.endpoint();
            let takes_events = self.events.iter().any(|event| endpoint.events.contains(*event));
            if !takes_events || !rooms.iter().any(|room| may_select(endpoint, room)) {
                continue;
            }
            let name = &endpoint.name;
            let wait = self.waits.entry(name.clone()).or_default();
            match wait.allowance(backlog.bytes(), endpoint.backlog_bytes, Instant::now()) {
                Some(allowed) => items = items.min(allowed),
                None => self.tally.warn(format!(
                    "stopped waiting for webhook endpoint {name:?} after a minute without progress; it may \
                     receive a `gap` instead of deletions, and must then rebuild its copy"
                )),
            }
        }
        items
    }
}

impl Wait {
    /// How many deletion events fit into a webhook backlog without filling more than half of it.
    /// The other half is left for other events. Returns `None` if the erasure has stopped waiting
    /// for this endpoint, because its backlog did not shrink.
    fn allowance(&mut self, bytes: u64, limit_bytes: u64, now: Instant) -> Option<usize> {
        let fitting = (limit_bytes / 2).saturating_sub(bytes) / EVENT_BYTES;
        let events = (fitting as usize).max(usize::from(bytes == 0));
        *self = match *self {
            _ if events > 0 => Self::Idle,
            Self::Draining { lowest_bytes, since } if bytes >= lowest_bytes => {
                if now - since < STALL_TIMEOUT { *self } else { Self::Abandoned }
            }
            Self::Idle | Self::Draining { .. } => {
                Self::Draining { lowest_bytes: bytes, since: now }
            }
            Self::Abandoned => Self::Abandoned,
        };
        (*self != Self::Abandoned).then_some(events)
    }
}

/// Whether a webhook endpoint may receive events from this room. The endpoint's prefix applies to
/// usernames, so it also matches if it is longer than the room's name, such as `general/a`.
fn may_select(endpoint: &Endpoint, room: &RoomKey) -> bool {
    let room = room.as_str();
    let prefix = endpoint.prefix.as_ref().map_or("", |prefix| prefix.as_str());
    room.starts_with(prefix) || prefix.starts_with(room)
}

/// The most deletions that an erasure makes between two pauses. With a pause of [`PAUSE`],
/// subscribers get at most 10,000 events a second.
pub(super) const STEP_ITEMS: usize = 100;
/// The most rooms whose state entries are deleted concurrently. An archived room must be loaded
/// into memory first, and more such rooms could evict each other before their keys are deleted.
pub(super) const ROOMS_AT_ONCE: usize = 8;
const PAUSE: Duration = Duration::from_millis(10);
/// An upper bound on the bytes that one deletion event takes in a webhook backlog, even with the
/// longest names.
const EVENT_BYTES: u64 = 1024;
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_fills_at_most_half_of_a_backlog() {
        let allowance = |bytes, limit| Wait::Idle.allowance(bytes, limit, Instant::now());
        assert_eq!(allowance(2048, 20_480), Some(8));
        assert_eq!(allowance(10_000, 20_480), Some(0));
        assert_eq!(allowance(0, 500), Some(1));
    }

    #[test]
    fn waiting_ends_after_a_minute_without_progress_and_resumes_with_the_endpoint() {
        let start = Instant::now();
        let mut wait = Wait::Idle;
        let mut at = |s, bytes| wait.allowance(bytes, 10_240, start + Duration::from_secs(s));
        assert_eq!(at(0, 9000), Some(0));
        assert_eq!(at(59, 8000), Some(0));
        assert_eq!(at(100, 9500), Some(0));
        assert_eq!(at(118, 8500), Some(0));
        assert_eq!(at(119, 8500), None);
        assert_eq!(at(120, 7000), None);
        assert_eq!(at(121, 0), Some(5));
        assert_eq!(at(122, 7000), Some(0));
    }
}
