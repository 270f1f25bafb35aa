// Compiles with strict TypeScript where y-protocols is not installed.

import type { Room } from "rollcall-client";
import { YjsProvider } from "rollcall-client/yjs";
import type { Awareness, YjsStatus } from "rollcall-client/yjs";
import * as Y from "yjs";

export function open(room: Room): [Awareness, YjsStatus, boolean] {
  const provider = new YjsProvider(room, new Y.Doc(), {
    connect: false,
    readOnly: true,
    keepVersions: false,
    awarenessInterval: 50,
  });
  provider.on("status", ({ status }) => status.length);
  provider.awareness.on("change", ({ added }) => added.length);
  provider.readOnly = false;
  provider.connect();
  // @ts-expect-error: a missing package must not turn the awareness into `any`.
  provider.awareness.misspelled();
  return [provider.awareness, provider.status, provider.synced];
}
