// A back end that pages through the online users, and signs tokens with narrow permissions. The first package argument
// names its package.

import type * as Client from "rollcall-client";
import type * as Server from "rollcall-client/server";
import { check, firstPackage, login, refused, secret, url } from "./check.js";

const { Rollcall }: typeof Client = await import(firstPackage);
const { RollcallServer, signToken }: typeof Server = await import(`${firstPackage}/server`);
const api = new RollcallServer(login("backend"));
const names = (page: Server.PresencePage) => page.users.map(({ username }) => username);

const ann = await Rollcall.connect(login("ann"));
for (const room of ["chat/a", "chat/b", "other"]) await ann.join(room);
const first = await api.getPresence({ prefix: "chat/", limit: 1 });
const second = await api.getPresence({ prefix: "chat/", after: "chat/a/ann" });
check([names(first), first.more, names(second), second.more], [["chat/a/ann"], true, ["chat/b/ann"], false]);
check([typeof first.cluster, first.revision > 0], ["string", true]);
check(names(await api.getPresence()), ["chat/a/ann", "chat/b/ann", "other/ann"]);
await ann.close();

const token = await signToken({ secret, subject: "acme", rights: { revoke_users: ["acme:*"] } });
const tenant = new RollcallServer({ servers: [url], token, timeout: 60_000 });
await tenant.block("acme:sam");
await refused(() => tenant.revoke("ann"), "forbidden");

const collector = await signToken({ secret, subject: "prometheus", rights: { metrics: true } });
const metrics = new URL("/metrics", url.replace(/^ws/, "http"));
const response = await fetch(metrics, { headers: { Authorization: `Bearer ${collector}` } });
check([response.status, (await response.text()).includes("rollcall_memory_used_bytes")], [200, true]);
console.log("ok");
