"""Receives Rollcall's webhooks, and calls a push service for each offline user who has a new unread message."""

import argparse
import hashlib
import json
import os
import sqlite3
import threading
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from rollcall import RollcallError, SyncRollcall, WebhookBatch, verify_webhook

POLL_S = 0.2
LONGEST_RETRY_S = 60
LARGEST_BODY = 1024 * 1024
# A user whose connection broke stays online until the server notices and the grace period ends.
RECHECK_S = 60

# Rollcall knows only who is in a room now, so the application lists who belongs to it. The table is also the queue:
# a row is pending while `latest`, the revision of the newest message, is above `handled`.
TABLE = """CREATE TABLE IF NOT EXISTS members (
    room text NOT NULL,
    user text NOT NULL,
    latest integer NOT NULL DEFAULT 0,
    handled integer NOT NULL DEFAULT 0,
    received_at real NOT NULL DEFAULT 0,
    due_at real NOT NULL DEFAULT 0,
    attempts integer NOT NULL DEFAULT 0,
    PRIMARY KEY (room, user)
)"""
INDEX = "CREATE INDEX IF NOT EXISTS pending ON members (due_at) WHERE latest > handled"
# The cluster that sent the last event.
SOURCE = "CREATE TABLE IF NOT EXISTS source (cluster text PRIMARY KEY)"


def send_push(url: str, key: str, notification: dict[str, object]) -> int:
    """Returns the HTTP status. Replace this function with your provider's call. `key` is the same in each retry."""
    parts = urlsplit(url)
    connect = HTTPSConnection if parts.scheme == "https" else HTTPConnection
    with closing(connect(parts.netloc, timeout=10)) as connection:
        headers = {"Content-Type": "application/json", "Idempotency-Key": key}
        connection.request("POST", parts._replace(scheme="", netloc="").geturl(), json.dumps(notification), headers)
        return connection.getresponse().status


def follow_cluster(database: sqlite3.Connection, cluster: str, revision: int) -> None:
    """At another cluster's first event, forgets the revisions that would hide its messages. Pending rows stay so."""
    if database.execute("INSERT OR IGNORE INTO source VALUES (?)", [cluster]).rowcount:
        database.execute("DELETE FROM source WHERE cluster != ?", [cluster])
        forget = "UPDATE members SET latest = (latest > handled), handled = 0 WHERE max(latest, handled) >= ?"
        database.execute(forget, [revision])


def enqueue(database: sqlite3.Connection, batch: WebhookBatch) -> None:
    """Marks the members of each message's room as pending. A redelivered event is not above `latest`."""
    update = "UPDATE members SET latest = :revision, received_at = :now, due_at = min(due_at, :now), attempts = 0"
    for event in batch["events"]:
        values = {"revision": event["revision"], "now": time.time()}
        if event["type"] == "message":
            follow_cluster(database, batch["cluster"], event["revision"])
            room = event["username"].rpartition("/")[0]
            database.execute(f"{update} WHERE latest < :revision AND room = :room", {**values, "room": room})
        elif event["type"] == "gap":  # The missed messages can be in any room.
            follow_cluster(database, batch["cluster"], event["from"])
            database.execute(f"{update} WHERE latest < :revision", values)


def notify(rollcall: SyncRollcall, push_url: str, member: sqlite3.Row) -> tuple[str, int | None]:
    """Sends one notification if the member needs it. Returns the outcome and, if it is final, the new `handled`."""
    room, user, latest = member["room"], member["user"], member["latest"]
    entries = rollcall.get_state(f"read/{user}", prefix=room, limit=1).entries
    stored = (entry for entry in entries if entry.key == room and type(entry.value) is int)
    # A marker above the revision at which it was stored was imported from another cluster, and counts as absent.
    marker = next((entry.value for entry in stored if 0 < entry.value <= entry.revision), 0)
    # With `by`, a count starts after the user's own last message, so the sender is not notified.
    if not rollcall.get_counts({room: max(marker, member["handled"])}, by=user).rooms[0].count:
        return "nothing new", latest
    if rollcall.get_user(f"online/{user}") is not None:
        return "online", latest if time.time() > member["received_at"] + RECHECK_S else None
    unread = rollcall.get_counts({room: marker}, by=user).rooms[0]
    if not unread.count:  # The user replied, or the message was deleted, since the first count.
        return "nothing new", latest
    # The count includes messages whose webhooks have not arrived yet. Those must not notify again.
    newest = max(latest, unread.last or 0)
    key = hashlib.sha256(f"{newest}/{room}/{user}".encode()).hexdigest()
    status = send_push(push_url, key, {"user": user, "room": room, "unread": unread.count})
    if 200 <= status < 300:
        return "sent", newest
    return f"push service returned {status}", newest if status == HTTPStatus.GONE else None


def record(database: sqlite3.Connection, member: sqlite3.Row, handled: int | None) -> None:
    """Stores an attempt's result. A retry is delayed, unless a webhook arrived during the attempt."""
    values = {**dict(member), "now": time.time(), "handled": handled}
    # If `latest` fell during the attempt, the result is a revision of the former cluster.
    row = "WHERE room = :room AND user = :user AND latest >= :latest"
    with database:
        database.execute(f"UPDATE members SET handled = coalesce(:handled, handled), due_at = :now {row}", values)
        if handled is None:
            delay_s = min(2 ** member["attempts"], LONGEST_RETRY_S)
            database.execute(
                f"UPDATE members SET due_at = :now + :delay, attempts = attempts + :step {row} AND latest = :latest",
                {**values, "delay": delay_s, "step": delay_s < LONGEST_RETRY_S},
            )


def work(database: sqlite3.Connection, rollcall: SyncRollcall, push_url: str) -> None:
    """Handles the pending members one at a time. A member's failure delays only that member's next attempt."""
    select = "SELECT * FROM members WHERE latest > handled AND due_at <= ? ORDER BY due_at LIMIT 1"
    while True:
        member = database.execute(select, [time.time()]).fetchone()
        if member is None:
            time.sleep(POLL_S)
            continue
        try:
            outcome, handled = notify(rollcall, push_url, member)
        except (RollcallError, OSError, HTTPException) as error:
            outcome, handled = f"failed: {error}", None
        record(database, member, handled)
        print(f"{member['room']}/{member['user']}: {outcome}", flush=True)


def open_database(path: str) -> sqlite3.Connection:
    database = sqlite3.connect(path, timeout=60)
    database.row_factory = sqlite3.Row
    return database


def receiver(port: int, path: str, secret: str) -> ThreadingHTTPServer:
    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_POST(self) -> None:
            length = self.headers.get("Content-Length", "")
            if not length.isdecimal() or int(length) > LARGEST_BODY:
                return self.send_error(400, f"Content-Length must be at most {LARGEST_BODY}")
            try:
                batch = verify_webhook(self.rfile.read(int(length)), self.headers, secret=secret)
            except RollcallError as error:
                return self.send_error(401, explain=str(error))
            # Commit before responding, because Rollcall does not repeat an acknowledged batch.
            with closing(open_database(path)) as database, database:
                enqueue(database, batch)
            self.send_response(204)
            self.end_headers()

    return ThreadingHTTPServer(("127.0.0.1", port), Handler)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="ROLLCALL_TOKEN holds the token, if one is needed.")
    parser.add_argument("push_url", help="the push service's URL")
    parser.add_argument("--member", nargs=2, action="append", default=[], metavar=("ROOM", "USER"), help="add a member")
    parser.add_argument("--servers", default="http://127.0.0.1:7101", help="URLs, separated by commas")
    parser.add_argument("--database", default="push.db", help="a SQLite file; run one notifier for each")
    parser.add_argument("--secret-file", type=Path, default="webhook.secret", help="the webhook's signing secret")
    parser.add_argument("--port", type=int, default=8080, help="the port that receives webhooks")
    options = parser.parse_args()
    if not options.push_url.startswith(("http://", "https://")):
        parser.error(f"push_url must start with http:// or https://, got {options.push_url!r}")
    with open_database(options.database) as database:
        database.execute(TABLE)
        database.execute(INDEX)
        database.execute(SOURCE)
        database.executemany("INSERT OR IGNORE INTO members (room, user) VALUES (?, ?)", options.member)
    rollcall = SyncRollcall(options.servers.split(","), token=os.environ.get("ROLLCALL_TOKEN"))
    server = receiver(options.port, options.database, options.secret_file.read_text())
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(f"listening on port {server.server_port}", flush=True)
    work(database, rollcall, options.push_url)


if __name__ == "__main__":
    main()
