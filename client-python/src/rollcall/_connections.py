"""The connection-level half of a session: `Hello`, token refreshes and replacements. It performs no I/O."""

from __future__ import annotations

from abc import ABC, abstractmethod
from math import inf
from random import Random
from typing import Any

from ._feed import Feed
from ._feeds import Place
from ._holds import Holds
from ._links import RENEW_AGAIN_S, Link, Links
from ._outputs import Done, Send
from ._path import SUSPICION_TIMEOUT_S, Concern, Standing
from ._recovery import Recovery
from ._requests import Request
from ._round_trips import MAX_TIMEOUT_S
from ._tokens import Tokens
from ._types import ErrorOccurred, RollcallError, State, StateChanged, UserChanged
from ._wire import hello, read_error, read_members

LARGEST_ID = 2**53 - 1
REFRESH_RETRY_S = 0.5
"""The delay before a refused token renewal is repeated, while the application waits for its token refresh."""
SESSION_EXPIRED = RollcallError("outcome_unknown", "the session expired; the request may have been applied")
USER_CHANGED = RollcallError("unauthenticated", "the signed-in user changed; join or subscribe again", "sub")


class Connections(Recovery, ABC):
    """The base of `Session`, which decides when each of these steps runs."""

    def __init__(self, links: Links, client_id: str, random: Random, now: float, last_id: int) -> None:
        super().__init__(links, now, last_id)
        self.tokens = Tokens(random)
        self.renews_token = False
        self.outlasts_refusals = False
        """Whether a refused token is replaced until one is accepted. Otherwise the second refusal ends the session."""
        self.needs_token = False
        """The servers have refused a connection without a token, and have accepted none since."""
        self.heartbeat_ms: int | None = None
        """The heartbeat interval that `Hello` requests. Each connection uses the interval that its `Welcome` grants."""
        self.user_changes = 0
        self.state: State = "connecting"
        self.refusal: RollcallError | None = None
        """Why the last server refused this client, while no connection is established."""
        self.welcome: dict[str, Any] = {}
        """The payload of the latest `Welcome`."""
        self._client_id = client_id
        self._random = random
        self._cluster = ""
        self._subject: str | None = None
        self._is_signed_out = False
        self._switch_until: float | None = None
        """After a change of user, the time at which the client stops waiting to remove the old registrations."""
        self._may_replace = True
        """Whether a new connection may replace a silent one to the same server.

        Replacing a connection with pending requests clears this until the next successful response. Otherwise a slow
        upload could be restarted forever.
        """
        self._session: int | None = None
        self._newest_session = 0
        """The highest session id seen in this cluster.

        It exceeds `_session` if a delayed `Welcome` has named a session that had already ended.
        """
        self._refresh_call: int | None = None
        self._refresh_until = inf
        """Once one server has accepted a refreshed token, the refresh waits until this time for the other servers."""

    @abstractmethod
    def _take_session(self, link: Link, welcome: dict[str, Any]) -> None: ...
    @abstractmethod
    def _switch_user(self) -> None: ...
    @abstractmethod
    def _end(self, why: RollcallError) -> None: ...

    def token_fetched(self, token: str | None) -> None:
        self.tokens.fetched(token)
        self._is_signed_out |= token is None
        if self.refusal is not None and self.refusal.field == "get_token":
            self.refusal = None

    def token_failed(self, now: float, error: RollcallError, is_refresh: bool = False) -> None:
        # Recording a failure of the token callback postpones its next automatic call. So a failed refresh that the
        # application has requested is not recorded while the current token is valid. Otherwise repeated failures could
        # keep postponing that token's renewal.
        if not is_refresh or self.tokens.usable(now) is None:
            self.tokens.failed(now)
        self._report(error)

    def dialing(self, now: float, link: int) -> None:
        """Records that a connection attempt has its token, and begins to open its socket."""
        if (known := self._links.get(link)) is not None:
            known.dialed_at = now

    def look_for_sign_in(self, now: float) -> None:
        """Ends the backoff of a client that waits for a token, because a new call suggests that there is one."""
        self.tokens.retry_at = -inf
        self._links.hurry(now)

    def slept(self, now: float) -> None:
        """Handles a wake-up of the machine or process, during whose sleep the session may have expired.

        Calls are held back until the servers have responded to a new ping.
        """
        self._now = now
        self._links.begin_pass(now)
        for link in self._links.ready():
            link.confirming = self._last_id + 1
            self._wake(link)

    def _wake(self, link: Link) -> None:
        """Tests a connection with a short deadline. Data that has arrived meanwhile may still be unread."""
        link.step_deadline = max(link.step_deadline, self._now + SUSPICION_TIMEOUT_S)
        if link.is_ready:
            link.path.handle_wake(self._now)
            self._ping(link, Concern.URGENT)

    def _advance(self, now: float) -> None:
        """Sets the current time, and detects that the process has slept.

        A connected session runs at least once per heartbeat, so a gap of two heartbeats counts as a sleep.
        """
        if self._home is not None and now - self._now >= 2 * self._home.path.heartbeat_s and self._links.ready():
            self.slept(now)
        self._now = now

    def _take_welcome(self, link: Link, welcome: dict[str, Any]) -> None:
        is_current = self.tokens.is_current(link.sent_token)
        subject = welcome.get("subject")
        if self._subject not in (None, subject) and (is_current or subject is not None):
            self._drop(link)
            return self._switch_user()
        if not link.is_ready:
            if not self._take_connection(link, welcome):
                return self._drop(link)
            for attempt in self._links.delay_standbys(link, self._now, welcome.get("busy", False)):
                self._drop(attempt)
                attempt.server.retry_at = self._now
            self._handle_proof(link, link.started_at)
            self._ping(link, Concern.ROUTINE)  # Measures the round trip.
        elif self._session == 0:  # A reader of public rooms has no session until it sends a token.
            self._take_session(link, welcome)
        self.welcome, link.rights = welcome, welcome.get("rights")
        self._subject, self.outlasts_refusals, self.needs_token = subject or self._subject, True, False
        link.accepted_token = link.sent_token
        for other in self._links.ready():
            other.renewal_is_due |= other.is_renewal_refused
        left_s = welcome.get("token_expires_in_ms", inf) / 1000
        link.token_expires_at = self._now + left_s
        if self.renews_token:
            self._share_newest_token()
            link.renew_at = self.tokens.accepted(self._now, link.sent_token, left_s)
            if self._is_signed_out and is_current and link.sent_token is not None:
                self._is_signed_out = False
                self.outputs.append(UserChanged())

    def _take_connection(self, link: Link, welcome: dict[str, Any]) -> bool:
        """Handles the first `Welcome` of a connection. Returns whether to keep the connection."""
        others, node = self._links.ready(), welcome["node"]
        if self._session is not None and self._cluster != welcome["cluster"] and others:
            for other in others:
                # This `Welcome` names another cluster than the open connections do. Either those are dead without the
                # client having noticed, or the URLs lead to two clusters. Test them to find out.
                if other.path.wake_deadline == inf:
                    self._wake(other)
            return False
        if self._links.has_missed(self._now, link, node):
            return False
        link.welcomed(self._now, node, welcome["heartbeat_ms"], welcome.get("standby_heartbeat_ms"), self.timeout_s)
        link.lists_gateways = "max_connections" in welcome
        self.refusal = None
        self._take_session(link, welcome)
        for old in self._links.ready():
            if self._may_replace and old.node == node and old.path.is_silent and not old.is_replaced:
                self._may_replace = not self._requests.awaited_on(old.id)
                if self._feeds.uses(old.id):
                    # The subscriptions move to the new connection, where replaying their missed events may be a slow
                    # download. Allow extra time until the connection's second ping is answered. The first ping is sent
                    # before the subscriptions, so its response does not show that the replay has ended.
                    link.path.download.expect_replay(self._now, self._last_id + 2)
                old.path.standing = Standing.REPLACED
                self._fail(old)
            elif old.node == node and old.path.is_in_outage:
                # Both connections have the same node id, but the old connection's gateway has lost its log store.
                # Another gateway may have taken over the id meanwhile, so close the old connection.
                self._drop(old)
        return self._links.welcomed(link, node, read_members(welcome), self._now)

    def _close_surplus_gateways(self) -> None:
        for link in self._links.surplus(self._now, self._home):
            if not self._is_in_use(link) and not self._requests.awaited_on(link.id):
                self._drop(link)

    def _close_retired_links(self) -> None:
        """Closes each replaced connection once no request awaits a response on it.

        On a congested network, the old connection delivers its response sooner than the new one could.
        """
        for link in (link for link in self._links.ready() if link.is_replaced):
            if all(it.is_replaced for it in self._links.ready() if it.node == link.node):
                link.path.standing = Standing.FAILED  # Its replacement was lost.
            elif not self._requests.awaited_on(link.id):
                self._drop(link)

    def _forget_overtaken(self, link: Link, request: Request) -> None:
        """Stops waiting for a request's earlier attempts on failed connections, after `link` has refused it.

        Waiting for them would delay the retry. They may still have been applied.
        """
        for old in (other for other in self._links.ready() if other.path.has_failed):
            if [it for it in request.awaited_on if it in (old.id, link.id)] == [old.id, link.id]:
                request.forget(old.id)
                request.may_be_applied = True

    def _has_kept_results(self, welcome: dict[str, Any]) -> bool:
        """Whether the new session of this `Welcome` has inherited the write results of the client's previous one.

        If so, `next_id` shows which writes were applied. That does not hold if the client has already sent writes in
        the new session, so the session must be newer than all that the client has seen.
        """
        is_newer = welcome["cluster"] == self._cluster and welcome["session"] > self._newest_session
        return bool(is_newer and welcome.get("results_since", inf) <= (self._session or 0))

    def _replace_session(self, welcome: dict[str, Any]) -> bool:
        """Records the session of a `Welcome`. Returns whether it replaces another one."""
        self._last_id = max(self._last_id, min(welcome["next_id"], LARGEST_ID // 2))
        before, cluster, session = (self._cluster, self._session), welcome["cluster"], welcome["session"]
        self._newest_session = max(session, self._newest_session if cluster == self._cluster else 0)
        self._cluster, self._session = cluster, session
        return before[1] is not None and before != (cluster, session)

    def _drop_expired(self, current: Link) -> None:
        """Closes the connections that were established before this one, which belongs to a new session."""
        for link in self._links.ready():
            if link is not current:
                link.failure = "the session expired"
                self._drop(link)

    def _awaits_registration(self, request: Request, holds: Holds) -> bool:
        """Whether a member's write waits until the member is registered again, so that it is not refused.

        It waits only while a `ConnectUser` is pending. If too many writes are in flight to start one, the two would
        wait for each other.
        """
        if not (request.is_outdated and request.is_stored_message) or request.key is None or holds.speaks(request.key):
            return False
        return any(it.type == "ConnectUser" for it in self._requests.all())

    def _take_rejection(self, link: Link, payload: dict[str, Any]) -> None:
        """Handles the refusal of a connection's first `Hello`."""
        error = read_error(payload)
        is_served = bool(self._links.ready())
        if self._is_other_user(payload):
            self._drop(link)
            self._switch_user()
        elif error.code == "unauthenticated" and self.renews_token:
            self._take_refused_token(link, error)
        elif payload["retry"] or error.code == "internal" or is_served:
            self.refusal = None if is_served else error
            self._drop(link)
        else:
            self._end(error)

    def _take_refused_token(self, link: Link, error: RollcallError) -> None:
        is_news = self.tokens.refused(self._now, link.sent_token)
        is_anonymous = link.sent_token is None
        is_blocked = error.reason == "blocked"
        if is_blocked and is_news:
            self.tokens.blocked(self._now)
        if not self.outlasts_refusals and (is_anonymous or is_blocked or self.tokens.refusals > 1):
            return self._end(error)
        self._drop(link)
        if not (is_anonymous and self.needs_token):
            self._report(error)
        self.needs_token |= is_anonymous and is_news
        if is_anonymous and is_news:
            self._finish_refresh({})
        elif is_news and self._refresh_call is not None and not self._links.ready():
            self._finish_refresh(error)

    def _is_other_user(self, refusal: dict[str, Any]) -> bool:
        """Whether a `Hello` was refused because the client id belongs to the previous token's subject."""
        return refusal["code"] == "forbidden" and self.renews_token and bool(self._session)

    def _report(self, error: RollcallError) -> None:
        """Reports a token error that the client retries."""
        self.refusal = None if self._links.ready() else error
        self.outputs.append(ErrorOccurred(error))

    def _send_hello(self, link: Link) -> None:
        link.hello, link.renewal_is_due = self._next_id(), False
        link.is_renewal_refused = False
        link.sent_token = link.token
        link.greeted_at = self._now
        self._links.begin_step(link, self._now)
        text = hello(link.hello, self._client_id, link.token, self._session, self.heartbeat_ms)
        self.outputs.append(Send(link.id, text))

    def _start_refresh(self, call: int, token: str | None) -> None:
        self._refresh_call, self._refresh_until = call, self._now + MAX_TIMEOUT_S
        if not self._links.ready():
            self._links.hurry(self._now)
        if token is None and self._subject is not None:
            self._switch_user()
        elif token is None and self.needs_token:
            self._finish_refresh({})
        for link in self._links.all():
            link.token, link.is_refreshed, link.renewal_is_due = token, True, True
            link.token_requested_at = self._now

    def _share_newest_token(self) -> None:
        """Sends the newest token on the connections whose permissions differ from that token's.

        Otherwise a failover to a connection with an older token would end a room that only the newest token allows.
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
        if any(link.is_renewed for link in ready) and (waiting == 0 or self._refresh_until <= self._now):
            self._finish_refresh({})

    def _take_refused_renewal(self, link: Link, payload: dict[str, Any]) -> None:
        if self._is_other_user(payload):
            self._switch_user()
        elif not payload["retry"]:
            self.tokens.refused(self._now, link.sent_token)
            self._report(read_error(payload))
            self._finish_refresh(read_error(payload))
        elif self._refresh_call is not None and any(it.is_renewed for it in self._links.ready() if it is not link):
            # Another server has accepted the new token, so only this server is behind. Close its connection. The
            # connection that replaces it fetches a new token.
            self._drop(link)
        else:
            # Keep this connection, and send the token again later. If all servers refuse it, as when the gateways' log
            # store is down, a new connection would fail too.
            link.is_renewal_refused = True
            if self._refresh_call is not None:
                is_awaited = self._now < self._refresh_until + self.timeout_s
                link.renew_at = self._now + (REFRESH_RETRY_S if is_awaited else RENEW_AGAIN_S)
            link.renew_at = min(link.renew_at, self.tokens.assume_lifetime(link.greeted_at, link.sent_token))

    def _finish_refresh(self, result: dict[str, Any] | RollcallError) -> None:
        if self._refresh_call is not None:
            self.outputs.append(Done(self._refresh_call, result))
        self._refresh_call, self._refresh_until = None, inf

    def _is_stranded(self, request: Request) -> bool:
        """Whether to drop a transient message, because its connection has failed or none is available.

        Waiting longer would block later writes, since only a limited number may follow an unanswered one.
        """
        best = self._links.best(self._now, self._home)
        others = [it for it in self._links.ready() if it.id in request.awaited_on and it is not best]
        return request.may_be_applied or best is None or any(not it.serves_well(self._now) for it in others)

    def _activate_standbys(self) -> None:
        """Tests all standby connections, because the primary has changed."""
        for link in self._links.ready():
            if link.is_standby:
                link.activate(self._last_id + 1)
                self._ping(link, Concern.ROUTINE)

    def _set_state(self, state: State) -> None:
        if state != self.state:
            self.outputs.append(StateChanged(state, self.state))
            self.state = state

    def _move(self, feed: Feed, place: Place | None) -> None:
        """Records a feed's new server-side subscription, if any, and cancels its previous one."""
        before = self._feeds.move(feed, place)
        if before is not None:
            self._unsubscribe(before)
