//! Buffers a subscription's events for its readers.
//!
//! A slow reader never blocks the session: beyond 1024 unread events it is paused, and later
//! resumed from the server's history.

use std::cell::{Ref, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use js_sys::Promise;
use rollcall_shared::client_session::{
    Baseline, Code, Error, Source, View, WatchEvent, WatchQueue,
};
use rollcall_shared::id::Revision;
use wasm_bindgen::prelude::*;

use crate::host::{self, Callback, Delivery, Settle};
use crate::types;

/// A subscription's event buffer. It holds either unread events or the readers that are waiting for
/// the next event.
#[derive(Debug)]
pub(crate) struct Inbox(RefCell<InboxState>);

#[derive(Debug)]
struct InboxState {
    changes: WatchQueue,
    readers: VecDeque<Settle>,
    end: End,
    /// The event buffers of the subscription's other readers, which receive the same events.
    forks: Vec<Rc<Inbox>>,
    /// Whether this is a plain subscription, which the application reads directly and not through a
    /// room handle.
    is_plain: bool,
    is_iterated: bool,
    /// For a plain subscription, the online users as of the last event that the application has
    /// read, and that event's revision.
    users: Option<(View, Revision)>,
}

/// What the driver must do for a subscription's readers after an event. The variants are ordered:
/// each one also requires the work of those declared before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Nothing,
    /// A reader may have to be paused because it has too many unread events, or resumed because it
    /// has caught up.
    Pacing,
    /// The event has filled a reader's buffer, so the application must get a chance to read from it
    /// before the next event is delivered.
    Turn,
}

#[derive(Clone, Debug)]
enum End {
    NotYet,
    /// The application unsubscribed. Unread events are not delivered, and the resume cursor does
    /// not advance past them.
    Unsubscribed,
    /// The subscription ends once the application has read the buffered changes.
    Closed,
    /// The server ended the subscription with this error. Only one of the subscription's readers
    /// receives the error.
    Refused(Error),
}

impl Inbox {
    pub(crate) fn new(baseline: Baseline) -> Rc<Self> {
        Self::with(WatchQueue::paced(MAX_UNREAD_EVENTS, baseline), End::NotYet)
    }

    /// Creates the buffer of a plain subscription. Unlike a room handle's, it drops eviction events
    /// and tracks the online users.
    pub(crate) fn plain(baseline: Baseline) -> Rc<Self> {
        let inbox = Self::new(baseline);
        inbox.0.borrow_mut().is_plain = true;
        inbox
    }

    /// Stores the online users from the snapshot that precedes the first event.
    pub(crate) fn start_users(&self, snapshot: Option<(&View, Revision)>) {
        let mut state = self.0.borrow_mut();
        if state.is_plain {
            state.users = snapshot.map(|(view, revision)| (view.clone(), revision));
        }
    }

    /// Returns the online users as of the last event that the application has read. `None` for a
    /// room handle's subscription, and until the application starts iterating.
    pub(crate) fn users_read(&self) -> Option<Ref<'_, (View, Revision)>> {
        let state = self.0.borrow();
        Ref::filter_map(state, |state| state.users.as_ref().filter(|_| state.is_iterated)).ok()
    }

    fn with(changes: WatchQueue, end: End) -> Rc<Self> {
        let state = InboxState {
            changes,
            readers: VecDeque::new(),
            end,
            forks: Vec::new(),
            is_plain: false,
            is_iterated: false,
            users: None,
        };
        Rc::new(Self(RefCell::new(state)))
    }

    /// Creates an independent event buffer for another reader, with the unread events and all later
    /// ones.
    pub(crate) fn fork(&self) -> Rc<Self> {
        let mut state = self.0.borrow_mut();
        let fork = Self::with(state.changes.clone(), state.end.clone());
        state.forks.push(Rc::clone(&fork));
        fork
    }

    /// Visits the queues of this buffer and of its forks that have not ended.
    pub(crate) fn for_each_queue(&self, visit: &mut dyn FnMut(&mut WatchQueue)) {
        let mut state = self.0.borrow_mut();
        state.forks.retain(|fork| matches!(fork.0.borrow().end, End::NotYet));
        state.forks.iter().for_each(|fork| fork.for_each_queue(visit));
        visit(&mut state.changes);
    }

    /// The subscription's unread events and the reader's position in the event stream.
    pub(crate) fn queue(&self) -> Ref<'_, WatchQueue> {
        Ref::map(self.0.borrow(), |state| &state.changes)
    }

    /// Records that the subscription missed events. The next events bring the reader up to date
    /// with the new snapshot.
    pub(crate) fn resync(&self, source: Source, baseline: &Baseline) {
        self.for_each_queue(&mut |queue| {
            if queue.accepts(source) {
                queue.resync(baseline.clone());
            }
        });
    }

    /// Queues an event for the readers that receive their events from `source`.
    pub(crate) fn push(
        &self,
        source: Source,
        change: WatchEvent,
        calls: &mut VecDeque<Callback>,
    ) -> Need {
        let mut state = self.0.borrow_mut();
        if state.is_plain && matches!(change, WatchEvent::Evicted(_)) {
            return Need::Nothing;
        }

        let mut need = Need::Nothing;
        for fork in &state.forks {
            need = need.max(fork.push(source, change.clone(), calls));
        }
        if !state.changes.accepts(source) || !matches!(state.end, End::NotYet) {
            return need;
        }
        if state.changes.len() + 1 == MAX_UNREAD_EVENTS {
            need = Need::Turn;
        }

        // Pass the event through the queue even if a reader is waiting, because the queue advances
        // the subscription's resume cursor.
        state.changes.push(change);
        if !state.readers.is_empty()
            && let Some(change) = state.pop()
            && let Some(reader) = state.readers.pop_front()
        {
            calls.push_back(Callback::Settle(reader.resolve, value(change)));
        }
        if state.changes.needs_pacing() { need.max(Need::Pacing) } else { need }
    }

    /// Whether a reader is waiting for the next change.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.0.borrow().readers.is_empty()
    }

    /// Ends the subscription. `refusal` is `None` if the application unsubscribed.
    pub(crate) fn end(&self, refusal: Option<Error>, calls: &mut VecDeque<Callback>) {
        let mut state = self.0.borrow_mut();
        for fork in std::mem::take(&mut state.forks) {
            fork.end(refusal.clone(), calls);
        }
        if let Some(error) = &refusal {
            state.changes.end(error.is_user_change());
        }
        state.end = match refusal {
            Some(error) if error.code != Code::Closed => End::Refused(error),
            Some(_) => End::Closed,
            None => End::Unsubscribed,
        };
        while let Some(reader) = state.readers.pop_front() {
            calls.push_back(match state.take_end() {
                Ok(done) => Callback::Settle(reader.resolve, done),
                Err(error) => Callback::Settle(reader.reject, error),
            });
        }
    }

    pub(crate) fn next(&self) -> Promise {
        let mut state = self.0.borrow_mut();
        state.is_iterated = true;
        if !matches!(state.end, End::Unsubscribed)
            && let Some(change) = state.pop()
        {
            return Promise::resolve(&value(change));
        }
        if matches!(state.end, End::NotYet) {
            let (promise, settle) = host::promise();
            state.readers.push_back(settle);
            return promise;
        }
        match state.take_end() {
            Ok(done) => Promise::resolve(&done),
            Err(error) => Promise::reject(&error),
        }
    }
}

impl InboxState {
    fn pop(&mut self) -> Option<WatchEvent> {
        // A replayed event is not applied to the users, because the snapshot already includes it.
        let is_replayed = self.changes.is_replaying();
        let event = self.changes.pop()?;
        if !is_replayed && let Some((view, revision)) = &mut self.users {
            *revision = self.changes.cursor().revision();
            if let WatchEvent::Change(event) = &event {
                view.apply(event.kind, &event.change);
            }
        }
        Some(event)
    }

    fn take_end(&mut self) -> Result<JsValue, JsValue> {
        let End::Refused(error) = &self.end else {
            return Ok(done());
        };
        let error = host::error(error);
        self.end = End::Closed;
        Err(error)
    }
}

/// The iterator result `{ value, done: false }` for a change.
fn value(mut change: WatchEvent) -> JsValue {
    let result: Delivery = host::object(&[]).unchecked_into();
    result.set_value(&types::change(&mut change));
    result.set_done(false);
    result.into()
}

pub(crate) fn done() -> JsValue {
    host::object(&[("value", JsValue::UNDEFINED), ("done", JsValue::TRUE)])
}

/// The number of unread events beyond which a reader is paused.
const MAX_UNREAD_EVENTS: usize = 1024;
