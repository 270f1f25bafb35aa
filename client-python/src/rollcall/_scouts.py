"""When to make a discovery attempt (a *scout*): an extra connection through a URL that may be a load balancer.

Behind a load balancer, each connection through the same URL can reach a different server. Discovery attempts use that
to find a standby server, or a replacement for a lost one, so that calls and the session survive the loss of a server.
"""

from __future__ import annotations

from math import inf
from random import Random

from ._servers import LONGEST_DELAY_S, SHORTEST_DELAY_S

HEALTHY_WANTED = 2
"""The number of healthy connections at which discovery attempts stop: the primary and one standby."""
INTERVAL_S = 1.0
QUICK_ATTEMPTS = 3
"""The number of discovery attempts after which the interval between them starts to double."""
LONGEST_INTERVAL_S = 60.0


class Scouts:
    """The schedule of discovery attempts."""

    def __init__(self, random: Random) -> None:
        self.due = inf
        """The time of the next discovery attempt, or infinity if none is needed."""
        self.attempts = 0
        self._random = random
        self._healthy = 0

    def plan(self, now: float, healthy: int, members: int) -> None:
        """Schedules or cancels the next discovery attempt, given the numbers of healthy connections and of servers."""
        has_lost, self._healthy = healthy < self._healthy, healthy
        if healthy >= min(HEALTHY_WANTED, max(members, 1)):
            self.due = inf
        elif has_lost or self.due == inf:
            self.attempts = 0
            self.hurry(now + (SHORTEST_DELAY_S if has_lost and not healthy else INTERVAL_S))

    def handle_attempt(self, now: float) -> None:
        """Counts an attempt, and schedules the next one with exponential backoff and jitter."""
        self.attempts += 1
        interval_s = INTERVAL_S * 2 ** min(max(self.attempts - QUICK_ATTEMPTS, 0), 10)
        longest_s = LONGEST_INTERVAL_S if self._healthy else LONGEST_DELAY_S
        self.due = now + min(interval_s, longest_s) * self._random.uniform(0.75, 1.0)

    def hurry(self, at: float) -> None:
        """Schedules the next attempt for `at`, unless it is already due earlier."""
        self.due = min(self.due, at)
