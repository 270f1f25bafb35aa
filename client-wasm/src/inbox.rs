//! Buffers a subscription's events for its readers.
//!
//! A slow reader never blocks the session: beyond 1024 unread changes, only the net change of each device is kept.

use std::cell::{Ref, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use js_sys::Promise;
use rollcall_shared::client_session::{Baseline, Code, Error, WatchEvent, WatchQueue};
use wasm_bindgen::prelude::*;

use crate::host::{self, Callback, Settle};
use crate::types;

/// A subscription's event buffer. It holds either unread events or the readers that are waiting for the next event.
#[derive(Debug)]
pub(crate) struct Inbox(RefCell<InboxState>);

#[derive(Debug)]
struct InboxState {
    changes: WatchQueue,
    readers: VecDeque<Settle>,
    end: End,
    /// The event buffer of the subscription's second reader, which receives the same events.
    twin: Option<Rc<Inbox>>,
}

#[derive(Debug)]
enum End {
    NotYet,
    /// The application unsubscribed. Unread events are not delivered, and the resume cursor does not advance past
    /// them.
    Unsubscribed,
    /// The subscription ends once the application has read the buffered changes.
    Closed,
    /// The server ended the subscription with this error. Only one of the subscription's readers receives the
    /// error.
    Refused(Error),
}

impl Inbox {
    pub(crate) fn new(baseline: Baseline, twin: Option<Rc<Self>>) -> Self {
        Self(RefCell::new(InboxState {
            changes: WatchQueue::new(MAX_UNMERGED_CHANGES, baseline),
            readers: VecDeque::new(),
            end: End::NotYet,
            twin,
        }))
    }

    /// The subscription's unread events and the reader's position in the event stream.
    pub(crate) fn queue(&self) -> Ref<'_, WatchQueue> {
        Ref::map(self.0.borrow(), |state| &state.changes)
    }

    /// Records that the subscription missed events. The next events bring the reader up to date with the new
    /// snapshot.
    pub(crate) fn resync(&self, baseline: Baseline) {
        let mut state = self.0.borrow_mut();
        if let Some(twin) = &state.twin {
            twin.resync(baseline.clone());
        }
        state.changes.resync(baseline);
    }

    pub(crate) fn push(&self, change: WatchEvent, calls: &mut VecDeque<Callback>) {
        let mut state = self.0.borrow_mut();
        if let Some(twin) = &state.twin {
            twin.push(change.clone(), calls);
        }
        // Pass the event through the queue even if a reader is waiting, because the queue advances the
        // subscription's resume cursor.
        state.changes.push(change);
        if !state.readers.is_empty()
            && let Some(change) = state.changes.pop()
            && let Some(reader) = state.readers.pop_front()
        {
            calls.push_back(Callback::Settle(reader.resolve, value(&change)));
        }
    }

    /// Whether a reader is waiting for the next change.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.0.borrow().readers.is_empty()
    }

    /// Ends the subscription. `refusal` is `None` if the application unsubscribed.
    pub(crate) fn end(&self, refusal: Option<Error>, calls: &mut VecDeque<Callback>) {
        let mut state = self.0.borrow_mut();
        if let Some(twin) = &state.twin {
            twin.end(refusal.clone(), calls);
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
        if !matches!(state.end, End::Unsubscribed)
            && let Some(change) = state.changes.pop()
        {
            return Promise::resolve(&value(&change));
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
fn value(change: &WatchEvent) -> JsValue {
    host::object(&[("value", types::change(change)), ("done", JsValue::FALSE)])
}

pub(crate) fn done() -> JsValue {
    host::object(&[("value", JsValue::UNDEFINED), ("done", JsValue::TRUE)])
}

/// The maximum number of unread events that are kept individually. Beyond it, only the net change of each device is
/// kept.
const MAX_UNMERGED_CHANGES: usize = 1024;
