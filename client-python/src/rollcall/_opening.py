"""Limits and paces all of a client's connection attempts. `_links.py` chooses the URLs.

A client cannot tell a frozen server from a busy one. It first assumes frozen servers, and tries every server quickly
(the *first pass*). After that, only a few attempts may run at once (`PLACES`). One of them, the *patient* attempt, has
a long timeout, so that it keeps its position in a busy server's queue. The others time out sooner, to get past frozen
servers and lost packets.

A URL is *known* if the application configured it, or if it has worked or is likely to (`Server.is_known`). Any other
URL comes from a server's member list, and may be a private address that the client cannot reach.
"""

from __future__ import annotations

from math import inf
from random import Random

from ._servers import LONGEST_DELAY_S, MANY, Server, Servers, delay_s

PLACES = 2
LARGE_CLUSTER = 5
"""From this size, a cluster works with two silent servers, so a disconnected client may run a third attempt."""
SHORTEST_PASS = 3
"""The fewest attempts of a first pass, because one URL may lead to several servers."""
STAGGER_S = 0.25
"""The interval between attempts while there is no connection."""
GATEWAY_STAGGER_S = 1.5
"""The interval between attempts at gateways.

It is longer, because a client needs only one gateway, and all clients of a lost gateway reconnect at once.
"""
HEAD_START_S = 3.0
"""How long other attempts wait after the long-timeout (patient) attempt starts its socket or sends `Hello`."""
PATIENT_TIMEOUT_FACTOR = 4
"""The multiple of the usual timeout that the long-timeout (patient) attempt gets, until one has timed out."""
TOGETHER_S = 1.0
"""Connections that close within this time of each other are assumed to have a common cause."""
QUICK_CONNECT_S = 0.5
"""A longer time from the start of an attempt to its `Welcome` suggests that the server is busy."""
CONNECT_ROUND_TRIPS = 6
"""The most round trips up to a `Welcome`: DNS, TCP, two for TLS 1.2, the upgrade and `Hello`."""
LONGEST_EXPLAINED_CONNECT_S = 3.0
"""Connecting for longer than this is never put down to network latency.

A round trip long enough to explain it may itself be the result of an overload.
"""
STANDBY_DELAY_S = (1.0, 3.0)
BUSY_STANDBY_DELAY_S = (10.0, 60.0)


def _explains(round_trip_s: float, took_s: float) -> bool:
    """Whether a network with this round-trip time explains that connecting took `took_s`, even to an idle server."""
    return took_s <= min(CONNECT_ROUND_TRIPS * round_trip_s, LONGEST_EXPLAINED_CONNECT_S)


class Opening:
    """Decides when an attempt may start, and how long it may take."""

    def __init__(self, servers: Servers, random: Random) -> None:
        self.next_at = -inf
        """The earliest time of the next attempt while there is no connection."""
        self.standbys_at = -inf
        """The earliest time of an attempt at a standby connection, while another connection is healthy."""
        self._servers = servers
        self._random = random
        self._running: dict[int, Server] = {}
        self._patient: int | None = None
        self._spent = 0.0
        """The number of attempts since the first pass began. An attempt at an unknown URL counts only when it fails."""
        self._failures = 0
        self._timeouts = 0
        self._tried = 0
        """The number of failed attempts at gateways' own URLs, in the current round through the list of gateways."""
        self._healthy_since: float | None = None
        self._closed_at = -inf
        self._is_newcomer = True
        self._slow_return_s = inf
        """How long a slow reconnect took. It is kept until a `Pong` shows whether network latency explains it."""
        self._lost_round_trip_s: float | None = None
        """The longest round-trip time among the connections that were lost since the last reconnect."""

    @property
    def is_first_pass(self) -> bool:
        return self._spent < max(1 if self._servers.gateways else len(self._servers), SHORTEST_PASS)

    @property
    def patient(self) -> int | None:
        """The id of the attempt that has a long timeout, so that it keeps its position in a busy server's queue."""
        return self._patient

    def begin_pass(self) -> int | None:
        """Starts trying every server quickly again. Returns the attempt that loses its long timeout, if any."""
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
        """Records that a server has closed a healthy connection.

        If the last healthy connections close together, all clients are probably reconnecting. The client then skips the
        quick first pass over all servers, which would add to that load.
        """
        if now - self._closed_at <= TOGETHER_S and self._healthy_since is None:
            self._spent = inf
        self._closed_at = now

    def has_place(self, server: Server | None) -> bool:
        """Whether another attempt may run at `server`, or with `None` a discovery attempt through a configured URL.

        Attempts at unknown URLs run one at a time, because private addresses may hang. Attempts at servers that timed
        out last time do not count against a server that has responded. In an overload, all servers soon time out, so
        the limit then applies to all attempts.
        """
        # During the first round of attempts over the server list, any number may run at once. The exception is an
        # advertised gateway that the client has never reached, because the gateways may advertise any number of
        # unreachable private addresses.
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
        """Records that an attempt begins to wait for its socket or `Welcome`. Returns the factor for its timeout."""
        # Connection attempts get longer timeouts after earlier ones have timed out, but only while no connection is
        # healthy. With a healthy one, a long attempt at a server's dead address would keep the client from noticing
        # that this server has restarted at another address.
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
        """Records a failed attempt, and sets the time of the next.

        A failure at an unknown URL is no evidence about the cluster, so it does not delay attempts at known URLs.
        """
        is_known = self._running[link].is_known
        self._spent += not is_known
        self._timeouts += is_timeout and link == self._patient
        gateways = self._servers.gateways
        self.next_at = next_at if is_known and (gateways or not self.is_first_pass) else -inf
        if gateways and not is_known and is_paused:
            gateways.unknown_at = now + delay_s(MANY, self._random)

    def continues_round(self, server: Server, refused_after_s: float) -> bool:
        """Counts a failed attempt, and returns whether to try the next gateway without a pause.

        A quick refusal suggests a stopped gateway, and trying those puts no load on the running ones. A slow refusal
        may come from an overloaded gateway, so the client backs off.
        """
        if not self._servers.is_gateway_url(server):
            return False

        self._tried += 1
        if self._tried >= len(self._servers):
            self._tried = 0
            return False
        return self._healthy_since is None and refused_after_s <= QUICK_CONNECT_S

    def take_pause_s(self) -> float:
        """Returns the backoff after a failed attempt or a lost connection.

        It doubles with each round through the servers, and on gateways quadruples with each pause. A client that still
        has a healthy connection gets the longest backoff.
        """
        if self._healthy_since is not None:
            return delay_s(MANY, self._random)
        self._failures += 1
        doublings = 2 * (self._failures - 1) if self._servers.gateways else self._failures // len(self._servers)
        return delay_s(max(doublings, 1), self._random)

    def delay_standbys(self, now: float, took_s: float, has_many_arrivals: bool) -> bool:
        """Delays the standby connections after a reconnect, or if the server reports that many clients are arriving.

        Other clients can then get their first connection sooner. Returns whether connecting took long.
        """
        is_prompt = self._is_newcomer and not has_many_arrivals
        self._is_newcomer = False
        if is_prompt:
            return False

        is_busy = took_s > QUICK_CONNECT_S
        # An overloaded server delays its `Pong` too. So network latency can explain a slow reconnect only if the round
        # trips were already long before the outage, or were not measured.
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
        """Opens the standby connections sooner if network latency, and not a busy server, made the reconnect slow.

        The first `Pong` measures that latency, because it does not wait in the server's queue of handshakes.
        """
        if _explains(round_trip_s, self._slow_return_s):
            self.standbys_at = min(self.standbys_at, now + self._random.uniform(*STANDBY_DELAY_S))
        self._slow_return_s = inf
