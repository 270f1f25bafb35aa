"""What this client has registered: what the application wants, and what the cluster has.

Where the two differ, `repair` names the write that brings them together. Sends nothing itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ._requests import Key, Request
from ._types import Event, RegistrationLost, RegistrationRenewed, RollcallError

ECHO_S = 30.0
"""So long a link may take to tell what another one has told."""


@dataclass
class Hold:
    """One device of a user."""

    wanted: str | None = None
    """The payload of the `ConnectUser` that the application wants to stand."""
    has: str | None = None
    """The payload of the one that stands, as far as replies tell."""
    is_busy: bool = False
    """A write about it is under way: they go one after the other."""


class Holds:
    """All registrations that are held, asked for or yet to be taken back."""

    def __init__(self) -> None:
        self._all: dict[Key, Hold] = {}
        self._unequal: dict[Key, None] = {}
        self._changed: set[Key] = set()
        self._echoes: dict[tuple[int, Key], float] = {}
        """Links that will tell once more what another one has told, and until when."""

    def __len__(self) -> int:
        return len(self._all)

    def is_wanted(self, key: Key) -> bool:
        return key in self._all and self._all[key].wanted is not None

    def wanted(self) -> list[Key]:
        return [key for key in self._all if self.is_wanted(key)]

    def usernames(self) -> list[str]:
        """The names that are held or being registered."""
        return [name for (name, _), it in self._all.items() if it.wanted is not None or it.is_busy]

    def begin(self, key: Key) -> bool:
        """A write about this device wants to go out. Returns whether it may."""
        hold = self._all.setdefault(key, Hold())
        may_go = not hold.is_busy
        hold.is_busy = True
        return may_go

    def end(self, request: Request, key: Key, error: RollcallError | None) -> Event | None:
        """A write about this device has its outcome. Returns what is to be told of it."""
        hold, own = self._all[key], request.is_repair
        hold.is_busy = False
        event: Event | None = None
        if request.type == "DisconnectUser":
            hold.wanted = None
            # Where nobody could be told, that is made good later.
            if error is None or own or error.code in ("not_found", "not_owner"):
                hold.has = None
        elif error is None:
            if own and hold.wanted == request.payload:
                event = RegistrationRenewed(*key)
            # One whose call gave up is nobody's wish any more: what stood before is, if anything.
            hold.wanted = hold.wanted if request.call is None else request.payload
            hold.has = None if request.is_outdated else request.payload
        elif own:
            event = None if hold.wanted is None else RegistrationLost(*key, error)
            hold.wanted = hold.has = None
        self._compare(key)
        return event

    def release(self, key: Key) -> None:
        """The application does not want it any more, and nobody could be told yet."""
        if key in self._all:
            self._all[key].wanted = None
            self._compare(key)

    def release_all(self) -> None:
        for key in list(self._all):
            self.release(key)

    def replaced(self, key: Key, link: int, others: Iterable[int], now: float) -> bool:
        """A link tells that somebody else has it, as each will. Returns whether that is news."""
        if self._echoes.pop((link, key), 0.0) > now:
            return False
        self._echoes = {it: until for it, until in self._echoes.items() if until > now}
        self._echoes.update({(other, key): now + ECHO_S for other in others})
        hold = self._all.get(key)
        if hold is None or hold.wanted is None:
            return False
        hold.wanted = hold.has = None
        self._compare(key)
        return True

    def expire_all(self) -> None:
        """The session has ended at the cluster, and all that it held with it."""
        for key, hold in list(self._all.items()):
            hold.has = None
            self._compare(key)

    def standing(self, username: str) -> bool | None:
        """Whether a device of this name stands; `None` where none is wanted or under way."""
        holds = [it for (name, _), it in self._all.items() if name == username]
        if any(it.wanted is not None and it.wanted == it.has for it in holds):
            return True
        return False if any(it.wanted is not None or it.is_busy for it in holds) else None

    def speaks(self, key: Key) -> bool:
        """Whether a message of this device may go out: not while it is to be registered again."""
        hold = self._all.get(key, Hold())
        return hold.wanted is None or hold.has is not None

    def repair(self) -> tuple[Key, str | None] | None:
        """The next device that needs a write, and the registration to make, if not to end it."""
        for key in list(self._unequal):
            hold = self._all.get(key, Hold())
            if hold.is_busy:
                continue  # It is compared again when that is finished.
            del self._unequal[key]
            if hold.wanted != hold.has:
                hold.is_busy = True
                return key, hold.wanted
        return None

    def take_changed(self) -> set[Key]:
        """Returns the registrations whose state has changed since the last call."""
        changed, self._changed = self._changed, set()
        return changed

    def _compare(self, key: Key) -> None:
        self._changed.add(key)
        hold = self._all[key]
        if hold.wanted != hold.has:
            self._unequal[key] = None
        elif hold.wanted is None and not hold.is_busy:
            del self._all[key]
