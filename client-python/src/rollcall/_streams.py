"""Subscriptions as applications use them: an async iterator over a feed."""

from __future__ import annotations

import asyncio
from copy import copy
from types import TracebackType

from ._connections import USER_CHANGED
from ._driver import Driver
from ._feed import Feed, FeedEvent
from ._roster import Roster
from ._types import Change, Deleted, Edited, Evicted, Lost, Message, Reacted, User, UserDisconnected


class Subscription:
    """The matching users, and an async iterator of their changes, in order. `async with` unsubscribes.

    Iteration stops when the client closes. If a server refuses the subscription later, the iterator raises the error.
    """

    def __init__(self, client: Driver, feed: Feed) -> None:
        self._client = client
        self._feed = feed
        self._news = asyncio.Event()
        self._users: Roster[User] | None = None

    @property
    def users(self) -> tuple[User, ...]:
        """The users after the last change read, sorted by name. Changes replayed by `since` are included already."""
        if self._users is None or self._feed.ended is USER_CHANGED:
            self._users = Roster(self._feed.here, User)
        return self._users.all()

    @property
    def cursor(self) -> str:
        """The position after the last change read. Pass it to `subscribe` as `since` to resume from there."""
        return str(self._feed.cursor)

    @property
    def recovered(self) -> bool | None:
        """Whether every change after `since` is delivered: false after a gap, `None` without `since`."""
        return None if self._feed.since is None else self.gaps == 0

    @property
    def gaps(self) -> int:
        """How many times changes were missed because the servers no longer had them."""
        return self._feed.gaps

    async def unsubscribe(self) -> None:
        """Ends the subscription and discards its unread changes."""
        self._close()

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> Change:
        while (event := await self.next_event()) is not None:
            if not isinstance(event, Deleted):
                return event
        raise StopAsyncIteration

    async def next_event(self) -> Change | Deleted | None:
        """Returns the next event, or `None` at the end. Unlike iteration, this includes requested deletions."""
        change = await self._next()
        while isinstance(change, (Edited, Reacted, Evicted, Lost)):  # Only room handles pass these on.
            change = await self._next()
        if change is not None and self._users is not None and not isinstance(change, (Message, Deleted)):
            device = change.device if isinstance(change, UserDisconnected) else change.address.device
            self._users.set(change.username, device, self._feed.here.get((change.username, device)))
        return change

    async def __aenter__(self) -> Subscription:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.unsubscribe()

    async def _next(self) -> FeedEvent | None:
        while (change := self._poll()) is None and self._feed.ended is None:
            self._news.clear()
            await self._news.wait()
        return change

    def _poll(self) -> FeedEvent | None:
        """Returns the next event, if one has arrived. After the last one, raises the error that ended the feed."""
        if self._feed.ended is None:
            self._client._check_usable()
        change = self._client._read(self._feed)
        if change is None and self._feed.ended is not None and not self._feed.is_unwanted:
            raise copy(self._feed.ended)
        return change

    def _close(self) -> None:
        self._feed.discard()
        self._client._end_subscription(self._feed)
        self._news.set()
