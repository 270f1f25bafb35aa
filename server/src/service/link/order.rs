//! Keeps a response's place in the send queue while a helper thread compresses it.
//!
//! Otherwise an event could overtake it, and a client would get a page that lists a message after that message's
//! deletion. An empty message marks the place.

use bytes::Bytes;

use super::{Link, State};

impl State {
    /// Makes later messages wait for the part that a helper thread is about to return.
    pub(crate) fn reserve_place(&mut self) {
        self.out.push_back(Bytes::new());
    }

    /// Whether nothing can be sent until the helper thread has finished.
    pub(crate) fn awaits_part(&self) -> bool {
        self.part.is_some() && self.out.front().is_some_and(Bytes::is_empty)
    }
}

impl Link {
    /// Queues the parts of a response at their reserved place, or else at the end.
    pub(crate) fn send_in_place(&self, texts: Vec<Vec<u8>>) {
        let mut state = self.state();
        let place = state.out.iter().position(Bytes::is_empty);
        let later = place.map(|at| state.out.split_off(at)).unwrap_or_default();
        for text in texts {
            state.push(text.into(), self.queue_bytes);
        }
        if !state.is_aborted() {
            state.out.extend(later.into_iter().skip(1));
        }
        state.wake();
    }
}
