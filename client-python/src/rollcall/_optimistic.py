"""The view of a room's state that shows a handle's own writes before the server has confirmed them.

A write's event can arrive before its response, and only the response has the revision that identifies the event. So
the writes of a key are not applied to the confirmed copy, which may include some of them, but to a base that includes
none.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from functools import reduce
from math import inf
from typing import Any

from . import _arguments as arguments
from ._arguments import Name
from ._values import read_value
from ._wire import encode

ABSENT = object()
SAFE_INTEGER = 2**53 - 1


@dataclass(eq=False)
class Write:
    change: dict[str, Any]
    revision: float = inf
    """Known once the commit has succeeded."""


@dataclass
class Queue:
    base: Any
    writes: list[Write] = field(default_factory=list)


class OptimisticState(Mapping[str, Any]):
    """A room's state with the handle's pending writes applied. A write that fails or is cancelled disappears."""

    def __init__(
        self, confirmed: Mapping[str, Any], revision_of: Callable[[str], int], to_prefix: Callable[[Name], str]
    ) -> None:
        """Use `SharedState.optimistic`."""
        self._confirmed = confirmed
        self._revision_of = revision_of
        self._to_prefix = to_prefix
        self._queues: dict[str, Queue] = {}
        self._listeners: dict[object, Callable[[], object]] = {}

    def __getitem__(self, key: Name) -> Any:
        name = arguments.name("key", key)
        if name not in self._queues:
            return self._confirmed[name]
        if (value := self._pending_value(name)) is ABSENT:
            raise KeyError(name)
        return deepcopy(value)

    def __iter__(self) -> Iterator[str]:
        present = {key for key in self._queues if self._pending_value(key) is not ABSENT}
        return iter(sorted(present | (set(self._confirmed) - self._queues.keys())))

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def entries(self, prefix: Name = "") -> list[tuple[str, Any]]:
        """The keys that start with `prefix`, and their values."""
        start = self._to_prefix(prefix)
        return [(key, self[key]) for key in self if key.startswith(start)]

    @property
    def pending_keys(self) -> list[str]:
        """The keys with a write that the confirmed state does not show yet."""
        return sorted(self._queues)

    def on_change(self, listener: Callable[[], object]) -> Callable[[], None]:
        """Calls a plain function whenever the view may have changed. Returns a function that removes it."""
        if not callable(listener):
            raise arguments.invalid("listener", "a function", listener)
        self._listeners[token := object()] = listener

        def remove() -> None:
            self._listeners.pop(token, None)

        return remove

    def _pending_value(self, key: str) -> Any:
        queue = self._queues[key]
        return reduce(applied, queue.writes, queue.base)

    def _add(self, change: dict[str, Any]) -> Write:
        key = change["key"]
        if key not in self._queues:
            self._queues[key] = Queue(self._confirmed.get(key, ABSENT))
        # The caller may modify its value, and the view must show what other clients will read.
        self._queues[key].writes.append(write := Write(json.loads(encode(change))))
        return write

    def _roll_back(self, write: Write) -> None:
        queue = self._queues.get(write.change["key"])
        if queue is not None and write in queue.writes:
            queue.writes.remove(write)

    def _settle(self, shown: float) -> None:
        """Removes the confirmed writes up to this revision, and notifies the listeners."""
        for key, queue in list(self._queues.items()):
            while queue.writes and queue.writes[0].revision != inf and queue.writes[0].revision <= shown:
                write = queue.writes.pop(0)
                # The write's exact result also has what others changed before it.
                is_exact = self._revision_of(key) == write.revision
                queue.base = self._confirmed[key] if is_exact else applied(queue.base, write)
            if not queue.writes:
                del self._queues[key]
        self._notify()

    def _notify(self) -> None:
        for listener in list(self._listeners.values()):
            try:
                listener()
            except Exception as error:
                context = {"message": "rollcall: an on_change listener raised an exception", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)


def applied(value: Any, write: Write) -> Any:
    """A change that the server will refuse because of the value's type changes nothing."""
    change = write.change
    if "set" in change:
        return read_value(change, "set")
    if "append" in change and (value is ABSENT or isinstance(value, str)):
        return ("" if value is ABSENT else value) + change["append"]
    if "increment" in change and (value is ABSENT or type(value) is int):
        total = (0 if value is ABSENT else value) + change["increment"]
        return total if abs(total) <= SAFE_INTEGER else value
    return ABSENT if change.get("delete") else value
