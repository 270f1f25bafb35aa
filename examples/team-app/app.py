"""The back end: accounts, room membership and the archive. Chat traffic does not pass through it."""

import json
import re
import secrets
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from flask import Flask, abort, jsonify, render_template, request, session
from flask.typing import ResponseReturnValue as Response
from standardwebhooks.webhooks import Webhook, WebhookVerificationError
from werkzeug.exceptions import HTTPException
from werkzeug.security import check_password_hash, generate_password_hash

import realtime

EARLY_ROOMS = 50

app = Flask(__name__, static_folder="dist", static_url_path="")
app.config.update(SESSION_COOKIE_SAMESITE="Strict", MAX_CONTENT_LENGTH=128 * 1024)


@app.get("/")
def index() -> Response:
    """A signed-in user's page joins its room early. It contains a token, so it must not be cached."""
    page = Path(app.root_path, "dist/index.html").read_text(encoding="utf-8")
    if "user" in session:
        # Only the browser knows the open room, which is in the URL's fragment.
        rooms = list_rooms()
        named = [room["id"] for room in rooms[:EARLY_ROOMS]]
        early = {"session": current_session(), "rooms": rooms, "token": token_for(named)}
        page = page.replace("<!--early-join-->", render_template("early_join.html", early=early))
    return page, {"Cache-Control": "no-store"}


@app.get("/api/session")
def current_session() -> Response:
    return {"user": session.get("user"), "servers": [f"ws://{server}/ws" for server in app.config["SERVERS"]]}


@app.post("/api/session")
def log_in() -> Response:
    """The first login with a name creates the account."""
    name = name_field()
    password = field("password", r".{8,200}", "A password has 8 to 200 characters.")
    if not sql("SELECT 1 FROM users WHERE name = ?", name):
        sql("INSERT OR IGNORE INTO users VALUES (?, ?)", name, generate_password_hash(password))
    [user] = sql("SELECT password_hash FROM users WHERE name = ?", name)
    if not check_password_hash(user["password_hash"], password):
        abort(401, f"Wrong password for {name}.")
    session["user"] = name
    return current_session()


@app.delete("/api/session")
def log_out() -> Response:
    session.clear()
    return current_session()


@app.post("/api/token")
def token() -> Response:
    named = request.json.get("rooms") if isinstance(request.json, dict) else None
    if not isinstance(named, list) or not all(isinstance(room, str) for room in named):
        abort(400, "rooms must be a list of room names.")
    return jsonify(token_for(named))


def token_for(named: list[str]) -> str:
    """Grants those of the named rooms that the user belongs to."""
    # Read the clock first, so that a concurrent kick also revokes this token.
    issued_at = int(time.time())
    rows = [row for row in sql("SELECT * FROM memberships WHERE user = ?", me()) if row["id"] in named]
    muted = [row["id"] for row in rows if row["muted"]]
    unmuted = [row["id"] for row in rows if not row["muted"]]
    markers = f"read/{me()}"
    rights = {
        "rooms": ["team", markers, *muted],
        "room_groups": [{"rooms": unmuted, "send": True, "edit": True}],
        "write": {markers: ["*"]},
    }
    return realtime.sign_token(me(), rights, issued_at)


@app.get("/api/rooms")
def list_rooms() -> list[dict[str, str]]:
    return [dict(room) for room in sql("SELECT * FROM memberships WHERE user = ? ORDER BY position", me())]


@app.post("/api/rooms")
def create_room() -> Response:
    room, title = f"room-{secrets.token_hex(6)}", field("title", r"\S.{0,39}", "A title has 1 to 40 characters.")
    sql("INSERT INTO rooms VALUES (?, ?, ?)", room, title, me())
    sql("INSERT INTO members VALUES (?, ?)", me(), room)
    realtime.publish({"user": me(), "data": {"text": f"You created {title}"}})
    return {"id": room}


@app.post("/api/directs")
def start_direct() -> Response:
    """A direct conversation is a room whose two members never change."""
    name = account_field()
    if name == me():
        abort(400, "Enter a teammate's name.")
    room = ".".join(["direct", *sorted([me(), name])])
    sql("INSERT OR IGNORE INTO rooms VALUES (?, '', ?)", room, me())
    sql("INSERT OR IGNORE INTO members VALUES (?, ?), (?, ?)", me(), room, name, room)
    realtime.publish(
        {"user": me(), "data": {"text": f"You started a conversation with {name}"}},
        {"user": name, "data": {"text": f"{me()} started a conversation with you"}},
    )
    return {"id": room}


@app.get("/api/rooms/<room>/members")
def list_members(room: str) -> Response:
    my_room(room)
    return [dict(row) for row in sql("SELECT user AS name, muted FROM memberships WHERE id = ? ORDER BY user", room)]


@app.post("/api/rooms/<room>/members")
def invite(room: str) -> Response:
    title, name = my_room(room, as_owner=True)["title"], account_field()
    try:
        sql("INSERT INTO members VALUES (?, ?)", name, room)
    except sqlite3.IntegrityError:
        # Moving the marker again would hide the member's unread messages.
        abort(409, f"{name} is already a member.")
    notification = {"user": name, "data": {"text": f"{me()} invited you to {title}"}}
    try:
        [revision] = realtime.publish({"room": room, "data": {"text": f"{me()} invited {name}"}})
        marker = {"room": f"read/{name}", "key": room, "set": revision}
        realtime.post("/v1/commits", {"changes": [marker], "messages": [notification]})
    except Exception:
        # Without the marker the whole history would be unread, so allow another attempt.
        sql("DELETE FROM members WHERE user = ? AND room = ?", name, room)
        raise
    return {}


@app.delete("/api/rooms/<room>/members/<name>")
def kick(room: str, name: str) -> Response:
    title = managed_member(room, name)["title"]
    sql("DELETE FROM members WHERE user = ? AND room = ?", name, room)
    try:
        realtime.revoke(name)
    except Exception:
        # The user may still have access, so keep them listed for another attempt.
        sql("INSERT OR IGNORE INTO members VALUES (?, ?)", name, room)
        raise
    realtime.publish(
        {"room": room, "data": {"text": f"{me()} removed {name}"}},
        {"user": name, "data": {"text": f"{me()} removed you from {title}"}},
    )
    return {}


@app.route("/api/rooms/<room>/mutes/<name>", methods=["PUT", "DELETE"])
def mute(room: str, name: str) -> Response:
    member, is_muted = managed_member(room, name), request.method == "PUT"
    set_muted(room, name, is_muted)
    try:
        realtime.revoke(name)
    except Exception:
        # The old token may still be valid, so keep the old state for another attempt.
        set_muted(room, name, member["muted"])
        raise
    verb = "muted" if is_muted else "unmuted"
    realtime.publish(
        {"room": room, "data": {"text": f"{me()} {verb} {name}"}},
        {"user": name, "data": {"text": f"{me()} {verb} you in {member['title']}"}},
    )
    return {}


@app.get("/api/rooms/<room>/archive")
def export_archive(room: str) -> Response:
    my_room(room)
    messages = {}
    for row in sql("SELECT cluster, message FROM archive WHERE room = ? ORDER BY rowid", room):
        event = json.loads(row["message"])
        if event["type"] == "message":
            messages[row["cluster"], event["revision"]] = event
        elif event["type"] == "message.deleted":
            messages.pop((row["cluster"], event["deleted"]), None)
        elif original := messages.get((row["cluster"], event["edited"])):
            original["data"] = event["data"]
    return list(messages.values())


@app.post("/webhook")
def archive_messages() -> Response:
    try:
        batch = Webhook(app.config["WEBHOOK_SECRET"]).verify(request.get_data(), dict(request.headers))
    except (WebhookVerificationError, ValueError):
        abort(401, "Invalid webhook signature.")
    for event in batch["events"]:
        if event["type"] == "gap":
            app.logger.error("the archive lacks revisions %s to %s", event["from"], event["to"])
        elif event["type"] in ("erasure", "room.erased"):
            erase_archived(batch["cluster"], event)
        else:
            room = event.get("room") or event["username"].rpartition("/")[0]
            row = batch["cluster"], event["revision"], room, json.dumps(event)
            sql("INSERT OR IGNORE INTO archive VALUES (?, ?, ?, ?)", *row)
    return {}


def erase_archived(cluster: str, erasure: dict[str, Any]) -> None:
    """Deletes the selected messages with their edits, including those that Rollcall no longer has."""
    sql(
        """DELETE FROM archive
        WHERE (cluster, coalesce(json_extract(message, '$.edited'), revision)) IN (
            SELECT cluster, revision FROM archive
            WHERE (cluster != ? OR revision <= ?)
            AND room = coalesce(?, room) AND instr(room || '/', ?) = 1
            AND coalesce(json_extract(message, '$.username') = room || '/' || ?, TRUE)
            AND json_extract(message, '$.sent_at_ms') >= ?)""",
        cluster,
        erasure.get("through", erasure["revision"]),
        erasure.get("room"),
        erasure.get("prefix", ""),
        erasure.get("user"),
        erasure.get("sent_since_ms", 0),
    )


@app.errorhandler(HTTPException)
def json_error(error: HTTPException) -> Response:
    return {"message": error.description}, error.code or 500


def me() -> str:
    return str(session.get("user") or abort(401, "Sign in first."))


def my_room(room: str, as_owner: bool = False) -> sqlite3.Row:
    rooms = sql("SELECT * FROM memberships WHERE id = ? AND user = ?", room, me())
    if not rooms:
        abort(403, "You are not a member of this room.")
    if as_owner and (rooms[0]["direct"] or rooms[0]["owner"] != me()):
        abort(403, "Only a channel's owner can change its members.")
    return rooms[0]


def managed_member(room: str, name: str) -> sqlite3.Row:
    """Returns a membership that the signed-in user may end or mute."""
    my_room(room, as_owner=True)
    if name == me():
        abort(400, "The owner cannot be removed or muted.")
    rows = sql("SELECT * FROM memberships WHERE id = ? AND user = ?", room, name)
    return rows[0] if rows else abort(404, f"{name} is not a member.")


def set_muted(room: str, name: str, is_muted: bool) -> None:
    if is_muted:
        sql("INSERT OR IGNORE INTO mutes VALUES (?, ?)", name, room)
    else:
        sql("DELETE FROM mutes WHERE user = ? AND room = ?", name, room)


def account_field() -> str:
    name = name_field()
    if not sql("SELECT 1 FROM users WHERE name = ?", name):
        abort(404, f"{name} has no account. Ask them to sign in first.")
    return name


def name_field() -> str:
    return field("name", r"[A-Za-z0-9_-]{1,24}", "A name has 1 to 24 letters, digits, _ or -.").lower()


def field(name: str, pattern: str, rule: str) -> str:
    value = request.json.get(name) if isinstance(request.json, dict) else None
    return value if isinstance(value, str) and re.fullmatch(pattern, value) else abort(400, rule)


def sql(statement: str, *parameters: object) -> list[sqlite3.Row]:
    """Runs and commits one statement."""
    with closing(sqlite3.connect(app.config["DATABASE"], isolation_level=None)) as database:
        database.row_factory = sqlite3.Row
        return database.execute(statement, parameters).fetchall()
