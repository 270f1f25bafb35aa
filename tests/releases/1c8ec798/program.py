"""Reads rooms and notifications without a backlog and through a forward proxy, with the asyncio client."""

import asyncio
import sys

from forward_proxy import ForwardProxy
from rollcall import Rollcall, Said

URL = sys.argv[1]
ROOM = "chat/live"


async def main() -> None:
    proxy = ForwardProxy(URL)
    ann = await Rollcall.connect(URL, timeout=60, token="token-of-ann", proxy=proxy.url)
    backend = await Rollcall.connect(URL, timeout=60, token="token-of-backend", proxy=None)
    assert proxy.was_used

    async def publish(data: str) -> None:
        await backend.publish(data, room=ROOM)
        await backend.publish(data, user="ann")

    await publish("old")
    handles = [
        await ann.join(ROOM, history=1, backlog=False),
        await ann.listen(ROOM, history=1, backlog=False),
        await ann.listen([ROOM, "chat/other"], history=1, backlog=False),
        await ann.notifications(history=1, backlog=False),
    ]
    await publish("new")
    for handle in handles:
        messages: asyncio.Queue[Said] = asyncio.Queue()
        handle.on("message", messages.put_nowait)
        assert [(await messages.get()).data for _ in range(2)] == ["old", "new"]
    await ann.close()
    await backend.close()


asyncio.run(main())
print("ok")
