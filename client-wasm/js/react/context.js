// What the hooks of every entry share: the provider's connection, and the keys of its feeds.

import * as React from "react";
import { createContext, useContext } from "react";

/** @import { Connection } from "./connection.js" */

export const Context = createContext(/** @type {Connection | null} */ (null));

/**
 * Whether hooks can be hidden. A React without `<Activity>` skips the cleanup of an insertion effect if it removes a
 * component behind a Suspense fallback, so a hold would never end. Bundlers reject a direct read of a missing export.
 */
export const CAN_HIDE = Reflect.get(React, "Activity") !== undefined;

export function useConnection() {
  const connection = useContext(Context);
  if (!connection) {
    throw new Error("rollcall: this hook needs a provider; wrap the component in <RollcallProvider servers={[…]}>");
  }
  return connection;
}

/**
 * Makes options comparable by value, so that they can be written inline. Names may be bigints.
 * @param {unknown} options
 */
export const toKey = (options) =>
  JSON.stringify(options, (_, value) => (typeof value === "bigint" ? String(value) : value));
