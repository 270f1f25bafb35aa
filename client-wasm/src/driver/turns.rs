//! Lets the application read its buffered events before the session judges it a slow reader and
//! pauses its subscription.
//!
//! Node.js dispatches all messages of one read from a socket, perhaps 4,000, before any promise
//! continues. The same happens with polling, and with the messages that waited behind a compressed
//! one. Without a turn, even the fastest reader would be paused after 1,024 of them, and the rest
//! would be discarded.

use wasm_bindgen::JsValue;

use super::{Core, Driver};
use crate::host::{self, Callback};

impl Core {
    /// Gives the application a turn to read its buffered events. Until the turn ends, new socket
    /// events are held back, and no reader is paused for being slow.
    pub(super) fn start_turn(&mut self, driver: &Driver) {
        if self.held.is_some() {
            return;
        }
        self.held = Some(Vec::new());

        let driver = driver.clone();
        let resume = host::once(move |_| {
            driver.end_turn();
            JsValue::UNDEFINED
        });
        self.callbacks.push_back(Callback::Listener(self.await_readers.clone(), resume));
    }
}

impl Driver {
    fn end_turn(&self) {
        let held = self.0.core.borrow_mut().held.take();
        // An empty input runs the driver, which now pauses the readers that are still behind.
        self.post(|_, _| {});

        // If one of these events starts another turn, the remaining ones are held back again, in
        // order.
        for (link, socket_event) in held.unwrap_or_default() {
            self.receive(link, socket_event);
        }
    }
}
