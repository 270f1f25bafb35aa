"""Decides when to test a connection, to repeat a request, to fail over and to extend a call's deadline.

A request to server A is late. Either A is frozen or the client's own network is congested, and repeating the request
would make congestion worse. So the client first sends a `Ping`, called a *probe*, on every connection. If server B
answers its probe, the network works, and the client repeats the request on B. If A's probe is late too, and B answers
a probe that was sent after it became late, the client marks A's connection as failed. All connections share the
network's queue, so congestion alone would not let the later probe overtake the earlier one.
"""

from __future__ import annotations

from collections import deque
from math import inf

from ._calls import RETRY_MARGIN_S, Calls
from ._feeds import Feeds, Place
from ._links import Link, Links
from ._outputs import Close, Output, Send
from ._path import Concern, Timer
from ._requests import Request, Requests
from ._round_trips import MAX_TIMEOUT_S, MIN_TIMEOUT_S
from ._types import RollcallError
from ._wire import encode, without_none

REORDERING_S = 0.06
"""How long after a request a probe must be sent to count as later than the request.

A server answers a `Ping` without a commit, so even a healthy server may answer it before a slightly earlier write.
"""
BACKLOG_MEMORY_S = 5.0
"""How long a server counts as busy after it has refused a write with `write_backlog`."""
DELAYED_ATTEMPTS = 4
"""How many attempts of a request may extend its call's deadline before the response starts to arrive.

Without a limit, each retry on a slow network would extend the deadline again, and the call might never time out.
"""


class Recovery:
    """The base class of `Connections`, which detects failed connections. Decision record 0061 has the reasons."""

    timeout_s: float
    _calls: Calls
    _backlog_refusal: RollcallError

    def __init__(self, links: Links, now: float, last_id: int) -> None:
        self.outputs: deque[Output] = deque()
        self._now = now
        self._last_id = last_id
        self._links = links
        self._home: Link | None = None
        self._requests = Requests()
        self._feeds = Feeds()

    def _handle_link_timers(self) -> None:
        for link in self._links.all():
            if not link.is_ready and link.step_deadline <= self._now:
                self._drop(link)
            while link in self._links.ready() and (timer := link.path.handle_timeout(self._now)):
                if timer is Timer.KEEP_ALIVE:
                    self._ping(link, Concern.NONE)
                elif timer is Timer.HEARTBEAT:
                    self._probe(link, -inf if link.path.probes else inf, Concern.ROUTINE)
                elif timer is Timer.OVERTAKEN:
                    self._fail(link)
                elif timer in (Timer.WAKE, Timer.IDLE):
                    # Close the silent connection. If it is the primary, also close the standbys that are silent,
                    # because they cannot replace it.
                    for other in self._links.ready():
                        if other is link or (link is self._home and other.path.is_silent):
                            self._drop(other)

    def _ping(self, link: Link, urgency: Concern) -> None:
        number = self._next_id()
        link.path.handle_probe_sent(self._now, number)
        link.path.raise_urgency(self._now, urgency)
        is_spare = self._home is not None and self._home.covers_standbys(self._now) and not self._is_in_use(link)
        message = without_none({"type": "Ping", "id": number, "standby": link.choose_role(is_spare)})
        self.outputs.append(Send(link.id, encode(message)))

    def _probe(self, link: Link, since: float, urgency: Concern) -> None:
        """Tests whether a connection has worked at some time after `since`.

        No `Ping` is sent if a recent one serves that purpose, so requests that are late together share one probe.
        """
        if link.path.lacks_probe(self._now, since):
            self._ping(link, urgency)
        link.path.raise_urgency(self._now, urgency)

    def _probe_alternatives(self) -> None:
        """Probes the other connections while a connection in use has a late probe, to learn whether it is at fault."""
        ready = self._links.ready()
        for late in (link for link in ready if link.path.late_since < inf and self._is_in_use(link)):
            for other in ready:
                if other is not late:
                    self._probe(other, late.path.late_since, Concern.ROUTINE)

    def _is_in_use(self, link: Link) -> bool:
        return link is self._home or self._feeds.uses(link.id)

    def _handle_alarm(self, node: int) -> None:
        """Handles `ServerLost`, a server's report that it cannot reach the server `node`.

        The reporting server may itself be partitioned, so the client probes `node` instead of failing over at once.
        """
        for link in self._links.ready():
            if link.node == node and self._is_in_use(link):
                # Cancel the extra time allowed for a replay of events. That time is only a guess, and would delay
                # the failover.
                link.path.download.replay_until = -inf
                self._probe(link, self._now, Concern.ROUTINE)

    def _handle_proof(self, link: Link, sent_at: float) -> None:
        """Handles the response to a probe or handshake that was sent at `sent_at`.

        The response shows that the client's network works, so any connection that was already late by then has failed.
        """
        link.path.proven_at = max(link.path.proven_at, sent_at)
        for other in self._links.ready():
            if other.path.late_since <= sent_at:
                self._fail(other)
        self._repeat_late_requests()

    def _repeat_late_requests(self, but: Request | None = None) -> None:
        for request in self._requests.all():
            if request.is_late and request.awaited_on and request is not but:
                self._requests.send(request)

    def _fail(self, link: Link) -> None:
        """Marks a connection as failed and resends its requests elsewhere. Its next `Pong` makes it usable again."""
        link.demotions += link.has_ever_failed or link.path.late_since == inf
        link.has_ever_failed = True
        link.path.fail()
        for request in self._requests.awaited_on(link.id):
            if request.feed is not None or (request.answer is not None and request.answer[0] == link.id):
                # Only closing the connection stops a large response, which the client would otherwise download twice.
                return self._drop(link)
            if request.awaited_on == (link.id,):
                self._requests.send(request)

    def _end_stale_download(self, link: Link) -> None:
        """Closes a failed connection that is still downloading a backlog of events.

        The new primary connection downloads the same events, so the old download only wastes bandwidth.
        """
        is_stale = link.is_ready and link.path.has_failed and link.path.download.has_backlog
        if is_stale and link in self._links.ready() and self._home is not None and not self._home.path.is_silent:
            self._drop(link)

    def _take_attempt(self, request: Request) -> bool:
        """Returns whether a request may be sent now.

        If the request is already in flight on a working connection, sending it again spends from the retry budget, and
        is not allowed once that budget is empty. Any other attempt is free.
        """
        is_copy = any(self._links[link].path.is_working(self._now) for link in request.awaited_on)
        return not is_copy or self._requests.copies.take(self._now)

    def _note_backlog(self, link: Link, request: Request, error: RollcallError) -> None:
        link.path.overloaded_until = self._now + BACKLOG_MEMORY_S
        self._backlog_refusal = error
        self._requests.handle_backlog(self._now, request)

    def _hopeless_messages(self, home: Link) -> list[Request]:
        """Returns the unapplied messages that a busy cluster would answer only after their deadlines.

        The caller fails these messages at once. Otherwise, while the client's queue stays long, every message would be
        sent just before its deadline, add to the cluster's load, and still time out.
        """
        if home.path.overloaded_until <= self._now:
            return []
        answered_at = self._now + min(home.path.round_trips.responses.longest_s + RETRY_MARGIN_S, self.timeout_s / 2)
        return [message for message in self._requests.unapplied() if self._calls.deadline_of(message) < answered_at]

    def _transmit(self, link: Link, request: Request) -> None:
        request.handle_sent(self._now, link.id)
        text = request.text()
        link.path.handle_request_sent(self._now, request.id, len(text) if text.isascii() else len(text.encode()))
        self.outputs.append(Send(link.id, text))
        self._extend_deadline_if_slow(link, request)

    def _extend_deadline_if_slow(self, link: Link, request: Request) -> None:
        if (delay_s := link.path.round_trips.slow_delay_s) and request.attempts <= DELAYED_ATTEMPTS:
            self._calls.delay(self._now, request, request.sent_at + max(delay_s, self.timeout_s / 2))

    def _await_response(self, link: Link, request: Request) -> None:
        self._requests.look_after(request, self._now + link.path.round_trips.responses.timeout_s)

    def _note_response(self, link: Link, number: int) -> None:
        for earlier in map(self._requests.get, link.path.handle_response(self._now, number)):
            if earlier is not None and earlier.awaited_on[-1:] == (link.id,):
                self._await_response(link, earlier)

    def _note_served(self, link: Link, request: Request) -> None:
        """Records a successful response.

        If the request was first sent on another connection, that connection has been overtaken. It is marked as failed
        if it was already overtaken when this request was sent. Otherwise `Timer.OVERTAKEN` fails it, unless it responds
        first.
        """
        link.path.refused_at = -inf
        first = self._links[request.awaited_on[0]] if request.awaited_on else link
        self._requests.copies.handle_served()
        if first is not link:
            self._requests.copies.refund()
            self._repeat_late_requests()
            if first.path.handle_overtaken(self._now, request.awaited_since):
                self._fail(first)

    def _note_part(self, link: Link, request: Request | None, more: bool) -> None:
        until = self._now + self._stall_timeout_s()
        link.path.download.expect_rest(until if more else None)
        if request is not None:
            request.is_late = False
            self._calls.delay(self._now, request, until)

    def _handle_overdue(self, request: Request) -> None:
        """Handles the expiry of the timer of a request that awaits a response."""
        link = self._links[request.answer[0] if request.answer else request.awaited_on[-1]]
        self._extend_deadline_if_slow(link, request)
        next_check = self._plan_next_check(link, request)
        request.is_late = next_check <= self._now
        if not request.is_late:
            return self._requests.look_after(request, next_check)
        for other in self._links.ready():
            self._probe(other, request.sent_at + REORDERING_S, Concern.URGENT)
        self._links.release_standbys()
        self._requests.send(request)
        request.refused_on = ()  # The servers that returned `no_quorum` may have elected a leader by now.
        if request.answer is not None and self._link_for(request) is not None:
            self._fail(link)  # The response has stalled between two parts, and another connection is available.

    def _plan_next_check(self, link: Link, request: Request) -> float:
        """Returns when to check an overdue request again.

        The time is in the future only if an upload, a download or the server's queue explains the delay. A transfer
        may also extend the call's deadline, and a download may start a probe.
        """
        path = link.path
        upload = path.uploading_until if request.id in path.upload else -inf
        # A response can be delayed by events that the server has queued ahead of it. Once the server has answered a
        # ping that was sent after the request, all those events have arrived.
        is_drained = path.proven_at >= request.sent_at + REORDERING_S
        download = path.download.rest_until if is_drained else path.download.until
        until = min(max(upload, download), self._now + MIN_TIMEOUT_S)
        if until <= self._now:
            # Keep waiting while the server answers earlier requests, because a retry would only add to its load.
            return min(path.round_trips.queue_until(request.sent_at), request.sent_at + self._stall_timeout_s())
        if request.attempts <= DELAYED_ATTEMPTS:
            self._calls.delay(self._now, request, until)
        if upload <= self._now and not path.probes and not is_drained:
            self._ping(link, Concern.URGENT)
        return until

    def _link_for(self, request: Request) -> Link | None:
        """Returns the best connection for a request, if there is one.

        While the request is in flight on a connection that has not failed, another connection qualifies only if it has
        answered a probe sent after the request. That shows that the client's own network is not the cause of the delay.
        """
        excluded = [*request.awaited_on, *(request.refused_on if request.refusal is None else ())]
        if not all(self._links[link].path.has_failed for link in request.awaited_on):
            since = request.awaited_since + REORDERING_S
            excluded += [link.id for link in self._links.ready() if link.path.proven_at < since]
        return self._links.best(self._now, self._home, excluded)

    def _stall_timeout_s(self) -> float:
        """Returns how long to wait for a server that was making progress and has stopped.

        The wait is normally half of the call timeout, so that the call still has time to try another server.
        """
        return max(self.timeout_s / 2, MAX_TIMEOUT_S)

    def _drop(self, link: Link, away_s: float = 0.0) -> None:
        """Closes a connection. The client may reconnect to its server later."""
        self.outputs.append(Close(link.id))
        self._forget(link, away_s)

    def _forget(self, link: Link, away_s: float = 0.0) -> None:
        """Removes a closed connection, and stops waiting for responses and events on it."""
        self._links.remove(link, self._now, away_s)
        self._requests.forget_link(link.id)
        self._feeds.forget_link(link.id)

    def _unsubscribe(self, place: Place) -> None:
        # Further events of the subscription are discarded, so the response is not awaited.
        message = {"type": "Unsubscribe", "id": self._next_id(), "payload": {"subscription": place[1]}}
        self.outputs.append(Send(place[0], encode(message)))

    def _next_id(self) -> int:
        self._last_id += 1
        return self._last_id
