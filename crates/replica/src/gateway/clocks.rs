//! Exchanges clock readings between gateways, through the log.
//!
//! A reading is valid only while it is fresh, so a gateway ignores those that it reads late, and
//! asks for new ones.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_shared::time::Instant;

use super::Gateway;
use super::entry::{ClockReport, Step};
use super::queue::Waiter;
use crate::clock::{Clock, Offsets, Survey, Witness};
use crate::consensus::ids::Position;

/// This gateway's progress in exchanging wall-clock readings with the others. The exchange starts
/// again whenever this gateway rejoins or skips a part of the log.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchange {
    /// The other gateways' readings, by the position at which each joined.
    others: BTreeMap<Position, Offsets>,
    /// When this gateway read its own request for clock readings back from the log. Readings that
    /// precede the request in the log are ignored, because they may be arbitrarily old.
    asked_at: Option<Instant>,
    /// This gateway's clock reading, as the other gateways last received it. `None` if one of them
    /// lacks the reading, so that a new one is due.
    reported: Option<Offsets>,
    reported_at: Instant,
    is_in_flight: bool,
    /// Whether this gateway has compared its clock with the others' since it started. The flag
    /// survives a restart of the exchange of readings, because the estimated time survives too.
    has_compared: bool,
    /// Until this time, a newly started gateway does not trust its own clock alone to expire data,
    /// and waits for a second gateway's reading. `None` before the first comparison of clocks.
    needs_witness_until: Option<Instant>,
}

impl Exchange {
    pub(super) fn restart(&mut self) {
        let Self { has_compared, needs_witness_until, .. } = *self;
        *self = Self { has_compared, needs_witness_until, ..Self::default() };
    }
}

impl Gateway {
    /// Supplies the wall-clock time at `now`, in Unix milliseconds. Call it before each group of
    /// inputs and each timeout.
    pub fn set_date(&mut self, now: Instant, wall_ms: u64) {
        self.clock.set_wall(now, wall_ms);
        self.compare_clocks();
    }

    /// The *agreed time*: the wall-clock time as estimated from the gateways' clocks together. It
    /// is used for timestamps and for the expiry of data, never for timeouts.
    #[must_use]
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Whether this gateway has just started, and holds back writes because it cannot timestamp
    /// them before it has compared its clock with the other gateways'.
    ///
    /// The wait is limited, because a crashed gateway never answers but stays a member until its
    /// lease ends.
    #[must_use]
    pub fn awaits_clocks(&self) -> bool {
        self.clock.offsets().is_some() && !self.exchange.has_compared
    }

    /// Queues this gateway's reading if one is due.
    pub(super) fn report_clock(&mut self) {
        let Some(own) = self.clock.offsets() else { return };
        if self.awaits_clocks() {
            self.compare_clocks();
        }
        let is_request = self.exchange.asked_at.is_none();
        let is_due = is_request
            || self.exchange.reported.is_none_or(|reported| own.differs_from(reported))
            || self.now.since(self.exchange.reported_at) >= REPORT_INTERVAL;
        let is_useful = self.state.gateways.len() > 1 && self.is_served();
        let is_ready = self.me <= Some(self.state.position) && self.is_reading_promptly();
        if is_due && is_useful && is_ready && !self.exchange.is_in_flight {
            self.exchange.is_in_flight = true;
            let report = ClockReport { reading: own.reading(self.now), is_request };
            self.queue.push(Step::Clock(report), Waiter::None);
        }
    }

    pub(super) fn handle_clock(&mut self, gateway: Position, report: ClockReport) {
        let offsets = Offsets::new(self.now, report.reading);
        let is_fresh = self.is_reading_promptly();
        let exchange = &mut self.exchange;
        if self.me == Some(gateway) {
            exchange.is_in_flight = false;
            exchange.reported = Some(offsets);
            exchange.reported_at = self.now;
            exchange.asked_at = report.is_request.then_some(self.now).or(exchange.asked_at);
            return;
        }
        if report.is_request {
            exchange.reported = None;
        }
        if is_fresh && exchange.asked_at.is_some() {
            exchange.others.retain(|joined, _| self.state.is_member(*joined));
            exchange.others.insert(gateway, offsets);
        } else {
            exchange.others.remove(&gateway);
            exchange.asked_at = None;
        }
        self.compare_clocks();
    }

    fn compare_clocks(&mut self) {
        // The first comparison of clocks releases the client requests that wait for it. It must
        // therefore not happen while the log is still in a format that is too old for requests
        // (G19).
        if !self.is_served() {
            return;
        }

        let gateways = &self.state.gateways;
        let Some((&me, _)) = gateways.iter().find(|(_, member)| Some(member.joined) == self.me)
        else {
            return;
        };
        let Some(before) = self.clock.date() else { return };
        if self.exchange.needs_witness_until.is_none() {
            let is_doubtful = self.may_be_ahead(before.stamp_ms);
            let wait = if is_doubtful { WITNESS_TIMEOUT } else { Duration::ZERO };
            self.exchange.needs_witness_until = Some(self.now + wait);
        }
        let needs_witness =
            before.expiry_ms.is_none() && Some(self.now) < self.exchange.needs_witness_until;
        let others = gateways.iter().filter_map(|(node, member)| {
            Some(Witness { node: *node, offsets: *self.exchange.others.get(&member.joined)? })
        });
        let members = gateways.len();
        let heard = others.clone().count() + 1;
        let has_quorum = 2 * heard > members && (heard > 1 || !needs_witness);
        self.clock.agree(&Survey { me, others: others.collect(), members, has_quorum });
        let Some(date) = self.clock.date() else { return };
        let is_complete = date.is_exact()
            || heard == members
            || self.exchange.asked_at.is_some_and(|at| self.now.since(at) >= ANSWER_TIMEOUT);
        if is_complete && !self.exchange.has_compared {
            self.exchange.has_compared = true;
            // Client requests were held back until this first comparison of the gateways' clocks,
            // so they may already be old. Requests get a longer timeout while the log store makes
            // progress. Record progress now, so that they do not time out at once.
            self.store_progress.record_commit(self.now);
            self.attach_all();
        }
    }

    /// Whether this gateway's clock, which reads `now_ms`, may be ahead of the real time.
    ///
    /// There are two signs of that: some data should have expired over a minute ago, or the archive
    /// has objects and its last sweep for unused ones began over a minute ago. Either sign can also
    /// mean that the clock is right and all gateways were down.
    fn may_be_ahead(&self, now_ms: u64) -> bool {
        let directory = &self.state.directory;
        let archive = directory.database().archive_status();
        let swept_ms = (archive.objects > 0).then_some(archive.round_at_ms);
        let message_ms = directory.database().messages().next_expiry_ms();
        let times = [swept_ms, message_ms, directory.next_expiry_ms()];
        times.into_iter().flatten().any(|due_ms| due_ms.saturating_add(OVERDUE_MS) < now_ms)
    }

    /// Whether this gateway is at most `MAX_DELAY` behind the end of the log, so that a clock
    /// reading in the next entry is recent enough to use.
    fn is_reading_promptly(&self) -> bool {
        self.now.since(self.current_as_of()) <= MAX_DELAY
    }
}

/// How often an unchanged reading is repeated. Each one is a write to the log store.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// How long a gateway that starts alone, and finds data past its expiry time, waits before it
/// expires anything. The data may only seem that old because the gateway's clock is ahead, which
/// the clock of a second gateway that starts meanwhile can reveal.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(60);
const OVERDUE_MS: u64 = 60_000;
/// The greatest age of a reading that is used.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// How long a new gateway waits for a majority of the gateways to report clocks that agree. An idle
/// gateway reads the log twice a second, so every running one can answer within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
