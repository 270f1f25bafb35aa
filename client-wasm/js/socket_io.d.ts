import type { Adapter } from "socket.io-adapter";
import type { Rollcall } from "./rollcall.js";

export interface AdapterOptions {
  /** The room that carries all namespaces of the application. End users must not be able to read it. */
  room: string;
  /** Receives what could not be sent, received or saved. Defaults to `console.error`. */
  onError?: ((error: AdapterError) => void) | undefined;
  /** Milliseconds that `fetchSockets` and `serverSideEmit` wait for the other processes. Default 5000. */
  requestsTimeout?: number | undefined;
  /** The size of the send queue, which also limits one packet. Default 32 MiB. */
  maxQueueBytes?: number | undefined;
}

export interface AdapterError extends Error {
  /** What happened. `cause` has the underlying error, if there is one. */
  code: "not_sent" | "unavailable" | "stopped" | "gap" | "session_failed" | "not_delivered";
  /** For `not_sent`, the number of packets that were dropped. */
  packets?: number;
}

/** Returns the argument of `io.adapter()`. Close the Socket.IO server before `rollcall`. */
export function createAdapter(rollcall: Rollcall, options: AdapterOptions): (namespace: unknown) => Adapter;
