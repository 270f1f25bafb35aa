//! The bounded event buffer between the driver and the reader of a subscription.
//!
//! Up to 1024 changes are kept as they are. Beyond that, only the net change of each device is kept, so memory is
//! bounded by the size of the directory and the reader still reaches the correct state. A slow reader never blocks
//! the driver.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use rollcall_shared::client_session::{Baseline, WatchEvent, WatchId, WatchQueue};
use rollcall_shared::id::Revision;
use rollcall_shared::wire::User;

use crate::Error;

/// The inbox and initial snapshot that the driver returns for a new subscription.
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
    mail: Mutex<Mail>,
    reader: AtomicWaker,
}

#[derive(Debug)]
struct Mail {
    changes: WatchQueue,
    /// Inboxes of further readers, which get the same events.
    forks: Vec<Weak<Inbox>>,
    ended: Option<Error>,
}

impl Inbox {
    pub(crate) fn new(baseline: Baseline) -> Self {
        Self::with(WatchQueue::new(WHOLE_CHANGES, baseline), None)
    }

    fn with(changes: WatchQueue, ended: Option<Error>) -> Self {
        Self {
            mail: Mutex::new(Mail { changes, forks: Vec::new(), ended }),
            reader: AtomicWaker::new(),
        }
    }

    /// An independent inbox with the unread events and all later ones.
    pub(crate) fn fork(&self) -> Arc<Self> {
        let mut mail = self.lock();
        let fork = Arc::new(Self::with(mail.changes.clone(), mail.ended.clone()));
        mail.forks.retain(|fork| fork.strong_count() > 0);
        mail.forks.push(Arc::downgrade(&fork));
        fork
    }

    pub(crate) fn push(&self, change: WatchEvent) {
        let mut mail = self.lock();
        for fork in mail.forks.iter().filter_map(Weak::upgrade) {
            fork.push(change.clone());
        }
        mail.changes.push(change);
        drop(mail);
        self.reader.wake();
    }

    pub(crate) fn resync(&self, baseline: Baseline) {
        self.lock().changes.resync(baseline);
    }

    pub(crate) fn end(&self, why: Error) {
        let mut mail = self.lock();
        for fork in mail.forks.iter().filter_map(Weak::upgrade) {
            fork.end(why.clone());
        }
        mail.ended.get_or_insert(why);
        drop(mail);
        self.reader.wake();
    }

    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&WatchQueue) -> T) -> T {
        read(&self.lock().changes)
    }

    /// Polls for the next event, and whether the initial user list already reflects it. Yields `None` once the
    /// subscription has ended and the inbox is empty.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<(WatchEvent, bool)>> {
        self.reader.register(cx.waker());
        let mut mail = self.lock();
        let is_replayed = mail.changes.is_replaying();
        match mail.changes.pop().map(|change| (change, is_replayed)) {
            None if mail.ended.is_none() => Poll::Pending,
            next => Poll::Ready(next),
        }
    }

    /// The error that ended the subscription, if it has ended.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.lock().ended.clone()
    }

    /// The lock is held briefly and never across an `await`. Poisoning is ignored, because a reader that panics
    /// leaves the state consistent.
    fn lock(&self) -> MutexGuard<'_, Mail> {
        self.mail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many changes a slow reader may fall behind before they are merged.
const WHOLE_CHANGES: usize = 1024;
