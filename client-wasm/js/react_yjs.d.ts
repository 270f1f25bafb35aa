import type { Doc } from "yjs";
import type { FeedStatus } from "./react.js";
import type { CommitError } from "./rollcall.js";
import type { YjsOptions, YjsProvider } from "./yjs.js";

/** Returns the document before the room is joined, so that it can be edited offline. The provider attaches later. */
export function useYjs(
  room: string | null | undefined,
  options: OfflineYjsOptions & ({ doc: Doc | null } | { immediate: boolean }),
): OfflineYjsState;
/**
 * Opens the room's Yjs document while the component is mounted, and afterwards until its edits are stored. `null` opens
 * nothing. Another room, user or option gives a new document, except that `readOnly` changes the existing provider.
 */
export function useYjs(room: string | null | undefined, options?: YjsHookOptions): YjsState;

export interface YjsHookOptions extends Omit<YjsOptions, "awareness"> {
  /** The name in the room. Without it, the document is read-only and the user has no caret. */
  as?: string | undefined;
  /** Defaults to a per-tab device with a token, and to "default" without one. */
  device?: string | undefined;
  /** As in `useRoom`. Cursors need presence events, so pass `false` only if the page shows none. */
  presence?: boolean | undefined;
}

export interface OfflineYjsOptions extends YjsHookOptions {
  /** The application's own document, for one room and one user. The hook never destroys it. `null` opens nothing. */
  doc?: Doc | null | undefined;
  /** Creates the hook's document at once. */
  immediate?: boolean | undefined;
}

/** `provider` is `null` until the room is joined. Until then, `saved` is false if the document has any content. */
export type OfflineYjsState = ({ doc: Doc; provider: YjsProvider | null } | { doc: null; provider: null }) &
  Omit<YjsState, "doc" | "provider">;

/**
 * `doc` and `provider` are `null` until the room is joined. After `retry()` or after the component was hidden, the same
 * `doc` has a new `provider`.
 */
export type YjsState = ({ doc: Doc; provider: YjsProvider } | { doc: null; provider: null }) & {
  status: FeedStatus;
  /** Whether the cluster has stored every local edit. */
  saved: boolean;
  /** Why the room could not be joined, or else the provider's last error since it saved. */
  error: CommitError | null;
  /** Joins again if `status` is `error`. */
  retry(): void;
};
