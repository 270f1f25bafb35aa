//! One caller: its identity, rate accounts, subscriptions and bounded output queue.
//!
//! A transport drains the queue, and the link's [`Sink`] fills it with encoded output.

mod sink;

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rollcall_replica::command::Principal;
use rollcall_replica::{LinkId, Said, Users};
use rollcall_shared::close::CloseCode;
use rollcall_shared::id::{
    ClientId, Device, RequestId, Revision, SessionNumber, Subject, SubscriptionId, Username,
};
use rollcall_shared::limits;
use rollcall_shared::time::Instant as Micros;
use rollcall_shared::wire::RequestKind;
use tokio::task::JoinHandle;

use crate::auth::Grant;
use crate::config::Tuning;
use crate::limits::account::{Account, Rate};
use crate::limits::quotas::REQUESTS_AT_ONCE;
use crate::runtime::clock;
use crate::service::heartbeat::Heartbeat;
use crate::service::topic::Topic;
use crate::service::url_choice::UrlChoice;
#[cfg(test)]
pub(crate) use sink::Discard;
pub(crate) use sink::{Parts, Sink};

/// A link, shared by its driver and its shard, which are on the same thread.
pub(crate) struct Link {
    id: LinkId,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    opened: Instant,
    /// What it may ask; everything, if it comes from this machine.
    rate: Option<Rate>,
    /// How the client came to this server.
    pub(crate) way: UrlChoice,
    pub(crate) sink: Rc<dyn Sink>,
    /// A copy of [`Sink::is_adapter`], for the fan-out.
    pub(crate) is_adapted: bool,
    queue_bytes: usize,
    state: RefCell<State>,
}

/// What changes about a link.
#[derive(Default)]
pub(crate) struct State {
    /// Whether its client wants to hear of other servers.
    pub(crate) follows_members: bool,

    /// Whose it is, from its first message on.
    pub(crate) client: Option<ClientId>,
    /// Who stands behind it, once that is known.
    pub(crate) principal: Option<Principal>,
    /// What it may do, where that is not the same for all.
    pub(crate) grant: Option<Grant>,
    /// The Pusher app that signed an HTTP request, as a subject.
    pub(crate) app: Option<Subject>,
    /// Whether a `Hello` is waiting for keys or a read point.
    pub(crate) is_logging_in: bool,
    /// Whether the grant is from a `Hello` that has not been checked at a read point. The link keeps it, so that
    /// requests behind a failed `Hello` get an error that clients retry.
    pub(crate) is_unconfirmed: bool,
    /// Whether reading pauses because an adapter's queue is full or a write waits for a read point.
    pub(crate) is_backlogged: bool,
    /// What it has asked lately.
    asked: Account,
    /// Bytes of what it has said lately.
    said: Account,
    pub(crate) heartbeat: Heartbeat,
    /// Recent ping and pong frames.
    control_frames: Account,
    /// It has asked for too much, and is not read before then.
    pub(crate) paused_until: Option<Instant>,
    /// Whether the replica knows of it.
    pub(crate) linked: bool,
    /// Whether a message came.
    pub(crate) spoke: bool,
    /// Requests that the replica has not answered yet, oldest first.
    pub(crate) pending: VecDeque<Pending>,
    /// Boxed because the first entry allocates a node for eleven.
    pub(crate) subscriptions: BTreeMap<SubscriptionId, Box<Subscription>>,
    pub(crate) last_subscription: u64,
    /// Usernames in the filters of the subscriptions.
    pub(crate) subscribed_names: usize,
    /// Estimated memory of all subscriptions.
    pub(crate) subscribed_bytes: usize,
    /// Subscriptions that get changes from the history.
    pub(crate) catching_up: VecDeque<SubscriptionId>,
    /// The next revisions that the first of them reads.
    pub(crate) missed: VecDeque<Revision>,
    /// Answers of which parts are left.
    pub(crate) answers: VecDeque<Box<dyn Parts>>,
    /// The first of them while another thread makes its next part.
    pub(crate) part: Option<JoinHandle<Part>>,
    /// Requests that wait until this server has applied what they must see.
    pub(crate) waiting: usize,
    /// Usernames in them.
    pub(crate) waiting_names: usize,
    out: VecDeque<Bytes>,
    out_bytes: usize,
    /// Messages dropped because the queue was full.
    pub(crate) dropped: u64,
    pub(crate) closing: Option<Closing>,
    pub(crate) waker: Option<Waker>,
}

/// An answer with its next parts, and whether more follow.
pub(crate) type Part = (Box<dyn Parts>, Vec<String>, bool);

/// Identifies a request from its arrival to its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) id: RequestId,
    pub(crate) kind: RequestKind,
    /// An earlier write of the session that must have a result first.
    pub(crate) after: Option<RequestId>,
    pub(crate) started: Instant,
}

/// A request on its way through the replica.
pub(crate) struct Pending {
    pub(crate) ticket: Ticket,
    /// The session that a `Hello` named.
    pub(crate) named: Option<SessionNumber>,
    /// Whose registration it is about: what a refusal names.
    pub(crate) about: Option<(Username, Device)>,
}

/// A subscription of the link.
pub(crate) struct Subscription {
    pub(crate) topic: Topic,
    pub(crate) feed: Feed,
    /// Its estimated memory.
    pub(crate) bytes: usize,
}

/// Where a subscription's changes come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feed {
    /// None yet: its answer is still being told. Those after the answer's revision will come.
    Answering,
    /// From the history: those after this revision.
    CatchingUp(Revision),
    /// As they happen.
    Live,
}

/// That the link is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    /// At once.
    Now(CloseCode),
    /// When what is due has been sent, answers of the replica included.
    AfterQueue(CloseCode),
}

impl Link {
    pub(crate) fn new(
        id: LinkId,
        peer: SocketAddr,
        way: UrlChoice,
        sink: Rc<dyn Sink>,
        tuning: &Tuning,
    ) -> Self {
        let is_here = peer.ip().to_canonical().is_loopback();
        let rate = (!is_here).then(|| Rate::new(tuning.link_requests_s, REQUESTS_AT_ONCE));
        let (opened, queue_bytes) = (Instant::now(), tuning.link_queue_bytes);
        let is_adapted = sink.is_adapter();
        let heartbeat = Heartbeat::new(tuning.heartbeat, clock::from_timer(opened));
        let state = RefCell::new(State { heartbeat, ..State::default() });
        Self { id, peer, opened, rate, way, sink, is_adapted, queue_bytes, state }
    }

    /// Takes what a request costs, or says when there is that much.
    pub(crate) fn take(&self, cost: u64, now: Instant) -> Result<(), Duration> {
        let Some(rate) = self.rate else { return Ok(()) };
        let mut state = self.state();
        let taken = state.asked.take(rate, cost, self.age(now));
        if taken.is_err() {
            // To refuse is work, too.
            state.paused_until = state.paused_until.max(Some(now + PAUSE));
        }
        taken
    }

    /// Takes what a request has cost beyond what could be known before: who asks next may have to wait.
    pub(crate) fn owe(&self, cost: u64, now: Instant) {
        if let Some(rate) = self.rate {
            self.state().asked.owe(rate, cost, self.age(now));
        }
    }

    /// Takes note of a message. None is refused for its size; but who says many large ones at once is read no faster
    /// than they may come in the mean, so that others hardly notice.
    pub(crate) fn said(&self, bytes: usize, messages_s: u64, now: Instant) {
        let rate = Rate::new(messages_s * limits::DATA_BYTES as u64, MESSAGE_BYTES_AT_ONCE);
        let mut state = self.state();
        let wait = state.said.owe(rate, bytes as u64, self.age(now));
        if !wait.is_zero() {
            state.paused_until = state.paused_until.max(Some(now + wait));
        }
    }

    /// Counts a ping or pong frame. Above their rate limit, pauses reading and returns false. Loopback
    /// is limited too: no client needs more, and a local proxy may hide remote ones.
    pub(crate) fn take_control_frame(&self, now: Instant) -> bool {
        let _ = self.take(1, now);
        let mut state = self.state();
        let is_allowed = state.control_frames.owe(CONTROL_FRAMES, 1, self.age(now)).is_zero();
        if !is_allowed {
            state.paused_until = state.paused_until.max(Some(now + CONTROL_PAUSE));
        }
        is_allowed
    }

    fn age(&self, now: Instant) -> Micros {
        let age = now.duration_since(self.opened).as_micros();
        Micros::from_micros(u64::try_from(age).unwrap_or(u64::MAX))
    }

    /// Whether something was said to who stands behind this link.
    pub(crate) fn may_hear(&self, said: &Said) -> bool {
        let is_meant = |principal| said.heard_by.contains(principal);
        said.message.to.is_none() || self.state().principal.as_ref().is_some_and(is_meant)
    }

    /// Whether the session of this link holds a device of this name.
    pub(crate) fn holds(&self, name: &Username, users: &Users) -> bool {
        let state = self.state();
        let devices = users.get(name).map(|user| user.devices()).unwrap_or_default();
        state.client.as_ref().is_some_and(|client| {
            devices.iter().any(|(_, registration)| registration.holder.client() == client)
        })
    }

    pub(crate) const fn id(&self) -> LinkId {
        self.id
    }

    /// The state; not to be held while anything else of the link is called.
    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Queues a message. A queue that is full ends the link: its client reads too slowly.
    pub(crate) fn send(&self, text: impl Into<Bytes>) {
        let text = text.into();
        let mut state = self.state();
        if matches!(state.closing, Some(Closing::Now(_))) {
            return;
        }
        if state.out_bytes + text.len() > self.queue_bytes {
            state.dropped += 1 + state.out.len() as u64;
            state.clear();
            state.closing = Some(Closing::Now(CloseCode::SlowReader));
        } else {
            state.out_bytes += text.len();
            state.out.push_back(text);
        }
        state.wake();
    }

    /// Queues a response that is encoded part by part as the socket drains.
    pub(crate) fn send_parts(&self, parts: impl Parts + 'static) {
        self.state().answers.push_back(Box::new(parts));
    }

    /// The time until the token expires, if it does.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let state = self.state();
        let grant = state.grant.as_ref().filter(|grant| grant.ends_at_ms.is_some())?;
        grant.time_left(clock::unix_millis())
    }

    /// Takes what is due, as the driver would.
    #[cfg(test)]
    pub(crate) fn take_sent(&self) -> Vec<String> {
        let mut state = self.state();
        state.out_bytes = 0;
        state.out.drain(..).map(|bytes| String::from_utf8(bytes.into()).unwrap()).collect()
    }

    /// Closes the link: at once, or after what is due.
    pub(crate) fn close(&self, closing: Closing) {
        let mut state = self.state();
        let waits = matches!(state.closing, Some(Closing::AfterQueue(_)));
        if state.closing.is_none() || waits && matches!(closing, Closing::Now(_)) {
            state.closing = Some(closing);
            state.wake();
        }
    }
}

impl State {
    /// The subject whose limits apply.
    pub(crate) fn subject(&self) -> Option<&Subject> {
        self.app.as_ref().or_else(|| self.grant.as_ref()?.subject.as_ref())
    }

    /// Removes the oldest queued message.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let Some(message) = self.out.pop_front() else {
            release_if_large(&mut self.out);
            release_if_large(&mut self.pending);
            return None;
        };
        self.out_bytes -= message.len();
        Some(message)
    }

    /// Removes the oldest matching request, which is nearly always the first.
    pub(crate) fn take_pending(&mut self, matches: impl Fn(Ticket) -> bool) -> Option<Pending> {
        let at = self.pending.iter().position(|pending| matches(pending.ticket))?;
        self.pending.remove(at)
    }

    /// Wakes the driver, once until it has looked.
    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Whether another request may be read: answers must not pile up for a client that only asks.
    pub(crate) fn may_read(&self) -> bool {
        self.closing.is_none()
            && !self.is_logging_in
            && !self.is_backlogged
            && self.paused_until.is_none()
            && self.pending.len() < PENDING
            && self.out_bytes < HIGH_WATER_BYTES
            && self.answers.len() + usize::from(self.part.is_some()) < ANSWERS
            && self.waiting < PENDING
            && self.waiting_names < WAITING_NAMES
    }

    /// Whether nothing more is sent on it.
    pub(crate) const fn is_given_up(&self) -> bool {
        matches!(self.closing, Some(Closing::Now(_)))
    }

    /// About how many bytes are kept for the client: unread ones, and what it follows.
    pub(crate) fn holds(&self) -> usize {
        self.out_bytes + self.subscribed_bytes + self.missed.capacity() * size_of::<Revision>()
    }

    /// Whether nothing that was asked waits for its answer.
    pub(crate) fn is_answered(&self) -> bool {
        self.pending.is_empty()
            && self.answers.is_empty()
            && self.part.is_none()
            && self.waiting == 0
            && !self.is_logging_in
    }

    /// Whether a subscription gets what happens later, because much is due already. What is said can be much, and is
    /// kept anyway.
    pub(crate) fn may_wait(&self, number: SubscriptionId) -> bool {
        let hears = |it: &Subscription| it.topic.hears_messages();
        self.out_bytes > HIGH_WATER_BYTES
            && self.subscriptions.get(&number).map(Box::as_ref).is_some_and(hears)
    }

    /// Whether the next part of a large answer is wanted.
    pub(crate) const fn is_low(&self) -> bool {
        self.out_bytes < LOW_WATER_BYTES
    }

    /// Gives up all that is due.
    pub(crate) fn clear(&mut self) {
        self.out.clear();
        self.out_bytes = 0;
        self.answers.clear();
        self.part = None;
        self.catching_up.clear();
        self.missed = VecDeque::new();
    }
}

/// Frees an empty queue that a burst has enlarged.
fn release_if_large<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() && queue.capacity() > IDLE_QUEUE_SLOTS {
        *queue = VecDeque::new();
    }
}

/// The capacity that an empty queue keeps, in messages or requests.
const IDLE_QUEUE_SLOTS: usize = 16;
/// Ping and pong frames per connection: twice the rate of the shortest heartbeat interval.
const CONTROL_FRAMES: Rate = Rate::new(200, Duration::from_secs(1));
/// How long reading pauses above that rate.
const CONTROL_PAUSE: Duration = Duration::from_millis(100);
/// How long a time's worth of the largest messages may come together on a link: what is read later than that, clients
/// ask for elsewhere as well.
const MESSAGE_BYTES_AT_ONCE: Duration = Duration::from_millis(500);
/// How long a link is not read that has asked for too much.
const PAUSE: Duration = Duration::from_millis(10);
/// The most requests of a link on their way through the replica; reading stops there.
const PENDING: usize = 256;
/// The most usernames in requests that wait to be answered; reading stops there.
const WAITING_NAMES: usize = 65_536;
/// The most large answers told at once; reading stops there.
const ANSWERS: usize = 4;
/// Bytes due to a link at which its requests are not read any more.
const HIGH_WATER_BYTES: usize = 256 * 1024;
/// Bytes due to a link under which the next part of a large answer is made.
const LOW_WATER_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    /// A link whose queue takes 100 bytes, with so many of one message in it.
    fn link(messages: usize, bytes: usize) -> Link {
        let address = "127.0.0.1:1".parse().unwrap();
        let tuning = Tuning { link_queue_bytes: 100, ..Tuning::default() };
        let link = Link::new(LinkId(1), address, UrlChoice::at(address), Rc::new(Discard), &tuning);
        for _ in 0..messages {
            link.send("x".repeat(bytes));
        }
        link
    }

    #[test]
    fn a_queue_takes_its_bytes_and_not_one_more() {
        let full = link(10, 10);
        let found = |state: &State| (state.closing, state.dropped, state.out_bytes);
        assert_eq!(found(&full.state()), (None, 0, 100));
        full.send("y");
        // What waited is given up with what came: a part of it would be a gap.
        let state = full.state();
        assert_eq!(state.closing, Some(Closing::Now(CloseCode::SlowReader)));
        assert_eq!((state.dropped, state.out.len(), state.out_bytes), (11, 0, 0));
    }

    #[test]
    fn who_says_much_at_once_is_read_as_fast_as_it_may_come_in_the_mean() {
        let link = link(0, 0);
        let at = |ms| link.opened + Duration::from_millis(ms);
        for _ in 0..200 {
            link.said(100, 50, at(0));
        }
        assert!(link.state().may_read(), "200 short ones at once are welcome");
        for _ in 0..100 {
            link.said(16 * 1024, 50, at(0));
        }
        // Two seconds' worth, and what was said before; half a second's worth may come together.
        let until = link.state().paused_until.expect("that was much");
        assert!(until > at(1500) && until < at(1600), "{:?}", until - link.opened);
    }

    #[test]
    fn a_link_that_is_given_up_keeps_nothing_more() {
        let link = link(11, 10);
        for _ in 0..1000 {
            link.send("y".repeat(50));
        }
        assert!(link.take_sent().is_empty());
        assert_eq!(link.state().dropped, 11);
        // Why it ends does not change any more.
        link.close(Closing::AfterQueue(CloseCode::Shutdown));
        assert_eq!(link.state().closing, Some(Closing::Now(CloseCode::SlowReader)));
    }

    #[test]
    fn what_is_taken_makes_room() {
        let link = link(10, 10);
        assert_eq!(link.take_sent().len(), 10);
        link.send("y".repeat(100));
        assert_eq!(link.state().closing, None);
        assert_eq!(link.take_sent().len(), 1);
    }

    #[test]
    fn a_link_that_waits_for_its_end_still_gets_what_is_due() {
        let link = link(1, 10);
        link.close(Closing::AfterQueue(CloseCode::Shutdown));
        link.send("the reply to what was asked before");
        assert_eq!(link.take_sent().len(), 2);
    }
}
