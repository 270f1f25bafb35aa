//! Lets a driver choose the compact envelope, and see the plain form of its messages.

use super::{LinkId, Session};

impl Session {
    /// Makes the session ask its servers for the [compact envelope](crate::wire::compact).
    #[must_use]
    pub const fn compact(mut self) -> Self {
        self.is_compact = true;
        self
    }

    /// Makes the session ask its servers for [compact state events](crate::wire::compact::state).
    #[must_use]
    pub const fn compact_state(mut self) -> Self {
        self.is_state_compact = true;
        self
    }

    /// Sets whether the session asks its servers to compress large responses. The driver must then inflate each binary
    /// message, which is a zlib stream, and pass on its text in the order of arrival.
    #[must_use]
    pub const fn deflate(mut self, can_inflate: bool) -> Self {
        self.can_inflate = can_inflate;
        self
    }

    /// Converts a message in the compact envelope to its plain form, for a driver that shows messages to the
    /// application. If this returns a text, pass it to [`Session::handle_text`] instead of the original.
    pub fn expand(&mut self, link: LinkId, text: &str) -> Option<String> {
        self.links.get_mut(&link)?.decoder.expand(text)
    }

    /// Like [`Session::expand`], but also for compact state events and bundled parts, which stand for several messages.
    pub fn expand_all(&mut self, link: LinkId, text: &str) -> Option<Vec<String>> {
        self.links.get_mut(&link)?.decoder.expand_all(text)
    }
}
