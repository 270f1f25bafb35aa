//! Chooses the client id. It is random, and kept in the tab's session storage so that a reload resumes the session.
//!
//! A duplicated tab inherits the storage, and one page may have several clients, so an id that is in use must not
//! be taken again. Within a page, a list tracks the ids in use. Between tabs, a Web Lock reserves the id. Where Web
//! Locks are unavailable, a one-time ticket in session storage is used instead.

mod ticket;

use std::cell::RefCell;
use std::rc::Rc;

use js_sys::Function;
use rollcall_shared::id::ClientId;
use wasm_bindgen::prelude::*;

use crate::host::{self, Storage};
use ticket::{Mark, Previous};

/// A client id that is reserved for one client until this value is dropped.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) client: ClientId,
    guard: Guard,
}

/// The mechanism that keeps other tabs from using a client id.
#[derive(Debug)]
enum Guard {
    /// The client id needs no lock, because no other tab can inherit it.
    None,
    /// A Web Lock, with the function that releases it.
    Lock(Function),
    Ticket(Mark),
}

thread_local! {
    /// The client ids in use on this page.
    static USED: RefCell<Vec<ClientId>> = const { RefCell::new(Vec::new()) };
}

type OnChosen = Rc<RefCell<Option<Box<dyn FnOnce(Identity)>>>>;

/// Chooses a client id and passes it to `then`, either immediately or asynchronously.
pub(crate) fn choose(given: Option<ClientId>, then: impl FnOnce(Identity) + 'static) {
    if let Some(client) = given {
        then(Identity { client, guard: Guard::None });
        return;
    }
    match stored() {
        Some(client) if is_used(&client) => {
            // The stored client id belongs to another client on this page, which will need it again after a reload.
            // Give the new client a random id, and do not store that id.
            then(Identity::new(random(), Guard::None));
        }
        Some(client) => lock(client, Rc::new(RefCell::new(Some(Box::new(then))))),
        None => take_new(Rc::new(RefCell::new(Some(Box::new(then))))),
    }
}

/// Generates a new client id when the current one belongs to another user or tab. The new id is not saved in
/// session storage, so the next page load chooses another one.
pub(crate) fn replacement_id() -> ClientId {
    Storage::SESSION.remove(KEY);
    random()
}

impl Identity {
    fn new(client: ClientId, guard: Guard) -> Self {
        USED.with_borrow_mut(|used| used.push(client.clone()));
        Self { client, guard }
    }

    /// Chooses a client id without Web Locks. Uses `client`, unless another tab may be using it, in which case it
    /// generates a new id.
    fn without_lock(mut client: ClientId) -> Self {
        if host::global("document").is_undefined() {
            return Self::new(client, Guard::None);
        }
        let mark = Mark::new();
        if mark.set() != Previous::Free {
            client = random();
            store(&client);
        }
        Self::new(client, Guard::Ticket(mark))
    }

    /// Releases the client id for the tab's next page. Called when this page is unloaded or enters the back/forward
    /// cache.
    pub(crate) fn suspend(&self) {
        if let Guard::Ticket(mark) = &self.guard {
            mark.clear();
        }
    }

    /// Reclaims the client id when the page returns from the back/forward cache. Returns `false` if another tab has
    /// taken the id.
    pub(crate) fn resume(&self) -> bool {
        match &self.guard {
            // Ignore an in-use mark on the client id. It was set by the page that the user is leaving, because
            // Chromium restores the cached page before it hides that page.
            Guard::Ticket(mark) if stored().as_ref() == Some(&self.client) => {
                mark.set() != Previous::Redeemed
            }
            _ => true,
        }
    }
}

impl Drop for Identity {
    fn drop(&mut self) {
        USED.with_borrow_mut(|used| used.retain(|used| *used != self.client));
        self.suspend();
        if let Guard::Lock(release) = &self.guard {
            // `release` resolves a promise, which does not throw.
            let _ = release.call0(&JsValue::UNDEFINED);
        }
    }
}

fn take_new(then: OnChosen) {
    let client = random();
    store(&client);
    lock(client, then);
}

/// Acquires the Web Lock for the client id `client`. If another tab holds that lock, chooses a new id instead.
fn lock(client: ClientId, then: OnChosen) {
    let hand_over = |then: &OnChosen, client: &ClientId, release| {
        let callback = then.borrow_mut().take();
        if let Some(callback) = callback {
            callback(match release {
                Some(release) => Identity::new(client.clone(), Guard::Lock(release)),
                None => Identity::without_lock(client.clone()),
            });
        }
    };
    let locks = host::property(&host::global("navigator"), "locks");
    let granted = host::once({
        let (then, client) = (Rc::clone(&then), client.clone());
        move |lock| {
            if !lock.is_object() {
                take_new(then);
                return JsValue::UNDEFINED;
            }
            // The lock is held until this promise is settled, or the page is gone.
            let (held, settle) = host::promise();
            hand_over(&then, &client, Some(settle.resolve));
            held.into()
        }
    });
    let name = JsValue::from(["rollcall:", client.as_str()].concat());
    let if_available = host::object(&[("ifAvailable", JsValue::TRUE)]);
    let request = host::call_method(&locks, "request", &[name, if_available, granted]);
    match request {
        Some(request) => {
            // Some pages have the Web Locks API but are denied its use.
            let refused = host::once(move |_| {
                hand_over(&then, &client, None);
                JsValue::UNDEFINED
            });
            let _ = host::call_method(&request, "catch", &[refused]);
        }
        None => hand_over(&then, &client, None),
    }
}

fn is_used(client: &ClientId) -> bool {
    USED.with_borrow(|used| used.contains(client))
}

fn random() -> ClientId {
    ClientId::random(host::random())
}

fn stored() -> Option<ClientId> {
    ClientId::new(&Storage::SESSION.read(KEY)?).ok()
}

fn store(client: &ClientId) {
    Storage::SESSION.write(KEY, client.as_str());
}

const KEY: &str = "rollcall.clientId";
