"""A page reads heartbeats and sends trace headers without a library, and an operator's command skips a dead server."""

import base64
import hmac
import json
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPResponse

SECRET = b"a secret for the tokens of this back end"
ORIGIN = "https://app.example"


def token(subject: str, **rights: object) -> str:
    def encode(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": subject, "iat": int(time.time()) - 5, "exp": int(time.time()) + 3600, "rollcall": rights}
    signed = encode(b'{"alg":"HS256"}') + b"." + encode(json.dumps(claims).encode())
    return (signed + b"." + encode(hmac.digest(SECRET, signed, "sha256"))).decode()


BACKEND = token("backend", publish=["*"], watch=["*"], admin=True)
HEADERS = {"Authorization": f"Bearer {BACKEND}", "Content-Type": "application/json"}


def request(method: str, path: str, headers: dict[str, str], body: object = None) -> HTTPResponse:
    """Repeats a request that the server defers."""
    while True:
        connection = HTTPConnection(address, timeout=60)
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        if response.status not in (429, 503):
            assert response.status in (200, 204), (path, response.status, response.read())
            return response
        time.sleep(json.load(response).get("retry_after_ms", 100) / 1000)


def events(stream: HTTPResponse) -> Iterator[dict[str, str]]:
    fields: dict[str, str] = {}
    for line in stream:
        if line.strip():
            name, _, value = line.decode().partition(":")
            fields[name] = value.strip()
        else:
            yield fields
            fields = {}


def read_heartbeat() -> None:
    with request("GET", "/v1/events?room=live&heartbeat=true", HEADERS) as stream:
        heartbeat = next(event for event in events(stream) if event.get("event") == "Heartbeat")
    assert json.loads(heartbeat["data"])["heartbeat_ms"] == 1000 and "id" not in heartbeat, heartbeat


def send_preflights() -> None:
    for method, path in [("POST", "/ws"), ("GET", "/client/rollcall_bg.526a01de506a1d79.wasm")]:
        wanted = {"Access-Control-Request-Method": method, "Access-Control-Request-Headers": "traceparent"}
        headers = request("OPTIONS", path, {"Origin": ORIGIN, **wanted}).headers
        assert headers["Access-Control-Allow-Origin"] in (ORIGIN, "*"), path
        assert "traceparent" in headers["Access-Control-Allow-Headers"], path


def export_from_second_server() -> None:
    with socket.socket() as dead:
        # A bound socket that does not listen refuses connections.
        dead.bind(("127.0.0.1", 0))
        servers = f"ws://127.0.0.1:{dead.getsockname()[1]}/ws,ws://{address}/ws"
        client = {"ROLLCALL_SERVER": servers, "ROLLCALL_TOKEN": BACKEND, "ROLLCALL_TIMEOUT": "1min"}
        output = subprocess.check_output([sys.argv[1], "export", "--room", "live"], env=client)
    assert json.loads(output.splitlines()[-1])["messages"] >= 1, output


def give_up(*_: object) -> None:
    raise TimeoutError("the program took too long")


# An exception stops the server, which a signal from outside would not.
signal.signal(signal.SIGALRM, give_up)
signal.alarm(300)
variables = {
    "LISTEN": "127.0.0.1:0",
    "DATA_DIR": "data",
    "AUTH_SECRET": SECRET.decode(),
    "ALLOW_ORIGIN": ORIGIN,
    "FIRST_MESSAGE_MS": "1min",
    "HEARTBEAT_MS": "1s",
}
environment = {f"ROLLCALL_{name}": value for name, value in variables.items()}
with subprocess.Popen([sys.argv[1], "serve"], env=environment, stdout=subprocess.PIPE, text=True) as server:
    try:
        address = next(found[1] for line in server.stdout if (found := re.search(r"ws://([^/]+)", line)))
        # This returns once the server has become the leader.
        request("POST", "/v1/messages", HEADERS, {"room": "live", "data": "hello"})
        for step in [read_heartbeat, send_preflights, export_from_second_server]:
            step()
    finally:
        server.kill()
print("ok")
