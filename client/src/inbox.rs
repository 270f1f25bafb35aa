//! What waits for the reader of a subscription.
//!
//! Between the driver and a slow application stands a bounded buffer. Up to 1024 changes are kept
//! whole; beyond that only the net change of each device is kept, so that memory stays bounded by
//! the size of the directory and who applies what comes is right in the end. Nobody else waits.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use rollcall_shared::client_session::{Baseline, WatchEvent, WatchId, WatchQueue};
use rollcall_shared::id::Revision;
use rollcall_shared::wire::User;

use crate::Error;

/// What the driver hands over when a subscription begins.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) id: WatchId,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) users: Vec<User>,
    pub(crate) revision: Revision,
}

/// What the driver has put down for the reader of a watch.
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

    /// The next change, and whether the initial users already reflect it; none once the watch has ended and all were taken.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<(WatchEvent, bool)>> {
        self.reader.register(cx.waker());
        let mut mail = self.lock();
        let is_replayed = mail.changes.is_replaying();
        match mail.changes.pop().map(|change| (change, is_replayed)) {
            None if mail.ended.is_none() => Poll::Pending,
            next => Poll::Ready(next),
        }
    }

    /// Why the watch has ended, once it has.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.lock().ended.clone()
    }

    /// Held for a few instructions and never across an `await`; a reader that panicked in between
    /// has left whole values behind.
    fn lock(&self) -> MutexGuard<'_, Mail> {
        self.mail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many changes a slow reader may fall behind before they are merged.
const WHOLE_CHANGES: usize = 1024;
