"""Room behavior that is specific to Python, against the server given as the argument. Prints whether all passed."""

import asyncio
import cProfile
import sys
import unittest
from itertools import groupby

import suite
from rollcall import Deleted, Joined, Rollcall, RollcallError, RoomEvent
from rollcall._feed import MOST_WAITING

HISTORY_CHANGES = 1500
"""The server's setting of this name."""


class RoomTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.client = await Rollcall.connect(sys.argv[1], timeout=15)
        self.addAsyncCleanup(self.client.close)

    async def test_appending_half_a_character_is_refused_with_its_cause(self) -> None:
        feed = await self.client.listen("halves", state=True)
        for text in ("Done \ud83c", "\udf89", "\ud83c\udf89"):
            with self.assertRaisesRegex(RollcallError, "half of a surrogate pair") as raised:
                await feed.state.append("text", text)
            self.assertEqual(raised.exception.code, "invalid_argument")
        await feed.state.append("text", "Done 🎉")
        self.assertEqual(feed.state["text"], "Done 🎉")

    async def test_a_join_that_waits_takes_the_meta_that_it_was_given(self) -> None:
        meta = {"color": "red"}
        # The second join waits for the registration of the first.
        joins = [asyncio.create_task(self.client.join("copied", as_="ann", meta=it)) for it in (None, meta)]
        await asyncio.sleep(0)
        meta["color"] = "changed"
        await asyncio.gather(*joins)
        [ann] = (await self.client.get_user_address("copied/ann")).users
        self.assertEqual(ann.addresses[0].meta, {"color": "red"})

    async def test_the_optimistic_view_reports_writes_rollbacks_and_other_writers(self) -> None:
        state = (await self.client.listen("optimistic", state_prefixes="k")).state
        view, steps = state.optimistic, asyncio.Queue[tuple[int, list[str]]]()
        stop = view.on_change(lambda: steps.put_nowait((view["k"], view.pending_keys)))

        def take() -> list[tuple[int, list[str]]]:
            return [step for step, _ in groupby(steps.get_nowait() for _ in range(steps.qsize()))]

        await state.set("k", 1)
        self.assertEqual(take(), [(1, ["k"]), (1, [])])
        with self.assertRaisesRegex(RollcallError, "revision"):
            await state.set("k", 2, if_revision=0)
        self.assertEqual(take(), [(2, ["k"]), (1, [])])
        await self.client.commit(changes=[{"room": "optimistic", "key": "k", "set": 3}])
        self.assertEqual(await steps.get(), (3, []))
        stop()
        await state.set("k", 4)
        self.assertEqual(take(), [])
        with self.assertRaisesRegex(RollcallError, "state_prefixes"):
            view.entries("other/")

    async def test_a_message_that_is_deleted_during_a_gap_is_reported(self) -> None:
        watch = await self.client.subscribe(room="gap", messages=0, deletions=True)
        for batch in (range(600), range(600, MOST_WAITING)):
            revisions = await asyncio.gather(*(self.client.publish(it, room="gap") for it in batch))
        await self.client.delete_message("gap", revisions[5] or 0)
        for i in range(HISTORY_CHANGES // 50 + 1):
            await asyncio.gather(*(self.client.connect_user(f"gap/{it}", meta={"i": i}) for it in range(50)))
        while not isinstance(event := await watch.next_event(), Deleted):
            pass
        self.assertEqual((event.room, event.deleted, watch.gaps), ("gap", revisions[5], 1))

    async def test_handlers_are_independent_and_removable(self) -> None:
        errors: list[type] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(type(context["exception"])))
        room = await self.client.join("handlers", as_="ann")
        handled: asyncio.Queue[RoomEvent] = asyncio.Queue()
        sizes: list[int] = []
        off = room.on("joined", lambda _: 1 / 0)
        room.on("joined", lambda _: sizes.append(len(room.members)))
        room.on("joined", handled.put)
        for name in ("bob", "eve"):
            await self.client.connect_user(f"handlers/{name}")
            self.assertEqual([await handled.get(), await anext(room)], [Joined(name)] * 2)
            off()
        self.assertEqual((errors, sizes), ([ZeroDivisionError], [2, 3]))
        with self.assertRaisesRegex(RollcallError, "left, deleted, edited, evicted, state, error, got 'join'"):
            room.on("join", print)  # type: ignore[call-overload]

    async def test_a_cancelled_join_leaves_the_room(self) -> None:
        watch = await self.client.subscribe("cancelled/ann")
        join = asyncio.create_task(self.client.join("cancelled", as_="ann"))
        asyncio.get_running_loop().call_soon(join.cancel)
        self.assertEqual([(await anext(watch)).type for _ in range(2)], ["UserConnected", "UserDisconnected"])

    async def test_a_join_works_with_eager_tasks(self) -> None:
        if sys.version_info >= (3, 12):
            asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        else:
            self.skipTest("eager tasks need Python 3.12")
        room = await self.client.join("eager", as_="ann")
        self.assertEqual(len(room.members), 1)

    async def test_a_hanging_token_callback_is_reported(self) -> None:
        with self.assertRaisesRegex(RollcallError, "token callback failed"):
            await Rollcall.connect(sys.argv[1], get_token=asyncio.Future[str], timeout=0.1)

    async def test_the_cost_of_an_event_does_not_grow_with_the_room(self) -> None:
        self.assertLess(await self.function_calls_per_event(2000), 1.5 * await self.function_calls_per_event(50))

    async def function_calls_per_event(self, size: int) -> int:
        async with await Rollcall.connect(sys.argv[1], timeout=15) as reader:
            for start in range(0, size, 50):
                await asyncio.gather(*(self.client.connect_user(f"{size}/{start + i}") for i in range(50)))
            room = await reader.join(size, as_="ann")
            room.on("updated", lambda _: room.members)
            await room.send("starts the iteration")
            await anext(room)
            counts = []
            for i in range(20):
                with cProfile.Profile() as profile:
                    await room.update(meta={"i": i})
                    await anext(room)
                    self.assertEqual(len(room.members), size + 1)
                counts.append(sum(it.callcount for it in profile.getstats()))
        # Heartbeats and retries add calls to some events; a rebuilt list would add them to all.
        return min(counts)


suite.run()
