//! The JavaScript `Watch` class: a subscription's current users, and an async iterator of its
//! changes.

use std::rc::Rc;

use js_sys::{Array, Promise};
use rollcall_shared::client_session::{Baseline, View, WatchId};
use rollcall_shared::id::{Revision, RoomName};
use rollcall_shared::json;
use rollcall_shared::wire::User;
use wasm_bindgen::prelude::*;

use crate::driver::Driver;
use crate::host;
use crate::inbox::{Inbox, done};

/// A subscription: the matching users, and an async iterator of presence events and messages.
#[wasm_bindgen]
#[derive(Debug)]
pub struct Watch {
    driver: Driver,
    id: WatchId,
    inbox: Rc<Inbox>,
    direct_deleted: Option<Revision>,
}

#[wasm_bindgen]
impl Watch {
    /// The online users, sorted by name. The list is current until iteration starts, and then
    /// reflects the last event read. Empty after the subscription ends.
    #[wasm_bindgen(getter, unchecked_return_type = "User[]")]
    pub fn users(&self) -> JsValue {
        let users = self.inspect(|view, _| json::text(&view.users().collect::<Vec<User>>()));
        host::json(users.as_deref().unwrap_or("[]"))
    }

    /// The revision that the `users` list reflects, or 0 after the subscription ends.
    #[wasm_bindgen(getter)]
    pub fn revision(&self) -> f64 {
        self.inspect(|_, revision| revision.0).unwrap_or(0) as f64
    }

    /// The position after the last change read. Pass it to `subscribe` as `since` to resume.
    #[wasm_bindgen(getter)]
    pub fn cursor(&self) -> String {
        self.inbox.queue().cursor().text()
    }

    /// Whether no change after `since` is missing. `undefined` without `since`.
    #[wasm_bindgen(getter)]
    pub fn recovered(&self) -> Option<bool> {
        self.inbox.queue().recovered()
    }

    /// Whether eviction or expiry removed messages that this subscription asked for.
    #[wasm_bindgen(getter)]
    pub fn truncated(&self) -> bool {
        self.inbox.queue().truncated()
    }

    /// How many times this subscription has missed events: because the cluster had evicted them, or
    /// the subscription ended while its reader was paused.
    #[wasm_bindgen(getter)]
    pub fn gaps(&self) -> u32 {
        self.inbox.queue().gaps()
    }

    /// Internal: the last revision at which a direct message of the room may have been deleted, as
    /// of the time when `subscribePair` opened this subscription. It is 0 if there is none.
    #[wasm_bindgen(js_name = directDeleted, skip_typescript)]
    pub fn direct_deleted(&self) -> f64 {
        self.direct_deleted.unwrap_or_default().0 as f64
    }

    /// Internal: whether the subscription is waiting to resume on a new connection.
    #[wasm_bindgen(js_name = isResuming, skip_typescript)]
    pub fn is_resuming(&self) -> bool {
        self.driver.read(|core| !core.session.is_subscribed(self.id)).unwrap_or(true)
    }

    /// Resolves to the next change.
    #[wasm_bindgen(skip_typescript)]
    pub fn next(&self) -> Promise {
        let next = self.inbox.next();
        if self.inbox.queue().can_resume() {
            self.driver.pace(self.id);
        }
        next
    }

    /// Returns another reader of this subscription, which starts at this reader's position.
    #[wasm_bindgen(skip_typescript)]
    pub fn fork(&self) -> Self {
        Self::new(self.driver.clone(), self.id, self.inbox.fork())
    }

    /// Ends a reader that `fork` returned, but not the subscription.
    #[wasm_bindgen(skip_typescript)]
    pub fn detach(&self) {
        let inbox = Rc::clone(&self.inbox);
        self.driver.post(move |core, _| inbox.end(None, &mut core.callbacks));
        self.driver.pace(self.id);
    }

    /// Continues a subscription to several rooms without this one.
    #[wasm_bindgen(js_name = removeRoom, skip_typescript)]
    pub fn remove_room(&self, room: &str) {
        let (id, Ok(room)) = (self.id, RoomName::new(room)) else { return };
        self.driver.post(move |core, now| core.session.remove_room(now, id, &room));
    }

    /// Ends the watch, as leaving a `for await` loop does.
    #[wasm_bindgen(js_name = "return", skip_typescript)]
    pub fn leave(&self) -> Promise {
        self.driver.unsubscribe(self.id, None);
        Promise::resolve(&done())
    }

    /// Returns an async iterator over this subscription's events, for use with `for await`.
    #[wasm_bindgen(js_name = "[Symbol.asyncIterator]", skip_typescript)]
    pub fn iterator(&self) -> Self {
        Self::new(self.driver.clone(), self.id, Rc::clone(&self.inbox))
    }

    /// Ends the subscription. No further change is delivered.
    #[wasm_bindgen(unchecked_return_type = "Promise<void>")]
    pub fn unsubscribe(&self) -> Promise {
        let (promise, settle) = host::promise();
        self.driver.unsubscribe(self.id, Some(settle));
        promise
    }
}

impl Watch {
    fn new(driver: Driver, id: WatchId, inbox: Rc<Inbox>) -> Self {
        Self { driver, id, inbox, direct_deleted: None }
    }

    /// Reads the users that the application sees. Returns `None` after the subscription ends.
    fn inspect<T>(&self, read: impl FnOnce(&View, Revision) -> T) -> Option<T> {
        let users_read = self.inbox.users_read();
        self.driver.read(|core| {
            let current = core.session.view(self.id)?;
            let (view, revision) = users_read.as_deref().map_or(current, |(view, at)| (view, *at));
            Some(read(view, revision))
        })?
    }

    /// Creates the event buffer and the JavaScript `Watch` for an accepted subscription.
    pub(crate) fn granted(driver: Driver, id: WatchId, baseline: Baseline) -> (Rc<Inbox>, JsValue) {
        let inbox = Inbox::plain(baseline);
        (Rc::clone(&inbox), Self::new(driver, id, inbox).into())
    }

    /// Creates an array of two `Watch` objects that read one subscription independently.
    pub(crate) fn granted_pair(
        driver: Driver,
        id: WatchId,
        baseline: Baseline,
    ) -> (Rc<Inbox>, JsValue) {
        let direct_deleted = baseline.direct_deleted();
        let inbox = Inbox::new(baseline);
        let second =
            Self { driver: driver.clone(), id, inbox: inbox.fork(), direct_deleted }.into();
        let first = Self { driver, id, inbox: Rc::clone(&inbox), direct_deleted }.into();
        (inbox, Array::of2(&first, &second).into())
    }
}
