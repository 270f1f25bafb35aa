"""Verifies webhook requests according to the Standard Webhooks specification, and types their events."""

from __future__ import annotations

import hmac
import json
import re
import time
from base64 import b64decode, b64encode
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Literal, Protocol, TypedDict, cast

from . import _arguments as arguments
from ._types import RollcallError
from ._values import read_value

KEY_BYTES = 24


class BaseEvent(TypedDict, total=False):
    """`at_ms` is when the event happened, in Unix milliseconds."""

    revision: int
    at_ms: int


class PresenceEvent(BaseEvent, total=False):
    type: Literal["user.connected", "user.updated", "user.disconnected"]
    username: str
    device: str
    online: bool
    meta: dict[str, Any]
    ip: str
    port: int
    connected_at_ms: int
    reason: Literal["left", "expired"]


class MessageEvent(BaseEvent, total=False):
    type: Literal["message", "message.direct"]
    username: str
    device: str
    data: Any
    sent_at_ms: int
    event: str
    to: str
    published: bool


class EditEvent(BaseEvent, total=False):
    type: Literal["message.edited"]
    room: str
    edited: int
    data: Any


class DeletionEvent(BaseEvent, total=False):
    type: Literal["message.deleted"]
    room: str
    deleted: int


class EntryEvent(BaseEvent, total=False):
    type: Literal["state.changed"]
    room: str
    key: str
    set: Any
    append: str
    delete: bool
    by: str
    more: bool


class OccupancyEvent(BaseEvent, total=False):
    type: Literal["room.occupied", "room.vacated"]
    room: str


class ErasureEvent(BaseEvent, total=False):
    type: Literal["room.erased"]
    room: str


class ErasureFilterEvent(BaseEvent, total=False):
    """Delete your copy of what the filter selects, up to the revision `through`."""

    type: Literal["erasure"]
    user: str
    room: str
    prefix: str
    sent_since_ms: int
    state: bool
    through: int


GapEvent = TypedDict("GapEvent", {"type": Literal["gap"], "revision": int, "from": int, "to": int})
WebhookEvent = (
    PresenceEvent
    | MessageEvent
    | EditEvent
    | DeletionEvent
    | EntryEvent
    | OccupancyEvent
    | ErasureEvent
    | ErasureFilterEvent
    | GapEvent
)


class WebhookBatch(TypedDict):
    """Events arrive at least once. Deduplicate by `cluster`, `revision` and `type`."""

    cluster: str
    events: list[WebhookEvent]


class Headers(Protocol):
    def items(self) -> Iterable[tuple[str, str]]: ...


def verify_webhook(
    body: bytes | str, headers: Headers, *, secret: str | Iterable[str], tolerance_s: float = 300
) -> WebhookBatch:
    """Returns the events of a webhook request. Raises `unauthenticated` if its signature or timestamp is wrong.

    `body` is the raw body. `secret` is the endpoint's `whsec_` secret, or several during a rotation.
    """
    keys = read_secrets(secret)
    if not isinstance(tolerance_s, (int, float)) or not tolerance_s > 0:
        raise arguments.invalid("tolerance_s", "a positive number", tolerance_s)
    if not isinstance(body, (str, bytes, bytearray)):
        why = f"body must be the raw text or bytes, got {type(body).__name__}; verify it before parsing it"
        raise RollcallError("invalid_argument", why, "body")
    found = {name.lower(): value for name, value in headers.items()}
    for name in ("webhook-id", "webhook-timestamp", "webhook-signature"):
        if not found.get(name):
            raise refused(name, "is missing")
    timestamp = found["webhook-timestamp"]
    if not re.fullmatch("[0-9]{1,15}", timestamp) or abs(time.time() - int(timestamp)) > tolerance_s:
        raise refused("webhook-timestamp", f"is not within {tolerance_s:g} s of this machine's clock")
    raw = to_bytes(body) if isinstance(body, str) else body
    signed = to_bytes(f"{found['webhook-id']}.{timestamp}.") + raw
    expected = [b"v1," + b64encode(hmac.digest(key, signed, "sha256")) for key in keys]
    signatures = to_bytes(found["webhook-signature"]).split()
    if not any(hmac.compare_digest(it, given) for it in expected for given in signatures):
        raise refused("webhook-signature", "does not match; check the secret, and pass the body exactly as it arrived")
    batch = json.loads(raw)
    for event in batch["events"]:
        if event.get("encoding") == "base64":
            name = "set" if event["type"] == "state.changed" else "data"
            event[name] = read_value(event, name)
            del event["encoding"]
    return cast(WebhookBatch, batch)


def read_secrets(given: object) -> list[bytes]:
    """Takes one secret, a list, or the lines of a `secret_file`."""
    texts = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    secrets = [line for text in texts for line in (text.split() if isinstance(text, str) else [""])]
    return [read_secret(it) for it in secrets or [""]]


def read_secret(secret: str) -> bytes:
    with suppress(ValueError):
        key = b64decode(secret.removeprefix("whsec_"), validate=True)
        if secret.startswith("whsec_") and len(key) >= KEY_BYTES:
            return key
    why = f"secret must be the endpoint's secret: whsec_ followed by the base64 of at least {KEY_BYTES} bytes"
    raise RollcallError("invalid_argument", why, "secret")


def to_bytes(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def refused(field: str, problem: str) -> RollcallError:
    return RollcallError("unauthenticated", f"{field} {problem}", field)
