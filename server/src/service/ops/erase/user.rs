//! Erases the messages, reactions and state entries that the scan for a user finds.

use std::pin::pin;

use futures::StreamExt as _;
use futures::future::join_all;
use rollcall_replica::scan::{Filter, Place};
use rollcall_replica::webhooks::EventType;
use tokio::task::yield_now;

use super::entries::EntryEraser;
use super::matches::Matches;
use super::pace::{Pace, STEP_ITEMS};
use super::retry::Backoff;
use super::tally::Tally;
use super::targets::{self, Locator, Target};
use crate::service::Service;
use crate::service::audit::Defect;
use crate::service::scan::Scan;

/// Erases all of the user's data that the scan can read, and then fails if an archived object was
/// lost or unreadable. The scan suspends the archiver's deletion of unused objects until this
/// returns.
pub(super) async fn erase(
    service: &Service,
    scan: Scan,
    mut state: EntryEraser<'_>,
    tally: &Tally,
) -> Result<Matches, String> {
    let mut queue = Queue::new(service, scan.filter(), tally);
    let mut batches = pin!(scan.batches());
    let mut matches = Matches::default();
    let mut last_room = None;
    let mut damaged = Vec::new();
    while let Some(batch) = batches.next().await {
        let batch = match batch {
            Ok(batch) => batch,
            Err(error) if matches!(error.defect, Defect::Unreachable(_)) => {
                return Err(error.to_string());
            }
            Err(error) => {
                damaged.push(format!("room {:?}", error.stub.room.as_str()));
                damaged.dedup();
                damaged.truncate(NAMED_ROOMS);
                continue;
            }
        };
        let queued = queue.targets.len();
        for item in &batch.items {
            queue.targets.extend(Target::new(&batch, item)?);
        }
        matches.has_any |= !batch.items.is_empty();
        matches.user_spellings.merge(batch.spellings);
        if let Place::Room(room) = batch.place {
            let has_entries = state.select(&room, &batch.items);
            if (has_entries || queue.targets.len() > queued) && last_room.as_ref() != Some(&room) {
                tally.add_room(&room);
                if room.name().is_none() {
                    tally.warn(NO_EVENTS);
                }
                last_room = Some(room);
            }
        }
        // Collect the deletions of several small rooms into one step. The deletions from one
        // archived object are queued together, so that the archiver needs to rewrite that object
        // only once.
        if queue.targets.len() >= STEP_ITEMS {
            queue.drain().await?;
        }
        yield_now().await;
    }
    queue.drain().await?;
    // Erase state entries last. Erasing them leaves a gap in the event history, which disconnects
    // subscribers. The subscribers return with a new snapshot, and a snapshot does not report which
    // messages were deleted. So they must receive the message deletions before that gap.
    let erased = state.finish().await;
    if damaged.is_empty() {
        return erased.map(|()| matches);
    }
    Err(format!(
        "lost or unreadable objects of {} may hold more of the user's data; run `rollcall archive verify`",
        damaged.join(", ")
    ))
}

/// The messages and reactions that wait to be deleted, oldest first. It holds about one step of the
/// erasure, or the matches from one archived object.
pub(super) struct Queue<'a> {
    service: &'a Service,
    filter: &'a Filter,
    tally: &'a Tally,
    pace: Pace<'a>,
    locator: Locator,
    pub(super) targets: Vec<Target>,
}

impl<'a> Queue<'a> {
    pub(super) fn new(service: &'a Service, filter: &'a Filter, tally: &'a Tally) -> Self {
        let pace = Pace::new(service, tally, &[EventType::MessageDeleted]);
        Self { service, filter, tally, pace, locator: Locator::default(), targets: Vec::new() }
    }

    pub(super) async fn drain(&mut self) -> Result<(), String> {
        if self.tally.is_dry_run() {
            self.targets.drain(..).for_each(|target| target.count(self.tally));
        }
        while !self.targets.is_empty() {
            let next = self.targets.iter().take(STEP_ITEMS);
            let rooms: Vec<_> = next.filter_map(Target::room_of_event).collect();
            let size = self.pace.next_step(&rooms).await.min(self.targets.len());
            let step = self.targets.drain(..size).collect();
            self.complete(step).await?;
        }
        Ok(())
    }

    /// Deletes one group of messages and reactions, and retries until all of them are gone.
    async fn complete(&mut self, mut step: Vec<Target>) -> Result<(), String> {
        assert!(!self.tally.is_dry_run(), "a dry run deletes nothing");
        let mut backoff = Backoff::start();
        loop {
            let located = self.locator.locate(self.service, std::mem::take(&mut step)).await?;
            let is_selected = |target: &Target| target.is_selected_by(self.filter);
            assert!(located.iter().all(is_selected), "an erasure takes only its user's data");
            let groups = || located.chunk_by(Target::shares_call);
            let results = join_all(groups().map(|group| targets::erase(self.service, group))).await;
            for (group, result) in groups().zip(&results) {
                if result.is_ok() {
                    group.iter().for_each(|target| target.count(self.tally));
                    backoff = Backoff::start();
                } else {
                    step.extend_from_slice(group);
                }
            }
            let Some(setback) = results.into_iter().find_map(Result::err) else { return Ok(()) };
            backoff.wait(setback).await.map_err(|cause| format!("{}: {cause}", step[0].place))?;
        }
    }
}

/// The warning for erased messages of usernames without a room. Their deletion causes no event,
/// because such an event must name a room.
const NO_EVENTS: &str =
    "open clients keep showing the messages of usernames without a room, and webhooks get a `gap`";
/// How many damaged rooms an error message lists at most.
const NAMED_ROOMS: usize = 100;
