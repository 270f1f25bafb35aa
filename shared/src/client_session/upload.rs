//! Tracks the requests that may still be on their way to a server, so that a slow uplink carries each only once.
//!
//! A client cannot see the buffers of its kernel or of a proxy, so only the server can show progress: by a response,
//! which confirms all earlier requests too, or by `Receiving` while a request is incomplete. Progress can pause for as
//! long as a TLS record takes, because no part of one is readable before its end.

use std::collections::VecDeque;
use std::time::Duration;

use super::in_flight::{Owner, Pending};
use super::round_trips::MIN_TIMEOUT;
use super::{CallId, LinkId, Session};
use crate::id::RequestId;
use crate::time::Instant;

/// The requests of one connection that its server is not known to have received.
#[derive(Debug, Default)]
pub(super) struct Upload {
    /// The requests and their sizes, in the order of sending.
    unconfirmed: VecDeque<(RequestId, usize)>,
    bytes: usize,
    /// The largest value of `bytes` since the upload began.
    peak_bytes: usize,
    /// When the upload began or last made progress.
    progress_at: Instant,
    /// The part of `bytes` that was sent well after `progress_at`.
    later_bytes: usize,
    /// Whether the upload has needed an allowance since it began. A small one is timed like any request.
    is_large: bool,
}

impl Upload {
    pub(super) fn handle_sent(&mut self, id: RequestId, bytes: usize, now: Instant) {
        if self.unconfirmed.is_empty() {
            self.handle_progress(now);
            (self.peak_bytes, self.is_large) = (0, false);
        }
        if self.unconfirmed.len() < MAX_UNCONFIRMED {
            self.unconfirmed.push_back((id, bytes));
            self.bytes += bytes;
            if now.since(self.progress_at) > MIN_TIMEOUT {
                self.later_bytes += bytes;
            }
            self.peak_bytes = self.peak_bytes.max(self.bytes);
        }
        self.is_large |= !self.allowance().is_zero();
    }

    pub(super) fn handle_progress(&mut self, now: Instant) {
        self.progress_at = now;
        self.later_bytes = 0;
    }

    /// How long the slowest supported uplink may take to show progress. Small requests can share a packet or a TLS
    /// record, so a part of the whole backlog counts too. The larger that is, the more a needless copy would cost.
    fn allowance(&self) -> Duration {
        let next = self.unconfirmed.front().map_or(0, |(_, bytes)| *bytes);
        let bytes = next.max(self.peak_bytes / 4).min(self.bytes);
        let bytes = bytes.saturating_sub(SMALL_BYTES).min(RECORD_BYTES);
        Duration::from_micros(bytes as u64 * MICROS_PER_BYTE)
    }

    /// The allowance on the HTTP fallback, where the backlog travels in bodies that the server reads only as a whole.
    /// Later requests are not in the current body, and must not keep a client on a frozen server.
    fn polling_allowance(&self) -> Duration {
        let bytes = self.bytes.saturating_sub(self.later_bytes).min(RECORD_BYTES);
        Duration::from_micros(bytes as u64 * MICROS_PER_BYTE).max(self.allowance())
    }

    fn position(&self, id: RequestId) -> Option<usize> {
        self.unconfirmed.iter().position(|(sent, _)| *sent == id)
    }
}

impl Session {
    /// Records a response, which shows that the server has received this request and all that were sent before it.
    pub(super) fn confirm_upload(&mut self, link: LinkId, id: RequestId) {
        let Some(known) = self.links.get_mut(&link) else { return };
        let Some(ready) = known.ready_mut() else { return };
        let (upload, late) = (&mut ready.upload, self.now + ready.round_trips.response_timeout());
        let Some(at) = upload.position(id) else { return };
        upload.handle_progress(self.now);
        for _ in 0..=at {
            let Some((earlier, bytes)) = upload.unconfirmed.pop_front() else { return };
            upload.bytes -= bytes;
            // This response overtook that of an earlier request, which may have arrived only just now.
            if upload.is_large
                && earlier != id
                && self.in_flight.get(earlier).is_some_and(|it| it.awaited_on.last() == Some(&link))
            {
                self.in_flight.set_due(earlier, late);
            }
        }
    }

    /// When a connection's large upload counts as stalled, if one is making progress.
    pub(super) fn uploading_until(&self, link: LinkId) -> Option<Instant> {
        let ready = self.links.get(&link)?.ready()?;
        let upload = Some(&ready.upload).filter(|it| it.is_large && it.bytes > 0)?;
        let allowance =
            if self.is_polling { upload.polling_allowance() } else { upload.allowance() };
        let allowance = allowance.min(self.config.timeout);
        let until = upload.progress_at + ready.round_trips.response_timeout() + allowance;
        (until > self.now).then_some(until)
    }

    /// If an overdue request is still being uploaded, extends the calls that wait for it or behind it, and returns
    /// when to check again. They keep half of their timeout for another server, in case the upload stalls.
    pub(super) fn await_upload(&mut self, id: RequestId) -> Option<Instant> {
        let pending = self.in_flight.get(id)?;
        let link = *pending.awaited_on.last()?;
        let until = self.uploading_until(link)?;
        let upload = &self.links.get(&link)?.ready()?.upload;
        upload.position(id)?;
        let is_slow = upload.progress_at > pending.sent_at + MIN_TIMEOUT;
        if pending.attempts <= if is_slow { EXTENDED_ATTEMPTS } else { 1 } {
            let own = self.oldest_call_of(pending);
            let deadline = until + self.config.timeout / 2;
            if own.and_then(|call| self.calls.deadline(call)).is_none_or(|it| it < deadline) {
                self.calls.extend(own, pending.sent_at, deadline);
            }
        }
        Some(until.min(self.now + MIN_TIMEOUT))
    }

    /// The oldest call that waits for a request.
    pub(super) fn oldest_call_of(&self, pending: &Pending) -> Option<CallId> {
        match pending.owner {
            Owner::Call(call) => Some(self.calls.oldest_with(call, &pending.shared_by)),
            Owner::Watch(watch) => self.watches.call(watch),
            Owner::Session | Owner::PreviousUser | Owner::Detached => None,
        }
    }
}

/// The slowest supported uplink, 4 kB/s, with a margin.
const MICROS_PER_BYTE: u64 = 300;
/// This much takes less than the minimum response timeout on that uplink.
const SMALL_BYTES: usize = 512;
/// The size of the largest TLS record.
const RECORD_BYTES: usize = 16 * 1024;
/// Only this many attempts extend a call, so that one whose upload keeps failing ends.
pub(super) const EXTENDED_ATTEMPTS: u32 = 4;
/// Maximum number of requests tracked per connection. It exceeds the limits on calls and subscriptions together.
const MAX_UNCONFIRMED: usize = 4096;
