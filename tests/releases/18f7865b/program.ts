// Two editors share their pointers at a fixed interval. The first package argument names the first editor's package.

import type * as Client from "rollcall-client";
import type * as Yjs from "rollcall-client/yjs";
import * as Y from "yjs";
import { check, firstPackage, login, secondPackage, until } from "./check.js";

async function editor(packageName: string, subject: string, awarenessInterval: number) {
  const { Rollcall }: typeof Client = await import(packageName);
  const { YjsProvider }: typeof Yjs = await import(`${packageName}/yjs`);
  const client = await Rollcall.connect(login(subject));
  const room = await client.join("chat/drawing", { state: true });
  return { client, provider: new YjsProvider(room, new Y.Doc(), { awarenessInterval }) };
}

const ann = await editor(firstPackage, "ann", 100);
const bob = await editor(secondPackage, "bob", 0);

for (const [{ provider: mover }, { provider: viewer }] of [[ann, bob], [bob, ann]]) {
  // Positions may be skipped, but the last one arrives.
  for (const x of [1, 2, 3]) mover.awareness.setLocalState({ x });
  await until(() => viewer.awareness.getStates().get(mover.doc.clientID)?.x === 3);
}
ann.provider.doc.getText().insert(0, "hello");
await until(() => bob.provider.doc.getText().length > 0);
check(bob.provider.doc.getText().toString(), "hello");

for (const { client, provider } of [ann, bob]) {
  provider.destroy();
  await client.close();
}
console.log("ok");
