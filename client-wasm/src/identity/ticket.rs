//! Keeps two tabs from using one client id where Web Locks are unavailable (plain HTTP).
//!
//! A page marks the stored id as in use, so a duplicate of its tab inherits the mark. When the page stops using
//! the id, it replaces the mark with a random ticket. The tab may also be duplicated then, so redeemed tickets are
//! listed in `localStorage`, which all tabs share, and each is valid only once.

use crate::host::Storage;

/// One client's in-use mark.
#[derive(Debug)]
pub(super) struct Mark(String);

/// The stored value that a new in-use mark replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Previous {
    /// No stored value, or a valid ticket: the client id is free.
    Free,
    /// The mark of another page, in this tab or in the one it was duplicated from.
    Marked,
    /// A ticket that another tab has redeemed.
    Redeemed,
}

impl Mark {
    pub(super) fn new() -> Self {
        Self([IN_USE, super::random().as_str()].concat())
    }

    /// Marks the stored id as in use, and redeems the ticket if there is one.
    pub(super) fn set(&self) -> Previous {
        let found = Storage::SESSION.read(TICKET);
        Storage::SESSION.write(TICKET, &self.0);
        match found {
            None => Previous::Free,
            Some(mark) if mark.starts_with(IN_USE) => Previous::Marked,
            Some(ticket) => redeem(&ticket),
        }
    }

    /// Allows one later client to use the stored id, unless another page has marked it already.
    pub(super) fn clear(&self) {
        if Storage::SESSION.read(TICKET).as_ref() == Some(&self.0) {
            Storage::SESSION.write(TICKET, super::random().as_str());
        }
    }
}

fn redeem(ticket: &str) -> Previous {
    let redeemed = Storage::LOCAL.read(REDEEMED).unwrap_or_default();
    if redeemed.split(' ').any(|used| used == ticket) {
        return Previous::Redeemed;
    }
    let list = [ticket, " ", &redeemed].concat();
    Storage::LOCAL.write(REDEEMED, list.get(..REDEEMED_BYTES).unwrap_or(&list));
    Previous::Free
}

const TICKET: &str = "rollcall.ticket";
const IN_USE: &str = "in-use:";
const REDEEMED: &str = "rollcall.redeemedTickets";
/// Enough for the last few hundred page loads.
const REDEEMED_BYTES: usize = 8192;
