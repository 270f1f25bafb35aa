"""Groups a subscription's state pushes into snapshots and whole commits. It keeps no copy of the state."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any


@dataclass(frozen=True)
class StateUpdate:
    """The entries of every room at `revision`, or the `StateChanged` payloads of a commit that ends there."""

    revision: int
    snapshot: dict[str, list[dict[str, Any]]] | None = None
    changes: tuple[dict[str, Any], ...] = ()


@dataclass
class StateUpdates:
    """Outlives connections, so that a resume completes a commit whose first changes have arrived."""

    cluster: str | None = None
    revision: int = 0
    """The newest change that was taken, or that the last snapshot includes."""
    held: list[dict[str, Any]] = field(default_factory=list)
    unfinished_rooms: set[str] = field(default_factory=set)

    def take_snapshot(self, cluster: str, answer: dict[str, Any]) -> StateUpdate | None:
        """Takes a complete `Subscribed`. An older snapshot, from a lagging server, is ignored."""
        if "state" not in answer or (cluster == self.cluster and answer["revision"] <= self.revision):
            return None
        self.cluster, self.revision, self.held, self.unfinished_rooms = cluster, answer["revision"], [], set()
        return StateUpdate(self.revision, snapshot=answer["state"])

    def take_change(self, change: dict[str, Any]) -> StateUpdate | None:
        if change["revision"] <= self.revision:
            return None
        self.revision = change["revision"]
        self.held.append(change)
        if change.get("more"):
            self.unfinished_rooms.add(change["room"])
        else:
            self.unfinished_rooms.discard(change["room"])
        return self._finished()

    def forget_room(self, room: str) -> StateUpdate | None:
        """Returns the rest of a commit that was waiting only for this room."""
        self.held = [it for it in self.held if it["room"] != room]
        self.unfinished_rooms.discard(room)
        return self._finished()

    def copy(self) -> StateUpdates:
        return replace(self, held=list(self.held), unfinished_rooms=set(self.unfinished_rooms))

    def _finished(self) -> StateUpdate | None:
        if self.unfinished_rooms or not self.held:
            return None
        changes, self.held = tuple(self.held), []
        return StateUpdate(self.revision, changes=changes)
