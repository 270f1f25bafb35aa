"""Decompresses a server's binary WebSocket messages."""

from __future__ import annotations

import zlib


def inflate(message: str | bytes, max_bytes: int) -> str:
    """Returns a message's text. Raises `ConnectionError` if it is damaged or inflates to more than `max_bytes`."""
    if isinstance(message, str):
        return message
    stream = zlib.decompressobj()
    try:
        text = stream.decompress(message, max_bytes).decode()
    except (zlib.error, UnicodeDecodeError) as error:
        raise ConnectionError("invalid compressed message") from error
    if not stream.eof:
        raise ConnectionError("a compressed message is incomplete or too large")
    return text
