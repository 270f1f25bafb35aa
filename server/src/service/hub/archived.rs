//! Fetches the archived state and messages that a subscription's snapshot includes.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;

use rollcall_replica::Database;
use rollcall_replica::archive::Archived;
use rollcall_shared::id::Revision;
use rollcall_shared::wire::{Error, ErrorCode};
use tokio::task::{spawn_local, yield_now};

use super::{Hub, SubscribeRequest, Waiting, message_count};
use crate::archive::{Held, Progress};
use crate::service::archived::Waiter;
use crate::service::topic::{Topic, size_of_filter};

/// The objects of a snapshot.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) held: Option<Held>,
    /// Whether the snapshot lacks archived messages, because it would have needed too many objects.
    pub(super) is_cut: bool,
}

impl Hub {
    /// Returns the request with the objects that it needs in the shard's state. Otherwise the request has failed, or
    /// begins again once a fetch or its wait has ended.
    pub(super) fn fetch_archived(
        &self,
        request: SubscribeRequest,
    ) -> Option<(SubscribeRequest, Fetched)> {
        let SubscribeRequest { link, ticket, .. } = &request;
        let waiter = Waiter::new(link, ticket.started);
        let progress = self.needed(&request).and_then(|(needed, is_cut)| {
            let progress = (!needed.is_empty()).then(|| waiter.try_fetch(&self.service, &needed));
            Ok((progress.transpose()?, is_cut))
        });
        let settled = match progress {
            Ok((None, is_cut)) => return Some((request, Fetched { held: None, is_cut })),
            Ok((Some(Progress::Ready(held)), is_cut)) => {
                return Some((request, Fetched { held: Some(held), is_cut }));
            }
            Ok((Some(Progress::Pending(settled)), _)) => settled,
            Err(error) => {
                self.service.respond(link, *ticket, Err(error));
                return None;
            }
        };
        link.state().waiting += 1;
        link.state().waiting_names += size_of_filter(&request.subscribe.filter);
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
            // Let one pass start all subscriptions that waited for the same object.
            yield_now().await;
            // The end of an unfinished batch retries them anyway, with a state that is not outdated.
            let is_between_batches = hub.announced() <= hub.applied.borrow().database.revision();
            if is_between_batches && Rc::strong_count(&is_fetching) > 1 {
                hub.retry_waiting();
            }
        });
        None
    }

    /// The distinct objects of a snapshot, and whether it needs more.
    fn needed(
        &self,
        SubscribeRequest { link, subscribe, .. }: &SubscribeRequest,
    ) -> Result<(Vec<Archived>, bool), Error> {
        let (applied, topic) = (self.applied.borrow(), Topic::from(subscribe.clone()));
        if topic.resumes_from(subscribe.since, &applied).is_some() {
            return Ok((Vec::new(), false));
        }
        let database: &Database = &applied.database;
        let rooms = topic.filter.rooms().iter().filter(|_| topic.state);
        let mut needed: Vec<_> = rooms.filter_map(|room| database.archived_state(room)).collect();
        let limit = self.service.archive.fetcher.request_limit();
        let mut bytes: usize = needed.iter().map(Archived::bytes).sum();
        if needed.len() > 1 && bytes > limit {
            self.service.context.metrics.limited("buffer_bytes");
            let message = "the archived state of these rooms exceeds half of `buffer_bytes`; subscribe to fewer at a time";
            return Err(Error::in_field("rooms", message).code(ErrorCode::TooLarge));
        }
        let since = subscribe.since.map(|since| (since, usize::MAX));
        let is_replaced = subscribe.since.is_none() || link.sink.replaces_state();
        let newest = is_replaced.then(|| (Revision(0), message_count(subscribe)));
        let (mut seen, mut is_cut) = (HashSet::new(), false);
        for (after, max) in since.into_iter().chain(newest).filter(|_| topic.wants_messages()) {
            let (objects, has_more) = topic
                .archived(database.messages(), after, max, |it| self.receives(link, &topic, it));
            is_cut |= has_more;
            for object in objects.into_iter().filter(|it| seen.insert(it.id())) {
                bytes += object.bytes();
                if bytes <= limit || is_only_room(&needed, &object) {
                    needed.push(object);
                } else {
                    is_cut = true;
                }
            }
        }
        Ok((needed, is_cut))
    }
}

/// Whether `object` has the messages of the only room so far. One room is readable whatever its size.
fn is_only_room(needed: &[Archived], object: &Archived) -> bool {
    needed.iter().all(|it| it.room == object.room)
}
