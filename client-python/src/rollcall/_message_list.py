"""A contiguous, bounded part of a history that follows a handle's events and can be moved by loading pages.

A load notes the events that arrive while it waits, and applies them again to its result. A page therefore never undoes
an event, and never ends next to a hole that the sliding list has left meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import reduce
from math import inf
from random import uniform
from typing import NamedTuple, Protocol

from . import _arguments as arguments
from ._amendments import amend
from ._callbacks import Callbacks
from ._delivered import Known
from ._driver import Driver
from ._feed import MOST_MESSAGES, Feed
from ._types import Amendment, Deleted, Edited, Evicted, EvictedMessage, History, RollcallError, Said

PAGE = 50
MIN_RETRY_S = 0.5
MAX_RETRY_S = 8.0
FINAL_CODES = ("closed", "forbidden", "unknown_type")
"""The list or its handle ends with these, or the cluster has no history to read."""


class Source(Protocol):
    """A handle with one history."""

    _client: Driver

    @property
    def _subscription(self) -> object: ...
    @property
    def on(self) -> Callable[..., Callable[[], None]]: ...
    @property
    def history(self) -> Callable[..., Awaitable[History]]: ...
    def _feeds(self) -> list[Feed]: ...
    def _dispatch(self) -> None: ...


class View(NamedTuple):
    """The list's contents. Live messages up to `floor` are left out, because a page has brought them."""

    messages: tuple[Said, ...]
    has_older: bool
    has_newer: bool = False
    floor: int = 0
    start: float = inf
    """The revision at which the list began before its oldest messages were deleted."""

    @property
    def first(self) -> float:
        return min(self.start, self.messages[0].revision) if self.messages else self.start


class MessageList:
    """At most 1,000 consecutive messages, with edits, deletions and reactions applied. Loads run in call order."""

    def __init__(self, source: Source, has_older: bool) -> None:
        """Use `message_list` of a handle."""
        self._source = source
        self._view = View((), has_older)
        self._is_paged = False
        """Until the first load, the list keeps the messages from before a gap."""
        self._after_gap = 0
        """The revision of the first message after the last gap. That message may have been deleted since."""
        self._cluster = self._current_cluster()
        """The cluster incarnation that the list's revisions belong to."""
        self._journal: list[Said | Amendment] | None = None
        self._loading = asyncio.Lock()
        self._last: tuple[object, asyncio.Future[None]] | None = None
        self._listeners = Callbacks()
        self._stops = [source.on(it, self._receive) for it in ("message", "deleted", "edited", "reacted", "evicted")]
        delivered = source._feeds()[0].delivered
        delivered.lists.append(self._known)
        delivered.reloads.append(self._start_reload)
        self._stops.append(lambda: delivered.lists.remove(self._known))
        self._stops.append(lambda: delivered.reloads.remove(self._start_reload))

    @property
    def messages(self) -> tuple[Said, ...]:
        """Oldest first, without transient messages."""
        return self._view.messages

    @property
    def has_older(self) -> bool:
        return self._view.has_older

    @property
    def has_newer(self) -> bool:
        """While this is true, new messages are not added."""
        return self._view.has_newer

    async def load_older(self, limit: int = PAGE) -> None:
        """Adds up to `limit` older messages. A full list drops its newest."""

        async def read(view: View) -> View:
            if not view.has_older:
                return view
            before = next((it.revision for it in view.messages if it.to is None), None)  # Pages have no direct ones.
            page = await self._source.history(before=before, limit=limit)
            merged = sorted(page.messages + view.messages, key=lambda it: it.revision)
            if before is None:
                return view_of(merged, page.more, False)
            has_newer = view.has_newer or len(merged) > MOST_MESSAGES
            return View(tuple(merged[:MOST_MESSAGES]), page.more, has_newer, view.floor)

        await self._load("older", limit, read)

    async def load_newer(self, limit: int = PAGE) -> None:
        """Adds up to `limit` newer messages. A full list drops its oldest."""

        async def read(view: View) -> View:
            if not view.has_newer:
                return view
            if not view.messages:
                return await self._newest(limit)
            page = await self._source.history(after=view.messages[-1].revision, limit=limit)
            if page.truncated:  # Eviction has removed the messages between the list and the page.
                return view_of(page.messages, True, page.more)
            return view_of(view.messages + page.messages, view.has_older, page.more)

        await self._load("newer", limit, read)

    async def load_newest(self, limit: int = PAGE) -> None:
        """Replaces the list with the newest messages."""
        await self._load("newest", limit, lambda _: self._newest(limit))

    async def open_at(self, revision: int, limit: int = PAGE) -> bool:
        """Replaces the list with the messages around this one. Returns whether it exists."""

        async def read(_: View) -> View:
            history, half = self._source.history, (limit + 1) // 2
            pages = history(before=revision + 1, limit=half), history(after=revision, limit=half)
            older, newer = await asyncio.gather(*pages)
            both = older.messages + newer.messages
            return view_of(both[:limit], older.more, newer.more or len(both) > limit)

        await self._load(arguments.integer("revision", revision, 1), limit, read)
        return any(it.revision == revision for it in self.messages)

    def on_change(self, listener: Callable[[], object]) -> Callable[[], None]:
        """Calls `listener` after each change. Returns a function that removes it."""
        return self._listeners.add("listener", listener)

    def close(self) -> None:
        """Stops updating the list."""
        while self._stops:
            self._stops.pop()()

    async def _newest(self, limit: int) -> View:
        page = await self._source.history(limit=limit)
        return view_of(page.messages, page.more, False)

    async def _load(self, name: object, limit: int, read: Callable[[View], Awaitable[View]]) -> None:
        """A scroll handler repeats its call, so equal calls that overlap share one load."""
        kind = name, arguments.integer("limit", limit, 1, MOST_MESSAGES // 2)
        if self._last is None or self._last[0] != kind or self._last[1].done():
            self._last = kind, asyncio.ensure_future(self._run(read))
        await asyncio.shield(self._last[1])

    async def _run(self, read: Callable[[View], Awaitable[View]]) -> None:
        async with self._loading:
            if not self._stops:
                raise RollcallError("closed", "the message list is closed; call message_list() for a new one")
            self._source._dispatch()  # The initial history may still be waiting.
            view, gaps = self._view, {feed: feed.gaps for feed in self._source._feeds()}
            if not self._is_paged:
                start = max((at for at, it in enumerate(view.messages) if it.lost), default=0)
                kept = tuple(it for it in view.messages[start:] if it.revision >= self._after_gap)
                view = view._replace(messages=kept)
            if (cluster := self._current_cluster()) != self._cluster:
                view = View((), True, True)
            journal: list[Said | Amendment] = []
            self._journal = journal
            try:
                view = await read(view)
            finally:
                self._journal = None
            self._is_paged = True
            if view.has_newer or not any(isinstance(it, Said) and it.lost for it in journal):
                self._cluster = cluster
            self._show(reduce(self._apply, journal, view))
            for feed in self._source._feeds():
                if feed.gaps > gaps.get(feed, 0):  # The page may predate the gap.
                    self._source._client._recheck(feed)

    def _start_reload(self) -> None:
        client = self._source._client
        # The session is in the middle of a step, which an eager task must not interrupt.
        client._loop.call_soon(lambda: client._start(self._reload()))

    async def _reload(self) -> None:
        """Adds the messages whose deletion a restore of the cluster has undone."""
        retry_s = MIN_RETRY_S
        while self._stops and self._source._subscription is not None:
            try:
                async with self._loading:
                    return await self._add_missing()
            except RollcallError as error:
                if error.code in FINAL_CODES or self._source._client._session.ended is not None:
                    return
            await asyncio.sleep(uniform(retry_s, 2 * retry_s))
            retry_s = min(2 * retry_s, MAX_RETRY_S)

    async def _add_missing(self) -> None:
        view = self._view
        # Later messages arrive as events.
        last = max((feed.revision or 0 for feed in self._source._feeds()), default=0)
        if view.has_newer:
            last = view.messages[-1].revision if view.messages else 0

        journal: list[Said | Amendment] = []
        self._journal = journal
        try:
            found = await self._read_range(view.first if view.has_older else 0, last + 1)
        finally:
            self._journal = None

        view = self._view
        shown = {(it.revision, it.sent_at_ms) for it in view.messages}
        missing = tuple(it for it in found.messages if (it.revision, it.sent_at_ms) not in shown)
        missing = reduce(amended, (it for it in journal if not isinstance(it, Said)), missing)
        if missing and self._stops:
            merged = sorted(missing + view.messages, key=lambda it: it.revision)
            whole = view_of(merged, view.has_older or found.has_older, view.has_newer)
            self._show(whole._replace(floor=max(view.floor, missing[-1].revision), start=view.start))

    async def _read_range(self, first: float, before: int) -> View:
        """Reads the history backwards to the revision `first`, or until it fills a list."""
        found: tuple[Said, ...] = ()
        more = True
        while more and before > first and len(found) < MOST_MESSAGES:
            limit = min(max(len(self.messages), len(found)) + PAGE, MOST_MESSAGES // 2)
            page = await self._source.history(before=before, limit=limit)
            found = page.messages + found
            before = found[0].revision if found else 0
            more = page.more

        wanted = [it for it in found if it.revision >= first]
        return view_of(wanted, more or len(wanted) < len(found), False)

    def _current_cluster(self) -> object:
        return self._source._client._session.welcome.get("cluster")

    def _receive(self, event: Said | Amendment) -> None:
        if isinstance(event, Said) and not event.store:
            return
        if isinstance(event, Said) and event.lost:
            self._after_gap = event.revision
            if not self._view.has_newer:
                self._cluster = self._current_cluster()
        if self._journal is not None:
            self._journal.append(event)
        self._show(self._apply(self._view, event))

    def _apply(self, view: View, event: Said | Amendment) -> View:
        if not isinstance(event, Said):
            return view._replace(messages=amended(view.messages, event), start=view.first)
        if view.has_newer:
            return view
        if event.lost and self._is_paged:
            return view_of([event], True, False)
        if event.revision <= view.floor and event.to is None:
            return view
        has_older = view.has_older or event.lost or len(view.messages) == MOST_MESSAGES
        return view._replace(messages=(*view.messages[1 - MOST_MESSAGES :], event), has_older=has_older)

    def _show(self, view: View) -> None:
        old, self._view = self._view, view
        if view.messages is not old.messages or (view.has_older, view.has_newer) != (old.has_older, old.has_newer):
            self._listeners.emit()

    def _known(self) -> dict[int, Known]:
        def known(it: Said) -> Known:
            room = "" if it.room is None else f"{it.room}/{it.name}".rpartition("/")[0]
            return Known(room, it.user, it.sent_at_ms, it.edit_revision or 0, it.reactions, it.reaction_summary)

        return {it.revision: known(it) for it in self.messages if it.to is None}


def view_of(messages: Iterable[Said], has_older: bool, has_newer: bool) -> View:
    """Keeps the newest messages that fit."""
    every = tuple(messages)
    floor = max((it.revision for it in every if it.to is None), default=0)
    return View(every[-MOST_MESSAGES:], has_older or len(every) > MOST_MESSAGES, has_newer, floor)


def amended(messages: tuple[Said, ...], event: Amendment) -> tuple[Said, ...]:
    """Returns the same tuple if the event changes nothing. `Said` cannot tell, as it does not compare every field."""
    if isinstance(event, Evicted):
        gone = set(event.messages)
        result = [it for it in messages if EvictedMessage(it.revision, it.sent_at_ms) not in gone]
    elif isinstance(event, Deleted):
        result = [it for it in messages if it.revision != event.deleted]
    else:
        target = event.edited if isinstance(event, Edited) else event.reacted
        result = [amend(it, event) if it.revision == target else it for it in messages]
    return messages if list(map(id, result)) == list(map(id, messages)) else tuple(result)
