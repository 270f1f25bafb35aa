"""Validation of the application's arguments. Errors name the argument, not the wire field."""

from __future__ import annotations

import functools
import re
import reprlib
from collections.abc import Awaitable, Callable, Iterable
from numbers import Integral
from typing import Any, TypeVar, cast
from uuid import UUID

from ._feed import MOST_MESSAGES, Cursor
from ._types import Name as Name
from ._types import RollcallError
from ._values import value_fields
from ._wire import without_none

NAME_BYTES = 128
MOST_STATE_PREFIXES = 64
Write = TypeVar("Write", bound=Callable[..., Awaitable[Any]])
OMITTED: Any = ...
"""The default of an option that narrows an audience or a deletion, such as a recipient or a key prefix.

If `None` were the default, a value that the caller failed to look up would select everything.
"""


def invalid(argument: str, expected: str, value: object) -> RollcallError:
    return RollcallError("invalid_argument", f"{argument} must be {expected}, got {reprlib.repr(value)}", argument)


def name(argument: str, value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, Integral) and not isinstance(value, bool):
        return str(int(value))
    if isinstance(value, UUID):
        return str(value)
    raise invalid(argument, "a string or an integer", value)


def optional_name(argument: str, value: object) -> str | None:
    return None if value is None else name(argument, value)


def narrowing(argument: str, value: object, effect: str) -> str | None:
    """Validates a name whose default is `OMITTED`. `effect` is what omitting it does."""
    if value is None or value == "":
        why = f"{argument} is {value!r}; pass a value, or omit the argument to {effect}"
        raise RollcallError("invalid_argument", why, argument)
    return None if value is OMITTED else name(argument, value)


def requires_revision(write: Write) -> Write:
    """Refuses an explicit `if_revision=None`. A revision that the caller failed to find must not drop the condition."""

    @functools.wraps(write)
    async def checked(*positional: Any, **keywords: Any) -> Any:
        if keywords.get("if_revision", OMITTED) is None:
            why = "if_revision is None; pass a revision, or omit the argument to write unconditionally"
            raise RollcallError("invalid_argument", why, "if_revision")
        return await write(*positional, **keywords)

    return cast("Write", checked)


def names(argument: str, value: object) -> list[str]:
    """Accepts one name or an iterable of names."""
    if isinstance(value, Iterable) and not isinstance(value, (str, bytes, bytearray)):
        return [name(argument, it) for it in value]
    return [name(argument, value)]


def state_prefixes(value: object) -> list[str]:
    """Accepts one key prefix or an iterable of them. The server checks their characters and lengths."""
    prefixes = names("state_prefixes", value)
    if not 1 <= len(prefixes) <= MOST_STATE_PREFIXES:
        raise invalid("state_prefixes", f"1 to {MOST_STATE_PREFIXES} prefixes", prefixes)
    return prefixes


def name_part(argument: str, value: object) -> str:
    """Validates a room or a member name, which together form a username."""
    text = name(argument, value)
    if not re.fullmatch(r"[^\s\x00-\x1f\x7f-\x9f]+", text):
        raise invalid(argument, "a non-empty name without whitespace or control characters", value)
    return text


def history(value: object) -> int:
    return integer("history", value, 0, MOST_MESSAGES)


def heartbeat_ms(seconds: object) -> int | None:
    if seconds is None:
        return None
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)) or not seconds >= 0:
        raise invalid("heartbeat_interval", "a non-negative number of seconds", seconds)
    return round(min(seconds * 1000, 2**32 - 1))  # Servers grant far less.


def integer(argument: str, value: object, least: int = 0, most: int = 2**53 - 1) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
        raise invalid(argument, f"an integer from {least} to {most}", value)
    return value


def flag(argument: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise invalid(argument, "True or False", value)
    return value


def revision(argument: str, value: object) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise invalid(argument, "an integer", value)
    return value


def target(room: object, user: object) -> dict[str, Any]:
    """Returns the fields that select one message history: that of a room, or the notifications of a user."""
    if (room is None) == (user is None):
        raise RollcallError("invalid_argument", "pass exactly one of room and user", "room")
    return {"room": name("room", room)} if user is None else {"user": name("user", user)}


def reaction_form(reactions: object, by: object) -> dict[str, Any]:
    """Returns the fields of a request that select a form of reactions."""
    if reactions == "summary":
        return without_none({"reactions": True, "reaction_summary": True, "by": optional_name("by", by)})
    if isinstance(reactions, str):
        raise invalid("reactions", 'True, False or "summary"', reactions)
    return {"reactions": True} if flag("reactions", reactions) else {}


def member_name(subject: str) -> str | None:
    """Returns a token's subject if a member can have it as its name."""
    return subject if re.fullmatch(r"[^\s/]+", subject) and len(subject.encode()) <= NAME_BYTES else None


def page(
    room: object, user: object, before: object, after: object, limit: object, reactions: dict[str, Any]
) -> dict[str, Any]:
    """Returns the payload of a `GetMessages`."""
    options = {"before": before, "after": after, "limit": limit, **reactions}
    return without_none({**target(room, user), **options})


def reaction(room: object, number: object, key: object, by: object, on: bool) -> dict[str, Any]:
    """Returns the payload of a `React`."""
    names = {"room": name("room", room), "key": name("key", key), "by": name("by", by)}
    return {**names, "revision": revision("revision", number), "on": on}


def edit(room: object, number: object, data: object, lock: object = None) -> dict[str, Any]:
    """Returns the payload of an `EditMessage`."""
    return {"room": name("room", room), "revision": revision("revision", number), **patch(data, lock)}


def patch(data: object, lock: object) -> dict[str, Any]:
    """Returns the fields of an edit that change the message."""
    if not (lock is None or isinstance(lock, bool)):
        raise invalid("lock", "True, False or None", lock)
    return {**value_fields("data", data), **without_none({"lock": lock})}


def message_options(event: object, store: object) -> dict[str, object]:
    """Returns only the fields that differ from their defaults."""
    return without_none({"event": event, "store": None if flag("store", store) else False})


def publication(
    data: object,
    room: object,
    user: object,
    event: object,
    from_: object,
    store: object,
    editable: object,
    original_sent_at_ms: object,
) -> dict[str, object]:
    """Returns the payload of a `Publish`."""
    if original_sent_at_ms is not None:
        integer("original_sent_at_ms", original_sent_at_ms)
    fields = {
        "editable": flag("editable", editable) or None,
        "original_sent_at_ms": original_sent_at_ms,
        "room": optional_name("room", room),
        "user": optional_name("user", user),
        "from": optional_name("from_", from_),
    }
    return {**without_none(fields), **value_fields("data", data), **message_options(event, store)}


def cursor(value: object) -> Cursor | None:
    """Parses `cluster:revision` or a bare revision. Whitespace and a BOM, as left by a file, are ignored."""
    if value is None:
        return None
    text = str(value).lstrip("\ufeff").strip() if isinstance(value, (str, int)) else ""
    found = re.fullmatch(r"(?:(\S+):)?([0-9]{1,16})", text)
    if found is None:
        raise invalid("since", "the cursor of a subscription, or a revision", value)
    return Cursor(found[1], int(found[2]))


def join_error(error: RollcallError, room: str, member: str) -> RollcallError:
    """Rewrites a server's error in terms of the arguments of `join`."""
    if error.field not in ("username", "prefix", "room", "inbox", "messages"):
        return error
    if error.code != "invalid_argument":
        argument = "as_" if error.field in ("username", "inbox") else "room"
        return RollcallError(error.code, error.message, argument, error.reason)
    parts = {"as_": member, "room": room}
    if len(f"{room}/{member}".encode()) > NAME_BYTES:
        argument = max(parts, key=lambda it: len(parts[it].encode()))
        return invalid(argument, f"shorter (room and as_ share {NAME_BYTES - 1} bytes)", parts[argument])
    likely = min(parts, key=lambda it: (parts[it].isprintable(), parts[it].isascii()))
    argument = "room" if error.reason == "invisible_in_room" else likely
    refusal = invalid(argument, "a name without invisible characters", parts[argument])
    refusal.reason = error.reason
    return refusal
