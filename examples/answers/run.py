"""The web back end: it signs read-only tokens, and starts and stops answers. It keeps no state of its own."""

import json
import re
import secrets
import sys
from pathlib import Path
from subprocess import PIPE, Popen

from flask import Flask, abort, request
from flask.typing import ResponseReturnValue

import launch
from cluster import sign_token
from producer import client, finish
from rollcall import RollcallError

# The first lease covers the time until a producer starts.
START_S = 60

app = Flask(__name__, static_folder="dist", static_url_path="")


def room_of(chat: str) -> str:
    """Everyone who knows a conversation's id may use it. A real application checks its login here."""
    if not re.fullmatch(r"\w{1,40}", chat, re.ASCII):
        abort(404)
    return f"chats/{chat}"


@app.post("/api/chats/<chat>/token")
def token(chat: str) -> ResponseReturnValue:
    return {"token": sign_token(chat, {"watch": [f"{room_of(chat)}/*"]})}


@app.post("/api/chats/<chat>/answers")
def ask(chat: str) -> ResponseReturnValue:
    room, answer, question = room_of(chat), secrets.token_hex(8), request.get_json().get("question")
    if not isinstance(question, str) or not 0 < len(question.strip()) <= 2_000:
        return {"error": "A question has 1 to 2,000 characters."}, 400
    lease, _ = client().commit(
        conditions=[{"room": room, "key": "writing", "revision": 0}],
        changes=[
            {"room": room, "key": "writing", "set": answer, "ttl_s": START_S},
            {"room": room, "key": f"{answer}/question", "set": question},
        ],
    )
    producer = Popen([sys.executable, Path(app.root_path) / "producer.py"], stdin=PIPE, text=True)
    print(f"producer pid {producer.pid}", flush=True)
    assert producer.stdin
    with producer.stdin as job:
        json.dump({"room": room, "answer": answer, "question": question, "lease": lease}, job)
    return {"answer": answer}


@app.post("/api/chats/<chat>/answers/<answer>/stop")
def stop(chat: str, answer: str) -> ResponseReturnValue:
    room = room_of(chat)
    while (entries := client().get_state(room, prefix="writing").entries) and entries[0].value == answer:
        try:
            finish(room, answer, entries[0].revision, "stopped")
        except RollcallError as error:
            if error.code != "conflict":  # A conflict means that the producer renewed its lease or finished.
                raise
    return {}


@app.errorhandler(RollcallError)
def explain(error: RollcallError) -> ResponseReturnValue:
    if error.code == "conflict":
        return {"error": "Another answer is still being written."}, 409
    if error.code == "invalid_argument":
        return {"error": "The question is not valid text."}, 400
    if error.code == "too_large":
        return {"error": "This conversation is full. Start a new one."}, 413
    app.logger.error("a call to Rollcall failed: %s", error)
    return {"error": "Rollcall is unavailable. Try again."}, 503


if __name__ == "__main__":
    launch.run(app)
