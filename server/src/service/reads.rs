//! Linearizable reads. Each is answered from a state that includes a *read point*: a revision,
//! obtained after the read arrived, that covers every acknowledged write, like Raft's read index
//! (rule R19 of docs/internals/replication.md).
//!
//! While the server holds a read lease, it serves a read at once from the backend's latest state.
//! Otherwise all reads of one batch wait for a single read point from the backend. In both cases, a
//! read whose *party* (its subject, or else its address) has used up its share of the thread then
//! waits for its turn.

mod counts;

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_replica::archive::Archived;
use rollcall_replica::{ClientInput, Database, ReadId, StoredMessage};
use rollcall_shared::id::{Prefix, RoomName, Username};
use rollcall_shared::wire::{
    Error, Filter, GetMessages, GetRooms, GetState, Room, RoomPresence, Rooms, Subscribe, page_size,
};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use super::archived::Waiter;
use super::authorize::watches;
use super::batcher::Batcher;
use super::hub::{Hub, SubscribeRequest};
use super::link::{Link, Ticket, WAITING_NAMES};
use super::links::Links;
use super::listing::Listing;
use super::login::check_revocation;
use super::output::Response;
use super::reaction_view::ReactionOptions;
use super::reserved::{Isolation, without_outbox_room};
use super::topic::size_of_filter;
use super::{Service, error_texts};
use crate::archive::{FetchedObjects, Progress};
use crate::backend::{SHARD_SHIFT, State};
use crate::runtime::clock;
use counts::Count;

pub(super) struct Reads {
    service: Arc<Service>,
    shard: u64,
    /// The readers that wait for the result of a read index request (as in Raft), by that request's
    /// id.
    waiting: RefCell<HashMap<ReadId, Vec<Reader>>>,
    /// Reads that no longer wait for a read index request, each with the up-to-date state from
    /// which it will be answered.
    ready: RefCell<VecDeque<(Read, Arc<State>)>>,
}

pub(super) struct Read {
    pub(super) link: Rc<Link>,
    pub(super) ticket: Ticket,
    pub(super) query: Query,
}

pub(super) enum Query {
    Users(Vec<Username>),
    Subscribe(Subscribe),
    Messages(GetMessages),
    Rooms(GetRooms),
    State(GetState),
    Members(GetMembers),
}

/// A page of online users.
#[derive(Clone)]
pub(crate) struct GetMembers {
    pub(crate) of: Population,
    pub(crate) after: Option<Username>,
    pub(crate) limit: Option<u32>,
}

/// The users that [`GetMembers`] lists.
#[derive(Clone)]
pub(crate) enum Population {
    Room(RoomName),
    Prefix(Prefix),
    All,
}

impl GetMembers {
    /// The subscription filter that selects the same users. Reading the page needs the same
    /// permissions as subscribing with this filter.
    pub(super) fn filter(&self) -> Filter {
        match &self.of {
            Population::Room(room) => Filter::Room(room.clone()),
            Population::Prefix(prefix) => Filter::Prefix(prefix.clone()),
            Population::All => Filter::All,
        }
    }

    fn read(&self, database: &Database) -> Result<RoomPresence, Error> {
        let after = self.after.as_ref();
        let limit = page_size(self.limit)?;
        Ok(match &self.of {
            Population::Room(room) => database.presence_page(room, after, limit),
            Population::Prefix(prefix) => database.users_page(prefix.as_str(), after, limit),
            Population::All => database.users_page("", after, limit),
        })
    }
}

enum Reader {
    Client(Read),
    /// A health check, which only learns whether a read would succeed.
    Probe(oneshot::Sender<bool>),
}

impl Reads {
    pub(super) fn new(service: Arc<Service>, shard: u64) -> Self {
        Self { service, shard, waiting: RefCell::default(), ready: RefCell::default() }
    }

    /// Schedules a read at once if this server holds a read lease. Otherwise the read first waits
    /// for a read point, a revision that includes every acknowledged write.
    pub(super) fn start(&self, read: Read, batcher: &Batcher, hub: &Rc<Hub>) {
        if let Some(state) = self.service.readable() {
            return read.schedule(&state.database, hub);
        }

        read.start_waiting();
        self.wait(Reader::Client(read), batcher);
    }

    pub(super) fn probe(&self, batcher: &Batcher) -> oneshot::Receiver<bool> {
        let (sender, receiver) = oneshot::channel();
        if self.service.backend.is_readable() {
            let _ = sender.send(true);
        } else {
            self.wait(Reader::Probe(sender), batcher);
        }
        receiver
    }

    fn wait(&self, reader: Reader, batcher: &Batcher) {
        // Wait for the read index request in the next batch to the backend. A request that was
        // already sent may miss a write that this reader must see.
        let batch = batcher.batch_number() % (1 << SHARD_SHIFT);
        // The shard's number in the high bits keeps the ids of different shards apart.
        let read = ReadId(self.shard << SHARD_SHIFT | batch);

        let mut waiting = self.waiting.borrow_mut();
        let readers = waiting.entry(read).or_default();
        if readers.is_empty() {
            batcher.submit(ClientInput::Read { read });
        }
        readers.push(reader);
    }

    /// Continues the reads that waited for the read index request `id`, or fails them if `state` is
    /// `None`.
    pub(super) fn resolve(
        &self,
        id: ReadId,
        state: Option<&Arc<State>>,
        links: &Links,
        hub: &Rc<Hub>,
    ) {
        let readers = self.waiting.borrow_mut().remove(&id).unwrap_or_default();
        for reader in readers {
            match (reader, state) {
                (Reader::Probe(sender), _) => drop(sender.send(state.is_some())),
                (Reader::Client(read), _) if !links.contains(&read.link) => {}
                (Reader::Client(read), None) => {
                    read.stop_waiting();
                    let error = error_texts::not_readable();
                    self.service.respond(&read.link, read.ticket, Err(error));
                }
                (Reader::Client(read @ Read { query: Query::Subscribe(_), .. }), Some(state)) => {
                    read.stop_waiting();
                    read.schedule(&state.database, hub);
                }
                (Reader::Client(read), Some(state)) => {
                    self.ready.borrow_mut().push_back((read, Arc::clone(state)))
                }
            }
        }
    }

    pub(super) fn fail_all(&self, links: &Links, hub: &Rc<Hub>) {
        let ids: Vec<_> = self.waiting.borrow().keys().copied().collect();
        for id in ids {
            self.resolve(id, None, links, hub);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.ready.borrow().is_empty()
    }

    /// Serves the reads that are ready, until their total size reaches [`ITEMS_PER_TURN`] username
    /// lookups.
    pub(super) fn answer_some(&self, hub: &Rc<Hub>) {
        let mut items = 0;
        while items < ITEMS_PER_TURN {
            let Some((read, state)) = self.ready.borrow_mut().pop_front() else { return };

            // A read that must wait for its user's turn is only queued here, so its size does not
            // count.
            let size = if hub.has_turn(&read.link) { read.query.size() } else { 0 };
            items += 1 + size;

            read.stop_waiting();
            read.schedule(&state.database, hub);
        }
    }
}

impl Read {
    /// Serves a read now, or queues it if its subject or address has used up its turn on the
    /// thread. `database` includes every write acknowledged before the read arrived.
    fn schedule(self, database: &Database, hub: &Rc<Hub>) {
        let link = Rc::clone(&self.link);
        let is_next = link.state().deferred.steps.is_empty();
        if is_next && self.query.is_trivial(database) {
            return self.answer(database, hub);
        }

        if hub.has_turn(&link) {
            return hub.run_step(&link, || self.answer(database, hub));
        }
        self.defer(hub, None);
    }

    /// Queues the read until its user's next turn on this thread, which users share fairly.
    /// `fetched` keeps the data that the read has fetched from the archive in memory until then.
    fn defer(mut self, hub: &Rc<Hub>, fetched: Option<FetchedObjects>) {
        let link = Rc::clone(&self.link);
        self.start_waiting();
        let deferred_at = clock::timer_now();

        let shared = Rc::clone(hub);
        let step = move || {
            self.stop_waiting();
            // Move the request's start time forward by the time that it has queued behind other
            // reads. Its deadline for archived data counts from that start, and the queueing must
            // not use it up.
            self.ticket.started += clock::timer_now() - deferred_at;
            // Answer from the latest state, and not from the one at the time of queueing. It too
            // includes every write acknowledged before the read arrived, and it is not older than
            // any event that the client has received meanwhile.
            self.answer(&shared.service.backend.state().database, &shared);
            drop(fetched);
        };
        hub.defer(&link, Box::new(step));
    }

    /// Rechecks access, then starts a subscription, or fetches any archived data and responds.
    fn answer(self, database: &Database, hub: &Rc<Hub>) {
        let Self { link, ticket, query } = self;
        let service = &hub.service;

        let valid = check_revocation(link.state().grant.as_ref(), database);
        // Check access to the names of Pusher apps again. The cluster may have reserved their
        // prefix since the request was authorized, and they then need an explicit permission.
        let valid =
            valid.and_then(|()| query.check(service.isolation(link.state().grant.as_ref())));
        if let Err(error) = valid {
            return service.respond(&link, ticket, Err(error));
        }

        // Users take turns on this thread according to the time that their reads have used. An HTTP
        // response is encoded later, in the request's own task, where that time is not measured. So
        // charge the user a fixed amount in advance.
        if !link.sink.is_connection() && !query.is_trivial(database) {
            hub.turns.prepay(&link);
        }

        if let Query::Subscribe(subscribe) = query {
            return hub
                .begin_from(database.revision(), SubscribeRequest { link, ticket, subscribe });
        }

        let read = Self { link, ticket, query };
        let needed = read.query.archived(database);
        if needed.is_empty() {
            return read.respond(database, hub);
        }

        let waiter = Waiter::new(&read.link, ticket.started);
        match waiter.try_fetch(service, &needed) {
            Ok(Progress::Ready(held)) => return read.respond(&held.attach_to(database), hub),
            Ok(Progress::Pending(_)) => read.start_waiting(),
            Err(error) => return service.respond(&read.link, ticket, Err(error)),
        }

        hub.turns.prepay(&read.link);
        let database = database.clone();
        let hub = Rc::clone(hub);
        spawn_local(async move {
            let fetched = waiter.fetch(&hub.service, &needed).await;
            read.stop_waiting();

            let link = Rc::clone(&read.link);
            match fetched {
                Ok(held) if !hub.has_turn(&link) => read.defer(&hub, Some(held)),
                Ok(held) => hub.run_step(&link, || read.respond(&held.attach_to(&database), &hub)),
                Err(error) => hub.service.respond(&link, ticket, Err(error)),
            }
        });
    }

    /// Answers a lookup or a page from a state that includes the archived data it needs.
    fn respond(self, database: &Database, hub: &Rc<Hub>) {
        let Self { link, ticket, query } = self;
        let result = match query {
            Query::Users(names) => Ok(Response::Listing(Listing::lookup(names, database))),
            Query::Messages(page) => {
                let view = ReactionOptions::from(&page).view(&link);
                let GetMessages { target, before, after, limit, .. } = page;
                page_size(limit).map(|limit| {
                    let show = |stored: &StoredMessage| match &view {
                        Some(view) => view.show(stored),
                        None => stored.message.clone(),
                    };
                    Response::Messages(match after {
                        Some(after) => {
                            database.messages_page_after((&target).into(), after, limit, show)
                        }
                        None => database.messages_page(&target, before, limit, show),
                    })
                })
            }
            Query::Rooms(page) if page.counts.is_some() => {
                return Count::start(link, ticket, page, database, hub);
            }
            Query::Rooms(GetRooms { prefix, after, limit, usage, .. }) => {
                page_size(limit).map(|limit| {
                    let prefix = prefix.as_ref().map_or("", |prefix| prefix.as_str());
                    if usage == Some(true) {
                        let list = |limit| database.usage_page(prefix, after.as_ref(), limit);
                        return Response::Rooms(without_outbox_room(database, limit, list));
                    }
                    Response::Rooms(visible_rooms(&link, database, prefix, after.as_ref(), limit))
                })
            }
            Query::State(page) => page.keys().and_then(|[prefix, after]| {
                let limit = page_size(page.limit)?;
                let room = &page.room;
                let prefix = prefix.as_ref();
                let after = after.as_ref();

                let mut state = if page.lifetimes == Some(true) {
                    database
                        .state_page_with_lifetimes(room, prefix, after, limit)
                        .now_ms(hub.service.context.time.earliest_ms())
                } else {
                    database.state_page(room, prefix, after, limit)
                };

                if page.usage == Some(true) {
                    state.bytes = Some(database.state().room_bytes(room) as u64);
                    state.limit_bytes =
                        Some(database.rules().of_room(room).room_state_bytes as u64);
                }
                Ok(Response::State(state))
            }),
            Query::Members(page) => page
                .read(database)
                .map(|page| Response::Members(page.cluster(hub.service.backend.cluster().id))),
            Query::Subscribe(_) => Err(error_texts::unexpected()),
        };

        hub.service.respond(&link, ticket, result);
        hub.send_responses(&link);
    }

    /// Adds this read to its connection's counts of waiting requests and usernames. When those
    /// reach their limits, the server stops reading from the connection's socket.
    fn start_waiting(&self) {
        let mut state = self.link.state();
        state.waiting += 1;
        state.waiting_names += self.query.weight();
    }

    fn stop_waiting(&self) {
        let mut state = self.link.state();
        state.waiting -= 1;
        state.waiting_names -= self.query.weight();
        // Wake the connection's socket task, which may have paused reading while this request
        // waited.
        state.wake();
    }
}

impl Query {
    /// Whether the query is a lookup so small that it is answered at once, instead of taking turns
    /// with the reads of other users.
    fn is_trivial(&self, database: &Database) -> bool {
        let Self::Users(names) = self else { return false };
        let devices =
            names.iter().filter_map(|name| database.user(name)).map(|user| user.devices().len());
        names.len() <= TRIVIAL_ITEMS && devices.sum::<usize>() <= TRIVIAL_ITEMS
    }

    /// The objects that must be fetched from the archive to answer this query for a page of room
    /// state or messages. The list is empty for other queries, and for invalid ones.
    fn archived(&self, database: &Database) -> Vec<Archived> {
        match self {
            _ if !database.uses_archive() => Vec::new(),
            Self::State(page) if page.keys().is_ok() && page_size(page.limit).is_ok() => {
                database.archived_state(&page.room).into_iter().collect()
            }
            Self::Messages(GetMessages { target, before, after, limit, .. }) => {
                match (page_size(*limit), *after) {
                    (Ok(limit), None) => database.archived_for_page(target, *before, limit),
                    (Ok(limit), Some(after)) => {
                        database.archived_for_page_after(target, after, limit)
                    }
                    (Err(_), _) => Vec::new(),
                }
            }
            _ => Vec::new(),
        }
    }

    /// Refuses a query for reserved names that the reader may not access.
    fn check(&self, isolation: Isolation<'_>) -> Result<(), Error> {
        match self {
            Self::Users(names) => isolation.look_up("usernames", names),
            Self::Messages(page) => isolation.read_history(&page.target),
            Self::State(page) => isolation.read_room(&page.room, false),
            Self::Members(page) => isolation.subscribe(&page.filter(), false, true),
            Self::Rooms(page) => isolation.get_rooms(page),
            // A subscription's access to reserved names is checked later, when it starts.
            Self::Subscribe(_) => Ok(()),
        }
    }

    /// How much the query counts toward the limit on the usernames that one connection's waiting
    /// reads may request.
    ///
    /// A paged query counts heavily, so that only a few can wait. That is because all their
    /// responses are encoded at once, as soon as the server's state is known to be current.
    fn weight(&self) -> usize {
        match self {
            Self::Users(_) | Self::Subscribe(_) => self.size(),
            Self::Messages(_) | Self::Rooms(_) | Self::State(_) | Self::Members(_) => {
                self.size().max(WAITING_NAMES / WAITING_PAGES)
            }
        }
    }

    /// The query's cost in memory and work, in units of one username lookup.
    fn size(&self) -> usize {
        match self {
            Self::Users(names) => names.len(),
            Self::Rooms(GetRooms { counts: Some(rooms), .. }) => PAGE_ITEM_WEIGHT * rooms.len(),
            Self::Messages(GetMessages { limit, .. })
            | Self::Rooms(GetRooms { limit, .. })
            | Self::State(GetState { limit, .. })
            | Self::Members(GetMembers { limit, .. }) => {
                PAGE_ITEM_WEIGHT * page_size(*limit).unwrap_or(0)
            }
            Self::Subscribe(subscribe) => size_of_filter(&subscribe.filter),
        }
    }
}

/// Returns a page of the rooms whose names have this prefix. If the token's `watch` permission does
/// not cover the prefix, the page has only rooms that the token's `rooms` permission lists.
fn visible_rooms(
    link: &Link,
    database: &Database,
    prefix: &str,
    after: Option<&RoomName>,
    limit: usize,
) -> Rooms {
    let state = link.state();
    let Some(grant) = state.grant.as_ref().filter(|grant| !watches(grant, prefix)) else {
        return database.rooms_page(prefix, after, limit);
    };

    let permitted = grant.rights.rooms.iter().flatten();
    let mut rooms = permitted
        .skip_while(|room| after.is_some_and(|after| *room <= after))
        .filter(|room| room.prefix().as_str().starts_with(prefix))
        .map(|room| Room::new(room.clone(), database.room_size(room) as u64))
        .filter(|room| room.members > 0);

    let page = rooms.by_ref().take(limit).collect();
    let has_more = rooms.next().is_some();
    Rooms::new(page, has_more)
}

/// The most usernames, and the most devices, of a lookup that is answered at once instead of taking
/// turns with the reads of other users.
const TRIVIAL_ITEMS: usize = 8;
/// One message, room or member in a paged response costs about as much as looking up this many
/// usernames.
const PAGE_ITEM_WEIGHT: usize = 16;
/// Maximum number of usernames that a shard looks up before it yields to socket I/O.
const ITEMS_PER_TURN: usize = 4096;
/// The most paged reads of one connection that may wait until the server's state is known to be
/// current. Their responses take up to 4 MiB.
const WAITING_PAGES: usize = 16;
