"""Keeps who is online in SQLite, from Rollcall's webhooks."""

import sqlite3
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from rollcall import RollcallError, SyncRollcall, verify_webhook

rollcall = SyncRollcall(["http://127.0.0.1:7101"])
secret = Path("webhook.secret").read_text()
db = sqlite3.connect("online.db")
db.executescript("""
    CREATE TABLE IF NOT EXISTS users (name TEXT PRIMARY KEY, online INTEGER, last_seen INTEGER);
    CREATE TABLE IF NOT EXISTS position AS SELECT '' AS cluster, 0 AS revision, 0 AS at_ms;
""")


def position(column: str) -> Any:
    return db.execute(f"SELECT {column} FROM position").fetchone()[0]


def now_ms() -> int:
    return int(time.time() * 1000)


def see(name: str, at_ms: int) -> None:
    db.execute("INSERT OR IGNORE INTO users VALUES (?, 0, 0)", (name,))
    db.execute("UPDATE users SET last_seen = max(last_seen, ?) WHERE name = ?", (at_ms, name))


def set_online(name: str, online: bool) -> None:
    db.execute("UPDATE users SET online = ? WHERE name = ?", (online, name))


def rebuild() -> None:
    page = rollcall.get_presence(limit=200)
    db.execute("UPDATE position SET cluster = ?, revision = ?", (page.cluster, page.revision))
    db.execute("UPDATE users SET online = 0, last_seen = max(last_seen, ?) WHERE online", (position("at_ms"),))
    db.execute("UPDATE position SET at_ms = ?", (now_ms(),))
    while True:
        for user in page.users:
            see(user.username, now_ms())
            set_online(user.username, True)
        if not page.more:
            return
        page = rollcall.get_presence(after=page.users[-1].username, limit=200)


def check_cluster() -> None:
    if rollcall.get_presence(limit=1).cluster != position("cluster"):
        rebuild()


def apply(event: Any) -> None:
    is_new = event["revision"] > position("revision")
    if event["type"] == "gap" and is_new:
        rebuild()
    elif "online" in event:
        see(event["username"], event["at_ms"])
        if is_new:
            set_online(event["username"], event["online"])
            db.execute("UPDATE position SET revision = ?, at_ms = ?", (event["revision"], event["at_ms"]))


class Handler(BaseHTTPRequestHandler):
    timeout = 10

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            batch = verify_webhook(body, self.headers, secret=secret)
        except RollcallError:
            return self.send_error(401)
        with db:  # After an exception, Rollcall repeats the batch.
            if batch["cluster"] != position("cluster"):
                check_cluster()
            for event in batch["events"]:
                if batch["cluster"] == position("cluster"):
                    apply(event)
        self.send_response(204)
        self.end_headers()


class Server(HTTPServer):
    timeout = 2

    def handle_timeout(self) -> None:
        with suppress(RollcallError), db:
            check_cluster()
            # Mark the table as current, unless it is a minute behind: events from an outage may still be undelivered.
            if now_ms() - position("at_ms") < 60_000:
                db.execute("UPDATE position SET at_ms = ?", (now_ms(),))


server = Server(("127.0.0.1", 8080), Handler)
while True:
    server.handle_request()
