"""The view of a room's state that shows a handle's own writes before the server has confirmed them.

The view is the confirmed copy with the writes that it lacks. A write's event can arrive before its response, and only
the response has the revision that identifies the event. Until then, an increment or append counts as shown if an echo,
which is a later event with the same author and effect, has arrived. A set or deletion can be applied twice.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from functools import reduce
from math import inf
from typing import Any, NamedTuple

from . import _arguments as arguments
from ._arguments import Name
from ._values import read_value
from ._wire import encode

ABSENT = object()
SAFE_INTEGER = 2**53 - 1


@dataclass(eq=False)
class Write:
    change: dict[str, Any]
    after: int
    """Its echo has a later revision."""
    revision: float = inf
    """Known once the commit has succeeded."""

    @property
    def effect(self) -> int | str | None:
        effect: int | str | None = self.change.get("increment", self.change.get("append"))
        return effect


class Echo(NamedTuple):
    revision: int
    effect: int | str
    """The added number or text."""


@dataclass
class Queue:
    by: str | None
    writes: list[Write] = field(default_factory=list)
    echoes: list[Echo] = field(default_factory=list)

    def unshown(self) -> Iterator[Write]:
        """The writes that the confirmed copy lacks."""
        unclaimed = list(self.echoes)
        for write in self.writes:
            # What follows a set, a deletion or a write that is known to be missing must be applied too.
            if write.effect is None or write.revision != inf:
                unclaimed.clear()
            if echo := next((it for it in unclaimed if it.effect == write.effect and it.revision > write.after), None):
                unclaimed.remove(echo)
            else:
                yield write


class OptimisticState(Mapping[str, Any]):
    """A room's state with the handle's pending writes applied. A write that fails or is cancelled disappears."""

    def __init__(self, confirmed: Mapping[str, Any], to_prefix: Callable[[Name], str]) -> None:
        """Use `SharedState.optimistic`."""
        self._confirmed = confirmed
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
        return reduce(applied, self._queues[key].unshown(), self._confirmed.get(key, ABSENT))

    def _add(self, change: dict[str, Any], by: str | None) -> Write:
        queue = self._queues.setdefault(change["key"], Queue(by))
        # The caller may modify its value, and the view must show what other clients will read.
        write = Write(json.loads(encode(change)), queue.echoes[-1].revision if queue.echoes else 0)
        queue.writes.append(write)
        return write

    def _observe(self, change: dict[str, Any]) -> None:
        """Records an event, before the confirmed copy applies it."""
        queue = self._queues.get(change["key"])
        if queue is None or change.get("by") != queue.by:
            return
        effect = change.get("append")
        if type(change.get("set")) is int:
            effect = difference(self._confirmed.get(change["key"], ABSENT), change["set"])
        if effect is not None:
            queue.echoes.append(Echo(change["revision"], effect))

    def _observe_gap(self, key: str, value: Any, revision: int) -> None:
        """Records a snapshot's entry before the confirmed copy takes it. Writes that fit its growth count as shown."""
        queue, rest = self._queues[key], difference(self._confirmed.get(key, ABSENT), value)
        for write in list(queue.unshown()):
            effect = write.effect
            if isinstance(effect, int) and isinstance(rest, int) and (0 < effect <= rest or rest <= effect < 0):
                rest -= effect
            elif isinstance(effect, str) and isinstance(rest, str) and effect in rest:
                rest = rest[rest.index(effect) + len(effect) :]
            else:
                continue
            if write.revision == inf:
                queue.echoes.append(Echo(revision, effect))

    def _roll_back(self, write: Write) -> None:
        queue = self._queues.get(write.change["key"])
        if queue is not None and write in queue.writes:
            queue.writes.remove(write)

    def _settle(self, shown: float) -> None:
        """Removes the confirmed writes up to this revision, and notifies the listeners."""
        for key, queue in list(self._queues.items()):
            # Writes are applied in order, so those before a shown one are shown too, or have failed.
            done = [at for at, it in enumerate(queue.writes) if it.revision != inf and it.revision <= shown]
            if done:
                queue.echoes = [it for it in queue.echoes if it.revision > queue.writes[done[-1]].revision]
                del queue.writes[: done[-1] + 1]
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


def difference(before: Any, after: Any) -> int | str | None:
    """The number or text that was added to a value, if any."""
    start = (0 if type(after) is int else "") if before is ABSENT else before
    if type(after) is int and type(start) is int:
        return after - start
    if isinstance(after, str) and isinstance(start, str) and after.startswith(start):
        return after[len(start) :]
    return None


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
