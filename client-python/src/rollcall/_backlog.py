"""The calls that are not sent yet. Finding the next one takes the same time however many are waiting.

Calls of one kind and registration form a lane, of which only the first can be next. A lane that waits for its
registration is set aside until `wake`.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Iterator

from ._holds import Holds
from ._requests import Key, Request, Requests

Lane = tuple[Key | None, str]

WAITS_FOR = {
    "message": ("DisconnectUser",),
    "ConnectUser": ("DisconnectUser",),
    "DisconnectUser": ("message", "ConnectUser"),
    "write": ("DisconnectUser",),
}
"""For each kind of call, the kinds of earlier calls of the same registration that it must not overtake."""


class Backlog:
    """Unsent requests, by call number."""

    def __init__(self) -> None:
        self._all: dict[int, Request] = {}
        self._lanes: dict[Lane, OrderedDict[int, None]] = {}
        self._candidates: dict[str, list[int]] = {"read": [], "message": [], "write": []}
        """The first calls of the lanes that are not set aside, sorted, and grouped by the limit that applies."""

    def __contains__(self, call: int) -> bool:
        return call in self._all

    def get(self, call: int) -> Request | None:
        return self._all.get(call)

    def add(self, call: int, request: Request) -> None:
        """Appends a call to its lane, or prepends it if it is older than the lane's calls."""
        self._all[call] = request
        lane = self._lanes.setdefault(lane_of(request), OrderedDict())
        first = next(iter(lane), None)
        lane[call] = None
        if first is not None and call < first:
            self._set_aside(first)
            lane.move_to_end(call, last=False)
        self._offer(lane_of(request))

    def remove(self, call: int) -> Request | None:
        if call not in self._all:
            return None
        self._set_aside(call)
        request = self._all.pop(call)
        lane = lane_of(request)
        del self._lanes[lane][call]
        if not self._lanes[lane]:
            del self._lanes[lane]
        if request.key is None:
            self._offer(lane)
        else:
            self.wake(request.key)
        return request

    def wake(self, key: Key) -> None:
        """Reconsiders the calls of a registration whose state has changed."""
        for kind in WAITS_FOR:
            self._offer((key, kind))

    def last_update(self, key: Key | None) -> int | None:
        """The registration's last queued change, if that is an update."""
        update, leave = (max_call(self._lanes.get((key, it))) for it in ("ConnectUser", "DisconnectUser"))
        return update if update > leave else None

    def take_ready(self, holds: Holds, requests: Requests, waits_from: float) -> Iterator[Request]:
        """Yields the calls that can be sent, except for the writes from `waits_from` on.

        The caller inserts each into `requests` before taking the next.
        """
        for key in holds.take_changed():
            self.wake(key)
        while self._all and (call := self._next_candidate(requests, waits_from)) is not None:
            request = self._all[call]
            if request.key is None or self._may_begin(call, request.key, holds, requests):
                self.remove(call)
                yield request
            else:
                self._set_aside(call)

    def _next_candidate(self, requests: Requests, waits_from: float) -> int | None:
        calls: list[int] = []
        if requests.has_room():
            calls += self._candidates["write"][:1]
            if not requests.is_throttled():
                calls += self._candidates["message"][:1]
        return min([it for it in calls if it < waits_from] + self._candidates["read"][:1], default=None)

    def _may_begin(self, call: int, key: Key, holds: Holds, requests: Requests) -> bool:
        _, kind = lane_of(self._all[call])
        if any(next(iter(self._lanes.get((key, it), ())), call) < call for it in WAITS_FOR[kind]):
            return False
        if kind == "message":
            return holds.speaks(key)
        if kind == "DisconnectUser" and requests.is_sending(key):
            return False
        return kind == "write" or holds.begin(key)

    def _offer(self, lane: Lane) -> None:
        if lane in self._lanes:
            call = next(iter(self._lanes[lane]))
            self._set_aside(call)
            insort(self._candidates[limit_of(self._all[call])], call)

    def _set_aside(self, call: int) -> None:
        calls = self._candidates[limit_of(self._all[call])]
        at = bisect_left(calls, call)
        if calls[at : at + 1] == [call]:
            del calls[at]


def limit_of(request: Request) -> str:
    return "message" if request.is_stored_message else "write" if request.is_write else "read"


def lane_of(request: Request) -> Lane:
    return request.key, request.type if request.type in WAITS_FOR else limit_of(request)


def max_call(lane: OrderedDict[int, None] | None) -> int:
    return next(reversed(lane)) if lane else 0
