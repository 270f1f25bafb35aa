"""A viewer that joins without presence, and a blocked user, with the asyncio client."""

import asyncio
import sys
from pathlib import Path

from rollcall import Rollcall, RollcallError, Said, SyncRollcall, sign_token

URL = sys.argv[1]
SECRET = Path(__file__).with_name("secret.txt").read_text().strip()


async def join_without_presence() -> None:
    ann = await Rollcall.connect(URL, timeout=60, token="token-of-ann")
    bob = await Rollcall.connect(URL, timeout=60, token="token-of-bob")
    viewer = await ann.join("chat/live", presence=False)
    host = await bob.join("chat/live", presence=True)
    await host.send("welcome")
    event = await anext(aiter(viewer))
    assert isinstance(event, Said) and event.data == "welcome", event
    assert (len(viewer.members), len(host.members)) == (0, 2)
    await ann.close()
    await bob.close()


async def connect_while_blocked() -> None:
    token = sign_token(secret=SECRET, subject="zoe", rights={})
    [error] = await asyncio.gather(Rollcall.connect(URL, timeout=60, token=token), return_exceptions=True)
    assert isinstance(error, RollcallError) and (error.code, error.reason) == ("unauthenticated", "blocked"), error


asyncio.run(join_without_presence())
with SyncRollcall(URL, token="token-of-backend", timeout=60) as api:
    api.block("zoe")
asyncio.run(connect_while_blocked())
print("ok")
