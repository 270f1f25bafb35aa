// The rows of the console's Who view that show whether a token subject is blocked, with a button to block or unblock
// it.

import { ask } from "./call.js";
import { el, userText } from "./dom.js";
import { part, setRows } from "./format.js";
import { exact } from "./time.js";

/** @import { Operator } from "./operator.js" */
/** @typedef {{ subject: string, expires_at_ms: number }} Block */
/** @typedef {{ name: string, subjects: string[], blocks: Block[] }} Access */

const DURATIONS_S = { "30 days": 30 * 86_400, "1 day": 86_400, "1 hour": 3600 };
const TIMEOUT_MS = 15_000;

/**
 * @param {Operator} operator
 * @param {Access & { connections: unknown[] } | null} report
 */
export function drawBlocks(operator, report) {
  if (!report) return setRows(part("who-blocks"), []);
  const { name, subjects, blocks, connections } = report;
  // If the server knows nothing of this name, offer to block it as a token subject. Do not offer that for a user who is
  // online without a token, because a block would have no effect.
  const rows = (subjects.length > 0 || connections.length > 0 ? subjects : [name]).map((subject) => {
    const block = blocks.find((candidate) => candidate.subject === subject);
    const state = block ? ` is blocked until ${exact(block.expires_at_ms)}.` : " is not blocked.";
    const onclick = () => (block ? askToLift : askToBlock)(operator, subject);
    return el(
      "li",
      { class: block && "blocked" },
      el("span", {}, "The subject ", el("b", {}, userText(subject)), state),
      el("button", { class: "button", type: "button", onclick }, block ? "Lift block…" : "Block…"),
    );
  });
  setRows(part("who-blocks"), rows);
}

/**
 * @param {Operator} operator
 * @param {string} subject
 */
function askToBlock(operator, subject) {
  const options = Object.entries(DURATIONS_S).map(([label, value]) => el("option", { value }, label));
  const duration = el("select", { class: "button" }, ...options);
  const effect = " is refused, including future ones, and its connections close. Static tokens are not affected.";
  const parts = [
    el("p", {}, "Every JWT with the subject ", el("b", {}, userText(subject)), effect),
    el("label", {}, "Duration ", duration),
  ];
  ask({ title: "Block this user?", parts, verb: "Block", tone: "danger" }, () =>
    request(operator, "./v1/blocks", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ sub: subject, ttl_s: Number(duration.value) }),
    }),
  );
}

/**
 * @param {Operator} operator
 * @param {string} subject
 */
function askToLift(operator, subject) {
  const parts = [
    el("p", {}, "The tokens of ", el("b", {}, userText(subject)), " are accepted again, unless they are revoked."),
    el("p", { class: "hint" }, "If any were stolen, first run ", el("code", {}, "rollcall revoke"), "."),
  ];
  ask({ title: "Lift this block?", parts, verb: "Lift block" }, () =>
    request(operator, `./v1/blocks?${new URLSearchParams({ sub: subject })}`, { method: "DELETE" }),
  );
}

/**
 * @param {Operator} operator
 * @param {string} path
 * @param {RequestInit} options
 */
async function request(operator, path, options) {
  const response = await operator.page(path, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
  const body = await response.json().catch(() => null);
  if (!response.ok) throw new Error(body?.message ?? `HTTP status ${response.status}`);
  if (body?.static_tokens) {
    const names = body.static_tokens.join("… and ");
    throw new Error(`Only the JWTs are blocked. Remove the static token ${names}… from [auth.tokens] on every server.`);
  }
}
