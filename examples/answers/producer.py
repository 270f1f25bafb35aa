"""Writes one answer. In production this is a job of a task queue; here run.py starts it as a process."""

import codecs
import json
import sys
import time
from collections.abc import Iterator
from functools import cache
from queue import Empty, Queue
from threading import Thread

from cluster import servers, sign_token
from model import generate
from rollcall import RollcallError, SyncRollcall

LEASE_S = 10
RENEW_S = 2
BATCH_S = 0.05
BATCH_CHARACTERS = 2_000
# A value holds up to 128 KiB as JSON, so a longer answer continues in further keys.
PART_BYTES = 100_000


@cache
def client() -> SyncRollcall:
    rights = {"publish": ["chats/*"], "watch": ["chats/*"]}
    return SyncRollcall(servers(), get_token=lambda: sign_token("service:answers", rights))


def produce(room: str, answer: str, question: str, lease: int) -> None:
    """Every commit requires `lease`, the revision of the key `writing`, so none applies after a stop or an expiry."""
    lease, renewed = renew(room, answer, lease), time.monotonic()
    part, size = 0, 0
    for text in batches(whole_characters(generate(question))):
        if text:
            size += len(json.dumps(text, ensure_ascii=False).encode())
            client().commit(
                conditions=[{"room": room, "key": "writing", "revision": lease}],
                changes=[{"room": room, "key": f"{answer}/text/{part:04}", "append": text}],
            )
        if size > PART_BYTES:
            part, size = part + 1, 0
        if time.monotonic() - renewed > RENEW_S:
            lease, renewed = renew(room, answer, lease), time.monotonic()
    finish(room, answer, lease, "done")


def renew(room: str, answer: str, lease: int) -> int:
    return client().commit(
        conditions=[{"room": room, "key": "writing", "revision": lease}],
        changes=[{"room": room, "key": "writing", "set": answer, "ttl_s": LEASE_S}],
    )[0]


def finish(room: str, answer: str, lease: int, outcome: str) -> None:
    client().commit(
        conditions=[{"room": room, "key": "writing", "revision": lease}],
        changes=[
            {"room": room, "key": "writing", "delete": True},
            {"room": room, "key": f"{answer}/outcome", "set": outcome},
        ],
    )


def whole_characters(tokens: Iterator[str]) -> Iterator[str]:
    """A token can end in half of an emoji, which Rollcall refuses. A half without its rest becomes U+FFFD."""
    return codecs.iterdecode((it.encode("utf-16-le", "surrogatepass") for it in tokens), "utf-16-le", "replace")


def batches(tokens: Iterator[str]) -> Iterator[str]:
    """Joins the tokens of each 50 ms. While the model is silent it yields empty text, so that the lease is renewed."""
    queue: Queue[str | Exception | None] = Queue(maxsize=10_000)

    def read() -> None:
        try:
            for token in tokens:
                queue.put(token)
            queue.put(None)
        except Exception as error:
            queue.put(error)

    Thread(target=read, daemon=True).start()
    while True:
        text, deadline = "", time.monotonic() + BATCH_S
        while len(text) < BATCH_CHARACTERS and (left := deadline - time.monotonic()) > 0:
            try:
                item = queue.get(timeout=left)
            except Empty:
                break
            if not isinstance(item, str):
                yield text
                if item:
                    raise item
                return
            text += item
        yield text


if __name__ == "__main__":
    try:
        produce(**json.load(sys.stdin))
    except RollcallError as error:
        if error.code != "conflict":
            raise
        print("the producer ends, because its answer was stopped or its lease expired", flush=True)
