"""The model of one established connection: its round trips, its transfers and its timers.

The client tests a connection with a `Ping`, called a *probe*. A late response alone does not show whether the server or
the client's own network is at fault, so `_recovery.py` compares the connections. Decision record 0061 in
`docs/internals/decisions` has the reasons.
"""

from __future__ import annotations

from collections import deque
from enum import IntEnum, auto
from math import inf

from ._download import Download, Probe
from ._round_trips import MAX_TIMEOUT_S, MAX_TRACKED, RoundTrips
from ._upload import Upload

SUSPICION_TIMEOUT_S = 2.0
"""How long a connection must seem unresponsive before the client acts on that, if no request is waiting."""
NO_QUORUM_PENALTY_S = 5.0
"""How long after `no_quorum` a server is used only if no healthier one is available."""


class Concern(IntEnum):
    """The urgency of a connection's unanswered pings, which decides how soon a late one counts as a stall."""

    NONE = auto()  # The pings only keep the connection alive and measure it, and never count as late.
    ROUTINE = auto()  # The pings test whether the connection works.
    URGENT = auto()  # A request waits for the result of the pings.


class Standing(IntEnum):
    """The evidence against a connection, weakest first."""

    RESPONSIVE = auto()
    LATE = auto()  # A ping is late, and no upload or download explains that.
    STALLED = auto()  # The ping has been late for long enough to open other connections.
    FAILED = auto()  # Another connection has shown that this one is at fault.
    REPLACED = auto()  # A new connection has taken over, and this one only waits for responses.


class Timer(IntEnum):
    """The timers of a path."""

    WAKE = auto()  # Nothing has arrived soon after a wake-up.
    IDLE = auto()  # Nothing has arrived for three heartbeats.
    # Nothing was sent for one heartbeat. The client pings, because the server's own pings may be stuck behind a
    # download.
    KEEP_ALIVE = auto()
    HEARTBEAT = auto()  # Nothing has arrived for one heartbeat.
    PROBE = auto()  # The oldest probe is late.
    STALL = auto()  # Even a slow network would have delivered the response to the oldest probe by now.
    OVERTAKEN = auto()  # A request that another server has answered is still unanswered here.


class Path:
    """What the client knows about its route to one server."""

    def __init__(self, now: float, handshake_s: float, heartbeat_s: float, call_timeout_s: float) -> None:
        self.round_trips = RoundTrips(handshake_s)
        self.upload = Upload()
        self.download = Download(self.round_trips)
        self.heartbeat_s = self.period_s = heartbeat_s
        """`period_s` is the interval between pings. It exceeds `heartbeat_s` while the connection is a standby."""
        self.probes: deque[Probe] = deque()
        self.proven_at = -inf
        """When the latest answered probe was sent."""
        self.concern = Concern.NONE
        self.standing = Standing.RESPONSIVE
        self.late_since = inf
        """When a probe became late, while no other connection has shown whether this one is at fault."""
        self.refused_at = -inf
        """When the server returned `no_quorum`, unless it has served a request since."""
        self.is_in_outage = False
        """Whether the gateway has reported an outage, during which it is not up to date with its log store."""
        self.overloaded_until = -inf
        """Until when the server counts as busy, because it has refused a write for that reason."""
        self._call_timeout_s = call_timeout_s
        self._received_at = self._sent_at = now
        self._tested_at = self._overtaken_at = self.wake_deadline = inf

    def timers(self) -> list[tuple[float, Timer]]:
        """The running timers with their deadlines, in the order in which simultaneous ones expire."""
        if self.wake_deadline < inf:
            silence = (self.wake_deadline, Timer.WAKE)
        elif self._tested_at < inf:
            silence = (max(self._tested_at, self._received_at + self.heartbeat_s) + 2 * self.heartbeat_s, Timer.IDLE)
        else:
            silence = (self._received_at + self.period_s, Timer.HEARTBEAT)
        timers = [silence, (self._sent_at + self.period_s, Timer.KEEP_ALIVE)]
        if self.probes and self.standing is Standing.LATE:
            line_s = min(2 * self.round_trips.slow_delay_s, self._call_timeout_s)
            least_s = 0.0 if self.concern is Concern.URGENT else SUSPICION_TIMEOUT_S
            timers.append((self.probes[0].sent_at + max(line_s, least_s), Timer.STALL))
        elif self.probes and self.standing is Standing.RESPONSIVE and self.concern > Concern.NONE:
            is_busy = self.probes[0].sent_at < self.overloaded_until
            late_at = self.probes[0].sent_at + (MAX_TIMEOUT_S if is_busy else self.round_trips.probes.timeout_s)
            timers.append((self._after_transfers(late_at), Timer.PROBE))
        if self._overtaken_at < inf:
            timers.append((self._after_transfers(self._overtaken_at + SUSPICION_TIMEOUT_S), Timer.OVERTAKEN))
        return timers

    def handle_timeout(self, now: float) -> Timer | None:
        """Returns one expired timer. Act on it, and call this again until it returns `None`."""
        timer = next((timer for at, timer in self.timers() if at <= now), None)
        if timer is Timer.PROBE:
            self.standing = Standing.LATE
            self.late_since = now
        elif timer is Timer.STALL:
            self.standing = Standing.STALLED
        return timer

    def handle_message(self, now: float, size: int) -> None:
        self._received_at = now
        self._tested_at = self.wake_deadline = inf
        probe = self.probes[0] if self.probes else None
        if probe is not None and now - probe.sent_at < self._call_timeout_s:
            self.round_trips.delay_s = max(self.round_trips.delay_s, now - probe.sent_at)
        self.download.handle_message(now, size, probe)
        if self.late_since < inf and now < self.download.until:
            self._conclude(Standing.RESPONSIVE)

    def handle_request_sent(self, now: float, number: int, size: int) -> None:
        if not self.download.has_backlog:
            # While a backlog of events downloads, a request does not postpone the next ping, because only a `Pong` can
            # show that the backlog has ended.
            self._sent_at = now
        self.round_trips.handle_sent(now, number)
        self.upload.add(now, number, size)

    def handle_response(self, now: float, number: int) -> list[int]:
        """Records a response, and returns the ids of the earlier requests of a large upload.

        Those may have reached the server only just now, so the caller restarts their timers.
        """
        self._overtaken_at = inf
        self.round_trips.handle_response(now, number)
        return self.upload.confirm(now, number)

    def handle_overtaken(self, now: float, sent_at: float) -> bool:
        """Records that another connection has answered a request which this one got first, at `sent_at`.

        Returns whether this connection was already overtaken in that way when the request was sent.
        """
        is_repeated = self._overtaken_at <= sent_at
        self._overtaken_at = min(self._overtaken_at, now)
        return is_repeated

    def handle_probe_sent(self, now: float, number: int) -> None:
        self._sent_at = now
        if len(self.probes) == MAX_TRACKED:
            self.probes.pop()
        self.probes.append(Probe(number, now, self.download.received_bytes))

    def raise_urgency(self, now: float, urgency: Concern) -> None:
        """Raises the urgency of the unanswered probes to at least `urgency`, which starts their timers."""
        if self.probes and urgency > Concern.NONE:
            self.concern = max(self.concern, urgency)
            self._tested_at = min(self._tested_at, now)

    def handle_pong(self, now: float, number: int) -> Probe | None:
        """Records the response to a probe, and so to all earlier ones."""
        probe = None
        while self.probes and self.probes[0].id <= number:
            probe = self.probes.popleft()
        if probe is not None:
            took_s = now - probe.sent_at
            if took_s < self._call_timeout_s:
                # Record the ping's round trip as the network's delay only if it is shorter than the call timeout. A
                # longer one comes from an outage, or from the machine having slept.
                self.round_trips.delay_s = took_s
            if not self.is_silent or took_s < MAX_TIMEOUT_S:
                self.round_trips.handle_pong(took_s)
            self.download.handle_pong(now, probe)
            self._conclude(Standing.RESPONSIVE)
            self.concern = self.concern if self.probes else Concern.NONE
        return probe

    def handle_wake(self, now: float) -> None:
        self.wake_deadline = now + SUSPICION_TIMEOUT_S + self.round_trips.slow_delay_s

    def fail(self) -> None:
        self._overtaken_at = inf
        self._conclude(Standing.FAILED)

    def lacks_probe(self, now: float, since: float) -> bool:
        """Whether it takes another ping to learn if the connection has worked since that time, and still does."""
        if self.probes:
            return self.probes[-1].sent_at < since and not self.has_failed
        return self.proven_at < since or now - self.proven_at >= MAX_TIMEOUT_S

    def is_punctual(self, now: float) -> bool:
        return self.standing is Standing.RESPONSIVE and now < self._received_at + self.period_s + self.heartbeat_s

    def is_working(self, now: float) -> bool:
        """Whether nothing shows that another server would answer sooner."""
        return not self.is_silent and not self.is_refusing(now) and self._overtaken_at == inf

    def is_refusing(self, now: float) -> bool:
        return self.is_in_outage or self.has_refused(now)

    def has_refused(self, now: float) -> bool:
        return now < self.refused_at + NO_QUORUM_PENALTY_S

    @property
    def is_silent(self) -> bool:
        return self.standing >= Standing.STALLED

    @property
    def has_failed(self) -> bool:
        return self.standing >= Standing.FAILED

    @property
    def uploading_until(self) -> float:
        return self.upload.until(self.round_trips.responses.timeout_s, self._call_timeout_s)

    def _after_transfers(self, at: float) -> float:
        return max(at, self.uploading_until, self.download.until)

    def _conclude(self, standing: Standing) -> None:
        self.late_since = inf
        if self.standing is not Standing.REPLACED:
            self.standing = standing
