"""The calls that the application awaits: their deadlines, and the order in which they are sent."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from math import inf
from typing import Any

from ._backlog import Backlog
from ._feed import Feed
from ._holds import Holds
from ._requests import Key, Request, Requests
from ._types import RollcallError
from ._values import Default, encode_checked, value_field

MOST_CALLS = 1024
"""The limit on pending calls. Superseded updates do not count."""
LARGEST_PAYLOAD = 255 * 1024
"""In bytes. Servers close the connection on a message above 256 KiB."""


class Calls:
    """Pending calls, by number."""

    def __init__(self, timeout_s: float, json_default: Default = None) -> None:
        self._json_default = json_default
        self._timeout_s = timeout_s
        self._all: OrderedDict[int, tuple[float, Request | Feed]] = OrderedDict()
        """Ordered by deadline."""
        self._queue = Backlog()
        self._superseded: dict[int, dict[int, Request]] = {}
        """For each superseded call, the `Request.superseded` that lists it."""

    def __iter__(self) -> Iterator[int]:
        return iter(list(self._all))

    def get(self, call: int) -> Request | Feed | None:
        return self._all[call][1] if call in self._all else None

    def is_full(self, limit: int = MOST_CALLS) -> bool:
        return len(self._all) - len(self._superseded) >= limit

    def admit(self, payload: dict[str, Any], is_urgent: bool) -> str | RollcallError:
        """Returns the payload as JSON, or why the call cannot start. An urgent call may exceed the limit."""
        if self.is_full(MOST_CALLS * (2 if is_urgent else 1)):
            return RollcallError("overloaded", f"{MOST_CALLS} calls are pending; await some before making more")
        try:
            text = encode_checked(payload, self._json_default)
        except RollcallError as error:
            return error
        size, argument = len(text.encode()), value_field(payload)
        if size > LARGEST_PAYLOAD:
            return RollcallError("too_large", f"request is {size} bytes; the limit is {LARGEST_PAYLOAD}", argument)
        return text

    def add(self, now: float, call: int, work: Request | Feed) -> None:
        self._all[call] = (now + self._timeout_s, work)
        if isinstance(work, Request):
            if work.type == "ConnectUser":
                self._supersede(work)
            self._queue.add(call, work)
        elif "inbox" in work.wanted:
            work.registration = self._registering(work.wanted["inbox"])

    def holds_back(self, feed: Feed, may_pipeline: bool) -> bool:
        """Whether a feed must wait for its registration. If not, records whether its `Subscribe` is pipelined."""
        pending = self.get(feed.registration or 0)
        if isinstance(pending, Request) and (feed.is_pipelined or not may_pipeline or pending.id == 0):
            return True
        feed.is_pipelined = pending is not None
        return False

    def _registering(self, username: str) -> int | None:
        """Returns the newest pending `ConnectUser` call for a username."""
        requests = ((call, it) for call, (_, it) in self._all.items() if isinstance(it, Request))
        calls = (call for call, it in requests if it.type == "ConnectUser" and it.key and it.key[0] == username)
        return max(calls, default=None)

    def remove(self, call: int) -> bool:
        """Returns whether the call was pending."""
        self.withdraw(call)
        return self._all.pop(call, None) is not None

    def withdraw(self, call: int) -> bool:
        """Prevents a call from being sent. Returns false if it was sent already."""
        if call in self._superseded:
            return self._superseded.pop(call).pop(call, None) is not None
        return self._queue.remove(call) is not None

    def reinstate(self, rejected: Request) -> None:
        """Queues the newest update that an invalid one superseded, so that only the invalid call fails."""
        if rejected.superseded:
            call, request = rejected.superseded.popitem()
            request.superseded, rejected.superseded = rejected.superseded, {}
            del self._superseded[call]
            self._queue.add(call, request)

    def extend(self, now: float, link: int) -> None:
        """Restarts the timeout of the calls that wait for, or behind, a download on this connection."""
        for call, (_, work) in list(self._all.items()):
            is_waiting = work.asked_on == link if isinstance(work, Feed) else link in work.awaited_on
            if is_waiting or call in self._queue or call in self._superseded:
                del self._all[call]
                self._all[call] = (now + self._timeout_s, work)

    def deadline(self) -> float:
        return next((at for at, _ in self._all.values()), inf)

    def expired(self, now: float) -> int | None:
        return next(iter(self._all)) if self.deadline() <= now else None

    def take_ready(self, holds: Holds, requests: Requests) -> Iterator[Request]:
        return self._queue.take_ready(holds, requests)

    def wake(self, key: Key) -> None:
        """Reconsiders the calls that wait for a request of this registration."""
        self._queue.wake(key)

    def _supersede(self, update: Request) -> None:
        """Replaces the device's last queued registration change, if that is an update too."""
        call = self._queue.last_update(update.key)
        if call is not None and (queued := self._queue.remove(call)) is not None:
            update.superseded, queued.superseded = queued.superseded, {}
            update.superseded[call] = queued
            self._superseded[call] = update.superseded
