//! Removes the keys and messages that the outbox has delivered, but that its PostgreSQL database
//! has since lost in a restore. The outbox calls this a *sweep*.
//!
//! The replicated state marks what the outbox wrote. This module scans the marked items, and the
//! outbox selects the lost ones among them.

use std::pin::pin;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_replica::archive::RoomKey;
use rollcall_replica::command::{Call, OutboxStep};
use rollcall_replica::operation::Outcome;
use rollcall_replica::scan::{Batch, Filter, Item, Place};
use rollcall_replica::webhooks::EventType;
use rollcall_shared::id::StateKey;
use tokio::task::yield_now;

use super::pace::{Pace, ROOMS_AT_ONCE, STEP_ITEMS};
use super::retry::{Backoff, Setback, attempt};
use super::tally::{Mode, Tally};
use super::targets::Target;
use super::user::Queue;
use crate::outbox::host::Host as _;
use crate::service::Service;
use crate::service::audit::Defect;
use crate::service::scan::Scan;

/// Scans for all keys that the outbox wrote, and for its messages from batches later than
/// `cut_off_us`. It passes them to `select` in groups, and removes from the cluster the items that
/// `select` leaves in the vector. Implements [`Host::sweep`](crate::outbox::host::Host::sweep).
pub(in crate::service::ops) async fn sweep(
    service: &Service,
    cut_off_us: u64,
    mut select: impl AsyncFnMut(&mut Vec<Batch>) -> Result<(), String>,
) -> Result<(), String> {
    let filter = Filter { marked_after_us: Some(cut_off_us), ..Filter::default() };
    let scan = Scan::begin(service, filter).await?;
    let tally = Tally::new(Mode::Delete, 0);
    let mut remover = Remover {
        service,
        messages: Queue::new(service, scan.filter(), &tally),
        pace: Pace::new(service, &tally, &[EventType::StateChanged]),
        newest_us: scan.database().outbox().newest_us,
    };

    let mut batches = pin!(scan.batches());
    let mut is_done = false;
    while !is_done {
        let mut step = Vec::new();
        let mut items = 0;
        while items < SELECTED_AT_ONCE && !is_done {
            match batches.next().await {
                Some(Ok(batch)) if batch.items.is_empty() => yield_now().await,
                Some(Ok(batch)) => {
                    items += batch.items.len();
                    step.push(batch);
                }
                // Skip an archived object that is missing or corrupt. Clients cannot read its
                // content either, and failing here would stop the outbox's delivery for good.
                Some(Err(error)) if matches!(error.defect, Defect::Missing | Defect::Corrupt) => {
                    tracing::warn!(%error, "outbox sweep skips an object");
                }
                Some(Err(error)) => return Err(error.to_string()),
                None => is_done = true,
            }
        }

        select(&mut step).await?;
        remover.remove(&step).await?;
    }
    Ok(())
}

struct Remover<'a> {
    service: &'a Service,
    messages: Queue<'a>,
    pace: Pace<'a>,
    /// The time of the latest outbox batch that the cluster had seen when the scan for lost keys
    /// began. If the cluster's value has changed since, another server may have delivered the keys
    /// again, so the command that removes them ([`OutboxStep::Sweep`]) deletes nothing.
    newest_us: u64,
}

impl Remover<'_> {
    async fn remove(&mut self, batches: &[Batch]) -> Result<(), String> {
        let mut keys = Vec::new();
        for batch in batches {
            for item in &batch.items {
                self.messages.targets.extend(Target::new(batch, item)?);
                if let (Place::Room(room), Item::Entry(found)) = (&batch.place, item) {
                    keys.push((room, &found.entry.key));
                }
            }
        }
        self.messages.drain().await?;

        let mut rest = &keys[..];
        while !rest.is_empty() {
            let rooms: Vec<_> = rest.iter().take(STEP_ITEMS).map(|(room, _)| *room).collect();
            let size = self.pace.next_step(&rooms).await.min(rest.len());

            let rooms = rest[..size].chunk_by(|one, next| one.0 == next.0);
            let deletions = stream::iter(rooms).map(|keys| self.delete(keys));
            deletions.buffer_unordered(ROOMS_AT_ONCE).try_collect::<()>().await?;
            rest = &rest[size..];
        }
        Ok(())
    }

    /// Deletes keys of one room.
    async fn delete(&self, keys: &[(&RoomKey, &StateKey)]) -> Result<(), String> {
        let room = keys[0].0.name().expect("a room with state has a name");
        let keys = keys.iter().map(|(_, key)| (*key).clone()).collect();
        let step = OutboxStep::Sweep { room: room.clone(), keys, newest_us: self.newest_us };

        let backoff = Backoff::start();
        loop {
            let result = match self.service.load_state(&room).await.map(drop) {
                Ok(()) => attempt(self.service, Call::Outbox(Box::new(step.clone()))).await,
                Err(_) => Err(Setback::Archive),
            };
            match result {
                Ok(Outcome::Done) => return Ok(()),
                Ok(_) => return Err("another relay has started".to_owned()),
                Err(setback) => backoff.wait(setback).await?,
            }
        }
    }
}

const SELECTED_AT_ONCE: usize = 1000;
