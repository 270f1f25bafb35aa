"""Message lists, changing feeds and the synchronous chat calls, against a server that cannot replay changes."""

import asyncio
import sys
import unittest
from dataclasses import replace
from unittest.mock import AsyncMock, patch

import suite
from rollcall import Deleted, History, Publication, Rollcall, RollcallError, SyncRollcall


async def until(messages, condition):
    changed = asyncio.Event()
    off = messages.on_change(changed.set)
    while not condition():
        await changed.wait()
        changed.clear()
    off()


def shown(messages):
    return [it.data for it in messages.messages], messages.has_older, messages.has_newer


class Chat(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client = await Rollcall.connect(sys.argv[1], timeout=15)
        self.addAsyncCleanup(self.client.close)

    async def fill(self, room, numbers):
        revisions = []
        for start in range(0, len(numbers), 100):
            revisions += await self.client.commit(messages=[Publication(it, room=room) for it in numbers[start:][:100]])
        return revisions

    async def test_a_list_stays_contiguous_and_bounded(self):
        sent = await self.fill("scroll", range(1100))
        messages = (await self.client.listen("scroll", history=10)).message_list()
        await asyncio.gather(messages.load_older(500), messages.load_older(500))
        self.assertEqual(shown(messages), (list(range(590, 1100)), True, False))
        await messages.load_older(500)
        self.assertEqual(shown(messages), (list(range(90, 1090)), True, True))
        await asyncio.gather(messages.load_newer(), self.fill("scroll", [1100]))
        await until(messages, lambda: messages.messages[-1].data == 1100)
        self.assertEqual(shown(messages), (list(range(101, 1101)), True, False))
        self.assertTrue(await messages.open_at(sent[1], 6))
        self.assertEqual(shown(messages), ([0, 1, 2, 3, 4], False, True))
        self.assertTrue(await messages.open_at(sent[1099], 1))
        self.assertEqual(shown(messages), ([1099], True, True))
        await messages.load_newest(2)
        self.assertEqual(shown(messages), ([1099, 1100], True, False))
        with self.assertRaisesRegex(RollcallError, "limit"):
            await messages.load_older(501)
        messages.close()
        with self.assertRaisesRegex(RollcallError, "closed"):
            await messages.load_older()

    async def test_a_list_gets_edits_reactions_and_deletions(self):
        sent = await self.fill("amend", range(4))
        room = await self.client.join("amend", as_="ann", history=2, reactions=True, exact=True)
        await room.delete(sent[3])
        await room.react(sent[2], "+")
        messages = room.message_list()
        await messages.load_older()
        self.assertEqual(shown(messages), ([0, 1, 2], False, False))
        await room.edit(sent[0], "new")
        await room.react(sent[0], "-")
        await room.delete(sent[1])
        await until(messages, lambda: len(messages.messages) == 2)
        expected = [("new", {"-": ("ann",)}), (2, {"+": ("ann",)})]
        self.assertEqual([(it.data, it.reactions) for it in messages.messages], expected)
        self.assertFalse(await messages.open_at(sent[1]))

    async def test_a_gap_repairs_a_list_that_is_far_from_the_newest_messages(self):
        sent = await self.fill("far", range(1010))
        feed = await self.client.listen("far", history=1000, reactions=True)
        messages = feed.message_list()
        await messages.open_at(sent[0], 2)
        session, subscription = self.client._session, feed._parts[0]._feed
        subscription.is_paused = True
        session._move(subscription, None)
        await self.client.delete_message("far", sent[0])
        await self.client.react("far", sent[1], "+", by="bob")
        session.resume(self.client._now(), subscription)
        self.client._carry_out()
        await until(messages, lambda: [it.reactions for it in messages.messages] == [{"+": ("bob",)}])
        self.assertEqual(subscription.gaps, 1)

    async def test_a_feed_starts_empty_and_changes_its_members_and_state(self):
        for room in "abc":
            await (await self.client.join(room, as_="bob", state=True)).state.set("k", room)
        feed, handled = await self.client.listen([], presence=True, state=True), asyncio.Queue()
        feed.on("message", handled.put_nowait)
        await feed.add(["b", "c"])
        await feed.add(["a", "b"])
        self.assertEqual(([it.room for it in feed.members], feed.state_of("a")["k"]), (["a", "b", "c"], "a"))
        await self.fill("b", ["unread"])
        self.assertEqual((await handled.get()).data, "unread")
        await asyncio.gather(feed.remove("b"), feed.remove("a"))
        self.assertEqual((feed.rooms, [it.room for it in feed.members], feed.state["k"]), (("c",), ["c"], "c"))
        self.assertRaisesRegex(RollcallError, "one of this handle's rooms", feed.state_of, "b")
        await feed.add("b")
        await self.fill("a", ["removed"])
        await self.fill("b", ["again"])
        self.assertEqual([(await it).data for it in (handled.get(), anext(feed))], ["again"] * 2)
        await feed.remove(["b", "c"])
        self.assertEqual(await asyncio.gather(anext(feed, None), self.client.close()), [None, None])

    async def test_a_list_has_no_hole_after_a_gap_an_eviction_or_a_reset(self):
        sent = await self.fill("holes", range(6))
        feed = await self.client.listen("holes")
        messages, page = feed.message_list(), (await feed.history()).messages
        for event in page[0], replace(page[3], lost=True), page[4], Deleted("holes", sent[3], sent[5] + 1):
            messages._receive(event)
        await messages.load_older(2)
        self.assertEqual(shown(messages), ([2, 3, 4], True, False))
        await messages.open_at(sent[0], 2)
        with patch.object(messages._source, "history", return_value=History(page[3:4], True, truncated=True)):
            await messages.load_newer()
        self.assertEqual(shown(messages), ([3], True, True))
        with patch.dict(self.client._session.welcome, cluster="reset"):
            await messages.load_newer(1)
        self.assertEqual(shown(messages), ([5], True, False))

    async def test_a_message_can_be_marked_read_before_the_unread_handle_has_it(self):
        room = await self.client.listen("shown")
        unread = await self.client.unread("shown", markers="read/shown", as_="ann")
        unread._feed._handlers["message"].clear()
        [sent] = await self.fill("shown", [0])
        await anext(room)
        await unread.mark_read("shown")
        self.assertEqual((unread.counts["shown"].count, unread.counts["shown"].marker), (0, sent))

    async def test_a_future_revision_cannot_be_marked_read(self):
        unread = await self.client.unread("future", markers="read/future", as_="ann")
        [unseen] = await self.fill("elsewhere", [0])
        with self.assertRaises(RollcallError) as raised:
            await unread.mark_read("future", unseen + 1000)
        self.assertEqual((raised.exception.code, raised.exception.field), ("invalid_argument", "revision"))
        await unread.mark_read("future", unseen)
        self.assertEqual(unread.counts["future"].marker, unseen)

    async def test_only_the_refused_requests_of_a_count_are_repeated(self):
        call, sizes = self.client._call, []

        async def refuse_second(type, payload):
            sizes.append(len(payload["counts"]))
            if len(sizes) == 2:
                raise RollcallError("forbidden", "not in the token", "counts[0].room")
            return await call(type, payload)

        with (
            patch.multiple(self.client, _call=refuse_second, refresh_token=AsyncMock()),
            patch.object(self.client._session, "renews_token", True),
        ):
            counts = await self.client.get_counts({f"c{it}": 0 for it in range(257)})
        self.assertEqual((len(counts.rooms), sizes), (257, [256, 1, 1]))

    async def test_leaving_stores_the_markers(self):
        sent = await self.fill("news", range(2))
        async with await self.client.unread("news", markers="read/ann", as_="ann") as unread:
            await unread.mark_read("news", sent[0])
            marking = asyncio.create_task(unread.mark_read("news"))
            await self.client.get_status()
            self.assertEqual(unread.counts["news"].count, 0)
        await marking
        self.assertEqual((await self.client.get_state("read/ann")).entries[0].value, sent[1])

    def test_the_synchronous_client_counts_reacts_and_imports(self):
        with SyncRollcall(sys.argv[1], timeout=30) as sync:
            sent = sync.publish(1, room="r299", from_="ann", editable=True, original_sent_at_ms=5000)
            sync.publish_batch([Publication(2, room="r299", original_sent_at_ms=6000)])
            for by in ("ann", "bob"):
                sync.react("r299", sent, "+", by=by)
            sync.unreact("r299", sent, "+", by="ann")
            page = sync.get_messages("r299", reactions=True)
            found = [(it.sent_at_ms, it.editable, it.reactions) for it in page.messages]
            self.assertEqual(found, [(5000, True, {"+": ("bob",)}), (6000, False, {})])
            counts = {f"r{it}": sent for it in range(300)}
            self.assertEqual([it.count for it in sync.get_counts(counts).rooms], [0] * 299 + [1])
            with self.assertRaises(RollcallError) as raised:
                sync.get_counts({**counts, "a b": 0})
            self.assertEqual(raised.exception.field, "counts[300].room")


suite.run()
