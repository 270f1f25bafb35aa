//! The requests in flight: each from the moment that it may be sent until its outcome is known.
//!
//! A write is sent again under its id until it has an outcome, also after its call gave up: only
//! so does the window move, and only so is known what stands. One request may be asked on several links.
//! Owns no decision about outcomes, nor about where a request goes.

use super::event::{CallId, Error, LinkId, WatchId};
use super::table::Table;
use super::window::Window;
use crate::id::RequestId;
use crate::time::Instant;
use crate::wire::{Part, Publish, Request, RequestKind, SendMessage};

/// Every request in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    requests: Table<RequestId, Pending>,
    /// Those to be sent now: for the first time, again, or on one more link.
    to_send: Table<RequestId, ()>,
    /// When which request is to be looked after: its answer is late, or a pause is over.
    due: Table<(Instant, RequestId), ()>,
    /// The stored messages, which are applied in this order.
    messages: Table<RequestId, ()>,
    window: Window,
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) request: Request,
    pub(super) owner: Owner,
    /// The only link on which it means anything, if it is about a subscription.
    pub(super) link: Option<LinkId>,
    /// The session has begun anew at the cluster since it was first sent: what it registered then has ended.
    pub(super) outdated: bool,
    /// The links on which an answer is awaited, in the order of sending.
    pub(super) awaited_on: Vec<LinkId>,
    /// The links that had no quorum, since the last pause.
    pub(super) refused_by: Vec<LinkId>,
    /// How often it was to be retried after a pause.
    pub(super) retries: u32,
    /// A copy of it was sent whose answer can no longer come: it may have been applied.
    pub(super) uncertain: bool,
    /// A new `Welcome` was requested because the last one lacked its feature.
    pub(super) rechecked: bool,
    /// The parts of the answer so far, and the link they come on.
    pub(super) parts: Option<(LinkId, Part)>,
    /// The last answer was a refusal, and no other is awaited: it is sent again after a pause.
    pub(super) refusal: Option<Error>,
    /// When it was last sent.
    pub(super) sent_at: Instant,
    /// When it is to be looked after.
    due: Option<Instant>,
}

/// Who waits for the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A call of the application.
    Call(CallId),
    /// A watch, to be subscribed on one link.
    Watch(WatchId),
    /// The session, to restore or take back a registration.
    Session,
    /// Nobody: its call gave up.
    Nobody,
}

impl InFlight {
    pub(super) fn has_room(&self) -> bool {
        self.window.has_room()
    }

    pub(super) fn window_len(&self) -> usize {
        self.window.len()
    }

    /// Takes in a request that is to be sent.
    pub(super) fn insert(
        &mut self,
        id: RequestId,
        request: Request,
        owner: Owner,
        link: Option<LinkId>,
    ) {
        if request.kind().is_write() {
            self.window.open(id);
        }
        if is_stored_message(&request) {
            self.messages.insert(id, ());
        }
        let pending = Pending {
            request,
            owner,
            link,
            outdated: false,
            awaited_on: Vec::new(),
            refused_by: Vec::new(),
            retries: 0,
            uncertain: false,
            rechecked: false,
            parts: None,
            refusal: None,
            sent_at: Instant::default(),
            due: None,
        };
        self.requests.insert(id, pending);
        self.send(id);
    }

    pub(super) fn get(&self, id: RequestId) -> Option<&Pending> {
        self.requests.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: RequestId) -> Option<&mut Pending> {
        self.requests.get_mut(&id)
    }

    /// Takes a request out: its outcome is known or no longer of interest.
    pub(super) fn remove(&mut self, id: RequestId) -> Option<Pending> {
        let pending = self.requests.remove(&id)?;
        if let Some(at) = pending.due {
            self.due.remove(&(at, id));
        }
        self.to_send.remove(&id);
        self.messages.remove(&id);
        self.window.complete(id);
        Some(pending)
    }

    /// A request is to be sent, or to be sent on one more link.
    pub(super) fn send(&mut self, id: RequestId) {
        self.to_send.insert(id, ());
    }

    /// The requests that are to be sent, in order of ids.
    ///
    /// A refused message cannot succeed before the older ones. So it is retried only with the oldest, in a batch.
    pub(super) fn take_to_send(&mut self) -> Table<RequestId, ()> {
        let mut now = std::mem::take(&mut self.to_send);
        let retries = self.messages.first().is_some_and(|(id, ())| now.get(id).is_some());
        for (place, (id, ())) in self.messages.iter().enumerate() {
            if !self.is_paused(*id) {
                continue;
            }
            if retries && place < RETRY_BATCH {
                now.insert(*id, ());
            } else if now.remove(id).is_some() {
                self.to_send.insert(*id, ());
            }
        }
        now
    }

    /// The message that must be applied before this request, if this request is a message.
    pub(super) fn previous_message(&self, id: RequestId) -> Option<RequestId> {
        self.messages.get(&id)?;
        self.messages.iter().map(|(older, ())| *older).take_while(|older| *older < id).last()
    }

    /// Whether a refused message is waiting for its retry.
    pub(super) fn has_paused_message(&self) -> bool {
        self.messages.iter().any(|(id, ())| self.is_paused(*id))
    }

    fn is_paused(&self, id: RequestId) -> bool {
        self.get(id).is_some_and(|pending| pending.refusal.is_some())
    }

    /// A request was sent: its answer is late from this time on.
    pub(super) fn handle_sent(&mut self, id: RequestId, link: LinkId, now: Instant, late: Instant) {
        if let Some(pending) = self.requests.get_mut(&id) {
            if pending.refusal.take().is_some() {
                pending.refused_by.clear(); // a pause is over
            }
            pending.sent_at = now;
            pending.awaited_on.push(link);
            self.set_due(id, late);
        }
    }

    /// A request is to be looked after at this time, and not before.
    pub(super) fn set_due(&mut self, id: RequestId, at: Instant) {
        let Some(pending) = self.requests.get_mut(&id) else {
            return;
        };
        if let Some(old) = pending.due.replace(at) {
            self.due.remove(&(old, id));
        }
        self.due.insert((at, id), ());
    }

    /// When the next request is to be looked after.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|((at, _), ())| *at)
    }

    /// A request that is to be looked after by now.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<RequestId> {
        let ((at, id), ()) = *self.due.first()?;
        if at > now {
            return None;
        }
        self.due.pop_first();
        if let Some(pending) = self.requests.get_mut(&id) {
            pending.due = None;
        }
        Some(id)
    }

    /// A link is gone: no answer to what was sent on it will come.
    pub(super) fn handle_link_lost(&mut self, link: LinkId) {
        // An `Unsubscribe` has come true with the end of its link; a `Subscribe` is made anew.
        for id in self.select(|pending| pending.link == Some(link)) {
            self.remove(id);
        }
        for (id, pending) in self.requests.iter_mut() {
            if pending.forget_copy(link) {
                pending.uncertain = true;
                if pending.awaited_on.is_empty() {
                    pending.refused_by.clear(); // what is lost may have been applied: anyone may know
                    self.to_send.insert(*id, ());
                }
            }
        }
    }

    /// The session began anew at the cluster, which does not know any more what it has applied. Returns the messages
    /// that may have been said: sent again, they might be said twice.
    pub(super) fn handle_new_session(&mut self) -> Vec<RequestId> {
        self.requests.iter_mut().for_each(|(_, pending)| pending.outdated = true);
        self.select(|pending| {
            let was_sent = pending.uncertain || !pending.awaited_on.is_empty();
            was_sent && is_stored_message(&pending.request)
        })
    }

    /// A link is silent: what is awaited there only is to be asked on one more.
    pub(super) fn handle_link_silent(&mut self, link: LinkId) {
        self.send_all(|pending| pending.awaited_on == [link]);
    }

    /// There is a link that may answer requests of this kind though no other does.
    pub(super) fn send_kind(&mut self, kind: RequestKind) {
        self.send_all(|pending| pending.request.kind() == kind);
    }

    /// Requests go to another link now, which need not wait until a pause is over.
    pub(super) fn end_pauses(&mut self) {
        self.send_all(|pending| pending.refusal.is_some());
    }

    /// Sends what is selected, but for requests that belong to one link.
    fn send_all(&mut self, which: impl Fn(&Pending) -> bool) {
        for id in self.select(|pending| pending.link.is_none() && which(pending)) {
            self.send(id);
        }
    }

    fn select(&self, which: impl Fn(&Pending) -> bool) -> Vec<RequestId> {
        self.requests.iter().filter(|(_, pending)| which(pending)).map(|(id, _)| *id).collect()
    }
}

impl Pending {
    /// No answer is awaited on `link` any more. Returns whether one was.
    pub(super) fn forget_copy(&mut self, link: LinkId) -> bool {
        let before = self.awaited_on.len();
        self.awaited_on.retain(|copy| *copy != link);
        self.parts.take_if(|(from, _)| *from == link);
        self.awaited_on.len() < before
    }
}

pub(super) const fn is_transient(request: &Request) -> bool {
    matches!(
        request,
        Request::SendMessage(SendMessage { store: Some(false), .. })
            | Request::Publish(Publish { store: Some(false), .. })
    )
}

/// Whether the request is a message that is retried, in order with the other such messages.
pub(super) const fn is_stored_message(request: &Request) -> bool {
    request.kind().is_ordered() && !is_transient(request)
}

/// How many refused messages are retried together: the default rate limit admits about as many in 300 ms.
const RETRY_BATCH: usize = 16;
