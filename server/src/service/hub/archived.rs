//! Fetches the archived state and messages that a subscription's snapshot includes.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;

use rollcall_replica::archive::{Archived, Kind, ObjectId};
use rollcall_replica::{ChangeKind, Database};
use rollcall_shared::id::Revision;
use rollcall_shared::wire::{Error, ErrorCode};
use tokio::task::{spawn_local, yield_now};

use super::direct::Inbox;
use super::{Hub, SubscribeRequest, Waiting, message_count};
use crate::archive::{FetchedObjects, Progress, Settled};
use crate::service::archived::Waiter;
use crate::service::topic::Topic;

/// The archived objects that were fetched for a subscription's snapshot.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) held: Option<FetchedObjects>,
    /// Whether the snapshot lacks archived messages, because it would have needed too many objects.
    pub(super) is_cut: bool,
}

enum Gathered {
    All(Fetched),
    /// Some objects are still being fetched. The caller must try again once this completes.
    Pending(Settled),
}

/// The archived objects that a subscription's snapshot needs, without duplicates, and limited to
/// the memory that one request may hold.
struct Needed {
    objects: Vec<Archived>,
    seen: HashSet<ObjectId>,
    bytes: usize,
    limit: usize,
    /// Whether an object with archived messages was left out because it would exceed `limit`.
    is_full: bool,
}

impl Hub {
    /// Returns the request together with the archived objects that its snapshot needs, if all are
    /// in memory.
    ///
    /// Otherwise it returns `None`. The request has then either been answered with an error, or is
    /// queued and starts again when a fetch ends or its deadline passes.
    pub(super) fn fetch_archived(
        &self,
        request: SubscribeRequest,
    ) -> Option<(SubscribeRequest, Fetched)> {
        let SubscribeRequest { link, ticket, .. } = &request;
        let waiter = Waiter::new(link, ticket.started);
        let settled = match self.gather(&request, &waiter) {
            Ok(Gathered::All(fetched)) => return Some((request, fetched)),
            Ok(Gathered::Pending(settled)) => settled,
            Err(error) => {
                self.service.respond(link, *ticket, Err(error));
                return None;
            }
        };
        self.turns.prepay(link);
        request.start_waiting();
        let is_fetching = Rc::new(Cell::new(true));
        let waiting = Waiting {
            read_point: Revision(0),
            is_fetching: Some(Rc::clone(&is_fetching)),
            request,
        };
        self.waiting.borrow_mut().push(waiting);
        let hub = self.this.upgrade().expect("the hub is borrowed from its Rc");
        spawn_local(async move {
            waiter.within(settled.wait()).await;
            is_fetching.set(false);
            // Other subscriptions may have waited for the same archived object. Yield, so that
            // their tasks can also mark their fetches as ended (`is_fetching`). One call of
            // `retry_waiting` then starts all of these subscriptions.
            yield_now().await;
            // Do not start the waiting subscriptions while the shard is partway through sending a
            // batch of changes, because its state is then older than the events already sent. The
            // end of the batch retries them anyway.
            let is_between_batches = hub.announced() <= hub.applied.borrow().database.revision();
            if is_between_batches && Rc::strong_count(&is_fetching) > 1 {
                hub.retry_waiting();
            }
        });
        None
    }

    /// Fetches the archived objects for a subscription's snapshot. It works in rounds, because only
    /// the messages in the newest objects show whether older objects are needed too.
    fn gather(
        &self,
        SubscribeRequest { link, subscribe, .. }: &SubscribeRequest,
        waiter: &Waiter,
    ) -> Result<Gathered, Error> {
        let (applied, topic) = (self.applied.borrow(), Topic::from(subscribe.clone()));
        if topic.resumes_from(subscribe.since, &applied).is_some() {
            return Ok(Gathered::All(Fetched::default()));
        }
        let mut needed = self.needed_state(&topic, &applied.database)?;
        let since = subscribe.since.map(|since| (since, usize::MAX));
        let is_replaced = subscribe.since.is_none() || link.sink.replaces_state();
        let newest = is_replaced.then(|| (Revision(0), message_count(subscribe)));
        let mut held: Option<FetchedObjects> = None;
        loop {
            let attached = held.as_ref().map(|held| held.attach_to(&applied.database));
            let database = attached.as_ref().unwrap_or(&applied.database);
            let messages = database.messages();
            let mut is_cut = false;
            for (after, max) in since.into_iter().chain(newest).filter(|_| topic.wants_messages()) {
                let further =
                    topic.archived(messages, after, max, |it| self.receives(link, &topic, it));
                is_cut |= further.is_cut;
                further.segments.into_iter().for_each(|segment| needed.add(segment));
            }
            if let Some(inbox) = Inbox::of(database, link, &topic, subscribe.since) {
                inbox.archived().segments.into_iter().for_each(|segment| needed.add(segment));
            }
            if needed.objects.len() == held.as_ref().map_or(0, |held| held.objects().len()) {
                return Ok(Gathered::All(Fetched { held, is_cut: is_cut || needed.is_full }));
            }
            match waiter.try_fetch(&self.service, &needed.objects)? {
                Progress::Ready(all) => held = Some(all),
                Progress::Pending(settled) => return Ok(Gathered::Pending(settled)),
            }
        }
    }

    fn needed_state(&self, topic: &Topic, database: &Database) -> Result<Needed, Error> {
        let rooms = topic.filter.rooms().iter().filter(|_| topic.kinds.contains(ChangeKind::State));
        let objects: Vec<_> = rooms.filter_map(|room| database.archived_state(room)).collect();
        let limit = self.service.archive.fetcher.request_limit();
        let bytes = objects.iter().map(Archived::bytes).sum();
        if objects.len() > 1 && bytes > limit {
            self.service.context.metrics.limited("buffer_bytes");
            let message = "the archived state of these rooms exceeds half of `buffer_bytes`; subscribe to fewer at a time";
            return Err(Error::in_field("rooms", message).code(ErrorCode::TooLarge));
        }
        Ok(Needed { objects, seen: HashSet::new(), bytes, limit, is_full: false })
    }
}

impl Needed {
    /// Adds the next segment (an object with archived messages) if it fits into the memory limit. A
    /// snapshot of one room always gets that room's state and newest segment, whatever their size.
    fn add(&mut self, segment: Archived) {
        if !self.seen.insert(segment.id()) {
            return;
        }
        self.bytes += segment.bytes();
        let is_own_state = |it: &Archived| it.kind == Kind::State && it.room == segment.room;
        if self.bytes <= self.limit || self.objects.iter().all(is_own_state) {
            self.objects.push(segment);
        } else {
            self.is_full = true;
        }
    }
}
