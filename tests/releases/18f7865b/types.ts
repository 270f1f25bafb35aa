// Uses of the types that this release added, which only have to compile.

import type { Rollcall } from "rollcall-client";
import { useRoomKey } from "rollcall-client/react";
import { useYjs } from "rollcall-client/react-yjs";
import { RollcallServer } from "rollcall-client/server";
import type { PresencePage, Rights } from "rollcall-client/server";
import type { YjsOptions } from "rollcall-client/yjs";

export const rights: Rights[] = [{ revoke_users: ["acme:*"] }, { metrics: true }];
export const yjsOptions: YjsOptions[] = [{ awarenessInterval: 100 }, { awarenessInterval: undefined }];

export async function everyone(): Promise<PresencePage> {
  const page = await new RollcallServer({ servers: "http://127.0.0.1:7101" }).getPresence();
  page.users[0].username satisfies string;
  page.more satisfies boolean;
  page.cluster satisfies string;
  return page;
}

/** The method is optional in the interface, which test doubles implement. */
export const nextPage = (api: RollcallServer, after: string): Promise<PresencePage> | undefined =>
  api.getPresence?.({ prefix: "acme/", after, limit: 10 });

export const backupAge = async (client: Rollcall): Promise<number | undefined> =>
  (await client.getStatus()).backup_age_ms;

export function useSelection(room: string | null, key: string | null | undefined) {
  return [useRoomKey<string>(room, key), useYjs(room, { as: "ann", awarenessInterval: 50 })] as const;
}
