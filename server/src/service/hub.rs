//! Starts and ends the subscriptions of one shard, which is a thread that serves clients (rule R37
//! of docs/internals/replication.md).
//!
//! [`delivery`] sends them their events.

mod archived;
mod audience;
mod backlog;
mod delivery;
mod direct;
mod evictions;
mod frames;
mod helpers;
mod index;
mod live;
mod progress;
mod sleep;
mod snapshots;
mod state_events;
mod turns;
mod unordered;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use rollcall_replica::{ChangeKind, Database, StoredMessage};
use rollcall_shared::id::{Revision, SubscriptionId, Username};
use rollcall_shared::wire::{
    Error, ErrorCode, Filter, Subscribe, Subscribed, Unsubscribe, error_reason,
};

use super::authorize::{may_register, may_subscribe, narrow};
use super::link::{Feed, Link, Subscription, Ticket, Unwritten};
use super::listing::{Earlier, Listing};
use super::login::check_revocation;
use super::output::Response;
use super::reaction_view::ReactionOptions;
use super::topic::{
    Topic, further_rooms, names_of, requested_kinds, size_of_filter, sort_rooms, wants_content,
};
use super::{Service, error_texts, limits};
use crate::backend::{ChangeInterest, State};
use crate::runtime::clock;
use archived::Fetched;
use audience::Audience;
use backlog::Backlog;
use evictions::Watchers;
use helpers::Helpers;
use index::LiveSubscriptions;
use live::Deferred;
pub(crate) use live::Position;
use progress::Lag;
use snapshots::Snapshots;
use turns::Turns;
use unordered::Unordered;

pub(crate) struct Hub {
    pub(super) service: Arc<Service>,
    pub(crate) turns: Turns,
    /// The replicated state as of the last batch of changes that this shard has sent to its
    /// subscribers. Empty while it has no subscribers.
    pub(super) applied: RefCell<Arc<State>>,
    /// Tells the backend which changes to send to this shard. It requests none while the shard has
    /// no subscriptions.
    pub(super) interest: ChangeInterest,
    /// The number of subscriptions on this shard.
    subscribed: Cell<usize>,
    /// Limits how many large responses are encoded at once.
    large_responses: Rc<Helpers>,
    /// Limits how many other responses are compressed at once, so that they do not wait behind
    /// large ones.
    small_responses: Rc<Helpers>,
    subscriptions: RefCell<LiveSubscriptions>,
    pub(super) audience: RefCell<Audience>,
    /// Usernames that may now be registered by a different session, and for whose direct messages
    /// this shard has subscriptions.
    released: RefCell<Vec<Username>>,
    /// Subscriptions whose history replay continues once the shard has applied its next batch of
    /// changes.
    parked: RefCell<Vec<(Rc<Link>, SubscriptionId)>>,
    /// Requested subscriptions that cannot start yet. Either this shard has not applied the
    /// revision that their snapshot must include, or their archived data is being fetched.
    waiting: RefCell<Vec<Waiting>>,
    /// Callbacks of protocol adapters, each waiting until this shard has applied a given revision.
    deferred: RefCell<Vec<Deferred>>,
    /// Changes that have been received but not yet announced to subscribers.
    work: RefCell<Backlog>,
    snapshots: RefCell<Snapshots>,
    lag: Cell<Option<Lag>>,
    eviction_watchers: RefCell<Watchers>,
    /// This shard's connection to the relay that carries unordered messages (those that bypass the
    /// replicated log) between servers. `None` if the backend has no such relay.
    unordered: Option<Unordered>,
    pub(super) unwritten: Unwritten,
    /// A reference to this hub for the tasks that it spawns.
    this: Weak<Self>,
}

/// A requested subscription.
pub(super) struct SubscribeRequest {
    pub(super) link: Rc<Link>,
    pub(super) ticket: Ticket,
    pub(super) subscribe: Subscribe,
}

impl SubscribeRequest {
    fn start_waiting(&self) {
        let mut state = self.link.state();
        state.waiting += 1;
        state.waiting_names += size_of_filter(&self.subscribe.filter);
    }

    /// Removes this request from its connection's counts of waiting requests and usernames. The
    /// socket is not read while either count is at its limit, and a graceful close is delayed while
    /// any request waits.
    fn stop_waiting(&self) {
        let mut state = self.link.state();
        state.waiting -= 1;
        state.waiting_names -= size_of_filter(&self.subscribe.filter);
    }
}

/// A subscription that must not begin before this shard has applied the revision `read_point`.
struct Waiting {
    read_point: Revision,
    /// `Some` if the subscription has had to wait for data from the archive. The flag inside is
    /// true while the task that fetches the data runs, and that task clears it when it ends.
    is_fetching: Option<Rc<Cell<bool>>>,
    request: SubscribeRequest,
}

impl Hub {
    pub(super) fn new(service: Arc<Service>, interest: ChangeInterest) -> Rc<Self> {
        let applied = State::empty();
        Rc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            unordered: service.backend.relay().map(|relay| Unordered::new(relay.attach())),
            service,
            turns: Turns::new(),
            applied: RefCell::new(Arc::new(applied)),
            interest,
            subscribed: Cell::new(0),
            large_responses: Helpers::new(LARGE_RESPONSES),
            small_responses: Helpers::new(SMALL_RESPONSES),
            subscriptions: RefCell::default(),
            audience: RefCell::default(),
            released: RefCell::default(),
            parked: RefCell::default(),
            waiting: RefCell::default(),
            deferred: RefCell::default(),
            work: RefCell::default(),
            snapshots: RefCell::default(),
            lag: Cell::new(None),
            eviction_watchers: RefCell::default(),
            unwritten: Unwritten::default(),
        })
    }

    /// Begins a subscription as soon as this shard has applied the revision `read_point`.
    pub(super) fn begin_from(&self, read_point: Revision, request: SubscribeRequest) {
        let read_point = read_point.max(self.enable_changes());
        if self.applied.borrow().database.revision() < read_point {
            self.turns.prepay(&request.link);
            request.start_waiting();
            self.waiting.borrow_mut().push(Waiting { read_point, is_fetching: None, request });
        } else {
            self.begin(request);
            self.disable_changes_if_idle();
        }
    }

    /// Starts each waiting subscription for which this shard has applied the revision that its
    /// snapshot must include (`read_point`), unless its archived data is still being fetched.
    fn retry_waiting(&self) {
        let revision = self.applied.borrow().database.revision();
        let mut waiting = self.waiting.borrow_mut();
        if waiting.is_empty() {
            return;
        }
        let all = std::mem::take(&mut *waiting);
        let is_ready = |it: &Waiting| {
            it.read_point <= revision && it.is_fetching.as_ref().is_none_or(|it| !it.get())
        };
        let (ready, rest): (Vec<_>, _) = all.into_iter().partition(is_ready);
        *waiting = rest;
        drop(waiting);
        for Waiting { request, is_fetching, .. } in ready {
            request.stop_waiting();
            request.link.state().wake();
            // Users take turns on the shard's thread, and a subscription that has waited for
            // archived data needs a new turn. Any number of subscriptions can pile up during a
            // fetch, and starting them all at once would delay other users.
            if is_fetching.is_some() && !self.has_turn(&request.link) {
                self.begin_in_turn(request);
            } else {
                self.turns.measure(request.link.party(), || self.begin(request));
            }
        }
        self.disable_changes_if_idle();
    }

    fn begin_in_turn(&self, mut request: SubscribeRequest) {
        let link = Rc::clone(&request.link);
        let hub = self.this.upgrade().expect("the hub is borrowed from its Rc");
        let deferred_at = clock::timer_now();
        request.start_waiting();
        let step = move || {
            request.stop_waiting();
            // Move the request's start time forward by the time that it has queued behind other
            // reads. Its deadline for archived data counts from that start, and the queueing must
            // not use it up.
            request.ticket.started += clock::timer_now() - deferred_at;
            hub.begin_from(hub.service.backend.state().database.revision(), request);
        };
        self.defer(&link, Box::new(step));
    }

    fn begin(&self, SubscribeRequest { link, ticket, mut subscribe }: SubscribeRequest) {
        if let Some(room) = link.state().grant.as_ref().and_then(|it| narrow(it, &subscribe.filter))
        {
            subscribe.filter = room;
        }
        let allowed = self.may_begin(&link, &subscribe);
        sort_rooms(&mut subscribe.filter);
        let bytes = memory_of(&subscribe);
        if let Err(error) = allowed.and_then(|()| self.check_limits(&link, &subscribe, bytes)) {
            return self.service.respond(&link, ticket, Err(error));
        }
        let request = SubscribeRequest { link, ticket, subscribe };
        if !self.applied.borrow().database.uses_archive() {
            self.start(request, Fetched::default(), bytes);
        } else if let Some((request, fetched)) = self.fetch_archived(request) {
            self.start(request, fetched, bytes);
        }
    }

    /// Starts a subscription that has passed all checks, and sends its response. `bytes` is the
    /// subscription's estimated memory, which is counted against its connection.
    fn start(&self, request: SubscribeRequest, Fetched { held, is_cut }: Fetched, bytes: usize) {
        let SubscribeRequest { link, ticket, subscribe } = request;
        link.charge_extra(limits::cost_of_further_rooms(&subscribe), ticket.started);
        let (since, count) = (subscribe.since, message_count(&subscribe));
        let applied = self.applied.borrow();
        let reactions = ReactionOptions::from(&subscribe).view(&link);
        let topic = Topic::from(subscribe);
        let resume_from = topic.resumes_from(since, &applied);
        let number = account(&link, &topic, bytes);
        self.listen(&topic, true);
        self.audience.borrow_mut().insert(link.id(), &topic);
        if topic.evictions {
            self.watch_evictions(&link, number, &topic);
        }
        let mut follower = None;
        let feed = if let Some(since) = resume_from {
            let payload = Subscribed::new(number, since, Vec::new())
                .recovered(true)
                .messages(topic.wants_messages().then(Vec::new));
            self.service.respond(&link, ticket, Ok(Response::Resumed(payload)));
            link.state().catching_up.push_back(number);
            link.state().deferred.is_starting = true;
            Feed::CatchingUp(since)
        } else {
            let attached = held.as_ref().map(|held| held.attach_to(&applied.database));
            let database = attached.as_ref().unwrap_or(&applied.database);
            let before = topic.wants_messages().then(|| {
                let earlier = self.earlier_messages(database, &link, ticket, &topic, since, count);
                Earlier { is_truncated: earlier.is_truncated || is_cut, ..earlier }
            });
            let recovered = since.map(|_| false);
            let mut listing =
                Listing::subscribed(number, topic.members(), recovered, database, before);
            listing.reactions = reactions;
            if let Some(inbox) = direct::Inbox::of(database, &link, &topic, since) {
                listing.direct = Some(inbox.deletions());
                link.charge_extra(inbox.examined.get() / 100, ticket.started);
            }
            if topic.kinds.contains(ChangeKind::State) {
                let bytes = listing.add_state(topic.filter.rooms(), &topic.keys);
                link.charge_extra(bytes as u64 / STATE_BYTES_PER_REQUEST, ticket.started);
            }
            if let Some(held) = held {
                listing.hold(held, &applied.database, self.service.quotas.buffered().1 / 16);
            }
            follower = listing.follower();
            self.service.respond(&link, ticket, Ok(Response::Listing(listing)));
            Feed::Snapshot
        };
        link.state().subscriptions.insert(number, Subscription::new(topic, feed, bytes));
        drop(applied);
        self.count_subscriptions(1, 0);
        self.send_responses(&link);
        self.follow_snapshot(&link, follower);
        link.state().wake();
    }

    /// Selects the history messages for a subscription's snapshot: the newest `count` or, if the
    /// subscription could not resume from `since`, all retained messages after that revision.
    fn earlier_messages(
        &self,
        database: &Database,
        link: &Link,
        ticket: Ticket,
        topic: &Topic,
        since: Option<Revision>,
        count: usize,
    ) -> Earlier {
        let (stored, senders, examined) = (database.messages(), topic.senders(), Cell::new(0));
        let newest = |after, max| {
            topic.newest(stored, after, max, |stored| {
                examined.set(examined.get() + 1);
                self.receives(link, topic, stored)
            })
        };
        let mut messages = since.map_or_else(Vec::new, |since| newest(since, usize::MAX));
        // If the client appends the snapshot to the messages that it already has, send only those
        // after `since`, so that it receives none twice.
        let after = since.filter(|_| !link.sink.replaces_state());
        if after.is_none() {
            messages.extend(newest(Revision(0), count));
            messages.sort_by_key(|stored| stored.message.revision);
            messages.dedup_by_key(|stored| stored.message.revision);
        }
        link.charge_extra(examined.get() / 100, ticket.started);
        // For a filter that does not select rooms, `count` limits the total number of messages, and
        // not the number per room. A snapshot with `count` messages then has all that the client
        // asked for, so it is not reported as truncated even if older messages were evicted.
        let is_full = matches!(senders, Filter::All | Filter::Prefix(_) | Filter::Usernames(_))
            && messages.len() >= count;
        Earlier {
            is_lost: since.is_some_and(|since| topic.has_gap_after(since, stored)),
            is_truncated: !is_full && stored.has_fewer(senders, after.unwrap_or_default(), count),
            messages,
        }
    }

    /// Whether a subscription receives a stored message.
    fn receives(&self, link: &Link, topic: &Topic, stored: &StoredMessage) -> bool {
        let is_omitted =
            || stored.message.to.is_none() && self.omits(topic, &stored.message.username);
        topic.matches_message(stored) && link.may_receive(stored) && !is_omitted()
    }

    fn omits(&self, topic: &Topic, name: &Username) -> bool {
        topic.omits_reserved() && self.service.hides(name.as_str())
    }

    fn may_begin(&self, link: &Link, subscribe: &Subscribe) -> Result<(), Error> {
        // Check permissions again, because they may have been revoked while the subscription
        // waited.
        let grant = link.state().grant.clone();
        let (filter, messages) = (&subscribe.filter, wants_content(subscribe));
        if let Some(grant) = &grant {
            check_revocation(Some(grant), &self.service.backend.state().database)?;
            may_subscribe(&self.service, grant, filter, messages, subscribe.wants_presence())?;
        }
        let isolation = self.service.isolation(grant.as_ref());
        isolation.subscribe(filter, messages, subscribe.wants_presence())?;
        subscribe.inbox.iter().try_for_each(|inbox| isolation.register("inbox", inbox))?;
        if let Some((grant, inbox)) = grant.as_ref().zip(subscribe.inbox.as_ref()) {
            may_register(grant, "inbox", inbox)?;
        }
        if let Some(inbox) = &subscribe.inbox
            && !link.holds(inbox, &self.applied.borrow().database)
        {
            let message =
                format!("{inbox} is not registered by this session; send ConnectUser first");
            let error = Error::in_field("inbox", message);
            return Err(error.code(ErrorCode::NotOwner));
        }
        Ok(())
    }

    fn check_limits(&self, link: &Link, subscribe: &Subscribe, bytes: usize) -> Result<(), Error> {
        let (state, tuning) = (link.state(), &self.service.context.config.tuning);
        let over_limit = |message: String| {
            error_texts::because(ErrorCode::Overloaded, error_reason::SUBSCRIPTION_LIMIT, message)
        };
        let rooms = state.further_rooms + further_rooms(&subscribe.filter);
        if state.subscriptions.len() + rooms >= tuning.link_subscriptions {
            self.service.context.metrics.limited("subscriptions");
            let message = format!(
                "limit of {} subscriptions per connection reached (`link_subscriptions`); each room counts as one",
                tuning.link_subscriptions
            );
            return Err(over_limit(message));
        }
        if state.subscribed_names + names_of(&subscribe.filter) > tuning.link_usernames {
            self.service.context.metrics.limited("names");
            let max = tuning.link_usernames;
            let message = format!(
                "limit of {max} subscribed usernames per connection reached (`link_usernames`)"
            );
            return Err(over_limit(message));
        }
        let subject = state.grant.as_ref().and_then(|grant| grant.subject.as_ref());
        if !self.service.quotas.has_capacity(link.peer.ip(), subject, state.subscribed_bytes, bytes)
        {
            self.service.context.metrics.limited("buffer_bytes");
            let message = format!(
                "memory limit reached (`buffer_bytes`): this subscription needs {bytes} bytes; \
                 unsubscribe from other names, or subscribe by prefix"
            );
            return Err(over_limit(message));
        }
        Ok(())
    }

    pub(super) fn unsubscribe(&self, link: &Link, payload: Unsubscribe) -> Result<Response, Error> {
        let number = payload.subscription;
        let Some(subscription) = link.state().subscriptions.remove(&number) else {
            let message = format!("this connection has no subscription {number}");
            return Err(Error::new(ErrorCode::NotFound, message));
        };
        link.state().subscribed_names -= names_of(&subscription.topic.filter);
        link.state().further_rooms -= further_rooms(&subscription.topic.filter);
        link.state().subscribed_bytes -= subscription.bytes;
        self.listen(&subscription.topic, false);
        self.audience.borrow_mut().remove(link.id(), &subscription.topic);
        self.eviction_watchers.borrow_mut().remove(link, number, &subscription.topic);
        if subscription.feed == Feed::Live {
            let mut index = self.subscriptions.borrow_mut();
            index.remove(&subscription.topic, number, link.id());
        }
        self.count_subscriptions(0, 1);
        self.disable_changes_if_idle();
        Ok(Response::Unsubscribed(payload))
    }

    /// Removes all subscriptions of a closed connection.
    pub(crate) fn drop_subscriptions(&self, link: &Link) {
        let subscriptions = std::mem::take(&mut link.state().subscriptions);
        self.snapshots.borrow_mut().remove(link);
        link.state().subscribed_bytes = 0;
        link.state().further_rooms = 0;
        let is_own = |waiting: &mut Waiting| waiting.request.link.id() == link.id();
        for Waiting { request, .. } in self.waiting.borrow_mut().extract_if(.., is_own) {
            request.stop_waiting();
        }
        subscriptions.values().for_each(|it| self.listen(&it.topic, false));
        self.count_subscriptions(0, subscriptions.len());
        self.disable_changes_if_idle();
        let mut index = self.subscriptions.borrow_mut();
        for (number, subscription) in subscriptions {
            self.audience.borrow_mut().remove(link.id(), &subscription.topic);
            self.eviction_watchers.borrow_mut().remove(link, number, &subscription.topic);
            if subscription.feed == Feed::Live {
                index.remove(&subscription.topic, number, link.id());
            }
        }
    }

    fn count_subscriptions(&self, started: usize, ended: usize) {
        self.service.context.metrics.subscribed(started, ended);
        self.subscribed.set(self.subscribed.get() + started - ended);
    }

    /// Stops receiving changes if no subscription is active or waiting, and no snapshot is being
    /// sent.
    fn disable_changes_if_idle(&self) {
        let is_needed = self.subscribed.get() > 0
            || !self.waiting.borrow().is_empty()
            || !self.deferred.borrow().is_empty()
            || self.snapshots.borrow_mut().prune();
        if !is_needed && self.interest.is_on() {
            self.interest.disable();
            // Drop the shard's old state snapshot. Keeping it would retain data that newer states
            // have replaced.
            self.work.borrow_mut().clear();
            self.snapshots.take();
            self.lag.take();
            *self.applied.borrow_mut() = Arc::new(State::empty());
        }
    }
}

/// The number of earlier messages that a subscription asks for.
fn message_count(subscribe: &Subscribe) -> usize {
    usize::try_from(subscribe.messages.unwrap_or(0)).unwrap_or(0)
}

/// Counts a new subscription against its connection's limits and assigns its number.
fn account(link: &Link, topic: &Topic, bytes: usize) -> SubscriptionId {
    let mut state = link.state();
    state.last_subscription += 1;
    state.subscribed_names += names_of(&topic.filter);
    state.further_rooms += further_rooms(&topic.filter);
    state.subscribed_bytes += bytes;
    SubscriptionId(state.last_subscription)
}

/// Estimates the memory of a subscription: its names, and an entry for each in every index that it
/// uses.
#[warn(clippy::wildcard_enum_match_arm)]
fn memory_of(subscribe: &Subscribe) -> usize {
    let indexes = requested_kinds(subscribe).iter().count()
        + usize::from(subscribe.messages.is_some())
        + usize::from(subscribe.evictions == Some(true));
    let of_name = |name: &str| name.len() + NAME_BYTES + indexes * INDEX_ENTRY_BYTES;
    let filter = match &subscribe.filter {
        Filter::Usernames(names) => names.iter().map(|name| of_name(name.as_str())).sum(),
        Filter::Prefix(prefix) => of_name(prefix.as_str()),
        Filter::Room(room) => of_name(room.as_str()),
        Filter::User(user) => of_name(user.as_str()),
        Filter::Rooms(set) => {
            let rooms: usize = set.rooms.iter().map(|room| of_name(room.as_str())).sum();
            rooms + set.user.as_ref().map_or(0, |user| of_name(user.as_str()))
        }
        Filter::All => 0,
        _ => 0,
    };
    let inbox = subscribe.inbox.as_ref().map_or(0, |name| of_name(name.as_str()));
    let prefixes = subscribe.state_prefixes.iter().flatten();
    let prefixes: usize = prefixes.map(|prefix| prefix.as_str().len() + NAME_BYTES).sum();
    2 * size_of::<Subscription>() + filter + inbox + prefixes
}

/// The overhead of a name: its pointer, reference counts and allocator padding.
const NAME_BYTES: usize = 48;
/// The estimated memory, in bytes, of a subscription index entry with one subscriber: a hash table
/// slot and a B-tree leaf.
const INDEX_ENTRY_BYTES: usize = 400;
/// For rate limiting (`link_requests_s`), this many bytes of a room state snapshot count as one
/// request.
const STATE_BYTES_PER_REQUEST: u64 = 4096;
/// Maximum number of large responses that a shard encodes at the same time.
const LARGE_RESPONSES: usize = 2;
/// Maximum number of other responses that a shard compresses at the same time.
const SMALL_RESPONSES: usize = 4;
