"""Lets the application read its buffered events (a *turn*) before the session pauses it as a slow reader.

One read from a socket can hold 10,000 messages, and receiving them never suspends the connection's task. Without a
turn, even the fastest reader would be paused after 1,024 of them, and the rest would be discarded.
"""

from __future__ import annotations

import asyncio

from ._feed import MOST_WAITING, Feed

IDLE_ITERATIONS = 16
"""The wait for readers ends after this many iterations of the event loop without a read.

A new handle takes several iterations to reach the application, which cannot read before that.
"""
TURN_S = 0.2
"""The longest that a reader which is making progress holds up its connection."""


class Turns:
    """The feeds whose readers run before the next message is received."""

    def __init__(self) -> None:
        self.due: list[Feed] = []
        self._reads = 0

    def handle_news(self, feed: Feed) -> None:
        """Schedules a turn for the feed's reader if its buffer is almost full.

        A reader gets its next turn only after it has caught up, so a slow one cannot throttle the others.
        """
        if len(feed.waiting) >= MOST_WAITING - 1 and not feed.has_had_turn:
            feed.has_had_turn = True
            self.due.append(feed)

    def handle_read(self, feed: Feed) -> None:
        self._reads += 1
        if not feed.waiting:
            feed.has_had_turn = False

    async def give(self) -> None:
        """Returns when the readers have caught up, wait for something else, or have used up their time."""
        feeds = self.due
        self.due = []
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + TURN_S

        iterations_left = IDLE_ITERATIONS
        while iterations_left > 0 and any(feed.waiting for feed in feeds):
            reads = self._reads
            is_in_time = loop.time() < ends_at
            await asyncio.sleep(0)
            iterations_left = IDLE_ITERATIONS if is_in_time and self._reads > reads else iterations_left - 1
