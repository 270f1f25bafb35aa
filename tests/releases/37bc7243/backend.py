"""A closing page, a back end and an operator use one-shot requests, blocks and erasures, without a library."""

import base64
import hmac
import json
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from http.client import HTTPConnection, HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from websockets.sync.client import connect

SECRET = b"a secret for the tokens of this back end"
ROOM = "chat/7"
LONG_AGO = 10**12
EVENTS: queue.Queue[Any] = queue.Queue()


def token(subject: str, **rights: object) -> str:
    def encode(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": subject, "iat": int(time.time()) - 5, "exp": int(time.time()) + 3600, "rollcall": rights}
    signed = encode(b'{"alg":"HS256"}') + b"." + encode(json.dumps(claims).encode())
    return (signed + b"." + encode(hmac.digest(SECRET, signed, "sha256"))).decode()


BACKEND = token("backend", publish=["*"], watch=["*"], admin=True)
ANN = token("ann", register=["*"], watch=["*"])


def request(method: str, path: str, bearer: str, body: object = None) -> HTTPResponse:
    connection = HTTPConnection(address, timeout=60)
    headers = {"Authorization": f"Bearer {bearer}", "Content-Type": "application/json"}
    connection.request(method, path, body and json.dumps(body), headers)
    return connection.getresponse()


def call(*arguments: Any, status: int = 200) -> Any:
    """Repeats a request that the server defers."""
    while (response := request(*arguments)).status in (429, 503):
        time.sleep(json.load(response).get("retry_after_ms", 100) / 1000)
    body = json.load(response)
    assert response.status == status, (arguments[:2], response.status, body)
    return body


def check(actual: Any, expected: Any) -> None:
    """Compares JSON values. Objects may have further fields, as later releases add them."""
    if isinstance(expected, dict):
        assert expected.keys() <= actual.keys(), (actual, expected)
        for key, value in expected.items():
            check(actual[key], value)
    elif isinstance(expected, list):
        for pair in zip(actual, expected, strict=True):
            check(*pair)
    else:
        assert actual == expected, (actual, expected)


def lines(*arguments: Any) -> list[Any]:
    response = request(*arguments)
    assert response.status == 200, (arguments[:2], response.read())
    return [json.loads(line) for line in response.read().splitlines()]


def rollcall(*arguments: str) -> Any:
    """Returns the last line of a successful command."""
    client = {"ROLLCALL_SERVER": f"ws://{address}/ws", "ROLLCALL_TOKEN": BACKEND, "ROLLCALL_TIMEOUT": "1min"}
    command = [sys.argv[1], *arguments, "--json"]
    result = subprocess.run(command, env=client, capture_output=True, text=True)
    assert result.returncode == 0, result
    return json.loads(result.stdout.splitlines()[-1])


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        for event in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["events"]:
            EVENTS.put(event)
        self.send_response(204)
        self.end_headers()


def frame(kind: str, number: int, payload: object, **envelope: object) -> str:
    return json.dumps({"type": kind, "id": number, "origin": "client/a", "payload": payload, **envelope})


def close_page() -> None:
    member = {"username": "live/ann"}
    with connect(f"ws://{address}/ws", proxy=None, open_timeout=60) as socket:
        socket.send(frame("Hello", 1, {"token": ANN}, alarms=True))
        welcome = json.loads(socket.recv(60))["payload"]
        check(welcome, {"one_shot": True})
        socket.send(frame("ConnectUser", 2, member))
        check(json.loads(socket.recv(60)), {"id": 2})

        hello = frame("Hello", 3, {"token": ANN, "session": welcome["session"]})
        writes = [frame("SendMessage", 4, {**member, "data": "bye"}), frame("DisconnectUser", 5, member)]
        connection = HTTPConnection(address, timeout=60)
        connection.request("POST", "/ws", "\n".join([hello, *writes]), {"Content-Type": "text/plain"})
        response = connection.getresponse()
        assert response.status == 200, response.read()
        check([json.loads(line) for line in response.read().splitlines()], [{"id": 4}, {"id": 5}])
        check(call("GET", "/v1/messages?room=live", BACKEND), {"messages": [{"data": "bye"}]})
        check(call("GET", "/who?name=ann", BACKEND), {"rooms": [], "blocks": [], "takeovers": []})


def block() -> None:
    read = ("GET", "/v1/messages?room=live", ANN)
    blocked = call("POST", "/v1/blocks", BACKEND, {"sub": "ann", "ttl_s": 3600})
    check(call(*read, status=401), {"code": "unauthenticated", "reason": "blocked"})
    check(rollcall("who", "ann"), {"blocks": [{"subject": "ann", "expires_at_ms": blocked["expires_at_ms"]}]})
    check(call("DELETE", "/v1/blocks?sub=ann", BACKEND), {"lifted": True})
    call(*read)
    assert rollcall("block", "ann", "--ttl-s", "24h")["expires_at_ms"] > blocked["expires_at_ms"]
    check(rollcall("unblock", "ann"), {"lifted": True})


def erase() -> None:
    changes = [{"room": ROOM, "key": "eve/draft", "set": "text"}]
    messages = [{"room": f"{ROOM}/files", "from": name, "data": name} for name in ["eve", "zoe"]]
    call("POST", "/v1/commits", BACKEND, {"changes": changes, "messages": messages})
    content = [{"prefix": f"{ROOM}/", "sent_since_ms": LONG_AGO}, {"data": "eve"}, {"data": "zoe"}, {"type": "end"}]
    check(lines("GET", f"/v1/export?room={ROOM}&nested=true&sent_since_ms={LONG_AGO}", BACKEND), content)
    for path in ["/top/rooms", "/v1/state/rooms"]:
        assert request("GET", f"{path}?shared=true", BACKEND).getheader("Age", "").isdigit(), path

    recent = {"user": "eve", "sent_since_ms": LONG_AGO}
    with_state = {"user": "eve", "state": True}
    revision = 0
    for body, totals, applied in [
        (recent, {"messages": 1, "state_entries": 0}, recent),
        (with_state, {"messages": 0, "state_entries": 1}, with_state),
        ({"room": ROOM, "nested": True}, {"messages": 1}, {"prefix": f"{ROOM}/"}),
    ]:
        check(lines("POST", "/v1/erasures", BACKEND, body)[-1], {**totals, "done": True})
        # Events arrive at least once.
        event = next(event for event in iter(EVENTS.get, None) if event["revision"] > revision)
        check(event, {"type": "erasure", **applied})
        revision = event["revision"]
        assert event["through"] <= revision, event


def operate() -> None:
    check(call("GET", "/archive/limits", BACKEND), {"announced": []})
    assert call("POST", "/upgrade/finish", BACKEND)["format"] >= 9


def give_up(*_: object) -> None:
    raise TimeoutError("the program took too long")


# An exception stops the server, which a signal from outside would not.
signal.signal(signal.SIGALRM, give_up)
signal.alarm(300)
receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=receiver.serve_forever, daemon=True).start()
variables = {
    "LISTEN": "127.0.0.1:0",
    "DATA_DIR": "data",
    "AUTH_SECRET": SECRET.decode(),
    "FIRST_MESSAGE_MS": "1min",
    "HEARTBEAT_MS": "1min",
    "RETENTION_DELAY_S": "1h",
    "WEBHOOKS_0_NAME": "app",
    "WEBHOOKS_0_URL": f"http://127.0.0.1:{receiver.server_port}/",
    "WEBHOOKS_0_SECRET": f"whsec_{base64.b64encode(SECRET).decode()}",
    "WEBHOOKS_0_EVENTS": "erasure",
    "WEBHOOKS_0_TIMEOUT_MS": "60000",
}
environment = {f"ROLLCALL_{name}": value for name, value in variables.items()}
with subprocess.Popen([sys.argv[1], "serve"], env=environment, stdout=subprocess.PIPE, text=True) as server:
    try:
        address = next(found[1] for line in server.stdout if (found := re.search(r"ws://([^/]+)", line)))
        # This returns once the server has become the leader.
        call("POST", "/v1/messages", BACKEND, {"room": "first", "data": 1})
        for step in [close_page, block, erase, operate]:
            step()
    finally:
        server.kill()
print("ok")
