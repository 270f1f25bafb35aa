//! Connects the session to the `Transport` of `js/transport/transport.js`, which chooses between
//! WebSocket and HTTP polling.

use std::time::Duration;

use rollcall_shared::client_session::LinkId;
use rollcall_shared::close::CloseCode;
use wasm_bindgen::prelude::*;

use super::{Core, Driver};
use crate::socket::{NO_CLOSE_FRAME, Socket};
use crate::{Rollcall, host, types};

#[wasm_bindgen]
impl Rollcall {
    /// The transport of the current or most recent connection, or `null` before the first one.
    #[wasm_bindgen(getter, unchecked_return_type = "Transport | null")]
    pub fn transport(&self) -> JsValue {
        name_or_null(self.driver.read(|core| core.transport).flatten())
    }

    /// Restarts the timeouts of `connect` and of all calls, `delay_ms` from now. Internal:
    /// `polling.js` calls it when the fallback from WebSocket to HTTP polling makes progress.
    #[wasm_bindgen(js_name = restartTimeouts, skip_typescript)]
    pub fn restart_timeouts(&self, delay_ms: u32) {
        self.driver.post(move |core, now| {
            let start = now + Duration::from_millis(delay_ms.into());
            let deadline = core.session.restart_timeouts(start);
            if let Some(connecting) = &mut core.connecting {
                connecting.deadline = connecting.deadline.max(deadline);
            }
        });
    }

    /// Internal: `transport.js` calls this after it has closed a WebSocket whose handshake was
    /// stuck. The client then restarts its other handshakes, which had to wait for the stuck one.
    #[wasm_bindgen(js_name = restartHandshakes, skip_typescript)]
    pub fn restart_handshakes(&self) {
        self.driver.post(|core, now| core.session.restart_handshakes(now));
    }

    /// Internal: `transport.js` calls this before it tests whether HTTP polling works. Returns how
    /// many URLs the test may try.
    #[wasm_bindgen(js_name = startTrial, skip_typescript)]
    pub fn start_trial(&self) -> u32 {
        let core = self.driver.0.core.try_borrow_mut();
        let urls = core.map_or(0, |mut core| core.session.start_trial(host::now()));
        // An empty input makes the driver process its outputs, which closes the connection attempt
        // that the test replaces.
        self.driver.post(|_, _| {});
        urls
    }

    /// Internal: `transport.js` calls this when a test that began with `startTrial` has ended.
    #[wasm_bindgen(js_name = finishTrial, skip_typescript)]
    pub fn finish_trial(&self) {
        self.driver.post(|core, now| core.session.finish_trial(now));
    }

    /// Internal: the refusal or token failure that the React hooks report while they reconnect.
    #[wasm_bindgen(js_name = reconnectCause, skip_typescript)]
    pub fn reconnect_cause(&self) -> JsValue {
        let cause = self.driver.read(|core| core.session.reconnect_cause().map(host::error));
        cause.flatten().unwrap_or(JsValue::UNDEFINED)
    }
}

impl Core {
    /// Calls a method of the `Transport`.
    pub(super) fn tell_transport(&self, method: &str, args: &[JsValue]) {
        if let Some(transport) = &self.early_sockets {
            host::call_method(transport, method, args);
        }
    }

    /// Replaces an abnormal close code with "try later" if the server is known to refuse clients. A
    /// WebSocket cannot tell a full server from a closed port, but a test of HTTP polling can.
    pub(super) fn explain_close(&self, code: u16) -> u16 {
        let has_refusal = |transport: &JsValue| host::property(transport, "refusal").is_truthy();
        let is_refused =
            code == NO_CLOSE_FRAME && self.early_sockets.as_ref().is_some_and(has_refusal);
        if is_refused { CloseCode::TryLater.code() } else { code }
    }

    pub(super) fn open_socket(&mut self, link: LinkId, url: &str, driver: Driver) {
        if self.session.lacks_working_link() {
            self.tell_transport("suspect", &[url.into()]);
        }
        let on_event = move |socket_event| driver.receive(link, socket_event);
        match Socket::open(url, self.early_sockets.as_ref(), self.inflate.clone(), on_event) {
            Some(socket) => {
                self.session.set_polling(socket.is_polling());
                self.sockets.insert(link, socket);
            }
            None => self.session.handle_closed(host::now(), link, NO_CLOSE_FRAME),
        }
    }

    /// Emits `transport` if the primary connection has another transport than the previous one.
    pub(super) fn update_transport(&mut self) {
        let Some(socket) = self.session.primary_link().and_then(|it| self.sockets.get(&it)) else {
            return;
        };
        let name = if socket.is_polling() { "polling" } else { "websocket" };
        let previous = self.transport.replace(name);
        if previous != Some(name) {
            self.emit("transport", || {
                host::object(&[("transport", name.into()), ("previous", name_or_null(previous))])
            });
        }
    }

    /// Emits `failover`, except for the planned return from polling to WebSocket. Call it before
    /// `update_transport`, because it needs the previous transport.
    pub(super) fn report_failover(&mut self, from: &str, to: &str, reason: &str) {
        let primary = self.session.primary_link().and_then(|it| self.sockets.get(&it));
        if self.transport != Some("polling") || primary.is_none_or(Socket::is_polling) {
            self.emit("failover", || types::failover(from, to, reason));
        }
    }

    /// Tells the session how long polling takes to send, so that it extends its timeouts. Call it
    /// before the session expires any calls.
    pub(super) fn report_polling_delays(&mut self) {
        for (_, socket) in self.sockets.iter().filter(|(_, socket)| socket.is_polling()) {
            self.session.allow_for_polling(socket.send_time());
        }
    }
}

fn name_or_null(name: Option<&str>) -> JsValue {
    name.map_or(JsValue::NULL, JsValue::from)
}
