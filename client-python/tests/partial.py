"""A feed with `partial` that loses a room. The arguments are the server's URL and its token secret."""

import asyncio
import sys
import time
import unittest

import jwt
import suite
from rollcall import Lost, Publication, Rollcall, RollcallError
from rollcall._feed import MOST_WAITING


def sign(subject, **rights):
    return jwt.encode({"sub": subject, "exp": int(time.time()) + 600, "rollcall": rights}, sys.argv[2])


class Partial(unittest.IsolatedAsyncioTestCase):
    async def connect(self, get_token):
        client = await Rollcall.connect(sys.argv[1], get_token=get_token, timeout=15)
        self.addAsyncCleanup(client.close)
        return client

    async def test_handlers_and_a_paused_iterator_each_lose_the_room_once(self):
        asyncio.get_running_loop().set_debug(False)
        rooms = ["a", "b"]
        backend = await self.connect(lambda: sign("bob", register=["*"], watch=["*"], publish=["*"]))
        for room in rooms:
            await (await backend.join(room, state=True)).state.set("k", 0)
        client = await self.connect(lambda: sign("ann", rooms=rooms))
        feed, handled = await client.listen(rooms, presence=True, state=True, partial=True), asyncio.Queue()
        for type in ("message", "lost"):
            feed.on(type, handled.put_nowait)
        state, count = feed.state_of("a"), (MOST_WAITING // 100 + 1) * 100
        for start in range(0, count, 100):
            await backend.commit(messages=[Publication(start + it, room="b") for it in range(100)])
        rooms.remove("a")
        await client.refresh_token()
        changes = [{"room": it, "key": "k", "set": 1} for it in "ab"]
        await backend.commit(changes=changes, messages=[Publication(count, room=it) for it in "ab"])

        for read in (handled.get, feed.__anext__):
            events = [await read() for _ in range(count + 2)]
            self.assertEqual([(it.room, it.error.code) for it in events if isinstance(it, Lost)], [("a", "forbidden")])
            self.assertEqual([it.data for it in events if it.room == "b"], list(range(count + 1)))
            self.assertEqual([it.room for it in feed.members], ["b"])
        self.assertEqual((dict(state), dict(feed.state_of("b")), list(feed.lost)), ({}, {"k": 1}, ["a"]))
        self.assertRaisesRegex(RollcallError, "forbidden", feed.state_of, "a")

    async def test_a_late_handler_learns_of_each_lost_room_once(self):
        backend = await self.connect(lambda: sign("bob", publish=["*"]))
        client = await self.connect(lambda: sign("ann", rooms=["z"]))
        for is_late in (False, True):
            feed, handled = await client.listen(["x", "z", "y"], partial=True), asyncio.Queue()
            if is_late:
                await client.get_messages("z")
            for type in ("lost", "message"):
                feed.on(type, handled.put_nowait)
            await backend.publish(1, room="z")
            self.assertEqual([(await handled.get()).room for _ in range(3)], ["x", "y", "z"])

    async def test_an_added_room_is_refused_lost_and_added_again(self):
        rooms = ["p"]
        client = await self.connect(lambda: sign("ann", rooms=rooms))
        strict, feed = await client.listen("p"), await client.listen("p", partial=True)
        with self.assertRaises(RollcallError) as raised:
            await strict.add(["p", "q", "r"])
        self.assertEqual((raised.exception.field, strict.rooms), ("rooms[1]", ("p",)))
        await feed.add("q")
        self.assertEqual(((await anext(feed)).room, list(feed.lost)), ("q", ["q"]))
        rooms.append("q")
        await feed.add("q")
        self.assertEqual((feed.rooms, feed.lost), (("p", "q"), {}))
        rooms.remove("p")
        await client.refresh_token()
        self.assertEqual(((await anext(feed)).room, feed.rooms), ("p", ("q",)))
        rooms[:] = ["other"]
        await client.refresh_token()
        with self.assertRaisesRegex(RollcallError, "forbidden"):
            await anext(feed)

    async def test_a_forbidden_room_has_no_count_until_it_is_added_again(self):
        rooms = ["read/ann"]
        client = await self.connect(lambda: sign("ann", rooms=rooms, write={"read/ann": ["*"]}))
        unread = await client.unread("u", markers="read/ann")
        self.assertEqual(unread.counts["u"].error.code, "forbidden")
        rooms.append("u")
        await unread.add("u")
        self.assertIsNone(unread.counts["u"].error)

    async def test_a_token_is_made_again_for_a_room_that_was_opened_meanwhile(self):
        calls, opens = [], []

        async def get_token(refused, open):
            calls.append((refused, open))
            if opens:
                await client.listen(opens.pop())
            return sign("ann", rooms=["first", *refused, *open])

        client = await self.connect(get_token)
        opens.append("first")
        await client.get_counts({"counted": 0})
        self.assertEqual(calls, [([], []), (["counted"], []), (["counted"], ["first"])])


suite.run()
