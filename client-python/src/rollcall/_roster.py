"""A sorted list of users that is updated one device at a time, never rebuilt."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Generic, TypeVar

from ._feed import Here, users
from ._types import Address, Member, User

Entry = TypeVar("Entry", User, Member)


class Roster(Generic[Entry]):
    """The users of a subscription or the members of a room, sorted by username."""

    def __init__(self, here: Here, make: Callable[[str, tuple[Address, ...]], Entry]) -> None:
        found = users(here)
        self._make: Callable[[str, tuple[Address, ...]], Entry] = make
        self._usernames = [it.username for it in found]
        self._entries: list[Entry] = [make(it.username, it.addresses) for it in found]
        self._snapshot: tuple[Entry, ...] | None = None

    def all(self) -> tuple[Entry, ...]:
        if self._snapshot is None:
            self._snapshot = tuple(self._entries)
        return self._snapshot

    def get(self, username: str) -> Entry | None:
        at = bisect_left(self._usernames, username)
        return self._entries[at] if self._usernames[at : at + 1] == [username] else None

    def set(self, username: str, device: str, address: Address | None) -> None:
        """Adds or replaces a device, or removes it if `address` is `None`."""
        before = self.get(username)
        addresses: list[Address] = [it for it in before.addresses if it.device != device] if before else []
        if address is not None:
            addresses = sorted([*addresses, address], key=lambda it: it.device)
        at = bisect_left(self._usernames, username)
        place = slice(at, at + 1 if before else at)
        self._usernames[place] = [username] if addresses else []
        self._entries[place] = [self._make(username, tuple(addresses))] if addresses else []
        self._snapshot = None

    def remove_room(self, room: str) -> None:
        kept = [at for at, it in enumerate(self._usernames) if it.rpartition("/")[0] != room]
        self._usernames, self._entries = [self._usernames[at] for at in kept], [self._entries[at] for at in kept]
        self._snapshot = None
