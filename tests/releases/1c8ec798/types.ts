// Uses of the types that this release added, which only have to compile.

import type { ReadOptions } from "rollcall-client";
import { useRoomKey } from "rollcall-client/react";
import type { KeyOptions, KeyState } from "rollcall-client/react";
import type { ExportLine } from "rollcall-client/server";

export const readOptions: ReadOptions[] = [{ backlog: true }, { backlog: false }, { backlog: undefined }];
export const keyOptions: KeyOptions = { as: "ann", history: 20, presence: false, statePrefixes: ["cards/"] };

export function useCard(room: string | null | undefined): KeyState<{ title: string }> {
  const card = useRoomKey<{ title: string }>(room, "cards/1", keyOptions);
  card.value?.title satisfies string | undefined;
  card.revision satisfies number;
  card.isPending satisfies boolean;
  card.error?.code satisfies string | undefined;
  card.retry satisfies () => void;
  return card;
}

export const warnings: ExportLine[] = [
  { type: "warning", message: "several subjects" },
  { type: "warning", message: "several subjects", revision: 1 },
];

export const roomOf = (line: Extract<ExportLine, { type: "message" | "warning" }>): string | undefined => line.room;
