"""Decoding of the compact envelope: the arrays that stand for `Message`, `Sent` and `StateChanged`."""

from __future__ import annotations

from typing import Any

BLOCK = 1000
"""In a short array, a smaller number replaces the last three digits of the previous message's number."""


class Decoder:
    """Converts the arrays of one connection to plain messages. It must see all of them, in order."""

    def __init__(self) -> None:
        self._room = ""
        self._previous: dict[str, Any] = {}
        self._context: dict[str, Any] = {}
        """The fields that the next state change shares with the previous one."""
        self._state_revision = 0

    def expand_all(self, message: Any) -> list[Any]:
        """As `expand`, but also for an array of state changes, which can stand for several messages."""
        match message:
            case [dict() as changed, names, value, revision]:
                return self._state_changes(changed, names, value, revision)
            case [str() | list() as names, value, revision]:
                return self._state_changes({}, names, value, revision)
        return [self.expand(message)]

    def expand(self, message: Any) -> Any:
        """Returns an object unchanged. Raises `ValueError`, `KeyError` or `TypeError` for an invalid array."""
        if not isinstance(message, list):
            return message
        if len(message) <= 3:
            number, revision, *rest = message
            return {"type": "Sent", "id": number, "payload": dict(*rest, revision=revision)}
        if isinstance(message[0], str):
            name, data, revision, time, *optional = message
            username = self._room + name
            revision, time = self._whole("revision", revision), self._whole("sent_at_ms", time)
        else:
            subscription, username, data, revision, time, *optional = message
            self._room = username[: username.rfind("/") + 1]
            self._previous = dict(*optional[1:2], subscription=subscription)
        self._previous.update(revision=revision, sent_at_ms=time)
        device = optional[0] if optional else "default"
        return {"type": "Message", "payload": {**self._previous, "username": username, "device": device, "data": data}}

    def _state_changes(self, changed: dict[str, Any], names: str | list[str], value: Any, first: int) -> list[Any]:
        self._context.update(changed)
        shared = {name: it for name, it in self._context.items() if it is not None}
        operation, (start, end) = shared.pop("operation"), shared.pop("affixes")
        if first < BLOCK and "subscription" not in changed:
            first += self._state_revision - self._state_revision % BLOCK
        keys = [start + name + end for name in ([names] if isinstance(names, str) else names)]
        changes = [{**shared, "key": key, operation: value, "revision": it} for it, key in enumerate(keys, first)]
        for change in changes[:-1]:
            change["more"] = True
        self._state_revision = first + len(keys) - 1
        return [{"type": "StateChanged", "payload": it} for it in changes]

    def _whole(self, field: str, given: int) -> int:
        previous: int = self._previous[field]
        return previous - previous % BLOCK + given if given < BLOCK else given
