"""Measures a server's peak resident memory during a start, relative to its peak while it ran. Needs Linux.

Usage: python bench/python/restart_memory.py target/release/rollcall
Exits with 1 if a start needs more than 1.5 times the running peak plus 64 MiB.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

# The workloads come from one back end, as fast as the server takes them.
ENVIRONMENT = {**os.environ, "ROLLCALL_PUBLISH_MESSAGES_S": "1000000"}


class Server:
    def __init__(self, pid: int, address: str) -> None:
        self.pid = pid
        self.address = address

    def call(self, path: str, body: object = None) -> None:
        data = None if body is None else json.dumps(body, separators=(",", ":")).encode()
        request = Request(f"http://{self.address}{path}", data, {"Content-Type": "application/json"})
        for _ in range(100):
            try:
                build_opener(ProxyHandler({})).open(request, timeout=120).read()
                return
            except OSError as error:
                if getattr(error, "code", None) not in (429, 503, 504):
                    raise
        raise TimeoutError(path)

    def peak_mib(self) -> int:
        self.call("/v1/state?room=none")  # A read waits for the replay.
        return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) >> 10


@contextmanager
def serving(binary: str, directory: str) -> Iterator[Server]:
    command = [binary, "serve", "--listen", "127.0.0.1:0", "--data-dir", directory]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            assert process.stdout is not None
            yield Server(process.pid, re.findall(r"127\.0\.0\.1:\d+", process.stdout.readline().decode())[0])
        finally:
            process.kill()


def churn(server: Server) -> None:
    changes = [{"room": "a", "key": f"k{key}", "set": 1} for key in range(1000)]
    for _ in range(5000):
        server.call("/v1/commits", {"changes": changes})


def full_budget(server: Server) -> None:
    # Rewriting most of a full budget leaves the longest journal that precedes a snapshot.
    for letter, rooms in (("a", 32), ("b", 28)):
        for room in range(rooms):
            for first in range(0, 504, 14):
                keys = range(first, first + 14)
                changes = [{"room": f"r{room}", "key": str(key), "set": letter * 16_000} for key in keys]
                server.call("/v1/commits", {"changes": changes})


def measure(binary: str, workload: Callable[[Server], None]) -> bool:
    with tempfile.TemporaryDirectory() as root:
        with serving(binary, f"{root}/restart") as server:
            workload(server)
            running = server.peak_mib()
            backup = [binary, "backup", "--server", f"ws://{server.address}/ws", f"{root}/backup"]
            subprocess.run(backup, check=True, capture_output=True)
        restore = [binary, "restore", f"{root}/backup", "--data-dir", f"{root}/restore"]
        subprocess.run(restore, check=True, capture_output=True)
        peaks = []
        for start in ("restart", "restore"):
            with serving(binary, f"{root}/{start}") as server:
                peaks.append(server.peak_mib())
            print(f"{workload.__name__}: {peaks[-1]} MiB after a {start}, {peaks[-1] / running:.2f} x {running} MiB")
        return max(peaks) <= running * 1.5 + 64


if __name__ == "__main__":
    sys.exit(0 if all([measure(sys.argv[1], workload) for workload in (churn, full_budget)]) else 1)
