// A viewer that joins without presence, reads the new fields of the status, and awaits `close`. The first package
// argument names its package.

import type * as Client from "rollcall-client";
import { check, firstPackage, login, refused, until } from "./check.js";

const { Rollcall }: typeof Client = await import(firstPackage);
const ann = await Rollcall.connect(login("ann"));
const bob = await Rollcall.connect(login("bob"));
const backend = await Rollcall.connect(login("backend"));
const room = "chat/live";

const settings: Client.JoinSettings = { presence: false };
const viewer = await ann.join(room, settings);
const seen: unknown[] = [];
viewer.on("joined", ({ name }) => void seen.push(name));
viewer.on("message", ({ data }) => void seen.push(data));
const host = await bob.join(room, { presence: true });
await host.send("welcome");
await until(() => seen.includes("welcome"));
check([seen, viewer.members], [["welcome"], []]);
check(host.members.map(({ name }) => name).sort(), ["ann", "bob"]);
check((await ann.getCounts({ counts: [{ room }], max: 1 })).rooms[0].members, 2);

const { members, format_switch } = await backend.getStatus();
const awaited: boolean[] = format_switch?.waiting_for.map(({ running }) => running) ?? [];
check([awaited, members[0].catching_up ?? false, ann.welcome?.one_shot], [[], false, true]);

for (const client of [ann, bob, backend]) {
  await client.close();
  check(client.state, "closed");
  await refused(() => client.ping(), "closed");
}
console.log("ok");
