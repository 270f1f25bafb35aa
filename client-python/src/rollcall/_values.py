"""Encodes the application's values, and refuses those that would not arrive."""

from __future__ import annotations

import json
import warnings
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any

from ._types import RollcallError
from ._wire import encode

Default = Callable[[Any], Any] | None
"""Converts a value that JSON cannot carry, as `default` does in `json.dumps`."""
JsonEncoder = type[json.JSONEncoder] | json.JSONEncoder | Default


def default_of(encoder: object) -> Default:
    """Takes only an encoder's `default` method. Its other settings could produce text that servers refuse."""
    if isinstance(encoder, type) and issubclass(encoder, json.JSONEncoder):
        encoder = encoder()
    if isinstance(encoder, json.JSONEncoder):
        return encoder.default
    if encoder is None or callable(encoder):
        return encoder
    why = f"json_encoder must be a json.JSONEncoder or a function, got {type(encoder).__name__}"
    raise RollcallError("invalid_argument", why, "json_encoder")


def value_field(payload: dict[str, Any]) -> str | None:
    """The argument that holds the application's value."""
    return next((it for it in ("data", "meta", "set", "append", "changes", "messages") if it in payload), None)


def value_fields(name: str, value: object) -> dict[str, object]:
    """The wire fields of a whole message or state value, which may be bytes."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {name: b64encode(bytes(value)).decode(), "encoding": "base64"}
    return {name: value}


def read_value(payload: dict[str, Any], name: str) -> Any:
    return b64decode(payload[name]) if payload.get("encoding") == "base64" else payload.get(name)


def encode_checked(payload: dict[str, Any], default: Default = None) -> str:
    """Returns JSON that is valid UTF-8 and has lost nothing. Raises `invalid_argument` otherwise."""

    def convert(value: object) -> object:
        if default is None:
            raise TypeError(f"type {type(value).__name__} is not supported; convert the value or pass json_encoder")
        converted = default(value)
        check_keys(converted)
        return converted

    try:
        text = encode(payload, convert)
        text.encode()
        check_keys(payload)
    except Exception as error:  # The application's encoder may raise anything.
        why = f"value cannot be serialized as JSON: {error}"
        if isinstance(error, UnicodeEncodeError) and error.encoding == "utf-8":
            half = ascii(error.object[error.start])
            why = f"text has half of a surrogate pair, {half}; join both halves into one character before sending it"
        raise RollcallError("invalid_argument", why, value_field(payload)) from None
    return text


def converted_checked(payload: dict[str, Any], default: Default) -> dict[str, Any]:
    """Checks a part of a request, and applies `default`. A second call of that could find an iterator exhausted."""
    if default is not None:
        return copied(payload, default)
    encode_checked(payload)
    return payload


def copied(payload: dict[str, Any], default: Default) -> dict[str, Any]:
    """Returns what would be sent now, which later changes to the application's values do not affect."""
    return dict(json.loads(encode_checked(payload, default)))


def check_keys(value: object) -> None:
    """JSON turns keys into strings, so of `{1: "a", "1": "b"}` a reader would get only one entry."""
    pending = [value]
    while pending:
        container = pending.pop()
        if isinstance(container, dict):
            converted = [key for key in container if not isinstance(key, str)]
            for key in converted:
                if json.dumps(key) in container:
                    raise ValueError(f"the keys {key!r} and {json.dumps(key)!r} are equal in JSON; rename one")
            if converted:
                why = "rollcall: dictionary keys that are not strings arrive as strings; convert them with str()"
                warnings.warn(why, stacklevel=1)
            container = list(container.values())
        if isinstance(container, (list, tuple)):
            pending.extend(it for it in container if isinstance(it, (dict, list, tuple)))
