"""The connection-level half of a session: `Hello`, token refreshes, pings and closing. It performs no I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from math import inf
from typing import Any

from ._feeds import Feeds
from ._links import Link, Links
from ._outputs import Close, Done, Output, Send
from ._requests import Request, Requests
from ._types import ErrorOccurred, RollcallError, State, StateChanged
from ._wire import encode, hello, read_error, without_none

REFRESH_S = 1.0
"""How long a refresh waits for the remaining servers if one has accepted the token."""


def callback_error(why: str) -> RollcallError:
    return RollcallError("unauthenticated", f"token callback failed: {why}", "get_token")


class Connections:
    """The base of `Session`, which decides when each of these steps runs."""

    def __init__(self, links: Links, client_id: str, now: float, last_id: int) -> None:
        self.outputs: deque[Output] = deque()
        self.state: State = "connecting"
        self.refusal: RollcallError | None = None
        """Why the last server refused this client, while no connection is established."""
        self.welcome: dict[str, Any] = {}
        """The payload of the latest `Welcome`."""
        self._client_id = client_id
        self._now = now
        self._last_id = last_id
        self._links = links
        self._home: Link | None = None
        self._requests = Requests()
        self._feeds = Feeds()
        self._session: int | None = None
        self._refresh_call: int | None = None
        self._refresh_until = inf

    def token_fetched(self, failure: str | None) -> None:
        """The token callback has returned, or has failed for this reason."""
        if failure is not None:
            self._report(callback_error(failure))
        elif self.refusal is not None and self.refusal.field == "get_token":
            self.refusal = None

    def _report(self, error: RollcallError) -> None:
        """Reports a token error that the client retries."""
        self.refusal = None if self._links.ready() else error
        self.outputs.append(ErrorOccurred(error))

    def _send_hello(self, link: Link) -> None:
        link.hello, link.renewal_is_due = self._next_id(), False
        link.greeted(self._now)
        self.outputs.append(Send(link.id, hello(link.hello, self._client_id, link.token, self._session)))

    def _start_refresh(self, call: int, token: str | None) -> None:
        self._refresh_call, self._refresh_until = call, self._now + REFRESH_S
        for link in self._links.all():
            link.token, link.is_refreshed, link.renewal_is_due = token, True, True
            link.token_requested_at = self._now

    def _share_newest_token(self) -> None:
        """Renews the connections whose permissions differ from those of the newest token.

        A room must not be lost by a failover to a connection that predates its grant.
        """
        links = sorted((it for it in self._links.ready() if not it.is_renewing), key=lambda it: it.token_requested_at)
        for link in links:
            newest = links[-1]
            if link.token_requested_at < newest.token_requested_at and link.rights != newest.rights:
                link.token, link.token_requested_at, link.renewal_is_due = newest.token, newest.token_requested_at, True

    def _renew(self) -> None:
        """Sends the renewals that are due, and completes a refresh once the servers have its token."""
        ready = self._links.ready()
        for link in ready:
            if link.renewal_is_due:
                self._send_hello(link)
        waiting = sum(it.is_renewing for it in ready)
        if waiting < len(ready) and (waiting == 0 or self._refresh_until <= self._now):
            self._finish_refresh({})

    def _take_refused_renewal(self, link: Link, payload: dict[str, Any]) -> None:
        if not payload["retry"]:
            self._report(read_error(payload))
            self._finish_refresh(read_error(payload))
        elif self._refresh_call is not None:
            self._drop(link)  # Its replacement fetches a new token.

    def _finish_refresh(self, result: dict[str, Any] | RollcallError) -> None:
        if self._refresh_call is not None:
            self.outputs.append(Done(self._refresh_call, result))
        self._refresh_call, self._refresh_until = None, inf

    def _awaits_features(self, request: Request, link: Link) -> bool:
        """Asks once for a new `Welcome`, because the cluster may have completed an upgrade since the last one."""
        link.renewal_is_due |= link.features is not None and not request.is_rechecked and not link.is_renewing
        request.is_rechecked = True
        return link.is_renewing

    def _is_stranded(self, request: Request) -> bool:
        """Whether the connection of a transient message has failed. Waiting longer would block the write window."""
        best = self._links.best(self._now)
        others = [it for it in self._links.ready() if it.id in request.awaited_on and it is not best]
        return request.may_be_applied or best is None or any(not it.serves_well(self._now) for it in others)

    def _ping(self, link: Link) -> None:
        number = self._next_id()
        link.ping, link.sent_at = link.ping or (number, self._now), self._now
        message = without_none({"type": "Ping", "id": number, "standby": self._choose_role(link)})
        self.outputs.append(Send(link.id, encode(message)))

    def _choose_role(self, link: Link) -> bool | None:
        """Returns the `standby` field of the next `Ping`. Without it, the server keeps the connection's role."""
        if link.standby_s is None:
            return None
        is_unused = link is not self._home and not self._feeds.uses(link.id)
        is_covered = self._home is not None and self._home.covers_standbys(self._now)
        if is_unused and is_covered and link.activating is None and not link.is_late:
            link.is_standby = True
            return True
        return None if link.is_standby else False

    def _activate_standbys(self) -> None:
        """Tests all standby connections, because the primary has changed or is about to fail."""
        for link in self._links.ready():
            if link.is_standby:
                link.activate(self._now, self._last_id + 1)
                self._ping(link)

    def _doubt(self, links: Iterable[Link]) -> None:
        for link in links:
            if self._links.doubt(link, self._now):
                self._ping(link)

    def _drop(self, link: Link, away_s: float = 0.0) -> None:
        """Closes a link; its server is tried again later."""
        self.outputs.append(Close(link.id))
        self._forget(link, away_s)

    def _forget(self, link: Link, away_s: float = 0.0) -> None:
        """A link is gone, and what was awaited on it."""
        self._links.remove(link, self._now, away_s)
        self._requests.forget_link(link.id)
        self._feeds.forget_link(link.id)

    def _set_state(self, state: State) -> None:
        if state != self.state:
            self.outputs.append(StateChanged(state, self.state))
            self.state = state

    def _next_id(self) -> int:
        self._last_id += 1
        return self._last_id
