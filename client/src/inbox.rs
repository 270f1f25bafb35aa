//! The bounded event buffer between the client's I/O task (the driver) and the reader of a subscription.
//!
//! Up to 1024 changes are kept as they are. Beyond that, only the net change of each device is kept. Memory is
//! therefore bounded by the number of registered devices, and the reader still reaches the correct state. A slow
//! reader never blocks the driver.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use rollcall_shared::client_session::{Baseline, WatchEvent, WatchId, WatchQueue};
use rollcall_shared::id::Revision;
use rollcall_shared::wire::User;

use crate::Error;

/// The event buffer and the initial user list of a new subscription, as returned by the client's I/O task.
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
}

#[derive(Debug)]
struct InboxState {
    changes: WatchQueue,
    /// The event buffers of the subscription's other readers, which get the same events.
    forks: Vec<Weak<Inbox>>,
    ended: Option<Error>,
}

impl Inbox {
    pub(crate) fn new(baseline: Baseline) -> Self {
        Self::with(WatchQueue::new(MAX_UNMERGED_CHANGES, baseline), None)
    }

    fn with(changes: WatchQueue, ended: Option<Error>) -> Self {
        Self {
            state: Mutex::new(InboxState { changes, forks: Vec::new(), ended }),
            reader: AtomicWaker::new(),
        }
    }

    /// Creates an independent event buffer for another reader, with the unread events and all later ones.
    pub(crate) fn fork(&self) -> Arc<Self> {
        let mut state = self.lock();
        let fork = Arc::new(Self::with(state.changes.clone(), state.ended.clone()));
        state.forks.retain(|fork| fork.strong_count() > 0);
        state.forks.push(Arc::downgrade(&fork));
        fork
    }

    pub(crate) fn push(&self, change: WatchEvent) {
        let mut state = self.lock();
        for fork in state.forks.iter().filter_map(Weak::upgrade) {
            fork.push(change.clone());
        }
        state.changes.push(change);
        drop(state);
        self.reader.wake();
    }

    pub(crate) fn resync(&self, baseline: Baseline) {
        self.lock().changes.resync(baseline);
    }

    pub(crate) fn end(&self, error: Error) {
        let mut state = self.lock();
        for fork in state.forks.iter().filter_map(Weak::upgrade) {
            fork.end(error.clone());
        }
        state.ended.get_or_insert(error);
        drop(state);
        self.reader.wake();
    }

    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&WatchQueue) -> T) -> T {
        read(&self.lock().changes)
    }

    /// Polls for the subscription's next event. The returned flag is true if the initial user list already reflects
    /// that event. Yields `None` once the subscription has ended and its buffer is empty.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<(WatchEvent, bool)>> {
        self.reader.register(cx.waker());
        let mut state = self.lock();
        let is_replayed = state.changes.is_replaying();
        match state.changes.pop().map(|change| (change, is_replayed)) {
            None if state.ended.is_none() => Poll::Pending,
            next => Poll::Ready(next),
        }
    }

    /// The error that ended the subscription, if it has ended.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.lock().ended.clone()
    }

    /// The lock is held briefly and never across an `await`. Poisoning is ignored, because a reader that panics
    /// leaves the state consistent.
    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The maximum number of unread events that are kept individually. Beyond it, only the net change of each device is
/// kept.
const MAX_UNMERGED_CHANGES: usize = 1024;
