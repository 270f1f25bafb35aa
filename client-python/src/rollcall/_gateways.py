"""Chooses the few gateways to which a client connects, and when it moves to another. Opens nothing itself.

Each client ranks the gateways in its own random order, so clients spread evenly and an added gateway displaces few
connections. The list never closes a connection, because gateways leave it whenever the store is down.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf
from random import Random

MOST_GATEWAYS = 256
MOST_CONNECTIONS = 8
MOVE_S = (10.0, 150.0)
"""The range of the time between two moves. Three searches take about five minutes."""


class Gateways:
    """Exists while a connected gateway lists all others."""

    def __init__(self, limit: int, random: Random) -> None:
        self.limit = min(max(limit, 2), MOST_CONNECTIONS)
        self.held = 0
        """The connections and attempts that count toward the limit."""
        self.responsive = 0
        self.open_at = -inf
        """The end of the pause after a lost connection or a failed attempt. All gateways share it."""
        self.move_at = -inf
        self._random = random
        self._salt = random.random()
        self._joined: list[int] = []
        """The gateways to search for behind a load balancer, newest first."""
        self._searches_left = 0

    def rank(self, url: str) -> float:
        """Lower is better. A gateway that returns to the list has the same rank."""
        return Random(f"{self._salt} {url}").random()

    def age(self, node: int | None) -> int:
        """How many gateways have joined after this one."""
        return self._joined.index(node) if node in self._joined else MOST_GATEWAYS

    def handle_joined(self, nodes: list[int]) -> None:
        self._joined = list(dict.fromkeys([*reversed(nodes), *self._joined]))[:MOST_GATEWAYS]
        # Each search has one chance in n, so these give a new gateway about its fair share.
        self._searches_left = self.limit

    def take_move(self, now: float) -> bool:
        """Whether it is time to look for a better gateway."""
        if now < self.move_at:
            return False
        self.move_at = now + self._random.uniform(*MOVE_S)
        return True

    def take_search(self, connected: Collection[int | None]) -> bool:
        """Whether to look for a new gateway through a load balancer."""
        if self._searches_left == 0 or all(node in connected for node in self._joined):
            self._joined = []
            return False
        self._searches_left -= 1
        return True
