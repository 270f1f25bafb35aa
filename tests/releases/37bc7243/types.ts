// Test doubles and exhaustive switches, which only have to compile. A new required member of `RollcallServer` or of
// one of its results, or a new member of one of these unions, breaks them.

import type { RoomEvent, State } from "rollcall-client";
import type { ExportLine, RollcallServer, WebhookEvent } from "rollcall-client/server";

const revision = 1;
const totals = { messages: 0, direct_messages: 0, notifications: 0, reactions: 0, state_entries: 0 };

export const double: RollcallServer = {
  publish: async () => ({ revision }),
  publishBatch: async () => ({ revisions: [revision] }),
  commit: async () => ({ revisions: [revision] }),
  update: async () => ({ value: undefined, revision }),
  getState: async () => ({ entries: [], more: false, revision }),
  clearState: async () => ({ deleted: 0 }),
  getMessages: async () => ({ messages: [], more: false }),
  getRooms: async () => ({ rooms: [], more: false }),
  getCounts: async () => ({ rooms: [], revision }),
  react: async () => ({ revision }),
  unreact: async () => ({ revision }),
  getMembers: async () => ({ members: [], more: false, revision }),
  getUser: async (username) => ({ username, addresses: [] }),
  editMessage: async () => ({ revision }),
  deleteMessage: async () => ({}),
  revoke: async () => ({ issued_before: 0 }),
  block: async () => ({ expires_at_ms: 0 }),
  unblock: async () => ({ lifted: true }),
  async *export() {
    yield { type: "export", version: 1, revision };
    yield { type: "warning", message: "several subjects" };
    yield { type: "end", ...totals };
  },
  erase: async ({ dryRun = false }) => ({
    ...totals,
    rooms: 0,
    sessions: 0,
    dry_run: dryRun,
    first_rooms: [],
    rooms_with_state: [],
    warnings: [],
    erase_within_s: 0,
  }),
  signToken: async ({ subject }) => `token-of-${subject}`,
};

/** The double that the manual recommends. */
export const publisher: Pick<RollcallServer, "publish"> = { publish: async () => ({ revision }) };

interface Warning {
  type: "warning";
  message: string;
}

export const isWarning = (line: ExportLine): line is Warning => line.type === "warning";
export const revisionOf = (line: ExportLine): number => ("revision" in line ? line.revision : 0);

export function describeLine(line: ExportLine): string | number {
  switch (line.type) {
    case "export":
      return line.version;
    case "message":
      return line.username;
    case "direct":
      return line.to;
    case "notification":
      return line.user;
    case "reaction":
    case "state":
      return line.key;
    case "warning":
      return line.message;
    case "end":
      return line.messages;
    default:
      return line satisfies never;
  }
}

export function describeWebhook(event: WebhookEvent): string | number {
  switch (event.type) {
    case "user.connected":
    case "user.updated":
    case "user.disconnected":
    case "message":
    case "message.direct":
      return event.username;
    case "message.edited":
    case "message.deleted":
      return event.revision;
    case "state.changed":
    case "room.occupied":
    case "room.vacated":
    case "room.erased":
      return event.room;
    case "erasure":
      event.state satisfies boolean | undefined;
      return event.user ?? event.room ?? event.prefix ?? event.sent_since_ms ?? event.through;
    case "gap":
      return event.to - event.from;
    default:
      return event satisfies never;
  }
}

export function describeEvent(event: RoomEvent): unknown {
  switch (event.type) {
    case "joined":
    case "updated":
      return event.meta;
    case "left":
      return event.reason;
    case "message":
      return event.data;
    default:
      return event satisfies never;
  }
}

export const colors: Record<State, string> = { connecting: "yellow", connected: "green", disconnected: "red", closed: "gray" };
