// Reads a room, several rooms and notifications without a backlog. The first package argument names its package.

import type * as Client from "rollcall-client";
import { check, firstPackage, login, until } from "./check.js";

const { Rollcall }: typeof Client = await import(firstPackage);
const ann = await Rollcall.connect(login("ann"));
const backend = await Rollcall.connect(login("backend"));
const room = "chat/live";

async function publish(data: string): Promise<void> {
  await backend.publish({ room, data });
  await backend.publish({ user: "ann", data });
}

await publish("old");
const options = { history: 1, backlog: false } satisfies Client.ReadOptions;
const seen: unknown[][] = [[], [], [], []];
const member = await ann.join(room, options);
member.on("message", ({ data }) => void seen[0].push(data));
(await ann.listen(room, options)).on("message", ({ data }) => void seen[1].push(data));
(await ann.listen([room, "chat/other"], options)).on("message", ({ data }) => void seen[2].push(data));
(await ann.notifications(options)).on("message", ({ data }) => void seen[3].push(data));
await publish("new");
await until(() => seen.every((messages) => messages.includes("new")));
for (const messages of seen) check(messages, ["old", "new"]);

async function nextMessage(): Promise<unknown> {
  for await (const event of member) if (event.type === "message") return event.data;
}

// A later reader starts at the present.
const [next] = await Promise.all([nextMessage(), publish("latest")]);
check(next, "latest");

await ann.close();
await backend.close();
console.log("ok");
