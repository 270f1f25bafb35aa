"""Counts an idle client's bytes and packets on all its connections, with `ss` from iproute2.

Usage: PYTHONPATH=client-python/src python bench/python/idle_traffic.py URL [HEARTBEAT_SECONDS]
"""

import asyncio
import os
import re
import subprocess
import sys

from rollcall import Rollcall

SETTLE_S = 82
"""By then, the client has measured its servers and settled on a primary. No heartbeat is due."""
MEASURED_S = 100
HEADER_BYTES = 52
"""IPv4 and TCP with timestamps."""
MONTH_S = 30 * 24 * 60 * 60


def counted(pattern: str) -> int:
    """Adds up these counters of this process's TCP sockets."""
    sockets = subprocess.run(["ss", "-HOtinp"], capture_output=True, text=True, check=True).stdout
    own = "".join(line for line in sockets.splitlines(True) if f"pid={os.getpid()}," in line)
    return sum(map(int, re.findall(rf"\b(?:{pattern}):(\d+)", own)))


async def main(url: str, heartbeat_s: float | None) -> None:
    async with await Rollcall.connect(url, heartbeat_interval=heartbeat_s):
        await asyncio.sleep(SETTLE_S)
        payload = -counted("bytes_sent|bytes_received")
        packets = -counted("segs_out|segs_in")

        await asyncio.sleep(MEASURED_S)
        payload += counted("bytes_sent|bytes_received")
        packets += counted("segs_out|segs_in")

    monthly_mb = (payload + packets * HEADER_BYTES) * MONTH_S / MEASURED_S / 1e6
    print(f"{MEASURED_S} s: {packets} packets, {payload} payload bytes; {monthly_mb:.0f} MB a month")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else None))
