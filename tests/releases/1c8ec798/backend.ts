// A back end that reads the revision of an export's warning. The first package argument names its package.

import type * as Client from "rollcall-client";
import type * as Server from "rollcall-client/server";
import { check, firstPackage, login, secret, url } from "./check.js";

const { Rollcall }: typeof Client = await import(firstPackage);
const { RollcallServer, signToken }: typeof Server = await import(`${firstPackage}/server`);
const api = new RollcallServer(login("backend"));
const room = "chat/direct";

// The export warns because two subjects receive a direct message under one name.
const ann = await Rollcall.connect(login("ann"));
const author = await ann.join(room);
for (const subject of ["former", "next"]) {
  const token = await signToken({ secret, subject, rights: { register: ["*"], watch: ["*"] } });
  const client = await Rollcall.connect({ servers: [url], token, timeout: 60_000 });
  const recipient = await client.join(room, { as: "sam" });
  await author.send("psst", { to: "sam" });
  await recipient.leave();
  await client.close();
}
await ann.close();

const revisions: Record<string, number> = {};
for await (const line of api.export({ user: "sam" })) {
  if (line.type !== "end") revisions[line.type] = line.revision;
}
check([revisions.warning, revisions.export > 0], [revisions.export, true]);
console.log("ok");
