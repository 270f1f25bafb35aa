"""Live unread counts. A room's count is the server's at some revision, plus the messages that arrived after it.

The server counts again after a gap or an eviction, or if a marker or a deletion falls among the counted messages.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from copy import copy
from dataclasses import dataclass, field
from typing import Any, Literal, NoReturn, overload

from . import _arguments as arguments
from ._arguments import Name
from ._base import BaseClient
from ._callbacks import Callbacks
from ._counts import RoomCount, count_requests
from ._markers import Markers
from ._outputs import Recount
from ._room import Room
from ._rooms_listener import PartialListener, room_names
from ._types import Deleted, Event, Lost, Resync, RollcallError, Said, StateChanged
from ._wire import TEMPORARY_CODES

PAUSE_S = 0.5
"""The pause after a recount."""


@dataclass(frozen=True)
class UnreadCount:
    """The number of messages after `marker`. `at_least` means that there may be more. A forbidden room has `error`."""

    count: int
    at_least: bool
    marker: int
    error: RollcallError | None = None


@dataclass
class Tally:
    """What is known of one room's unread messages."""

    counted: RoomCount | None = None
    after: int = 0
    """The marker that `counted` starts from."""
    live: list[int] = field(default_factory=list)
    """The revisions of the newest messages after the counted ones."""
    seen: int = 0
    """The newest message that any handle of the client has received."""
    is_stale: bool = True
    is_counting: bool = False
    error: RollcallError | None = None

    @property
    def last(self) -> int:
        return (self.counted and self.counted.last) or 0


class Unread:
    """A handle on a user's unread counts. `async with` leaves it."""

    def __init__(self, client: BaseClient, name: str, most: int) -> None:
        """Use `Rollcall.unread`."""
        self._client, self._name, self._most = client, name, most
        wanted = {"messages": 0, "presence": False, "transient": False, "deletions": True, "evictions": True}
        self._feed = PartialListener(client, wanted, None, is_counting=True, backlog=False)
        self._room: Room
        self._markers: Markers
        self._cluster: str | None = None
        self._tallies: dict[str, Tally] = {}
        self._counts: dict[str, UnreadCount] = {}
        self._is_notice_due = False
        self._handlers = {"change": Callbacks(), "error": Callbacks()}
        self._working = asyncio.Lock()
        """Held during a change of the rooms or a count."""
        self._is_stale = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._ended: RollcallError | None = None

    @property
    def counts(self) -> Mapping[str, UnreadCount]:
        """A snapshot of the counts, by room."""
        return dict(self._counts)

    @property
    def rooms(self) -> tuple[str, ...]:
        return tuple(self._tallies)

    async def add(self, rooms: Name | Iterable[Name]) -> None:
        """Adds rooms, or tries forbidden ones again. Returns when they are counted."""
        names = room_names("rooms", rooms)
        async with self._working:
            self._check_open()
            added = [it for it in names if it not in self._tallies or self._tallies[it].error]
            await self._feed.add(added)
            self._tallies.update({room: Tally() for room in added})
            try:
                await self._count()
            except BaseException:
                self._remove(added)
                raise

    async def remove(self, rooms: Name | Iterable[Name]) -> None:
        """Stops counting these rooms. Their markers stay."""
        names = room_names("rooms", rooms)
        async with self._working:
            self._check_open()
            self._remove(names)

    async def mark_read(self, room: Name, revision: int | None = None) -> None:
        """Moves a marker forward, by default to the newest message. Returns when it is stored."""
        room = arguments.name("room", room)
        if revision is not None:
            arguments.integer("revision", revision)
        if room not in self._counts:
            async with self._working:
                pass  # The room may be about to be added.
        tally = self._tally_of(room)
        newest = max(tally.last, tally.seen, *tally.live)
        if revision is not None and revision > max(newest, tally.counted.revision if tally.counted else 0):
            # A marker in the future counts as absent, so it could never be stored.
            current = (await self._client._count(count_requests({room: None}, 1, None))).revision
            if revision > current:
                raise arguments.invalid("revision", f"that of a message, at most the current {current}", revision)
            self._tally_of(room)  # The room or the handle may have ended meanwhile.
        self._markers.advance(room, newest if revision is None else revision)
        self._update(room)
        await self._markers.stored(room)

    @overload
    def on(
        self, type: Literal["change"], handler: Callable[[Mapping[str, UnreadCount]], object]
    ) -> Callable[[], None]: ...
    @overload
    def on(self, type: Literal["error"], handler: Callable[[RollcallError], object]) -> Callable[[], None]: ...

    def on(self, type: str, handler: Callable[[Any], object]) -> Callable[[], None]:
        """Passes the new `counts` to `handler`, or the error that ended the handle. The result removes the handler."""
        if type not in self._handlers:
            raise arguments.invalid("type", "change or error", type)
        return self._handlers[type].add("handler", handler)

    async def leave(self) -> None:
        """Stores the waiting markers and ends the handle. It ends also if storing them raises an error."""
        if self._ended is None:
            try:
                await self._markers.flush()
            finally:
                self._end(RollcallError("closed", "this handle has ended; call unread() for a new one"))

    async def __aenter__(self) -> Unread:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.leave()

    async def _start(self, join: Coroutine[Any, Any, Room], rooms: list[str]) -> Unread:
        joining = asyncio.ensure_future(join)
        try:
            await self._feed._add(rooms)
            self._room = await joining
        except BaseException:
            if not joining.cancel() and not joining.cancelled() and joining.exception() is None:
                joining.result()._release()
                self._client._carry_out()
            self._feed._stop()
            raise
        self._markers, self._cluster = Markers(self._room.state), self._client._session.welcome.get("cluster")
        self._tallies = {room: Tally() for room in rooms}
        self._room._feed.skips_replay = True
        self._room.on("state", lambda event: self._update(event.key))
        self._room.on("error", self._fail)
        self._feed.on("message", self._receive)
        self._feed.on("deleted", self._delete)
        self._feed.on("lost", self._lose)
        self._feed.on("error", self._fail)
        self._client._observers.add(self._observe)
        self._client._message_observers.add(self._see)
        self._client._recount_observers.add(self._outdate)
        self._client._before_close.add(self._markers.flush_before_close)
        try:
            await self._count()
            self._feed._check_open()
        except BaseException:
            self._end(RollcallError("closed", "the handle did not start"))
            raise
        self._tasks = [asyncio.ensure_future(self._guard(it)) for it in (self._markers.run, self._recount)]
        return self

    def _check_open(self) -> None:
        if self._ended is not None:
            raise copy(self._ended)

    def _tally_of(self, room: str) -> Tally:
        """Raises unless the room's marker can be moved."""
        self._check_open()
        if (tally := self._tallies.get(room)) is None:
            raise arguments.invalid("room", "one of this handle's rooms; call add(room) first", room)
        if tally.error is not None:
            raise copy(tally.error)
        return tally

    def _remove(self, rooms: list[str]) -> None:
        for room in rooms:
            self._tallies.pop(room, None)
            self._update(room)
        self._feed._remove(rooms)

    def _see(self, room: str, revision: int) -> None:
        """The application may show a message, and mark it read, before it arrives on this handle's subscription."""
        if (tally := self._tallies.get(room)) is not None:
            tally.seen = max(tally.seen, revision)

    def _receive(self, message: Said) -> None:
        room = message.room or ""
        if (tally := self._tallies.get(room)) is None:
            return
        if message.name == self._name and not message.imported:
            self._markers.advance(room, message.revision)
        elif tally.counted is None or message.revision > tally.counted.revision:
            tally.live = [*tally.live, message.revision][-self._most :]
        self._update(room)

    def _delete(self, event: Deleted) -> None:
        if (tally := self._tallies.get(event.room)) is None or event.deleted <= self._markers.get(event.room):
            return
        self._client._recent.remove(event.room, event.deleted)
        # A full list may have dropped a message that now counts, and a count in flight may include the deleted one.
        tally.is_stale |= event.deleted not in tally.live or len(tally.live) == self._most or tally.is_counting
        tally.live = [it for it in tally.live if it != event.deleted]
        self._update(event.room)

    def _lose(self, lost: Lost) -> None:
        if lost.room in self._tallies:
            self._tallies[lost.room] = Tally(is_stale=False, error=lost.error)
            self._update(lost.room)

    def _observe(self, event: Event) -> None:
        if isinstance(event, StateChanged) and event.state == "closed":
            self._client._loop.call_soon(self._end, RollcallError("closed", "the client is closed"))
        elif isinstance(event, Resync):
            before, self._cluster = self._cluster, self._client._session.welcome.get("cluster")
            if before != self._cluster:  # The revisions of another cluster incarnation mean nothing.
                self._markers.discard(RollcallError("not_found", "the cluster was reset before the marker was stored"))
                self._tallies.update({room: Tally() for room, it in self._tallies.items() if it.error is None})
                self._client._recent.clear()
                self._is_stale.set()

    def _outdate(self, recount: Recount) -> None:
        for room in recount.rooms:
            tally = self._tallies.get(room)
            if tally is not None and tally.error is None and recount.through > self._markers.get(room):
                tally.is_stale = True
                self._is_stale.set()

    def _update(self, room: str) -> None:
        """Derives a room's count, and has the room counted again if necessary."""
        before, marker = self._counts.get(room), self._markers.get(room)
        if (tally := self._tallies.get(room)) is None:
            self._counts.pop(room, None)
        elif tally.error is not None:
            self._counts[room] = UnreadCount(0, False, marker, tally.error)
        elif tally.counted is not None:
            tally.is_stale |= marker < tally.after or tally.after < marker < tally.last
            if tally.is_stale:
                self._is_stale.set()
            is_unread = marker < tally.last
            rest = self._client._recent.estimate_rest(tally.counted, tally.after, marker) if is_unread else 0
            count = rest + sum(it > marker for it in tally.live)
            at_least = count >= self._most or (is_unread and tally.counted.at_least)
            self._counts[room] = UnreadCount(min(count, self._most), at_least, marker)
        if self._counts.get(room) != before and not self._is_notice_due:
            self._is_notice_due = True
            self._client._loop.call_soon(self._notify)

    def _notify(self) -> None:
        self._is_notice_due = False
        if self._ended is None:
            self._handlers["change"].emit(self.counts)

    async def _recount(self) -> NoReturn:
        while True:
            await self._is_stale.wait()
            try:
                async with self._working:
                    self._is_stale.clear()
                    await self._count()
            except RollcallError as error:
                if error.code not in TEMPORARY_CODES:
                    raise
            await asyncio.sleep(PAUSE_S)

    async def _count(self) -> None:
        """Counts the stale rooms. One that has become forbidden is lost."""
        for room, error in self._feed.lost.items():
            self._lose(Lost(room, error))
        stale = {room: it for room, it in self._tallies.items() if it.is_stale}
        markers = {room: self._markers.get(room) for room in stale}
        for tally in stale.values():
            tally.is_stale, tally.is_counting = False, True
        try:
            counts = await self._client._count(count_requests(markers, self._most, self._name))
        except BaseException as error:
            for tally in stale.values():
                tally.is_stale, tally.is_counting = True, False
            self._is_stale.set()
            if not isinstance(error, RollcallError) or error.code != "forbidden":
                raise
            if (index := re.match(r"counts\[(\d+)", error.field or "")) is None:
                raise
            self._lose(lost := Lost(list(stale)[int(index[1])], error))
            self._feed._remove([lost.room])
        else:
            for counted in counts.rooms:
                if (tally := stale[counted.room]) is self._tallies.get(counted.room):
                    # The server finds an own message only while it is in memory.
                    self._markers.advance(counted.room, counted.own or 0)
                    tally.counted, tally.after = counted, max(markers[counted.room], counted.own or 0)
                    tally.live, tally.is_counting = [it for it in tally.live if it > counted.revision], False
                    self._update(counted.room)
            return
        await self._count()

    async def _guard(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except RollcallError as error:
            self._fail(error)

    def _fail(self, error: RollcallError) -> None:
        if self._ended is None:
            self._end(error)
            self._handlers["error"].emit(error)

    def _end(self, error: RollcallError) -> None:
        if self._ended is not None:
            return
        self._ended = error
        self._client._observers.discard(self._observe)
        self._client._message_observers.discard(self._see)
        self._client._recount_observers.discard(self._outdate)
        self._client._before_close.discard(self._markers.flush_before_close)
        for task in self._tasks:
            task.cancel()
        self._markers.discard(error)
        self._feed._stop()
        if self._room in self._room._membership.handles:
            self._room._release()  # The session repeats a leave that fails.
            self._client._carry_out()
