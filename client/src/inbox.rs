//! The bounded event buffer between the client's I/O task (the driver) and the reader of a
//! subscription.
//!
//! A reader with over 1024 unread events is paused, and later resumed from the server's history. A
//! slow reader holds up the driver once, for at most [`TURN`].
//!
//! The driver can receive 10,000 messages without yielding, and a task that it wakes may have to
//! wait for its thread. Even a fast reader could be paused after 1,024 of them, and the rest
//! would be discarded. So a reader whose buffer fills up first gets a turn to empty it.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use rollcall_shared::client_session::{Baseline, Source, WatchEvent, WatchId, WatchQueue};
use rollcall_shared::id::Revision;
use rollcall_shared::wire::User;
use tokio::sync::Notify;

use crate::Error;
use crate::fork::Process;
use crate::rt::{self, Instant};

/// The event buffer and the initial user list of a new subscription, as returned by the client's
/// I/O task.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) id: WatchId,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) users: Vec<User>,
    pub(crate) revision: Revision,
}

/// The events of a subscription that its reader has not consumed yet.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<InboxState>,
    reader: AtomicWaker,
    /// Wakes the client's I/O task when it can stop waiting for the reader to empty a full buffer.
    driver: AtomicWaker,
    /// Asks the driver to resume paused readers.
    resumable: Arc<Notify>,
    process: Process,
}

#[derive(Clone, Debug)]
struct InboxState {
    changes: WatchQueue,
    /// The event buffers of the subscription's other readers, which get the same events.
    forks: Vec<Weak<Inbox>>,
    ended: Option<Error>,
    /// Whether the subscription's events and user list were discarded because the client's
    /// signed-in user changed.
    is_discarded: bool,
    turn: Turn,
}

/// The time that a reader gets to empty its full buffer.
#[derive(Clone, Copy, Debug)]
struct Turn {
    /// When the I/O task stops waiting for the reader: `TURN` after an event last arrived in an
    /// empty buffer. So it does not wait for a reader that has long been behind, and its waits for
    /// all the readers of one burst of events overlap.
    ends_at: Instant,
    /// Whether the application has started to read. If not, `ends_at` is never extended, so the
    /// driver waits for the buffer only while the subscription is new.
    has_reader: bool,
    is_due: bool,
}

impl Turn {
    fn new() -> Self {
        Self { ends_at: Instant::now() + TURN, has_reader: false, is_due: false }
    }

    /// Records that an event was queued behind `unread` others.
    fn handle_push(&mut self, unread: usize) {
        if unread == 0 && self.has_reader {
            self.ends_at = Instant::now() + TURN;
        }
        self.is_due |= unread + 1 == MAX_UNREAD_EVENTS;
    }
}

impl Inbox {
    pub(crate) fn new(baseline: Baseline, resumable: Arc<Notify>) -> Self {
        let changes = WatchQueue::paced(MAX_UNREAD_EVENTS, baseline);
        let state = InboxState {
            changes,
            forks: Vec::new(),
            ended: None,
            is_discarded: false,
            turn: Turn::new(),
        };
        Self::with(state, resumable, Process::current())
    }

    fn with(state: InboxState, resumable: Arc<Notify>, process: Process) -> Self {
        Self {
            state: Mutex::new(state),
            reader: AtomicWaker::new(),
            driver: AtomicWaker::new(),
            resumable,
            process,
        }
    }

    /// Creates an independent event buffer for another reader, with the unread events and all later
    /// ones.
    pub(crate) fn fork(&self) -> Arc<Self> {
        let mut state = self.lock();
        let copy = InboxState { forks: Vec::new(), turn: Turn::new(), ..state.clone() };
        let fork = Arc::new(Self::with(copy, Arc::clone(&self.resumable), self.process));
        state.forks.retain(|fork| fork.strong_count() > 0);
        state.forks.push(Arc::downgrade(&fork));
        fork
    }

    /// Queues an event for the readers that receive their events from `source`. Returns whether the
    /// I/O task may have to act for one of them: give it time to empty its full buffer, pause it
    /// for being too slow, or resume it.
    pub(crate) fn push(&self, source: Source, change: WatchEvent) -> bool {
        let mut state = self.lock();
        let mut needs_pacing = false;
        for fork in state.forks.iter().filter_map(Weak::upgrade) {
            needs_pacing |= fork.push(source, change.clone());
        }
        if state.changes.accepts(source) {
            let unread = state.changes.len();
            state.turn.handle_push(unread);
            state.changes.push(change);
            needs_pacing |= state.turn.is_due || state.changes.needs_pacing();
            drop(state);
            self.reader.wake();
        }
        needs_pacing
    }

    /// Waits until each reader whose buffer has just filled up has caught up, or has used up the
    /// time that it gets for that (at most `TURN`).
    pub(crate) async fn await_readers(&self) {
        let Some(ends_at) = self.turns_end_at() else { return };
        rt::yield_now().await;

        let emptied = poll_fn(|cx| {
            self.for_each(&mut |inbox, _| inbox.driver.register(cx.waker()));
            let is_waiting = self.turns_end_at().is_some_and(|at| at > Instant::now());
            if is_waiting { Poll::Pending } else { Poll::Ready(()) }
        });
        let _ = rt::timeout(ends_at.saturating_duration_since(Instant::now()), emptied).await;
        self.for_each(&mut |_, state| state.turn.is_due = false);
    }

    fn turns_end_at(&self) -> Option<Instant> {
        let mut latest = None;
        self.for_each(&mut |_, state| {
            if state.turn.is_due {
                latest = latest.max(Some(state.turn.ends_at));
            }
        });
        latest
    }

    pub(crate) fn resync(&self, source: Source, baseline: &Baseline) {
        self.for_each(&mut |inbox, state| {
            if state.changes.accepts(source) {
                state.changes.resync(baseline.clone());
                inbox.reader.wake();
            }
        });
    }

    pub(crate) fn end(&self, error: Error) {
        self.for_each(&mut |inbox, state| {
            state.changes.end(false);
            state.ended.get_or_insert_with(|| error.clone());
            inbox.reader.wake();
        });
    }

    /// Drops the subscription's unread events and hides its user list, after the client's signed-in
    /// user has changed.
    pub(crate) fn discard(&self) {
        self.for_each(&mut |_, state| {
            state.changes.end(true);
            state.is_discarded = true;
        });
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.lock().is_discarded
    }

    pub(crate) fn for_each_queue(&self, visit: &mut dyn FnMut(&mut WatchQueue)) {
        self.for_each(&mut |_, state| visit(&mut state.changes));
    }

    /// Calls `visit` for this event buffer and for those of the subscription's other readers.
    fn for_each(&self, visit: &mut dyn FnMut(&Self, &mut InboxState)) {
        let mut state = self.lock();
        for fork in state.forks.iter().filter_map(Weak::upgrade) {
            fork.for_each(visit);
        }
        visit(self, &mut state);
    }

    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&WatchQueue) -> T) -> T {
        read(&self.lock().changes)
    }

    /// Polls for the subscription's next event. The returned flag is true if the initial user list
    /// already reflects that event. Yields `None` once the subscription has ended and its buffer is
    /// empty.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<(WatchEvent, bool)>> {
        self.register(cx);
        self.pop()
    }

    /// Registers the current task to be woken when the subscription gets an event, misses events or
    /// ends.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        self.reader.register(cx.waker());
    }

    /// Like [`Inbox::poll_next`], without registering for a wake-up.
    pub(crate) fn pop(&self) -> Poll<Option<(WatchEvent, bool)>> {
        if self.process.check().is_err() {
            return Poll::Ready(None);
        }
        let mut state = self.lock();
        let is_replayed = state.changes.is_replaying();
        let next = state.changes.pop().map(|change| (change, is_replayed));
        state.turn.has_reader = true;
        if state.turn.is_due && state.changes.is_empty() {
            state.turn.is_due = false;
            self.driver.wake();
        }
        if state.changes.can_resume() {
            self.resumable.notify_one();
        }
        if next.is_none() && state.ended.is_none() { Poll::Pending } else { Poll::Ready(next) }
    }

    /// The error that ended the subscription, if it has ended.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.process.check().err().or_else(|| self.lock().ended.clone())
    }

    /// The lock is held briefly and never across an `await`. Poisoning is ignored, because a reader
    /// that panics leaves the state consistent.
    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of unread events beyond which a reader is paused.
const MAX_UNREAD_EVENTS: usize = 1024;
/// The longest that the driver waits for a reader, which may run on another thread. It is too short
/// to make a server's response seem late. In a browser it is zero, because yielding is enough, and
/// the socket would keep delivering during a wait.
const TURN: Duration = Duration::from_millis(if cfg!(target_family = "wasm") { 0 } else { 200 });
