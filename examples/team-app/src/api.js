// Calls to the application's own back end.

import { useEffect, useState } from "react";
import { early, takeToken } from "./early.js";

/** @typedef {{ user: string | null, servers: string[] }} Session */
/** @typedef {{ id: string, title: string, owner: string, direct: 0 | 1, muted: 0 | 1 }} TeamRoom */

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
export async function api(method, path, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(`/api${path}`, { method, headers, body: JSON.stringify(body) });
  const result = await response.json();
  if (!response.ok) throw new Error(result.message);
  return result;
}

/** @param {string[]} rooms */
export const fetchToken = (rooms) => takeToken() ?? api("POST", "/token", { rooms });

/** @param {unknown} version */
export const useRoomList = (version) => useList("/rooms", version, early.rooms);

/**
 * Loads a list, and loads it again whenever `version` changes.
 * @template T
 * @param {string} path
 * @param {unknown} version
 * @param {T[]} initial
 * @returns {T[]}
 */
export function useList(path, version, initial = []) {
  const [list, setList] = useState(initial);
  useEffect(() => {
    let isCurrent = true;
    api("GET", path).then((result) => isCurrent && setList(result), console.error);
    return () => {
      isCurrent = false;
    };
  }, [path, version]);
  return list;
}
