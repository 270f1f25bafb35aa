"""The one budget for a client's connection attempts: servers, scouts and standbys. `_links.py` chooses the URLs.

A client cannot tell a frozen server from a busy one. Its first pass assumes the former, and tries every server quickly.
After that, it has a few places. A patient attempt keeps its position in a busy server's queue, while the other places
get past frozen servers and lost packets.
"""

from __future__ import annotations

from math import inf
from random import Random

from ._servers import LONGEST_DELAY_S, MANY, Server, Servers, delay_s

PLACES = 2
LARGE_CLUSTER = 5
"""A cluster of this size works with two silent servers, so a client without a connection gets a third place."""
SHORTEST_PASS = 3
"""The fewest attempts of a first pass, because one URL may lead to several servers."""
STAGGER_S = 0.25
"""The interval between attempts while there is no connection."""
GATEWAY_STAGGER_S = 1.5
"""The same on gateways, where only one attempt is of use, and all clients of a lost one dial at once."""
HEAD_START_S = 3.0
"""How long each step of a patient attempt runs alone."""
PATIENT_TIMEOUT_FACTOR = 4
"""The first patient attempt's multiple of the usual timeout."""
TOGETHER_S = 1.0
"""Connections that close within this time have a common cause."""
QUICK_CONNECT_S = 0.5
"""A longer time from the start of an attempt to its `Welcome` suggests that the server is busy."""
CONNECT_ROUND_TRIPS = 6
"""The most round trips up to a `Welcome`: DNS, TCP, two for TLS 1.2, the upgrade and `Hello`."""
LONGEST_EXPLAINED_CONNECT_S = 3.0
"""A round trip that would explain more may itself be the result of an overload."""
STANDBY_DELAY_S = (1.0, 3.0)
BUSY_STANDBY_DELAY_S = (10.0, 60.0)


def _explains(round_trip_s: float, took_s: float) -> bool:
    """Whether connecting to an idle server may take this long."""
    return took_s <= min(CONNECT_ROUND_TRIPS * round_trip_s, LONGEST_EXPLAINED_CONNECT_S)


class Opening:
    """Decides when an attempt may start, and how long it may take."""

    def __init__(self, servers: Servers, random: Random) -> None:
        self.next_at = -inf
        """The earliest time of the next attempt while there is no connection."""
        self.standbys_at = -inf
        """The same beside a healthy connection."""
        self._servers = servers
        self._random = random
        self._running: dict[int, Server] = {}
        self._patient: int | None = None
        self._spent = 0.0
        """The attempts since the first pass began. One at an unknown URL counts only when it fails."""
        self._failures = 0
        self._timeouts = 0
        self._tried = 0
        """The failures at gateways' own URLs in the current round."""
        self._healthy_since: float | None = None
        self._closed_at = -inf
        self._is_newcomer = True
        self._slow_return_s = inf
        """How long a slow return took, until a `Pong` shows whether the line explains that."""
        self._lost_round_trip_s: float | None = None
        """The longest round trip among the connections lost since the last return."""

    @property
    def is_first_pass(self) -> bool:
        return self._spent < max(1 if self._servers.gateways else len(self._servers), SHORTEST_PASS)

    @property
    def patient(self) -> int | None:
        """The attempt that keeps its position in a server's queue."""
        return self._patient

    def begin_pass(self) -> int | None:
        """Returns the attempt that is no longer patient."""
        self._spent = 0
        self.next_at = -inf
        patient, self._patient = self._patient, None
        return patient

    def set_healthy(self, now: float, is_healthy: bool) -> bool:
        """Records whether any connection is healthy, and returns whether that has changed."""
        if is_healthy == (self._healthy_since is not None):
            return False
        if self._healthy_since is not None and now - self._healthy_since >= LONGEST_DELAY_S:
            self._failures = self._timeouts = 0
        if is_healthy:
            self._closed_at = -inf
        self._healthy_since = now if is_healthy else None
        self._tried = 0
        return True

    def handle_closed(self, now: float) -> None:
        """If the last healthy connections close together, all clients are reconnecting, so there is no first pass."""
        if now - self._closed_at <= TOGETHER_S and self._healthy_since is None:
            self._spent = inf
        self._closed_at = now

    def has_place(self, server: Server | None) -> bool:
        """Whether an attempt at this server, or else a scout, may run.

        Attempts at unknown URLs share one place, because private addresses may hang. Those at silent servers hold up
        no server that has responded. In an overload, all servers soon count as silent.
        """
        # A list of gateways may have any number of private addresses.
        is_unknown = server is not None and not server.is_known
        if self.is_first_pass and not (is_unknown and self._servers.gateways):
            return True

        known = [other for other in self._running.values() if other.is_known]
        has_unknown = len(known) < len(self._running)
        if is_unknown and has_unknown:
            return False

        if server is not None and server.is_known and not server.was_silent:
            known = [other for other in known if not other.was_silent]
        needs_more = self._healthy_since is None and self._servers.cluster_size() >= LARGE_CLUSTER
        return len(known) + has_unknown < PLACES + needs_more

    def start(self, now: float, link: int, server: Server) -> None:
        if server.is_known and not self.is_first_pass and self._patient is None:
            self._patient = link
            self._is_newcomer = False
        self._running[link] = server
        self._spent += server.is_known
        self.next_at = now + (GATEWAY_STAGGER_S if self._servers.gateways and server.is_known else STAGGER_S)

    def begin_step(self, now: float, link: int) -> int:
        """An attempt begins to wait for its socket or its `Welcome`. Returns its multiple of the usual timeout."""
        # Beside a healthy connection, a long attempt at a dead address would miss the server's return at another.
        timeouts = self._timeouts if self._healthy_since is None else 0
        if link != self._patient:
            return 1 << min(timeouts, 1)
        if not self._running[link].was_silent:
            self.next_at = max(self.next_at, now + HEAD_START_S)
        return PATIENT_TIMEOUT_FACTOR << min(timeouts, 2)

    def finish(self, link: int) -> None:
        self._running.pop(link, None)
        if link == self._patient:
            self._patient = None

    def handle_failure(self, now: float, link: int, is_timeout: bool, next_at: float, is_paused: bool) -> None:
        """An unknown URL says nothing about the cluster, so its failure delays no other attempt."""
        is_known = self._running[link].is_known
        self._spent += not is_known
        self._timeouts += is_timeout and link == self._patient
        gateways = self._servers.gateways
        self.next_at = next_at if is_known and (gateways or not self.is_first_pass) else -inf
        if gateways and not is_known and is_paused:
            gateways.unknown_at = now + delay_s(MANY, self._random)

    def continues_round(self, server: Server, refused_after_s: float) -> bool:
        """Counts a failed attempt, and returns whether the next follows without a pause.

        Trying stopped gateways costs the others nothing. A slow refusal may come from an overloaded one.
        """
        if not self._servers.is_gateway_url(server):
            return False

        self._tried += 1
        if self._tried >= len(self._servers):
            self._tried = 0
            return False
        return self._healthy_since is None and refused_after_s <= QUICK_CONNECT_S

    def take_pause_s(self) -> float:
        """Doubles with each round of the servers, and on gateways quadruples. A served client waits longest."""
        if self._healthy_since is not None:
            return delay_s(MANY, self._random)
        self._failures += 1
        doublings = 2 * (self._failures - 1) if self._servers.gateways else self._failures // len(self._servers)
        return delay_s(max(doublings, 1), self._random)

    def delay_standbys(self, now: float, took_s: float, has_many_arrivals: bool) -> bool:
        """Leaves the servers to the other clients that are connecting. Returns whether the servers seem overloaded."""
        is_prompt = self._is_newcomer and not has_many_arrivals
        self._is_newcomer = False
        if is_prompt:
            return False

        is_busy = took_s > QUICK_CONNECT_S
        # An overloaded server delays its `Pong` too, so the line must have been long before the outage.
        may_be_line = self._lost_round_trip_s is None or _explains(self._lost_round_trip_s, took_s)
        self._lost_round_trip_s = None
        self._slow_return_s = took_s if is_busy and may_be_line else inf
        self.standbys_at = now + self._random.uniform(*(BUSY_STANDBY_DELAY_S if is_busy else STANDBY_DELAY_S))
        return is_busy

    def note_lost_round_trip(self, round_trip_s: float) -> None:
        """Records the round trip of a lost connection, if it was measured."""
        if round_trip_s < inf:
            self._lost_round_trip_s = max(self._lost_round_trip_s or 0.0, round_trip_s)

    def handle_round_trip(self, now: float, round_trip_s: float) -> None:
        """Shortens the standbys' wait if the first round trip after a slow return explains that return.

        A `Pong` does not wait in a server's queue of handshakes.
        """
        if _explains(round_trip_s, self._slow_return_s):
            self.standbys_at = min(self.standbys_at, now + self._random.uniform(*STANDBY_DELAY_S))
        self._slow_return_s = inf
