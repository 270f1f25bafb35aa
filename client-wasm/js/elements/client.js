// The client that all elements share, configured by the page's <meta> elements.

import { Rollcall } from "rollcall-client";
import { failure, invalid } from "../common/arguments.js";
import { scriptUrl } from "./location.js";

/** @import { TokenRequest } from "rollcall-client" */

/** @type {Promise<Rollcall> | undefined} */
let connecting;
/** @type {string | null | undefined} The token URL of the last request, or `null` if a sign-in has failed. */
let tokenUrl;
/** @type {Promise<unknown> | undefined} */
let signingIn;
let hasNoToken = false;

/**
 * Called when the token route reports a sign-out. The channels need this after a revocation, because the client itself
 * only keeps requesting a token, and leaves their handles open.
 * @type {Set<() => void>}
 */
export const signOutListeners = new Set();

/** Whether the page has no token route, or the route has answered that no user is signed in. */
export const isSignedOut = () => hasNoToken;

export async function getClient() {
  // Wait for the token refresh after a sign-in. Otherwise the new page's rooms would be joined as the previous user.
  await signingIn;
  return (connecting ??= connect().catch((error) => {
    connecting = undefined;
    throw error;
  }));
}

/**
 * Refreshes the token if the page's token URL has changed. Turbo and htmx keep the client across a sign-in, so a new
 * URL is how a page announces another user.
 */
export function followSignIn() {
  const current = setting("token-url") ?? "";
  if (tokenUrl === undefined || current === tokenUrl) return;
  tokenUrl = current;
  // If the refresh fails, forget the token URL, so that the next call sees a changed URL and refreshes again.
  signingIn = connecting?.then((client) => client.refreshToken()).catch(() => (tokenUrl = null));
}

async function connect() {
  // Check the token URL on every Turbo visit. The page after a sign-out may have no Rollcall element, and the Back
  // button would then reuse the previous user's token.
  document.addEventListener("turbo:load", followSignIn);

  const client = await Rollcall.connect({
    servers: servers(),
    getToken: fetchToken,
    wasmUrl: setting("wasm-url"),
    lazy: true,
  });
  client.on("state", ({ state }) => state === "closed" && (connecting = undefined));
  return client;
}

function servers() {
  const listed = setting("servers");
  if (listed) return listed.split(/[\s,]+/);

  const served = /^http(.+)\/client\/elements\.js(\?.*)?$/.exec(scriptUrl);
  if (served) return [`ws${served[1]}/ws`];
  throw invalid("servers", 'are unknown; add <meta name="rollcall-servers" content="wss://rollcall.example/ws">');
}

/** @param {TokenRequest} request */
async function fetchToken(request) {
  tokenUrl = setting("token-url") ?? "";
  if (!tokenUrl) {
    hasNoToken = true;
    return null;
  }

  const url = new URL(tokenUrl, document.baseURI);
  if (url.searchParams.has("rooms")) {
    // Add the rooms of the page's elements, because the first token request starts before the client knows any room.
    const elements = document.querySelectorAll("rollcall-stream[room], rollcall-presence[room]");
    const shown = [...elements].map((element) => element.getAttribute("room"));
    url.searchParams.set(
      "rooms",
      [...new Set([...shown, ...(request.open ?? []), ...(request.refused ?? [])])].join(" "),
    );
  }

  const response = await fetch(url, { cache: "no-store" });
  const text = (await response.text()).trim();
  const isPage = text.startsWith("<");
  const hadToken = !hasNoToken;
  // Frameworks redirect a user without a session to their login page.
  hasNoToken = response.status === 401 || response.status === 403 || (response.ok && response.redirected && isPage);
  if (hasNoToken && hadToken) for (const listener of [...signOutListeners]) listener();
  if (hasNoToken) return null;
  if (response.ok && !isPage) return text;
  throw failure("unauthenticated", `${url.pathname} returned no token (HTTP ${response.status}); return it as text`);
}

/** @param {string} name */
function setting(name) {
  return document.querySelector(`meta[name="rollcall-${name}"]`)?.getAttribute("content")?.trim() || undefined;
}
