"""An operator loses a server's disk, restores its periodic backup, and then starts an empty server on purpose."""

import base64
import hmac
import json
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

SECRET = b"a secret for the tokens of this back end"
VARIABLES = {
    "LISTEN": "127.0.0.1:0",
    "AUTH_SECRET": SECRET.decode(),
    "ARCHIVE": "backups",
    "BACKUP_EVERY_S": "1s",
    "ADMISSION_CONTROL": "false",
    "MEMORY_GUARD": "false",
    "FIRST_MESSAGE_MS": "1min",
}
ENVIRONMENT = {f"ROLLCALL_{name}": value for name, value in VARIABLES.items()}


def token(subject: str, **rights: object) -> str:
    def encode(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": subject, "iat": int(time.time()) - 5, "exp": int(time.time()) + 3600, "rollcall": rights}
    signed = encode(b'{"alg":"HS256"}') + b"." + encode(json.dumps(claims).encode())
    return (signed + b"." + encode(hmac.digest(SECRET, signed, "sha256"))).decode()


BACKEND = token("backend", publish=["*"], look_up=["*"], watch=["*"], admin=True)
HEADERS = {"Authorization": f"Bearer {BACKEND}", "Content-Type": "application/json"}


def request(address: str, method: str, path: str, body: object = None) -> Any:
    """Repeats a request that the server defers."""
    while True:
        connection = HTTPConnection(address, timeout=60)
        connection.request(method, path, body and json.dumps(body), HEADERS)
        response = connection.getresponse()
        if response.status not in (429, 503):
            assert response.status == 200, (path, response.status, response.read())
            return json.load(response)
        time.sleep(json.load(response).get("retry_after_ms", 100) / 1000)


@contextmanager
def serve(*flags: str) -> Iterator[str]:
    """Yields the server's address, and then kills the server."""
    with subprocess.Popen([sys.argv[1], "serve", *flags], env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield next(found[1] for line in server.stdout if (found := re.search(r"ws://([^/]+)", line)))
        finally:
            server.kill()


def succeeds(*arguments: str) -> bool:
    return subprocess.run([sys.argv[1], *arguments], env=ENVIRONMENT, stdout=subprocess.DEVNULL).returncode == 0


def messages(address: str) -> list[object]:
    return [message["data"] for message in request(address, "GET", "/v1/messages?room=news")["messages"]]


def wait_for_backup(address: str) -> None:
    """Waits for a backup that began at least a second after this call."""
    called = time.monotonic()
    while True:
        waited_ms = (time.monotonic() - called) * 1000
        if request(address, "GET", "/v1/status").get("backup_age_ms", waited_ms) + 1000 < waited_ms:
            return
        time.sleep(0.1)


def give_up(*_: object) -> None:
    raise TimeoutError("the program took too long")


# An exception stops the server, which a signal from outside would not.
signal.signal(signal.SIGALRM, give_up)
signal.alarm(300)
Path("backups").mkdir()

with serve("--data-dir", "lost") as address:
    request(address, "POST", "/v1/messages", {"room": "news", "data": "hello"})
    lost = request(address, "GET", "/v1/presence?prefix=")
    assert (lost["users"], lost["more"]) == ([], False), lost
    wait_for_backup(address)
    folder = request(address, "GET", "/archive")["folder"]

assert not succeeds("serve", "--data-dir", "refused")
with serve("--data-dir", "empty", "--ignore-backups", folder) as address:
    assert messages(address) == []

assert succeeds("restore", "backups", "--check", "--folder", folder)
assert succeeds("restore", "backups", "--folder", folder, "--allow-missing", "--data-dir", "restored")
with serve("--data-dir", "restored") as address:
    assert messages(address) == ["hello"]
    assert request(address, "GET", "/v1/presence?prefix=")["cluster"] != lost["cluster"]
print("ok")
