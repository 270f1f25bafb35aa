// What the example pages share: the servers, values that outlast a reload, the token form, and lists.

/**
 * The timeout for the status request. It is long, because without the list of servers a page cannot leave a draining
 * one.
 */
const STATUS_TIMEOUT_MS = 20_000;

/** The tab's `sessionStorage`, or a substitute where the browser blocks it. */
export const storage = openStorage();

// A server with authentication needs a token. A real application fetches it from its back end,
// with `getToken`.
const login = /** @type {HTMLFormElement} */ (document.getElementById("login"));
login.onsubmit = () => {
  storage.token = login.token.value.trim();
  location.reload();
};

/**
 * The URLs to connect to: the page's own server, and the others if that one is draining and so refuses new clients. A
 * real application lists all its servers, or their load balancer.
 * @returns {Promise<string[]>}
 */
export async function findServers() {
  const own = new URL("../ws", location.href).href.replace("http", "ws");
  /** @type {{ ends_in_ms?: number, members?: { url: string }[] }} */
  const status = await fetch("../v1/status", { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) })
    .then((response) => response.json())
    .catch(() => ({}));
  if (status.ends_in_ms === undefined) return [own];
  return [...new Set([...(status.members ?? []).map(({ url }) => url), own])];
}

/**
 * Returns the text for an error, and shows the token form if a token could help.
 * @param {{ code?: string, message?: string }} error
 */
export function explain({ code, message }) {
  if (code === "unauthenticated" || code === "forbidden") login.hidden = false;
  if (code === "forbidden" && storage.token) return `The token does not allow this. Sign in with another. (${message})`;
  if (code === "closed") return "The server ended your session.";
  if (code !== "unauthenticated") return message;
  return storage.token ? "The token is invalid or has expired." : "Sign in first.";
}

/**
 * Whether a write that failed may have been applied anyway.
 * @param {{ code?: string }} error
 */
export function isUncertain({ code }) {
  return code === "timeout" || code === "outcome_unknown" || code === "closed";
}

/**
 * Gives a list one row for each key, in order. It keeps the existing rows, because a browser drops
 * a click whose target is replaced between press and release.
 * @param {HTMLElement} list
 * @param {string[]} keys
 * @param {(key: string) => HTMLElement} createRow
 */
export function showRows(list, keys, createRow) {
  const wanted = new Set(keys);
  const rows = new Map();
  for (const row of /** @type {HTMLElement[]} */ ([...list.children])) {
    if (wanted.has(row.dataset.key ?? "")) rows.set(row.dataset.key, row);
    else row.remove();
  }

  let next = list.firstElementChild;
  for (const key of keys) {
    const row = rows.get(key) ?? createRow(key);
    row.dataset.key = key;
    if (row === next) next = row.nextElementSibling;
    else list.insertBefore(row, next);
  }
}

/** @returns {Record<string, string | undefined>} */
function openStorage() {
  try {
    // Test a write, because some browsers let a page read `sessionStorage` but throw when it writes.
    sessionStorage.setItem("probe", "");
    sessionStorage.removeItem("probe");
    return sessionStorage;
  } catch {
    return openHistoryState();
  }
}

/**
 * A substitute for `sessionStorage` that keeps its values in `history.state`, which also survives a reload and is not
 * part of the URL.
 */
function openHistoryState() {
  /** @type {Record<string, string | undefined>} */
  const values = { ...history.state };
  /** @type {(target: typeof values, name: string, value?: string) => boolean} */
  const write = (_, name, value) => {
    values[name] = value;
    history.replaceState(values, "");
    return true;
  };
  return new Proxy(values, { set: write, deleteProperty: write });
}
