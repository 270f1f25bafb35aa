"""Runs the Python client for the scenario suite. driver.rs describes the protocol."""

import asyncio
import json
import os
import sys
from pathlib import Path
from types import SimpleNamespace

from rollcall import ReactionCount, Rollcall, RollcallError, Subscription

EVENT_TYPES = ("joined", "updated", "left", "message", "deleted", "edited", "reacted", "evicted", "lost", "state")


def emit(line):
    print(json.dumps(line, default=to_json), flush=True)


def to_json(value):
    if isinstance(value, bytes):
        return {"$bytes": list(value)}
    if isinstance(value, ReactionCount):
        return {name: it for name, it in vars(value).items() if it}
    return {name: it for name, it in vars(value).items() if name not in ("reactions", "reaction_summary") or it}


def from_json(value):
    return bytes(value["$bytes"]) if "$bytes" in value else value


def emit_event(handle, event, **extra):
    fields = vars(event.error if event.type == "error" else event)
    emit({**fields, **extra, "from": handle, "type": event.type})


async def forward(handle, events):
    try:
        async for event in events:
            emit_event(handle, event, cursor=events.cursor if isinstance(events, Subscription) else None)
        emit({"from": handle, "type": "end"})
    except RollcallError as error:
        emit({"from": handle, "type": "end", "code": error.code, "field": error.field})


class Driver:
    def __init__(self):
        self.client = None
        self.tokens = []
        self.told_rooms = []
        self.rooms = {}
        self.lists = {}
        self.tasks = set()

    def start(self, work):
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def run(self, command):
        number, operation = command.pop("id"), getattr(self, command.pop("op"))
        try:
            emit({"id": number, "ok": await operation(**command)})
        except RollcallError as error:
            emit({"id": number, "error": error})

    async def connect(self, servers, timeout_ms=None, token_file=None, token_rooms=False, **options):
        def get_token(refresh):
            self.tokens.append(refresh)
            try:
                return Path(token_file).read_text() or None
            except OSError as error:
                raise RuntimeError("token service is down") from error

        def get_token_for_rooms(refresh, refused, open):
            self.told_rooms.append({"refused": refused, "open": open})
            return get_token(refresh)

        callback = get_token_for_rooms if token_rooms else get_token
        if timeout_ms is not None:
            options["timeout"] = timeout_ms / 1000
        if "heartbeat_ms" in options:
            options["heartbeat_interval"] = options.pop("heartbeat_ms") / 1000
        self.client = await Rollcall.connect(servers, get_token=token_file and callback, **options)
        self.start(forward("client", self.client.events()))

    async def status(self):
        return await self.client.get_status()

    async def join(self, handle, read="iterate", then_leave=False, **options):
        options["as_"] = options.pop("as", None)
        room = self.rooms[handle] = await self.client.join(**options)
        if then_leave:
            await room.leave()
        else:
            await self.follow(handle, room, read)

    async def follow(self, handle, room, read="iterate", **options):
        self.rooms[handle] = room
        if read == "iterate":
            self.start(forward(handle, room))
        elif read == "one":
            emit_event(handle, await anext(room))
        elif read == "on":
            self.add_handlers(handle, room, **options)
        elif read in ("list", "scrolled_list"):
            self.lists[handle] = room.message_list()
            self.lists[handle].on_change(lambda: emit({"from": handle, "type": "change"}))
            if read == "scrolled_list":
                await self.lists[handle].load_older()

    def add_handlers(self, handle, room, types=EVENT_TYPES, entries_of=None):
        def report(event):
            entries = entries_of and self.rooms[entries_of].state.entries()
            emit_event(handle, event, cursor=room.cursor, entries=entries)

        for kind in types:
            try:
                room.on(kind, report)
            except RollcallError as error:
                if error.field != "state":  # The handle may have no state.
                    raise
        room.on("error", lambda it: emit({"from": handle, "type": "end", "code": it.code, "field": it.field}))

    async def read(self, handle, **options):
        await self.follow(handle, self.rooms[handle], **options)

    async def list_view(self, handle):
        shown = self.lists[handle]
        return {
            "data": [it.data for it in shown.messages],
            "reactions": [it.reactions or it.reaction_summary or None for it in shown.messages],
            "has_older": shown.has_older,
            "has_newer": shown.has_newer,
        }

    async def list_older(self, handle, limit):
        await self.lists[handle].load_older(limit)
        return await self.list_view(handle)

    async def list_newer(self, handle, limit):
        await self.lists[handle].load_newer(limit)
        return await self.list_view(handle)

    async def list_newest(self, handle, limit):
        await self.lists[handle].load_newest(limit)
        return await self.list_view(handle)

    async def list_open_at(self, handle, revision, limit):
        exists = await self.lists[handle].open_at(revision, limit)
        return {**await self.list_view(handle), "exists": exists}

    async def list_close(self, handle):
        self.lists[handle].close()

    async def feed_rooms(self, handle):
        feed = self.rooms[handle]
        return {"rooms": feed.rooms, "lost": list(getattr(feed, "lost", ()))}

    async def feed_members(self, handle):
        return [f"{it.room}/{it.name}" for it in self.rooms[handle].members]

    async def state_of(self, handle, room):
        self.rooms[room] = SimpleNamespace(state=self.rooms[handle].state_of(room))

    async def close(self):
        await self.client.close()

    async def listen(self, handle, read="iterate", **options):
        await self.follow(handle, await self.client.listen(**options), read)

    async def notifications(self, handle, read="iterate", **options):
        await self.follow(handle, await self.client.notifications(**options), read)

    async def unread(self, handle, **options):
        unread = self.rooms[handle] = await self.client.unread(as_=options.pop("as", None), **options)
        unread.on("change", lambda _: emit({"from": handle, "type": "change"}))
        unread.on("error", lambda it: emit({"from": handle, "type": "end", "code": it.code, "field": it.field}))

    async def unread_counts(self, handle):
        return self.rooms[handle].counts

    async def mark_read(self, handle, **options):
        await self.rooms[handle].mark_read(**options)

    async def add_rooms(self, handle, rooms):
        await self.rooms[handle].add(rooms)

    async def remove_rooms(self, handle, rooms):
        await self.rooms[handle].remove(rooms)

    async def get_counts(self, counts, **options):
        return await self.client.get_counts({it["room"]: it.get("after") for it in counts}, **options)

    async def react(self, handle=None, **options):
        return {"revision": await self.rooms.get(handle, self.client).react(**options)}

    async def unreact(self, handle=None, **options):
        return {"revision": await self.rooms.get(handle, self.client).unreact(**options)}

    async def token_rooms(self):
        return self.told_rooms

    async def position(self, handle):
        return {name: getattr(self.rooms[handle], name) for name in ("cursor", "recovered", "truncated")}

    async def publish(self, **options):
        options["from_"] = options.pop("from", None)
        return await self.client.publish(**options)

    async def delete(self, handle=None, **options):
        delete = self.rooms[handle].delete if handle else self.client.delete_message
        return await delete(**options)

    async def edit_message(self, handle=None, **options):
        edit = self.rooms[handle].edit if handle else self.client.edit_message
        return {"revision": await edit(**options)}

    async def commit(self, **options):
        return {"revisions": await self.client.commit(**options)}

    async def get_state(self, **options):
        return await self.client.get_state(**options)

    async def state_has(self, handle, key):
        return key in self.rooms[handle].state

    async def state_entries(self, handle, prefix=""):
        return self.rooms[handle].state.entries(prefix)

    async def state_optimistic(self, handle):
        view = self.rooms[handle].state.optimistic
        return {"entries": view.entries(), "pending": view.pending_keys}

    async def state_set(self, handle, **options):
        return {"revision": await self.rooms[handle].state.set(**options)}

    async def state_append(self, handle, **options):
        return {"revision": await self.rooms[handle].state.append(**options)}

    async def state_increment(self, handle, **options):
        return {"value": await self.rooms[handle].state.increment(**options)}

    async def state_delete(self, handle, **options):
        return {"revision": await self.rooms[handle].state.delete(**options)}

    async def state_commit(self, handle, **options):
        committed = await self.rooms[handle].state.commit(**options)
        return {"revisions": committed, "values": committed.values}

    async def get_messages(self, **options):
        return await self.client.get_messages(**options)

    async def get_rooms(self, **options):
        return await self.client.get_rooms(**options)

    async def refresh_token(self):
        await self.client.refresh_token()

    async def token_calls(self):
        return len(self.tokens)

    async def token_requests(self):
        return self.tokens

    async def history(self, handle, **options):
        return await self.rooms[handle].history(**options)

    async def send(self, handle, **options):
        return await self.rooms[handle].send(**options)

    async def send_lossy(self, handle):
        values = [{1}, [b"x"], {"number": float("nan")}, {1: "a", "1": "b"}]
        results = await asyncio.gather(*map(self.rooms[handle].send, values), return_exceptions=True)
        return [it if isinstance(it, RollcallError) else None for it in results]

    async def publish_in_fork(self, **options):
        if (child := os.fork()) == 0:
            try:
                await self.publish(**options)
            except RollcallError as error:
                emit({"from": "child", "error": error})
                await self.client.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)

    async def update(self, handle, meta):
        return await self.rooms[handle].update(meta=meta)

    async def leave(self, handle):
        await self.rooms[handle].leave()

    async def members(self, handle):
        return [{"name": it.name, "meta": it.meta} for it in self.rooms[handle].members]

    async def subscribe(self, handle, **options):
        watch = await self.client.subscribe(**options)
        self.start(forward(handle, watch))
        return {"cursor": watch.cursor, "recovered": watch.recovered, "users": [it.username for it in watch.users]}


async def main():
    driver, lines = Driver(), asyncio.StreamReader(limit=2**22)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        driver.start(driver.run(json.loads(line, object_hook=from_json)))


asyncio.run(main())
