"""Checks that a packed `rollcall` starts a cluster and carries a message from one server to another.

Usage: smoke.py COMMAND [ARGUMENT...], such as `smoke.py npx --yes PACKAGE`
"""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterable
from urllib.parse import urlsplit

# Includes the time that a package manager needs to install the command.
TIMEOUT_S = 300
STOP_TIMEOUT_S = 30
DATA = {"text": "hello"}


def server_urls(lines: Iterable[str]) -> list[str]:
    urls: list[str] = []
    for line in lines:
        if line == "ready\n":
            return urls
        if line.startswith("server "):
            urls.append(line.split()[-1])
    sys.exit("error: `dev` exited before it printed `ready`")


def next_event(stream: http.client.HTTPResponse, name: str) -> dict[str, object]:
    is_wanted = False
    for line in stream:
        field, _, value = line.decode().partition(":")
        if field == "event":
            is_wanted = value.strip() == name
        elif field == "data" and is_wanted:
            return dict(json.loads(value))
    sys.exit(f"error: the event stream (status {stream.status}) ended before a {name} event")


def carry_message(command: list[str], urls: list[str]) -> None:
    with contextlib.closing(http.client.HTTPConnection(urlsplit(urls[-1]).netloc)) as reader:
        reader.request("GET", "/v1/events?room=smoke")
        stream = reader.getresponse()
        next_event(stream, "Subscribed")

        subprocess.run([*command, "publish", "--server", urls[0], "smoke", DATA["text"]], check=True)
        received = next_event(stream, "Message")["data"]
        if received != DATA:
            sys.exit(f"error: published {DATA}, but received {received}")


def main(command: list[str]) -> None:
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"error: no message arrived within {TIMEOUT_S} s"))
    signal.alarm(TIMEOUT_S)

    arguments = [*command, "dev", "--base-port", "0"]
    dev = subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True, start_new_session=True)
    try:
        carry_message(command, server_urls(dev.stdout or []))
    finally:
        # Signal the whole group, as Ctrl-C does, because a package manager may not relay the signal.
        os.killpg(dev.pid, signal.SIGINT)
        dev.communicate(timeout=STOP_TIMEOUT_S)
    print("the message arrived")


if __name__ == "__main__":
    main(sys.argv[1:])
