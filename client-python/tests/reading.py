"""Resuming, paging, edits, bytes and state in both clients, against the server given as the argument."""

import asyncio
import json
import sys
import unittest
from datetime import date
from decimal import Decimal
from uuid import UUID

import suite
from rollcall import Deleted, Edited, Evicted, EvictedMessage, Publication, Rollcall, RollcallError, SyncRollcall
from rollcall._feed import MOST_WAITING

HISTORY_CHANGES = 1500
"""The server's setting of this name."""


def handled(handle, *types):
    queue = asyncio.Queue()
    for type in types:
        handle.on(type, queue.put_nowait)
    return queue


async def take(source, count):
    return [await (source.get() if isinstance(source, asyncio.Queue) else anext(source)) for _ in range(count)]


class Base(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client = await Rollcall.connect(sys.argv[1], timeout=15)
        self.addAsyncCleanup(self.client.close)
        self.sync = SyncRollcall(sys.argv[1], timeout=30)
        self.addCleanup(self.sync.close)

    async def error(self, call):
        with self.assertRaises(RollcallError) as raised:
            await call
        return raised.exception.code, raised.exception.field

    async def fill(self, room, count):
        for start in range(0, count, 100):
            await self.client.commit(messages=[Publication(it, room=room) for it in range(count)[start:][:100]])

    async def overflow_state_history(self, room):
        for _ in range(2):
            changes = [{"room": room, "key": "absent", "delete": True}] * (HISTORY_CHANGES // 2 + 1)
            await self.client.commit(changes=changes)


class Reading(Base):
    async def test_several_rooms_and_notifications_resume_as_one_stream(self):
        feed = await self.client.listen(["m/a", "m/b"], user="ann", presence=True)
        await self.client.publish(0, room="m/a")
        self.assertEqual(((await anext(feed)).data, feed.recovered, feed.truncated), (0, None, False))
        await self.client.publish(1, room="m/b", from_="shop")
        await self.client.publish(2, user="ann")
        await self.client.connect_user("m/b/bob")
        await self.client.connect_user("m/a/eve")
        await self.client.disconnect_user("m/a/eve")
        await self.client.publish(3, room="m/a")
        resumed = await self.client.listen(["m/a", "m/b"], user="ann", presence=True, since=feed.cursor)
        for handle in (feed, resumed):
            events = await take(handle, 6)
            kinds = ["message", "message", "joined", "joined", "left", "message"]
            self.assertEqual([it.type for it in events], kinds)
            self.assertEqual([it.room for it in events], ["m/b", None, "m/b", "m/a", "m/a", "m/a"])
            self.assertEqual((events[0].name, events[1].user), ("shop", "ann"))
            self.assertEqual([(it.room, it.name) for it in handle.members], [("m/b", "bob")])
        self.assertEqual((resumed.recovered, resumed.cursor), (True, feed.cursor))
        self.assertEqual([it.data for it in (await feed.history(room="m/a")).messages], [0, 3])
        self.assertEqual(await self.error(feed.history()), ("invalid_argument", "room"))

    async def test_handlers_resume_with_missed_edits_and_deletions(self):
        room, cursors = await self.client.join("resume", as_="ann"), asyncio.Queue()
        room.on("message", lambda _: cursors.put_nowait(room.cursor))
        first, second, third = await asyncio.gather(*map(room.send, "abc"))
        cursor = (await take(cursors, 3))[1]
        edit, deletion = await room.edit(first, b"\xff"), await room.delete(second)
        await room.leave()
        room = await self.client.join("resume", as_="ann", since=cursor, history=50)
        said, *changes = await take(handled(room, "message", "edited", "deleted"), 3)
        self.assertEqual((said.revision, room.recovered), (third, True))
        self.assertEqual(changes, [Edited("resume", first, b"\xff", edit), Deleted("resume", second, deletion)])
        self.assertEqual([it.edit_revision for it in (await room.history()).messages], [edit, None])

    async def test_late_handlers_receive_the_edits_and_deletions_of_a_resume(self):
        first, second = [await self.client.publish(it, room="late") for it in "ab"]
        cursor = (await self.client.listen("late")).cursor
        edit = await self.client.edit_message("late", first, "c")
        deletion = await self.client.delete_message("late", second)
        feed = await self.client.listen("late", since=cursor, state=True)
        await feed.state.set("replayed", True)
        events = handled(feed, "deleted", "edited")
        await feed.state.set("dispatched", True)
        found = [events.get_nowait() for _ in range(events.qsize())]
        self.assertCountEqual(found, [Edited("late", first, "c", edit), Deleted("late", second, deletion)])

    async def test_pages_are_compared_after_a_gap(self):
        for size in (20, 10_000, 10_000, 10_000, 10_000, 10_000):
            await self.client.publish("x" * size, room="small/gap")
        feed = await self.client.listen("small/gap", state=True)
        events, page = handled(feed, "deleted", "edited", "evicted"), (await feed.history()).messages
        self.client._session._move(feed._parts[0]._feed, None)
        feed._parts[0]._feed.is_paused = True  # As for a slow reader, but without a fork for the handlers.
        await self.client.publish("x" * 16_000, room="small/gap")
        retained = (await self.client.get_messages("small/gap")).messages
        self.assertTrue(self.sync.get_messages("small/gap", after=0).truncated)
        edit = await self.client.edit_message("small/gap", page[-1].revision, "new")
        await self.client.delete_message("small/gap", page[-2].revision)
        await self.overflow_state_history("small/gap")
        self.client._session.resume(self.client._now(), feed._parts[0]._feed)
        self.client._carry_out()
        deleted, edited, evicted = await take(events, 3)
        gone = tuple(EvictedMessage(it.revision, it.sent_at_ms) for it in page if it.revision < retained[0].revision)
        self.assertEqual((deleted.deleted, evicted), (page[-2].revision, Evicted(gone)))
        self.assertEqual(edited, Edited("small/gap", page[-1].revision, "new", edit))
        await self.client.publish("last", room="small/gap")
        self.assertEqual([it.data for it in await take(feed, 2)], ["x" * 16_000, "last"])
        self.assertTrue((await feed.history()).truncated)

    async def test_notifications_are_paged_and_deleted(self):
        revisions = [await self.client.publish(it, user="bob") for it in range(4)]
        mine = await self.client.notifications(user="bob")
        deletions = handled(mine, "deleted")
        query = {"after": revisions[0], "limit": 2}
        for page in (await mine.history(**query), self.sync.get_messages(user="bob", **query)):
            self.assertEqual(([it.data for it in page.messages], page.more), ([1, 2], True))
        await mine.delete(revisions[0])
        await self.client.delete_message(user="bob", revision=revisions[1])
        self.sync.delete_message(user="bob", revision=revisions[2])
        self.assertEqual([it.deleted for it in await take(deletions, 3) if it.user == "bob"], revisions[:3])
        self.assertEqual([it.data for it in (await self.client.get_messages(user="bob")).messages], [3])

    async def test_bytes_and_large_messages_arrive_unchanged(self):
        room, data = await self.client.join("large", as_="ann"), bytes(range(256)) * 380
        await room.send(data)
        await self.client.publish(bytearray(), room="large")
        self.sync.publish(memoryview(b"\0"), room="large", store=False)
        *_, last = self.sync.publish_batch([Publication(b"a", room="large"), Publication("ж" * 65_000, room="large")])
        self.assertEqual([it.data for it in await take(room, 5)], [data, b"", b"\0", b"a", "ж" * 65_000])
        self.sync.edit_message("large", last, b"b")
        self.assertEqual([it.data for it in self.sync.get_messages("large").messages], [data, b"", b"a", b"b"])
        with self.assertRaisesRegex(RollcallError, r"too_large \(data\).*data_bytes"):
            self.sync.publish(data, room="hall")


class State(Base):
    async def test_writes_are_ordered_and_visible_when_they_return(self):
        room = await self.client.join("board", as_="ann", state=True)
        state, events = room.state, handled(room, "state")
        await asyncio.gather(state.set("z", None), state.set("b", b"\1"), *(state.append("ü", it) for it in "äbc"))
        self.assertEqual(state.entries(), [("b", b"\1"), ("z", None), ("ü", "äbc")])
        last = (await take(events, 5))[-1]
        self.assertEqual((last.value, last.append, last.by, last.revision), ("äbc", "c", "ann", state.revision("ü")))
        await state.set(7, {"done": False})
        state[7]["done"] = True
        await state.delete("z", if_revision=state.revision("z"))
        self.assertEqual((state["7"], "z" in state, state.revision("z")), ({"done": False}, False, 0))
        for page in (await self.client.get_state("board", after=7, limit=1), self.sync.get_state("board", prefix="b")):
            self.assertEqual([(it.key, it.value) for it in page.entries], [("b", b"\1")])

    async def test_an_invalid_commit_names_the_field_and_applies_nothing(self):
        state, valid = (await self.client.listen("refused", state=True)).state, {"key": "new", "set": 1}
        for call, field in [
            (state.commit(changes=[valid, {**valid, "ttl": 5}]), "changes[1].ttl"),
            (state.commit(changes=[valid, {**valid, "set": {1}}]), "changes[1].set"),
            (state.commit(changes=[valid], messages=[{}]), "messages[0].data"),
            (state.commit(changes=valid), "changes"),
        ]:
            self.assertEqual(await self.error(call), ("invalid_argument", field))
        await state.set("last", 1)
        self.assertEqual(dict(state), {"last": 1})

    async def test_a_commit_is_shown_whole_and_repeated_once(self):
        feed, seen = await self.client.listen(["w/a", "w/b"], state=True), []
        feed.on("state", lambda event: seen.append((event.key, event.more, len(feed.state_of("w/a")))))
        commit = {
            "conditions": [{"room": "w/a", "key": "x", "revision": 0}],
            "changes": [{"room": f"w/{room}", "key": key, "set": 1} for room, key in ("ax", "by", "ax", "az")],
            "messages": [{"room": "w/b", "data": "done"}],
        }
        self.assertEqual(*(self.sync.commit(**commit, idempotency_key="whole") for _ in range(2)))
        votes = {"changes": [{"room": "votes", "key": "n", "increment": 2}], "idempotency_key": "vote"}
        self.assertEqual([self.sync.commit(**votes).values for _ in range(2)], [[2], [2]])
        self.assertEqual((await anext(feed)).data, "done")
        self.assertEqual(seen, [("x", True, 2), ("y", True, 2), ("z", False, 2)])

    async def test_an_ephemeral_key_ends_with_its_member(self):
        feed = await self.client.listen("lock", state=True)
        events, room = handled(feed, "state"), await self.client.join("lock", as_="ann", state=True)
        await room.state.set("lock", "ann", if_revision=0, ephemeral=True)
        await room.leave()
        self.assertEqual([it.deleted for it in await take(events, 2)], [False, True])
        self.assertEqual(await self.error(room.state.set("lock", "ann")), ("not_owner", None))
        self.assertEqual(len((await self.client.join("lock", as_="ann", state=True)).state), 0)

    async def test_a_resume_has_the_whole_state(self):
        feed = await self.client.listen("whole", state=True)
        await feed.state.commit(changes=[{"key": it, "set": "x" * 500} for it in range(300)])
        for has_gap in (False, True):
            cursor = feed.cursor
            await feed.state.append("text", "once")
            if has_gap:
                await self.overflow_state_history("whole")
            await self.client.publish("missed", room="whole")
            resumed = await self.client.listen("whole", state=True, since=cursor)
            self.assertEqual((dict(resumed.state), resumed.recovered), (dict(feed.state), not has_gap))
            self.assertEqual([(await anext(it)).data for it in (feed, resumed)], ["missed"] * 2)
            self.assertEqual(dict(resumed.state), dict(feed.state))

    async def test_state_stays_current_while_messages_are_unread(self):
        feed = await self.client.listen("unread", state=True)
        await feed.state.append("text", "a")
        await self.fill("unread", MOST_WAITING + 10)
        await feed.state.append("text", "b")
        messages = handled(feed, "message")
        await feed.state.append("text", "c")
        for source in (messages, feed):
            self.assertEqual([it.data for it in await take(source, MOST_WAITING + 10)], list(range(MOST_WAITING + 10)))
        await feed.state.append("text", "d")
        self.assertEqual(feed.state["text"], "abcd")


class Encoder(json.JSONEncoder):
    def default(self, value):
        return str(value) if isinstance(value, (Decimal, date, UUID)) else super().default(value)


class Values(Base):
    async def test_an_encoder_applies_to_every_value(self):
        value = {"price": Decimal("1.10"), "day": [date(2020, 1, 2)], "id": UUID(int=1)}
        expected = {"price": "1.10", "day": ["2020-01-02"], "id": str(UUID(int=1))}
        self.assertEqual(await self.error(self.client.publish(value, room="json")), ("invalid_argument", "data"))
        client = await Rollcall.connect(sys.argv[1], timeout=15, json_encoder=Encoder)
        self.addAsyncCleanup(client.close)
        room = await client.join("json", as_="ann", meta=value, state=True)
        await room.send(value)
        await client.publish(value, room="json")
        await room.edit(await room.send(0), value)
        await client.edit_message("json", await room.send(0), value)
        await room.state.set("a", value)
        await client.commit(changes=[{"room": "json", "key": "b", "set": value}])
        with SyncRollcall(sys.argv[1], timeout=30, json_encoder=str) as sync:
            sync.publish(value, room="json")
            sync.publish_batch([Publication(value, room="json")])
            sync.edit_message("json", sync.publish(0, room="json"), value)
            change = {"room": "json", "key": "c", "set": value}
            sync.commit(changes=[change], messages=[{"room": "json", "data": value}])
        found = [it.data for it in (await room.history()).messages]
        found += [it.value for it in (await client.get_state("json")).entries]
        self.assertEqual([*found, room.members[0].meta], [expected] * 12)
        self.assertEqual(await self.error(room.state.set("a", {1})), ("invalid_argument", "changes[0].set"))

    async def test_an_encoder_runs_once_per_value(self):
        with SyncRollcall(sys.argv[1], timeout=30, json_encoder=list) as sync:
            sync.commit(messages=[Publication(iter([1, 2]), room="once")])
            self.assertEqual(sync.get_messages("once").messages[0].data, [1, 2])

    async def test_at_most_once_takes_the_unordered_path(self):
        feed = await self.client.listen("fast")
        options = {"room": "fast", "store": False}
        cases = [(1, False, True), (2, True, False), (b"3", True, True), (b"4", True, False)]
        for data, at_most_once, is_ordered in cases:
            revision = self.sync.publish(data, at_most_once=at_most_once, **options)
            event = await anext(feed)
            self.assertEqual((event.data, event.ordered, revision > 0), (data, is_ordered, is_ordered))
        self.assertEqual(self.sync.publish_batch([Publication(5, **options)], at_most_once=True), [0])

    async def test_a_program_may_keep_its_own_attributes_on_a_room(self):
        room = await self.client.join("own", as_="ann", state=True)
        for name in ("name", "state", "cursor", "recovered", "truncated"):
            setattr(room, name, [name])
            self.assertEqual(getattr(room, name), [name])
        await room.state_of("own").set("k", 1)
        await room.send("hello")
        event = await anext(room)
        self.assertEqual((event.name, event.own, room.state_of("own")["k"]), ("ann", True, 1))
        await room.leave()
        self.assertEqual((await self.client.get_user_address("own/ann")).users, ())


suite.run()
