"""Clients that draw numbers, write, look up, watch and talk while a test breaks their servers.

For each line that it reads it answers one, once everybody has been served anew. At the end of its
input it says what was wrong; it is alone with its cluster, so every revision is of its own doing.
"""

import asyncio
import json
import sys
from itertools import count

from rollcall import Resync, Rollcall, RollcallError, Room, Said

CALLERS = 6
TALKERS = ("ann", "bob", "eve")
PACE_S = 0.05
"""Between two rounds of one caller; a session may say 50 lines a second."""


class Crowd:
    def __init__(self) -> None:
        self.faults: list[str] = []
        self.writes = 0
        self.numbers: set[int] = set()
        self.phase = 0
        self.is_ending = False
        self.served = asyncio.Condition()
        self.done = dict.fromkeys([*range(CALLERS), *TALKERS], 0)

    async def rounds(self, who: int | str, work) -> None:  # type: ignore[no-untyped-def]
        """Does some work again and again, and notes whether it is served."""
        for number in count(1):
            if self.is_ending:
                return
            phase = self.phase
            try:
                await work(number)
            except RollcallError as error:
                self.faults.append(f"round {number} of {who}: {error}")
            async with self.served:
                self.done[who] = phase
                self.served.notify_all()
            await asyncio.sleep(PACE_S)

    async def goes_on(self) -> None:
        """Waits until everybody has done a round that began from now on."""
        self.phase += 1
        async with self.served:
            await self.served.wait_for(lambda: min(self.done.values()) >= self.phase)

    async def call(self, who: int, client: Rollcall) -> None:
        last = 0

        async def work(number: int) -> None:
            nonlocal last
            drawn = await client.get_sequence_number()
            if drawn <= last or drawn in self.numbers:
                self.faults.append(f"{who} got number {drawn} after {last}")
            self.numbers.add(drawn)
            last = drawn
            self.writes += 1
            await client.connect_user(f"user-{who}", "observed", 1 + number)
            found = await client.get_user_address([f"user-{who}"])
            if [it.port for user in found.users for it in user.addresses] != [1 + number]:
                self.faults.append(f"{who} is not at {1 + number}: {found}")
            if number % 4 == 1:
                self.writes += 1
                await client.connect_user(f"temp-{who}")
            elif number % 4 == 3:
                self.writes += 1
                await client.disconnect_user(f"temp-{who}")

        await self.rounds(who, work)

    async def talk(self, name: str, room: Room) -> list[tuple[str, object]]:
        async def say(number: int) -> None:
            self.writes += 1
            await room.send(number)

        async def speak() -> None:
            await self.rounds(name, say)
            self.writes += 1
            await room.send("end")

        speaking = asyncio.create_task(speak())
        heard: list[tuple[str, object]] = []
        async for event in room:
            if isinstance(event, Said):
                heard.append((event.name, event.data))
                if event.lost or event.history or event.own != (event.name == name):
                    self.faults.append(f"{name} heard {event}")
                if sum(data == "end" for _, data in heard) == len(TALKERS):
                    break
            elif event.type != "joined":
                self.faults.append(f"everybody stays in the room: {event}")
        await speaking
        return heard


class Follower:
    """Reads every change, and that none is missed or told twice."""

    def __init__(self, client: Rollcall) -> None:
        self.client = client
        self.resyncs = 0
        self.faults: list[str] = []

    async def begin(self) -> None:
        self.events = asyncio.create_task(self.count_resyncs())
        self.watch = await self.client.subscribe(all=True, messages=0)

    async def count_resyncs(self) -> None:
        async for event in self.client.events():
            self.resyncs += isinstance(event, Resync)

    async def follow(self, first: int) -> None:
        """Reads until somebody called `last` comes."""
        seen, ports = first, dict[str, int]()
        async for change in self.watch:
            if change.revision <= first:
                continue
            if change.revision != seen + 1 and not self.resyncs:
                self.faults.append(f"after {seen} came {change}")
            seen = max(seen, change.revision)
            if change.username.startswith("user-") and change.type in (
                "UserConnected",
                "UserUpdated",
            ):
                port = change.address.port or 0
                before = ports.get(change.username, 1)
                if port != before + 1 and not self.resyncs:
                    self.faults.append(f"after port {before} came {change}")
                ports[change.username] = port
            if change.type == "UserDisconnected" and not change.username.startswith("temp-"):
                self.faults.append(f"somebody who stays was told to be gone: {change}")
            if change.username == "last":
                return


async def main(urls: list[str]) -> None:
    crowd = Crowd()
    # The timeout allows for slow elections, but ends before three missed heartbeats would reveal a paused server.
    clients = [await Rollcall.connect(urls[at % len(urls)], timeout=14) for at in range(CALLERS)]
    followers = [Follower(client) for client in clients]
    for follower in followers:
        await follower.begin()
    first = await clients[0].connect_user("first")
    following = [asyncio.create_task(it.follow(first)) for it in followers]
    crowd.writes += len(TALKERS)
    rooms = [await client.join("hall", as_=name) for client, name in zip(clients, TALKERS)]
    calling = [asyncio.create_task(crowd.call(at, client)) for at, client in enumerate(clients)]
    talking = [asyncio.create_task(crowd.talk(room.name, room)) for room in rooms]

    lines = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    while await lines.readline():
        await crowd.goes_on()
        print(json.dumps({"faults": crowd.faults}), flush=True)

    crowd.is_ending = True
    await asyncio.gather(*calling)
    heard = await asyncio.gather(*talking)
    if any(one != heard[0] for one in heard):
        crowd.faults.append("not all heard the same in the same order")
    for name in TALKERS:
        lines_of = [data for by, data in heard[0] if by == name]
        if lines_of != [*range(1, len(lines_of)), "end"]:
            crowd.faults.append(f"{name} was heard to say {lines_of}")
    end = await clients[0].connect_user("last")
    await asyncio.gather(*following)
    if end - first != crowd.writes + 1:
        crowd.faults.append(f"{crowd.writes + 1} writes made {end - first} changes")
    if max(crowd.numbers) - min(crowd.numbers) + 1 != len(crowd.numbers):
        crowd.faults.append("a number was drawn for nobody")
    there = followers[0].watch.users
    found = await clients[0].get_user_address([user.username for user in there])
    for at, follower in enumerate(followers):
        crowd.faults += [f"follower {at}: {fault}" for fault in follower.faults]
        if follower.watch.users != found.users:
            crowd.faults.append(f"follower {at} sees others than there are")
    await asyncio.gather(*(client.close() for client in clients))
    resynced = sum(follower.resyncs > 0 for follower in followers)
    print(json.dumps({"faults": crowd.faults, "resynced": resynced}), flush=True)


asyncio.run(main(sys.argv[1:]))
