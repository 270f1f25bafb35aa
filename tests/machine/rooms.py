"""Writes room state over HTTP, and checks that a server has all that was acknowledged."""

import http.client
import json
import random
import ssl
import time
from typing import Any

from machine import TIMEOUT_S

VALUE_BYTES = 10_000
# One commit writes a room.
KEYS = [f"key-{number:02}" for number in range(20)]
ROOM_BYTES = len(KEYS) * VALUE_BYTES


class Rooms:
    def __init__(self) -> None:
        self.count = 0
        self.note = ""

    def connect(self, port: int, token: str = "", certificate: str = "") -> None:
        self.port = port
        self.headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        self.tls = ssl.create_default_context(cadata=certificate) if certificate else None

    def size(self) -> int:
        return self.count * ROOM_BYTES

    def add(self) -> bool:
        """Writes one more room, unless the server's memory is full."""
        room = f"room-{self.count}"
        changes = [{"room": room, "key": key, "set": value} for key, value in values(room).items()]
        status, body = self.request("/v1/commits", {"changes": changes})
        assert status == 200 or body.get("reason") == "memory_full", body
        self.count += status == 200
        return status == 200

    def fill(self) -> None:
        while self.add():
            pass

    def change(self, note: str) -> None:
        """Replaces a value with one of the same size, which a full server accepts too."""
        self.note = note.ljust(VALUE_BYTES)
        status, body = self.request("/v1/commits", {"changes": [{"room": "room-0", "key": KEYS[0], "set": self.note}]})
        assert status == 200, body

    def check(self) -> None:
        """Counts all entries, and compares those of every fiftieth room and the last."""
        _, usage = self.request("/v1/state/rooms?limit=1")
        assert usage.get("entries") == self.count * len(KEYS), f"expected {self.count} rooms: {usage}"

        for number in [*range(0, self.count, 50), self.count - 1]:
            room = f"room-{number}"
            expected = values(room) | ({KEYS[0]: self.note} if number == 0 and self.note else {})
            _, state = self.request(f"/v1/state?room={room}")
            assert {it["key"]: it["value"] for it in state["entries"]} == expected, f"{room} differs"

    def allows_origin(self, origin: str) -> bool:
        return self.request("/v1/state?room=none", headers={"Origin": origin})[0] == 200

    def request(self, path: str, body: object = None, headers: dict[str, str] | None = None) -> tuple[int, Any]:
        """Repeats a request that was refused for a temporary reason."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            if self.tls:
                connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT_S, context=self.tls)
            else:
                connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)
            method = "POST" if body else "GET"
            connection.request(method, path, body and json.dumps(body), self.headers | (headers or {}))
            response = connection.getresponse()
            result = json.load(response)
            connection.close()

            is_temporary = response.status in (429, 503) and result.get("reason") != "memory_full"
            if not is_temporary or time.monotonic() > deadline:
                return response.status, result
            time.sleep(int(response.headers["Retry-After"]))


def values(room: str) -> dict[str, str]:
    generator = random.Random(room)
    return {key: generator.randbytes(VALUE_BYTES // 2).hex() for key in KEYS}
