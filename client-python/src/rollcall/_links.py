"""The links to the servers: which there are, which is best, and whether anybody is there still.

Owns no request, and says nothing on a link: the session does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from math import inf
from random import Random

from ._compact import Decoder
from ._gateways import MOST_GATEWAYS, Gateways
from ._opening import SHORTEST_PASS, Opening
from ._path import Concern, Path, Standing
from ._scouts import HEALTHY_WANTED, Scouts
from ._servers import Server, Servers, delay_s

OPEN_S = 5.0
"""The least time that a connection gets to open, and again for its `Welcome`."""
NEAR_S = 0.005
"""Servers are equally near within twice the distance of the nearest and this."""
ADVERTISED_FIRST_S = 0.5
"""Delayed standbys try the advertised URLs alone for this long, or every client would open one socket too many."""
RENEW_AGAIN_S = 5.0
"""Another token is asked for once more after so long, if none came."""


@dataclass(eq=False)
class Link:
    """A link and what is known of the server behind it."""

    id: int
    server: Server
    step_deadline: float = inf
    """The deadline for the socket, and then for the `Welcome`."""
    path: Path = field(init=False, repr=False)
    """Exists once the connection is ready."""
    hello: int = 0
    """The `Hello` that awaits its `Welcome`."""
    is_ready: bool = False
    """A server has welcomed the client on it."""
    node: int | None = None
    started_at: float = 0.0
    """When the connection attempt began."""
    dialed_at: float = 0.0
    """The same without the wait for a token, which says nothing about the server."""
    since: float = 0.0
    standby_s: float | None = None
    """The standby heartbeat interval, if the server offers one."""
    is_standby: bool = False
    activating: int | None = 0
    """The response to this `Ping`, or to a later one, confirms that the connection is active."""
    is_successor: bool = False
    """It has taken over from a silent primary, and awaits the replay of a subscription."""
    demotions: int = 0
    """How often it has failed again, or while it answered probes. A `Pong` then does not make it the primary."""
    has_ever_failed: bool = False
    renew_at: float = inf
    greeted_at: float = 0.0
    failure: str | None = None
    """Why the connection ended."""
    is_closed_by_peer: bool = False
    refused_at: float = inf
    """When the attempt failed without a response, as at a closed port."""
    token: str | None = field(default=None, repr=False)
    sent_token: str | None = field(default=None, repr=False)
    """The token of the latest `Hello`."""
    accepted_token: str | None = field(default=None, repr=False)
    confirming: int | None = None
    """After a sleep, calls wait for the response to this `Ping`. Data that was buffered earlier proves nothing."""
    token_requested_at: float = 0.0
    rights: object = None
    token_expires_at: float = inf
    is_refreshed: bool = False
    """`token` comes from a refresh, and is newer than one that the callback may still return for this connection."""
    renewal_is_due: bool = False
    is_renewal_refused: bool = False
    """The server could not process the latest `Hello`, so it still has an older token."""
    lists_gateways: bool = False
    """The server is a gateway that lists all others."""
    decoder: Decoder = field(default_factory=Decoder)

    @property
    def is_renewing(self) -> bool:
        return self.is_ready and (self.hello != 0 or self.renewal_is_due)

    @property
    def is_renewed(self) -> bool:
        return self.is_ready and not (self.is_renewing or self.is_renewal_refused)

    @property
    def is_replaced(self) -> bool:
        return self.is_ready and self.path.standing is Standing.REPLACED

    def trouble(self, now: float) -> str | None:
        """Why requests avoid this connection, if they do."""
        if self.failure is not None or self.serves_well(now):
            return self.failure
        return "the server is not responding" if self.path.is_silent else "the server has no quorum"

    def serves_well(self, now: float) -> bool:
        return self.is_ready and not self.path.is_silent and not self.path.is_refusing(now)

    def is_busy(self, now: float) -> bool:
        """Whether only a failure justifies leaving the connection.

        Elsewhere, a write would overtake the upload and be refused, and a backlog would be downloaded again. An
        overloaded leader is the same everywhere.
        """
        return now < max(self.path.uploading_until, self.path.overloaded_until) or self.path.download.has_backlog

    def rank(self, now: float, is_primary: bool, far_s: float) -> tuple[float, ...]:
        """How suitable the connection is for requests. Lower is better. Among gateways, the newest takes over."""
        path = self.path
        # A late probe keeps a connection from becoming the primary, but does not cost it that role.
        is_silent = path.has_failed if is_primary else path.standing > Standing.RESPONSIVE
        health = is_silent, path.is_refusing(now), not (is_primary and self.is_busy(now))
        if self.lists_gateways:
            return *health, -self.id
        return *health, path.round_trips.latency_s > far_s, self.demotions, self.server.rank

    def welcomed(self, now: float, node: int, heartbeat_ms: int, standby_ms: int | None, timeout_s: float) -> None:
        self.node = node
        self.is_ready, self.since = True, now
        self.path = Path(now, now - self.greeted_at, min(max(heartbeat_ms / 1000, 0.05), 300.0), timeout_s)
        self.standby_s = None if standby_ms is None else min(max(standby_ms / 1000, self.path.heartbeat_s), 300.0)

    def covers_standbys(self, now: float) -> bool:
        """Whether the server is known to watch this connection at the normal interval."""
        return self.activating is None and self.path.is_punctual(now)

    def choose_role(self, is_spare: bool) -> bool | None:
        """Returns the `standby` field of the next `Ping`. Without it, the server keeps the connection's role."""
        if self.standby_s is None:
            return None
        if is_spare and self.activating is None and not self.path.is_silent:
            self.is_standby = True
            self.path.period_s = self.standby_s
            return True
        return None if self.is_standby else False

    def activate(self, ping: int) -> None:
        self.is_standby, self.activating = False, ping
        self.path.period_s = self.path.heartbeat_s

    def take_pong(self, number: int) -> None:
        if self.confirming is not None and self.confirming <= number:
            self.confirming = None
        if self.activating is not None and self.activating <= number:
            self.activating = None

    def deadline(self) -> float:
        return min(self.renew_at, min(self.path.timers())[0]) if self.is_ready else self.step_deadline


class Links:
    """A link to every server that can be reached, or to one gateway."""

    def __init__(self, seeds: Iterable[str], random: Random, timeout_s: float) -> None:
        self._random = random
        self._timeout_s = timeout_s
        self._servers = Servers(seeds, random)
        self._all: dict[int, Link] = {}
        self._scouts = Scouts(random)
        self._opening = Opening(self._servers, random)
        self._last = 0
        self._last_was_known = True

    def __len__(self) -> int:
        return len(self._all)

    def __getitem__(self, link: int) -> Link:
        return self._all[link]

    def get(self, link: int) -> Link | None:
        return self._all.get(link)

    def all(self) -> list[Link]:
        return list(self._all.values())

    def ready(self) -> list[Link]:
        return [it for it in self._all.values() if it.is_ready]

    def best(self, now: float, primary: Link | None, but: Collection[int] = ()) -> Link | None:
        """Where a request goes: a server without trouble, near, and by chance among those."""
        ready = [it for it in self.ready() if it.id not in but and not it.is_replaced]
        far = 2 * min((it.path.round_trips.latency_s for it in ready), default=inf) + NEAR_S
        return min(ready, key=lambda link: link.rank(now, link is primary, far), default=None)

    def open(self, now: float, primary: Link | None) -> list[Link]:
        """Opens what is due."""
        usable = self._note_health(now)
        target = self._take_move(now, primary)
        opened = [] if target is None else [self._open(target, now)]
        if self._servers.gateways:
            usable = 0 if self._needs_gateway_scout() else HEALTHY_WANTED
        self._scouts.plan(now, usable, self._servers.member_count())

        while self._next_open(now) <= now:
            server = self._next_server()
            # Gateways, and private addresses that hang, would otherwise never leave a place to the scouts.
            goes_first = server is not None and (server.is_known or self._last_was_known) and not self._servers.gateways
            if server is None or now < self._due(server) or (self._next_scout(now) <= now and not goes_first):
                server = self._take_scout(now)
            if server is not None:
                opened.append(self._open(server, now))
        return opened

    def _holds_gateway(self) -> bool:
        """Whether the client has its one connection, so that only a move may open another."""
        return self._servers.gateways is not None and any(not link.path.is_silent for link in self.ready())

    def _needs_gateway_scout(self) -> bool:
        """The gateways' own URLs come first. The list offers no load balancer, and no silent connection's gateway."""
        if self._holds_gateway():
            return False
        is_fallback = not self._opening.is_first_pass and (self._servers.has_balancer() or bool(self.ready()))
        return is_fallback or not self._servers.reaches_gateways()

    def _take_move(self, now: float, primary: Link | None) -> Server | None:
        """The target of a connection that is to replace the one to a gateway."""
        gateways = self._servers.gateways
        if gateways is None:
            return None
        lacks_store = primary is not None and primary.path.is_refusing(now)
        if lacks_store and not gateways.search:
            gateways.postpone_move(now, 1)
        if now < gateways.move_at:
            return None

        search = gateways.search
        gateways.postpone_move(now, search + 1 if lacks_store else 0)
        if primary is None or self.all() != [primary] or primary.path.is_silent:
            return None
        if lacks_store:
            # Listed gateways take turns with the configured URLs, which may lead to one that has started since.
            known = (it for it in self._servers.wanted(self._connected()) if it.is_known and it.retry_at <= now)
            return (None if search % 2 else next(known, None)) or self._any_configured(now)
        if primary.is_busy(now) or primary.path.round_trips.slow_delay_s:
            return None

        joined = gateways.joined
        gateways.joined = set()
        is_direct = self._servers.reaches_gateways()
        if joined and not is_direct:
            # A load balancer picks each gateway equally often, so the new one gets its share.
            gateways.sample = self._last + 1, joined
            return self._any_configured(now)
        return self._servers.better_than(primary.server, now) if is_direct or not self._servers.is_balanced() else None

    def _any_configured(self, now: float) -> Server | None:
        return self._servers.scout(now, self._connected(), self._random.getrandbits(32))

    def has_missed(self, now: float, link: Link, node: int) -> bool:
        """Whether a connection was opened for a gateway that has joined, has reached another, and is not needed."""
        if self._servers.gateways is None:
            return False
        sample, nodes = self._servers.gateways.sample
        return link.id == sample and node not in nodes and any(it.serves_well(now) for it in self.ready())

    def handle_outage(self, now: float, link: Link, is_in_outage: bool) -> list[Link]:
        """Takes a gateway's notice that it is not current, or that it is again. Returns the attempts to close."""
        link.path.is_in_outage = is_in_outage
        link.path.refused_at = -inf
        if self._servers.gateways:
            self._servers.gateways.postpone_move(now, int(is_in_outage))
        return [other for other in self.all() if not is_in_outage and not other.is_ready]

    def surplus(self, now: float, primary: Link | None) -> list[Link]:
        """The connections to gateways that have lost the primary role, or have not got it."""
        if self._servers.gateways is None:
            return []
        best = self.best(now, primary)
        return [link for link in self.ready() if link is not best and not link.is_replaced]

    def handle_joined(self, nodes: list[int]) -> None:
        gateways = self._servers.gateways
        if gateways and len(gateways.joined) < MOST_GATEWAYS:
            gateways.joined.update(nodes)

    def _due(self, server: Server) -> float:
        gateways = self._servers.gateways
        return server.retry_at if gateways is None or server.is_known else max(server.retry_at, gateways.unknown_at)

    def _next_server(self) -> Server | None:
        wanted = sorted(self._servers.wanted(self._connected()), key=self._due)
        return next((server for server in wanted if self._opening.has_place(server)), None)

    def _next_scout(self, now: float) -> float:
        due = self._scouts.due
        if not self._servers.gateways and any(link.serves_well(now) for link in self.ready()):
            due = max(due, self._opening.standbys_at + ADVERTISED_FIRST_S)
        return due if due < inf and self._opening.has_place(None) else inf

    def _next_open(self, now: float) -> float:
        if self._holds_gateway():
            return inf
        server = self._next_server()
        due = min(inf if server is None else self._due(server), self._next_scout(now))
        if due == inf:
            return inf
        if not self.ready() or self._servers.gateways:
            return max(due, self._opening.next_at)
        return max(due, self._opening.standbys_at) if any(link.serves_well(now) for link in self.ready()) else due

    def _take_scout(self, now: float) -> Server | None:
        self._scouts.handle_attempt(now)
        ready = self.ready()
        # A paused server must not get several attempts from each of its idle clients.
        is_idle = ready and all(link.path.concern is Concern.ROUTINE and not link.serves_well(now) for link in ready)
        if sum(link.server.is_scout and not link.is_ready for link in self.all()) >= (1 if is_idle else SHORTEST_PASS):
            return None
        return self._servers.scout(now, self._connected(), self._scouts.attempts)

    def _note_health(self, now: float) -> int:
        healthy = sum(link.serves_well(now) for link in self._all.values())
        if self._opening.set_healthy(now, healthy > 0):
            self.begin_pass(now)
        return healthy

    def begin_pass(self, now: float) -> None:
        """Tries every server quickly again, because what the earlier attempts have shown is outdated."""
        if (patient := self.get(self._opening.begin_pass() or 0)) is not None:
            self.begin_step(patient, now)

    def handle_round_trip(self, now: float, round_trip_s: float) -> None:
        self._opening.handle_round_trip(now, round_trip_s)

    def release_standbys(self) -> None:
        self._opening.standbys_at = -inf

    def _open(self, server: Server, now: float) -> Link:
        server.link = self._last = self._last + 1
        link = self._all[self._last] = Link(self._last, server, started_at=now, dialed_at=now, token_requested_at=now)
        self._last_was_known = server.is_known
        self._opening.start(now, link.id, server)
        self.begin_step(link, now)
        return link

    def begin_step(self, link: Link, now: float) -> None:
        """Times a step of connecting. It gets the client's timeout if the line is slow or unknown."""
        may_be_slow = all(other.path.round_trips.slow_delay_s for other in self.ready())
        # Opening a socket takes three round trips.
        line_s = min(self._timeout_s, 3 * OPEN_S) if may_be_slow else 0.0
        link.step_deadline = now + max(line_s, OPEN_S * self._opening.begin_step(now, link.id))

    def _connected(self) -> set[int | None]:
        return {it.server.node for it in self.ready()}

    def welcomed(self, link: Link, node: int, members: Mapping[int, str], now: float) -> bool:
        """A server has said who it is. Returns whether there is no other link to it."""
        is_first = all(it.server.node != node or it.is_replaced for it in self.ready() if it is not link)
        if link.lists_gateways and self._servers.gateways is None:
            self._servers.gateways = Gateways(self._random)
        elif not link.lists_gateways:
            self._servers.gateways = None

        self._servers.welcomed(link.server, node, members)
        self._opening.finish(link.id)
        return is_first

    def delay_standbys(self, link: Link, now: float, has_many_arrivals: bool) -> list[Link]:
        """Takes a new connection. Returns the attempts to close, so that busy servers skip them."""
        # A busy server takes the newest attempt first, so one that is quick proves nothing while an older one waits.
        dialed_at = min(other.dialed_at for other in self.all() if other.id in (link.id, self._opening.patient))
        is_busy = self.ready() == [link] and self._opening.delay_standbys(now, now - dialed_at, has_many_arrivals)
        gateways = self._servers.gateways
        if gateways and self.ready() == [link]:
            gateways.postpone_move(now)  # Other clients may still be connecting.
            self._servers.forget_failures(now)
        return [other for other in self.all() if (is_busy or gateways) and not other.is_ready]

    def remove(self, link: Link, now: float, away_s: float = 0.0) -> None:
        """A link is gone, and its server is tried again later."""
        del self._all[link.id]
        link.failure = link.failure or "the server is not responding"
        if link.is_ready:
            self._opening.note_lost_round_trip(link.path.round_trips.latency_s)
        server = link.server
        server.link = None
        server.has_failed = True
        server.was_silent = link.path.is_silent if link.is_ready else link.step_deadline <= now
        server.away_until = max(server.away_until, now + away_s)
        is_served = self._note_health(now) > 0
        is_paused = link.is_ready or not self._opening.continues_round(server, link.refused_at - link.dialed_at)
        pause_s = self._opening.take_pause_s() if is_paused else 0.0
        server.retry_at = max(now + pause_s, server.away_until)
        if not link.is_ready:
            self._opening.handle_failure(now, link.id, server.was_silent, link.started_at + pause_s, is_paused)
        elif link.is_closed_by_peer or server.was_silent or not is_served:
            self._servers.share_pause(server)
            self.release_standbys()
            self.begin_pass(now)
            if link.is_closed_by_peer and link.serves_well(now):
                self._opening.handle_closed(now)
            if not is_served:
                self._servers.hurry(now + pause_s)
        self._opening.finish(link.id)
        if server.is_scout and not is_served:
            self._scouts.hurry(now + delay_s(self._scouts.attempts, self._random))

    def hurry(self, now: float) -> None:
        """Ends the reconnect backoff."""
        self._servers.hurry(now)
        self._opening.next_at = now

    def to_renew(self, now: float) -> list[Link]:
        """The links whose token runs out."""
        links = [it for it in self.ready() if it.renew_at <= now]
        for link in links:
            link.renew_at, link.is_refreshed = now + RENEW_AGAIN_S, False
        return links

    def deadline(self, now: float, opens: bool) -> float:
        """When there is something to do next; `opens`: also to open links."""
        links = min((it.deadline() for it in self._all.values()), default=inf)
        move = self._servers.gateways.move_at if self._servers.gateways and self.ready() else inf
        return min(min(self._next_open(now), move) if opens else inf, links)
