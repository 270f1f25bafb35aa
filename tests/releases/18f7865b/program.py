"""Members join with the asyncio client, and a back end pages through the online users."""

import asyncio
import sys

from rollcall import PresencePage, Rollcall, SyncRollcall

URL = sys.argv[1]


def names(page: PresencePage) -> list[str]:
    return [user.username for user in page.users]


def list_users() -> None:
    with SyncRollcall(URL, token="token-of-backend", timeout=60) as api:
        first = api.get_presence(prefix="chat/", limit=1)
        assert (names(first), first.more) == (["chat/a/ann"], True), first

        second = api.get_presence(prefix="chat/", after="chat/a/ann")
        assert (names(second), second.more, second.cluster) == (["chat/b/ann"], False, first.cluster), second
        assert second.revision >= first.revision > 0
        assert names(api.get_presence()) == ["chat/a/ann", "chat/b/ann", "other/ann"]


async def main() -> None:
    ann = await Rollcall.connect(URL, timeout=60, token="token-of-ann")
    rooms = [await ann.join(room) for room in ["chat/a", "chat/b", "other"]]
    await asyncio.to_thread(list_users)
    for room in rooms:
        await room.leave()
    await ann.close()


asyncio.run(main())
print("ok")
