"""The part of the session that starts and ends subscriptions, and knows the rooms that the next token must cover."""

from __future__ import annotations

import json
from itertools import islice
from typing import Any

from ._calls import Calls
from ._connections import Connections
from ._feed import Feed, rooms_of
from ._holds import Holds
from ._links import Link
from ._outputs import Done, News
from ._requests import Request
from ._types import Resync, RollcallError

REFUSAL_S = 30.0
"""A refusal outlasts a token, because a newer one may replace that before the request has been repeated."""
MOST_REFUSED = 4096
"""More rooms than fit into a token."""


class Subscriptions(Connections):
    """The base of `Session`, which creates these attributes."""

    timeout_s: float
    _calls: Calls
    _holds: Holds
    _refused: dict[str, float]
    """The rooms of forbidden requests, and when each is forgotten."""

    def open_rooms(self) -> set[str]:
        """The rooms that are joined, subscribed to or being counted, or are about to be."""
        payloads = [it.wanted for it in self._feeds] + [{"username": it} for it in self._holds.usernames()]
        payloads += [json.loads(it.payload) for it in self._requests.all() if it.feature == "counts"]
        return {room for it in payloads for room in named_rooms(it)}

    def token_rooms(self, now: float) -> tuple[list[str], list[str]]:
        """The rooms that were refused recently, and the other open ones."""
        refused = {room for room, until in self._refused.items() if now < until}
        return sorted(refused), sorted(self.open_rooms() - refused)

    def _note_access(self, request: Request, result: dict[str, Any] | RollcallError) -> None:
        """A server names only the first forbidden room of a request, so all of its rooms count as refused."""
        if request.type not in ("Subscribe", "ConnectUser") and request.feature != "counts":
            return
        if not isinstance(result, RollcallError):
            for room in named_rooms(json.loads(request.payload)) if self._refused else ():
                self._refused.pop(room, None)
        elif result.code == "forbidden":
            until = self._now + max(REFUSAL_S, self.timeout_s)
            refused = dict.fromkeys(named_rooms(json.loads(request.payload)), until)
            refused.update({room: at for room, at in self._refused.items() if self._now < at and room not in refused})
            self._refused = dict(islice(refused.items(), MOST_REFUSED))

    def _start_subscriptions(self, home: Link) -> None:
        for feed in self._feeds.misplaced(self._now, self._links, home):
            if self._calls.holds_back(feed, home.supports("pipelined_join")):
                continue
            inbox = feed.wanted.get("inbox")
            holds_inbox = feed.is_pipelined or (self._holds.standing(inbox) if inbox else None)
            subscribe = feed.request(self._cluster, holds_inbox)
            if subscribe is not None:
                feed.asked_on, feed.must_renew, feed.is_outdated = home.id, False, False
                self._begin(Request.subscribing(feed, subscribe))

    def _begin(self, request: Request) -> None:
        request.id = self._next_id()
        self._requests.insert(request)

    def _take_subscribed(self, request: Request, feed: Feed, result: dict[str, Any] | RollcallError) -> None:
        """A subscription was granted or refused."""
        is_alive = feed in self._feeds
        if isinstance(result, RollcallError):
            if not (is_alive and (feed.is_outdated or feed.lose_room(result))):
                return self._end_feed(feed, result)
            feed.asked_on = None
            self._move(feed, None)
            if feed.is_idle:
                self._done(feed.number, {})
            return self.outputs.append(News(feed))
        link = request.answer[0] if request.answer is not None else 0
        place, feed.asked_on = (link, result["subscription"]), None
        present = self._links.get(feed.place[0]) if feed.place is not None else None
        may_stay = present is not None and present.serves_well(self._now)
        is_new, gaps = feed.revision is None, feed.gaps
        if feed.is_outdated:
            return self._unsubscribe(place)
        if not is_alive or feed.is_paused or not feed.take_answer(self._cluster, result, may_stay):
            if feed.revision is not None:
                feed.stays = (link, feed.revision)
            return self._unsubscribe(place)
        self._move(feed, place)
        if feed.gaps > gaps and not is_new:
            self.outputs.append(Resync())
        if is_new:
            self._done(feed.number, {})
        else:
            self.outputs.append(News(feed))

    def _end_feed(self, feed: Feed, why: RollcallError) -> None:
        if self._feeds.remove(feed):
            self._move(feed, None)
            feed.ended = why
            self._done(feed.number, why)
            self.outputs.append(News(feed))

    def _done(self, call: int, result: dict[str, Any] | RollcallError) -> None:
        if self._calls.remove(call):
            self.outputs.append(Done(call, result))


def named_rooms(payload: dict[str, Any]) -> list[str]:
    """The rooms of a subscription, a registration or a count."""
    if "counts" in payload:
        return [it["room"] for it in payload["counts"]]
    if payload.get("prefix", "").endswith("/") or "username" in payload:
        room = (payload.get("prefix") or payload["username"]).rpartition("/")[0]
        return [room] if room else []
    return rooms_of(payload)
