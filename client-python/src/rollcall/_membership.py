"""The registration that several handles on a room share."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Protocol

from ._types import RollcallError


class Handle(Protocol):
    """A joined room, as the driver sees it."""

    def _end(self, why: RollcallError) -> None:
        """Closes the handle because the client has lost the name."""


@dataclass
class Membership:
    """The registration that a client's handles for one username and device share."""

    handles: set[Handle] = field(default_factory=set)
    registering: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_registered: bool = False
    unconfirmed: int = 0
    """Registration requests that are in flight or were cancelled, and may still be applied."""
