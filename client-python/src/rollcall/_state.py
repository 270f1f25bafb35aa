"""A room's state as the application sees it: a local copy that follows the server, and calls that change it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from copy import deepcopy
from typing import Any

from . import _arguments as arguments
from . import _commits as commits
from ._arguments import OMITTED, Name
from ._commits import Changes, Committed, Conditions, Messages, StateChange
from ._optimistic import OptimisticState
from ._state_updates import StateUpdate
from ._types import StateEvent
from ._values import Default, read_value


class Entry:
    """A value and the revision of its last change. Appended text is joined only when the value is read."""

    __slots__ = ("parts", "revision")

    def __init__(self, value: Any, revision: int) -> None:
        self.parts = [value]
        self.revision = revision

    def value(self) -> Any:
        if len(self.parts) > 1:
            self.parts = ["".join(self.parts)]
        return self.parts[0]


class SharedState(Mapping[str, Any]):
    """The keys and values of one room, in the order of the keys' bytes. It never shows half a commit.

    Reads are local and return copies. A write returns once reads show it. Writes are applied in the order in which
    they start, and raise `conflict` if a condition fails.
    """

    def __init__(
        self,
        room: str,
        send: Callable[[dict[str, Any]], Awaitable[Committed]],
        default: Default = None,
        prefixes: Iterable[str] = ("",),
    ) -> None:
        """Use `state=True` with `Rollcall.join` or `Rollcall.listen`."""
        self._room = room
        self._send = send
        self._json_default = default
        self._prefixes = tuple(prefixes)
        self._entries: dict[str, Entry] = {}
        self.optimistic = OptimisticState(self, self._followed_prefix)
        """The same entries with this handle's pending writes applied."""

    def __getitem__(self, key: Name) -> Any:
        return deepcopy(self._entries[self._followed("key", key)].value())

    def __contains__(self, key: object) -> bool:
        return self._followed("key", key) in self._entries

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._entries))  # The order of code points equals that of their UTF-8 bytes.

    def __len__(self) -> int:
        return len(self._entries)

    def __repr__(self) -> str:
        return f"<SharedState of {self._room!r} with {len(self)} keys>"

    def entries(self, prefix: Name = "") -> list[tuple[str, Any]]:
        """The keys that start with `prefix`, and their values."""
        start = self._followed_prefix(prefix)
        return [(key, self[key]) for key in sorted(it for it in self._entries if it.startswith(start))]

    def revision(self, key: Name) -> int:
        """The revision of the key's last change, or 0 if it is absent. Pass it as `if_revision`."""
        entry = self._entries.get(self._followed("key", key))
        return 0 if entry is None else entry.revision

    @arguments.requires_revision
    async def set(
        self,
        key: Name,
        value: Any,
        *,
        if_revision: int | None = None,
        ttl_s: int | None = None,
        ephemeral: bool = False,
    ) -> int:
        """Sets a key to a JSON value or bytes. Returns the revision.

        An `ephemeral` key is deleted when this member leaves or its session expires. The client never restores it.
        """
        return await self._change({"key": key, "set": value, "ttl_s": ttl_s, "ephemeral": ephemeral}, if_revision)

    @arguments.requires_revision
    async def append(self, key: Name, text: str, *, if_revision: int | None = None, offset: int | None = None) -> int:
        """Extends a string, or creates it. `offset` must be its length in UTF-8 bytes. Returns the revision."""
        return await self._change({"key": key, "append": text, "offset": offset}, if_revision)

    async def increment(self, key: Name, by: int = 1) -> int:
        """Adds to an integer, or creates it from 0. Returns the new value."""
        change: StateChange = {"key": arguments.name("key", key), "increment": commits.safe_integer("by", by)}
        return (await self.commit(changes=[change])).values[0]

    async def delete(self, key: Name, *, if_revision: int = OMITTED) -> int:
        """Removes a key, which may be absent. Returns the revision."""
        revision = None if if_revision is OMITTED else arguments.revision("if_revision", if_revision)
        return await self._change({"key": key, "delete": True}, revision)

    async def commit(self, *, conditions: Conditions = (), changes: Changes = (), messages: Messages = ()) -> Committed:
        """As `Rollcall.commit`, with this room as the default of each item."""
        return await self._send(commits.commit(conditions, changes, messages, self._json_default, self._room))

    def _followed(self, argument: str, value: object) -> str:
        """A key outside the prefixes is unknown, so reading it must not look like an absent entry."""
        key = arguments.name(argument, value)
        if not key.startswith(self._prefixes):
            raise arguments.invalid(argument, "within this handle's state_prefixes; use get_state for others", key)
        return key

    def _followed_prefix(self, prefix: Name) -> str:
        start = arguments.name("prefix", prefix)
        return start if any(it.startswith(start) for it in self._prefixes) else self._followed("prefix", start)

    async def _change(self, change: StateChange, if_revision: int | None) -> int:
        change["key"] = key = arguments.name("key", change["key"])
        revisions = () if if_revision is None else (arguments.revision("if_revision", if_revision),)
        return (await self.commit(conditions=[{"key": key, "revision": it} for it in revisions], changes=[change]))[0]

    def _clear(self) -> None:
        self._entries.clear()
        self.optimistic._queues.clear()
        self.optimistic._notify()

    def _replace(self, entries: Iterable[dict[str, Any]], revision: int) -> list[dict[str, Any]]:
        """Replaces the entries with a snapshot. Returns the differences, in the form of the server's state changes."""
        taken = {it["key"]: Entry(read_value(it, "value"), it["revision"]) for it in entries}
        for key in taken.keys() & self.optimistic.pending_keys:
            self.optimistic._observe_gap(key, taken[key].value(), taken[key].revision)
        old, self._entries = self._entries, taken
        differences = dict.fromkeys(sorted(old.keys() - self._entries.keys()), revision)
        for key, new in self._entries.items():
            # After a cluster restart, a revision may stand for another value.
            if key not in old or (old[key].revision, old[key].value()) != (new.revision, new.value()):
                differences[key] = new.revision
        return [{"room": self._room, "key": key, "revision": it} for key, it in differences.items()]

    def _apply(self, change: dict[str, Any]) -> None:
        key, revision = change["key"], change["revision"]
        self.optimistic._observe(change)
        if "set" in change:
            self._entries[key] = Entry(read_value(change, "set"), revision)
        elif "append" in change:
            entry = self._entries.setdefault(key, Entry("", revision))
            entry.revision = revision
            if change["append"]:
                entry.parts.append(change["append"])
        else:
            self._entries.pop(key, None)


@contextmanager
def shown_as_pending(
    states: Mapping[str, SharedState], changes: Iterable[dict[str, Any]], by: str | None, shown: Callable[[], int]
) -> Iterator[list[int]]:
    """Shows changes as pending in the optimistic views while the `with` block commits them.

    The block adds their revisions to the yielded list. If it adds none, the changes are rolled back.
    """
    writes = [
        (at, state.optimistic, state.optimistic._add(change, by))
        for at, change in enumerate(changes)
        if (state := states.get(change["room"])) is not None and change["key"].startswith(state._prefixes)
    ]
    changed = {id(view): view for _, view, _ in writes}.values()
    revisions: list[int] = []
    for view in changed:
        view._notify()
    try:
        yield revisions
    finally:
        for at, view, write in writes:
            if revisions:
                write.revision = revisions[at]
            else:
                view._roll_back(write)
        for view in changed:
            view._settle(shown())


def apply_update(states: Mapping[str, SharedState], update: StateUpdate) -> list[dict[str, Any]]:
    """Applies a snapshot or a commit. Returns the changes."""
    if update.snapshot is not None:
        return [it for room, all in update.snapshot.items() for it in states[room]._replace(all, update.revision)]
    for change in update.changes:
        states[change["room"]]._apply(change)
    return list(update.changes)


def state_events(states: Mapping[str, SharedState], changes: list[dict[str, Any]]) -> list[StateEvent]:
    """Returns one event for each key of these applied changes."""
    by_key: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for change in changes:
        by_key.setdefault((change["room"], change["key"]), []).append(change)
    return [
        StateEvent(
            room,
            key,
            states[room].get(key),
            own[-1]["revision"],
            deleted=key not in states[room],
            append="".join(it["append"] for it in own) if all("append" in it for it in own) else None,
            by=own[-1].get("by"),
            more=number < len(by_key),
        )
        for number, ((room, key), own) in enumerate(by_key.items(), 1)
    ]
