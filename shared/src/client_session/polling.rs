//! Keeps a session to one connection while it uses the HTTP fallback.
//!
//! A polling connection always has a request waiting, and HTTP/1.1 allows a browser six per host across all tabs.
//! Standby connections would make the tabs wait for each other.

use super::{NORMAL_CLOSURE, Output, Session};

impl Session {
    /// Reports whether the connection of the latest [`Output::Open`] uses HTTP polling instead of a WebSocket. If so,
    /// the session holds a second connection only while its primary is unhealthy.
    pub const fn set_polling(&mut self, is_polling: bool) {
        self.is_polling = is_polling;
    }

    pub(super) fn has_enough_links(&self) -> bool {
        self.has_healthy_poll()
            || self.is_polling && self.primary.is_some() && self.links.iter().count() > 1
    }

    fn has_healthy_poll(&self) -> bool {
        self.is_polling && self.primary.is_some_and(|link| self.is_link_healthy(link))
    }

    /// Closes the connections that were opened to replace the primary, once one of them has, or it has recovered.
    pub(super) fn close_surplus_links(&mut self) {
        if !self.has_healthy_poll() {
            return;
        }
        for link in self.link_ids() {
            if self.primary != Some(link) {
                self.output(Output::Close { link, code: NORMAL_CLOSURE });
                self.forget_link(link);
                self.servers.retry(link, self.now);
            }
        }
    }
}
