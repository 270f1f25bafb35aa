//! The model of one established connection: its round trips, its transfers and its timers (decision
//! 0061).
//!
//! A path sees only its own connection, and there a frozen server looks like a congested network.
//! Its timers can therefore make the connection suspect, but cannot prove the server at fault. For
//! that, [`super::recovery`] compares the paths. A *probe* is a `Ping`, and the *line* is the
//! client's network access, which all its connections share.
//!
//! # Example
//!
//! Ann only listens, on a fast line with a heartbeat interval of 5 s. Her server freezes just after
//! it has sent her a message.
//!
//! 1. After 5 s, [`Timer::Heartbeat`] expires, and the session sends a probe.
//! 2. After 5.25 s, [`Timer::Probe`] expires, and the path is [`Standing::Late`]. The session now
//!    probes its other connections. If one of them answers, the line works, so this path has
//!    [`Standing::Failed`] and Ann's subscriptions move.
//! 3. If none has answered after 7 s, [`Timer::Stall`] expires. The session opens further
//!    connections, but keeps this one.
//! 4. After 15 s, [`Timer::Idle`] expires, and the session closes the connection.
//!
//! A `Pong` before that makes the path responsive again. If the client closed the connection at
//! step 2, a large download in another tab would make it reconnect, and load its subscriptions
//! again over the same congested line.

mod download;
mod round_trips;
mod upload;

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::RequestId;
use crate::time::Instant;
use download::Download;
use round_trips::RoundTrips;
pub(super) use round_trips::{MAX_TIMEOUT, MIN_TIMEOUT};
use upload::Upload;

/// What the client knows about its route to one server.
#[derive(Debug, Default)]
pub(super) struct Path {
    pub(super) round_trips: RoundTrips,
    pub(super) upload: Upload,
    pub(super) download: Download,
    heartbeat: Duration,
    /// The longer interval between heartbeats while the connection is a standby.
    pub(super) standby_period: Option<Duration>,
    call_timeout: Duration,
    /// The `Ping`s (probes) that the server has not answered yet, oldest first.
    probes: VecDeque<Probe>,
    /// When the latest answered probe was sent.
    proven_at: Instant,
    urgency: ProbeUrgency,
    standing: Standing,
    silence: Silence,
    /// When another connection answered a request that was sent on this one first. Any later
    /// response on this connection clears it.
    overtaken_at: Option<Instant>,
    /// When the server last returned `no_quorum`. It is cleared once the server serves a request.
    refused_at: Option<Instant>,
    /// Whether the server is a gateway that has reported an outage, during which its state may be
    /// outdated.
    pub(super) is_in_outage: bool,
    /// Until when the server counts as busy, because it has refused a write for that reason.
    pub(super) overloaded_until: Instant,
    /// When data last arrived on this connection, or the urgency of its `Ping`s was last raised.
    /// [`Path::poll_timeout`] returns no earlier deadline, because the session would take a long
    /// overdue timer as a sign that the device has slept.
    updated_at: Instant,
}

/// A `Ping`, which a server answers without involving the cluster.
#[derive(Clone, Copy, Debug)]
struct Probe {
    id: RequestId,
    sent_at: Instant,
    /// The bytes that the connection had received when the probe was sent.
    received_bytes: u64,
}

/// How urgently the unanswered probes (`Ping`s) need a response. This decides whether they can
/// count as late, and how soon the client then looks for other connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbeUrgency {
    /// The probes only measure the round trip, and never count as late.
    #[default]
    None,
    /// The probes test whether the connection works. The client looks for other connections no
    /// sooner than [`SUSPICION_TIMEOUT`] after the oldest probe was sent.
    Routine,
    /// A request waits for the result of the test. On a fast network, the client therefore looks
    /// for other connections as soon as a probe is late.
    Urgent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Standing {
    #[default]
    Responsive,
    /// A probe has been late since this time, and no upload or download explains the delay.
    Late(Instant),
    /// A probe has been late since this time, and for so long that the session opens other
    /// connections.
    Stalled(Instant),
    /// Another connection has answered while this one has not, so the fault is with this server or
    /// its route, and not with the client's network.
    Failed,
    /// A new connection has permanently replaced this one, even if this one responds again.
    Replaced,
}

/// How suitable a connection is for requests, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Healthy,
    NoQuorum,
    Silent,
    Replaced,
}

/// The state of the connection's current silence, which began when data last arrived.
#[derive(Debug, Default)]
struct Silence {
    since: Instant,
    /// When a `Ping` first tested the connection during this silence.
    tested_at: Option<Instant>,
    /// When to test the connection after a change of network. The test was postponed because data
    /// had arrived just before the change.
    postponed_wake: Option<Instant>,
    /// The deadline for a response after a sleep or a change of network.
    wake_deadline: Option<Instant>,
    wakes: u32,
    /// Whether there is evidence besides the silence that the server is down, such as a new
    /// connection that reports a different cluster id. If nothing arrives by `wake_deadline`, the
    /// connection is then closed even if the network is slow.
    is_suspected: bool,
}

/// The timers that monitor one connection. If several have expired, they are handled in this order.
#[derive(Clone, Copy, Debug)]
enum Timer {
    /// Nothing has arrived by the short deadline that follows a sleep of the device or a change of
    /// network.
    Wake,
    /// A test of the connection after a change of network is due. It was postponed because data had
    /// just arrived, and nothing has arrived since.
    PostponedWake,
    /// Nothing has arrived for three heartbeats.
    Idle,
    /// Nothing has arrived for one heartbeat.
    Heartbeat,
    /// The response to the oldest unanswered `Ping` is late.
    Probe,
    /// The oldest unanswered `Ping` is so late that even a slow network would have delivered its
    /// response.
    Stall,
    /// A request that another server has answered is still unanswered here.
    Overtaken,
}

impl Timer {
    const ALL: [Self; 7] = [
        Self::Wake,
        Self::PostponedWake,
        Self::Idle,
        Self::Heartbeat,
        Self::Probe,
        Self::Stall,
        Self::Overtaken,
    ];
}

/// What the session must do about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Wait,
    Ping,
    /// The session looks for other connections, and keeps this one.
    Stalled,
    /// The session moves the connection's requests and subscriptions to another one.
    Failed,
    /// The session closes the connection.
    Dead,
}

impl Path {
    pub(super) fn new(now: Instant, heartbeat: Duration, call_timeout: Duration) -> Self {
        let heartbeat = heartbeat.clamp(MIN_HEARTBEAT, MAX_HEARTBEAT);
        let mut path = Self { heartbeat, call_timeout, ..Self::default() };
        path.handle_alive(now);
        path
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        let next = Timer::ALL.into_iter().filter_map(|timer| self.deadline(timer)).min();
        next.unwrap_or_default().max(self.updated_at)
    }

    fn deadline(&self, timer: Timer) -> Option<Instant> {
        let Silence { since, tested_at, wake_deadline, .. } = self.silence;
        match timer {
            Timer::Wake => wake_deadline,
            // After a sleep or a change of network, only the deadline for the test of the
            // connection counts. The other deadlines may have passed while the device slept, which
            // says nothing about the server.
            _ if wake_deadline.is_some() => None,
            Timer::PostponedWake => self.silence.postponed_wake,
            Timer::Idle => Some(tested_at?.max(since + self.heartbeat) + self.heartbeat * 2),
            Timer::Heartbeat => tested_at.is_none().then(|| since + self.period()),
            Timer::Probe => {
                let sent_at = self.probes.front()?.sent_at;
                let is_busy = sent_at < self.overloaded_until;
                let late =
                    sent_at + if is_busy { MAX_TIMEOUT } else { self.round_trips.probes.timeout() };
                let is_armed =
                    self.standing == Standing::Responsive && self.urgency > ProbeUrgency::None;
                is_armed.then(|| late.max(self.busy_until()))
            }
            Timer::Stall => {
                let line = self.round_trips.slow_delay().unwrap_or_default() * 2;
                let least = if self.urgency == ProbeUrgency::Urgent {
                    Duration::ZERO
                } else {
                    SUSPICION_TIMEOUT
                };
                let stalled = self.probes.front()?.sent_at + line.min(self.call_timeout).max(least);
                matches!(self.standing, Standing::Late(_)).then_some(stalled)
            }
            Timer::Overtaken => {
                Some((self.overtaken_at? + SUSPICION_TIMEOUT).max(self.busy_until()))
            }
        }
    }

    /// Handles one expired timer. Call this until it returns `None`.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Verdict> {
        let has_expired = |timer: &Timer| self.deadline(*timer).is_some_and(|at| at <= now);
        Some(match Timer::ALL.into_iter().find(has_expired)? {
            Timer::Wake if self.may_be_delayed(now) => {
                self.silence.wake_deadline = None;
                self.silence.wakes = 0;
                self.raise_urgency(now, ProbeUrgency::Urgent);
                Verdict::Wait
            }
            Timer::Wake | Timer::Idle => Verdict::Dead,
            Timer::PostponedWake => self.handle_wake(now),
            Timer::Heartbeat => Verdict::Ping,
            Timer::Probe => {
                self.standing = Standing::Late(now);
                Verdict::Wait
            }
            Timer::Stall => self.stall(now),
            Timer::Overtaken => Verdict::Failed,
        })
    }

    /// Records that something has arrived, which ends the current silence.
    pub(super) fn handle_alive(&mut self, now: Instant) {
        self.silence = Silence { since: now, ..Silence::default() };
        self.updated_at = now;
    }

    /// Records a received message. Returns whether the client should send a `Ping` during the
    /// current download, to keep the connection open and to measure the download's speed.
    pub(super) fn handle_message(&mut self, now: Instant, bytes: usize) -> bool {
        self.handle_alive(now);
        let probe = self.probes.front();
        let age = probe.map(|probe| now.since(probe.sent_at));
        self.round_trips.delay =
            self.round_trips.delay.max(age.filter(|age| *age < self.call_timeout));
        self.download.handle_message(now, bytes, probe, &self.round_trips);
        if self.late_since().is_some() && now < self.download.until() {
            self.standing = Standing::Responsive;
        }
        self.download.needs_probe(now, self.heartbeat)
    }

    pub(super) fn handle_request_sent(&mut self, now: Instant, id: RequestId, bytes: usize) {
        self.round_trips.handle_sent(id, now);
        self.upload.handle_sent(id, bytes, now);
    }

    /// Records the response to the request `id`. If that ends a large upload (a run of requests
    /// that takes long to send), returns the earlier requests of that run. The server may have
    /// received them only just now, so their response timers must start again.
    pub(super) fn handle_response(&mut self, now: Instant, id: RequestId) -> Vec<RequestId> {
        self.overtaken_at = None;
        self.round_trips.handle_response(id, now);
        self.upload.confirm(id, now)
    }

    /// Records when the server returned `no_quorum`. `None` records that it has served a request.
    pub(super) fn set_refused(&mut self, at: Option<Instant>) {
        self.refused_at = at;
    }

    /// Records that another connection has *overtaken* this one: it answered a request that was
    /// first sent on this connection, at `sent_at`.
    ///
    /// This connection fails if that happens twice in a row. The second request must have been sent
    /// after the first was overtaken, so that one pause of the server counts only once.
    pub(super) fn handle_overtaken(&mut self, now: Instant, sent_at: Instant) -> Verdict {
        let is_repeated = self.overtaken_at.is_some_and(|at| at <= sent_at);
        self.overtaken_at.get_or_insert(now);
        if is_repeated { Verdict::Failed } else { Verdict::Wait }
    }

    pub(super) fn handle_probe_sent(&mut self, now: Instant, id: RequestId) {
        self.probes.truncate(MAX_TRACKED);
        let received_bytes = self.download.start_interval(now);
        self.probes.push_back(Probe { id, sent_at: now, received_bytes });
    }

    /// Raises the urgency of the unanswered probes, which starts or shortens their timers.
    pub(super) fn raise_urgency(&mut self, now: Instant, urgency: ProbeUrgency) {
        let Some(probe) = self.probes.back().filter(|_| urgency > ProbeUrgency::None) else {
            return;
        };
        if self.silence.since < probe.sent_at {
            self.silence.tested_at.get_or_insert(now);
        }
        if self.urgency < urgency {
            self.urgency = urgency;
            // The higher urgency may move the deadline of an old `Ping` into the past. The code
            // that runs the session's timer must get a deadline in the future. `poll_timeout`
            // returns no time before `updated_at`, so set that to just after `now`.
            self.updated_at = now + Duration::from_micros(1);
        }
    }

    /// Records the response to a probe, and so to all earlier ones. Returns when that probe was
    /// sent.
    pub(super) fn handle_pong(&mut self, now: Instant, id: RequestId) -> Option<Instant> {
        let mut answered = None;
        while let Some(probe) = self.probes.pop_front_if(|probe| probe.id <= id) {
            answered = Some(probe);
        }
        let probe = answered?;
        let took = now.since(probe.sent_at);
        // A round trip beyond the call timeout comes from an outage or a sleep, and says nothing
        // about the speed of the line.
        if took < self.call_timeout {
            self.round_trips.delay = Some(took);
        }
        if !self.is_silent() || took < MAX_TIMEOUT {
            self.round_trips.handle_pong(took);
        }
        self.download.handle_pong(now, &probe, &self.round_trips);
        if !self.is_replaced() {
            self.standing = Standing::Responsive;
        }
        if !self.is_probing() {
            self.urgency = ProbeUrgency::None;
        }
        Some(probe.sent_at)
    }

    /// Records that the server has answered something that was sent at this time.
    pub(super) fn prove(&mut self, sent_at: Instant) {
        self.proven_at = self.proven_at.max(sent_at);
    }

    /// Whether the server has answered a probe that was sent at this time or later.
    pub(super) fn is_proven_since(&self, since: Instant) -> bool {
        since <= self.proven_at
    }

    /// Whether a new `Ping` is needed to learn if the connection has worked since the time `since`,
    /// and still works.
    ///
    /// None is needed if a `Ping` that was sent at `since` or later is still unanswered, or was
    /// answered and is under a second old.
    pub(super) fn lacks_probe(&self, now: Instant, since: Instant) -> bool {
        match self.probes.back() {
            Some(probe) => probe.sent_at < since && self.rank(now) < Rank::Silent,
            None => self.proven_at < since || now.since(self.proven_at) >= MAX_TIMEOUT,
        }
    }

    pub(super) fn awaits_probe(&self, id: RequestId) -> bool {
        self.probes.iter().any(|probe| probe.id == id)
    }

    pub(super) fn is_probing(&self) -> bool {
        !self.probes.is_empty()
    }

    /// Until when an upload or download in progress explains why a response has not arrived.
    fn busy_until(&self) -> Instant {
        self.uploading_until().max(self.download.until())
    }

    pub(super) fn uploading_until(&self) -> Instant {
        self.upload.until(self.round_trips.responses.timeout(), self.call_timeout)
    }

    pub(super) fn stall(&mut self, now: Instant) -> Verdict {
        if !self.is_silent() {
            self.standing = Standing::Stalled(self.late_since().unwrap_or(now));
        }
        Verdict::Stalled
    }

    pub(super) fn fail(&mut self) {
        self.overtaken_at = None;
        if !self.is_replaced() {
            self.standing = Standing::Failed;
        }
    }

    pub(super) fn replace(&mut self) {
        self.standing = Standing::Replaced;
    }

    /// When a probe (`Ping`) became late, if the connection is suspected but not proven to have
    /// failed. Returns `None` once it has recovered or failed, or was replaced.
    pub(super) fn late_since(&self) -> Option<Instant> {
        match self.standing {
            Standing::Late(since) | Standing::Stalled(since) => Some(since),
            Standing::Responsive | Standing::Failed | Standing::Replaced => None,
        }
    }

    pub(super) fn is_responsive(&self) -> bool {
        self.standing == Standing::Responsive
    }

    pub(super) fn is_silent(&self) -> bool {
        !matches!(self.standing, Standing::Responsive | Standing::Late(_))
    }

    /// Whether the connection is healthy, and no other has answered one of its requests first.
    /// There is then no reason to expect a faster response from another server.
    pub(super) fn is_working(&self, now: Instant) -> bool {
        self.rank(now) == Rank::Healthy && self.overtaken_at.is_none()
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.standing == Standing::Replaced
    }

    /// How suitable the connection is for requests. A late `Ping` response alone does not lower the
    /// rank, because the cause may be the client's network, which all connections share.
    pub(super) fn rank(&self, now: Instant) -> Rank {
        match self.standing {
            Standing::Replaced => Rank::Replaced,
            Standing::Failed => Rank::Silent,
            _ if self.is_in_outage || self.is_refusing(now) => Rank::NoQuorum,
            _ => Rank::Healthy,
        }
    }

    pub(super) fn is_refusing(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + NO_QUORUM_PENALTY)
    }

    fn period(&self) -> Duration {
        self.standby_period.unwrap_or_default().clamp(self.heartbeat, MAX_HEARTBEAT)
    }

    /// Whether something has arrived within the last two heartbeats.
    pub(super) fn is_punctual(&self, now: Instant) -> bool {
        now < self.silence.since + self.period() + self.heartbeat
    }

    /// Whether the connection has been silent for longer than a slow network explains, so that the
    /// server may have closed it.
    pub(super) fn may_have_closed(&self, now: Instant) -> bool {
        let longest = self.call_timeout.min(self.heartbeat * 2);
        !self.is_punctual(now) && self.silence.tested_at.is_none_or(|at| at + longest <= now)
    }

    /// Tests the connection after the device seems to have slept, with a short deadline.
    ///
    /// A background page whose timers are throttled seems to wake up again and again, which keeps
    /// moving that deadline. Such a page still receives messages, so the third wake-up without any
    /// closes the connection.
    pub(super) fn handle_wake(&mut self, now: Instant) -> Verdict {
        self.silence.wakes += 1;
        self.silence.postponed_wake = None;
        self.silence.wake_deadline = Some(now + MAX_TIMEOUT);
        if self.silence.wakes > MAX_WAKES { Verdict::Dead } else { Verdict::Ping }
    }

    /// Handles a possible change of the client's network: tests the connection with a `Ping` and a
    /// short deadline, as after the device has slept, unless such a test is pending.
    ///
    /// If data has arrived within the last second, the test is postponed, so that a burst of such
    /// notifications from the browser causes only one `Ping` a second. That data came over the
    /// previous network, so only data that arrives later cancels the test.
    pub(super) fn handle_network_change(&mut self, now: Instant) -> Verdict {
        if self.silence.wake_deadline.is_some() {
            return Verdict::Wait;
        }

        let fresh_until = self.silence.since + MAX_TIMEOUT;
        if now < fresh_until && !self.silence.is_suspected {
            self.silence.postponed_wake = Some(fresh_until);
            return Verdict::Wait;
        }
        self.handle_wake(now)
    }

    /// Handles evidence that the server is down: tests the connection with a `Ping` and a short
    /// deadline. Unlike in the test after the device has slept, a slow network does not keep the
    /// connection open beyond that deadline.
    pub(super) fn handle_suspected_failure(&mut self, now: Instant) -> Verdict {
        self.silence.is_suspected = true;
        self.handle_network_change(now)
    }

    /// Whether the connection stays open although it has missed the deadline of its test after a
    /// sleep or a change of network.
    ///
    /// It does if the network is slow, or if a request or an earlier probe can still be answered
    /// within the call timeout. Other evidence that the server is down overrides both.
    fn may_be_delayed(&self, now: Instant) -> bool {
        let probed_at = self.probes.front().map(|probe| probe.sent_at);
        let began_at = probed_at
            .filter(|at| *at + SUSPICION_TIMEOUT < now)
            .max(self.round_trips.last_awaited());
        let is_in_time = began_at.is_some_and(|at| now < at + self.call_timeout);
        !self.silence.is_suspected && (is_in_time || self.round_trips.slow_delay().is_some())
    }
}

/// How long the client waits before it acts on either of two signs of a failed connection.
///
/// If a `Ping` stays unanswered for this long, the client looks for other connections. A waiting
/// request can shorten that wait, and a slow network can lengthen it. The same time applies to a
/// connection that returns no response after another connection has answered one of its requests
/// first.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after `no_quorum` a server is used only if no healthier one is available.
const NO_QUORUM_PENALTY: Duration = Duration::from_secs(5);
const MAX_WAKES: u32 = 2;
/// The bounds to which a server's heartbeat interval is clamped.
const MIN_HEARTBEAT: Duration = Duration::from_millis(50);
const MAX_HEARTBEAT: Duration = Duration::from_secs(300);
/// The most unanswered requests, and the most unanswered `Ping`s, that are tracked for one
/// connection. It exceeds the limits on calls and subscriptions together.
const MAX_TRACKED: usize = 4096;
/// A message of up to this size is too small to explain a late response as an upload or download in
/// progress. Even on the slowest supported network, it is transferred within [`MIN_TIMEOUT`], the
/// shortest time after which a response counts as late.
const SMALL_BYTES: usize = 512;
/// The most bytes that may have to cross the network before the receiver sees any progress, because
/// they are delivered only as a whole: one TLS record, or one message of the default size limit.
const UNIT_BYTES: usize = 16 * 1024;
