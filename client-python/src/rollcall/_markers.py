"""A user's read markers: one state entry for each room, whose value is a revision.

Each write is conditional, so a marker never moves back when devices race, and all waiting markers share a commit.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import copy
from random import uniform
from typing import NoReturn

from ._state import SharedState
from ._types import RollcallError
from ._wire import TEMPORARY_CODES

MOST_CHANGES = 256
"""With the pause, a commit takes half of a user's default allowance of events."""
PAUSE_S = 1.0
LAST_WRITES = 5
CLOSE_TIMEOUT_S = 2.0


class Markers:
    """The stored markers, and those that wait for the next commit."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._wanted: dict[str, int] = {}
        self._waiters: dict[asyncio.Future[None], tuple[str, int]] = {}
        self._is_due = asyncio.Event()
        self._writing = asyncio.Lock()
        self._discarded: RollcallError | None = None
        """Why waiting markers were last given up."""

    def get(self, room: str) -> int:
        return max(self._stored(room), self._wanted.get(room, 0))

    def advance(self, room: str, revision: int) -> None:
        if revision > self.get(room):
            self._wanted[room] = revision
            self._is_due.set()

    async def stored(self, room: str) -> None:
        """Returns when the room's marker, as it is now, has been stored."""
        if self.get(room) > self._stored(room):
            waiter = asyncio.get_running_loop().create_future()
            self._waiters[waiter] = room, self.get(room)
            await waiter

    def discard(self, error: RollcallError) -> None:
        """Gives up the waiting markers."""
        self._settle(error)
        if any(it > self._stored(room) for room, it in self._wanted.items()):
            self._discarded = copy(error)
        self._wanted.clear()

    async def run(self) -> NoReturn:
        """Writes the markers as they advance. Raises an error that a retry would not fix."""
        while True:
            await self._is_due.wait()
            await self._write()
            await asyncio.sleep(PAUSE_S * uniform(1, 1.25))

    async def flush(self) -> None:
        """Stores the waiting markers without pauses, or raises."""
        earlier = self._discarded
        for _ in range(LAST_WRITES + len(self._wanted) // MOST_CHANGES):
            error = await self._write()
            if self._discarded is not None and self._discarded is not earlier:  # The write in flight has failed.
                raise self._discarded
            if not self._wanted:
                return
            if error is not None and error.code != "conflict":
                break
        raise error or RollcallError("timeout", "the read markers could not be stored")

    async def flush_before_close(self) -> None:
        """A marker that cannot be stored in time fails its `mark_read`, but not the client's `close`."""
        with suppress(RollcallError, asyncio.TimeoutError):
            await asyncio.wait_for(self.flush(), CLOSE_TIMEOUT_S)

    def _stored(self, room: str) -> int:
        """A marker above the revision at which it was stored comes from another cluster, and counts as absent."""
        value = self._state.get(room)
        return value if type(value) is int and 0 < value <= self._state.revision(room) else 0

    async def _write(self) -> RollcallError | None:
        async with self._writing:
            batch = [(room, it) for room, it in self._wanted.items() if it > self._stored(room)][:MOST_CHANGES]
            failure = None
            try:
                if batch:
                    await self._state.commit(
                        conditions=[{"key": room, "revision": self._state.revision(room)} for room, _ in batch],
                        changes=[{"key": room, "set": it} for room, it in batch],
                    )
            except RollcallError as error:
                if error.code != "conflict" and error.code not in TEMPORARY_CODES:
                    raise
                failure = error
            self._settle(None if failure is None or failure.code == "conflict" else failure)
            self._wanted = {room: it for room, it in self._wanted.items() if it > self._stored(room)}
            if not self._wanted:
                self._is_due.clear()
            return failure

    def _settle(self, error: RollcallError | None) -> None:
        for waiter, (room, revision) in self._waiters.items():
            if not waiter.done() and revision <= self._stored(room):
                waiter.set_result(None)
            elif not waiter.done() and error is not None:
                waiter.set_exception(copy(error))
        self._waiters = {waiter: it for waiter, it in self._waiters.items() if not waiter.done()}
