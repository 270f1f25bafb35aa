// Applies edits, deletions, reactions and evictions to messages. Nothing is modified in place, and repeating an event
// changes nothing, because a page of history may already contain it.

import { amendSummary } from "./reaction_summary.js";

/** @import { Summary } from "./reaction_summary.js" */
/** @typedef {{ readonly [key: string]: readonly string[] }} Reactions */
/**
 * @typedef {{
 *   revision: number,
 *   sent_at_ms?: number,
 *   data?: unknown,
 *   edit_revision?: number,
 *   edited_by_author?: true,
 *   reactions?: Reactions,
 *   reaction_summary?: Summary,
 * }} Amendable
 */

/** The types of the events about earlier messages. */
export const AMENDMENTS = /** @type {const} */ (["deleted", "edited", "reacted", "evicted"]);

/**
 * A reset cluster reuses revisions, so a message's identity includes its time.
 * @param {{ revision: number, sent_at_ms?: number | undefined }} message
 */
export const identify = ({ revision, sent_at_ms }) => `${revision} ${sent_at_ms}`;

/**
 * Returns the same list if the event concerns none of its messages.
 * @template {Amendable} Message
 * @param {readonly Message[]} messages
 * @param {any} event
 * @returns {readonly Message[]}
 */
export function amendList(messages, event) {
  if (event.type === "evicted") {
    const gone = new Set(event.messages.map(identify));
    return messages.filter((message) => !gone.has(identify(message)));
  }
  const target = event.deleted ?? event.edited ?? event.reacted;
  if (!messages.some(({ revision }) => revision === target)) return messages;
  return messages.flatMap((message) =>
    message.revision !== target ? message : event.deleted ? [] : amend(message, event),
  );
}

/**
 * @template {Amendable} Message
 * @param {Message} message
 * @param {any} event An edit of this message, or a reaction to it.
 * @returns {Message}
 */
export function amend(message, { reacted, key, by, on, summary, data, revision, edited_by_author, restored }) {
  const next = { ...message };
  if (summary) {
    const reaction_summary = amendSummary(message.reaction_summary, { key, by, on, summary });
    delete next.reaction_summary;
    return reaction_summary ? { ...next, reaction_summary } : next;
  }
  if (reacted) {
    const reactions = new Map(Object.entries(message.reactions ?? {}));
    const names = reactions.get(key) ?? [];
    if (names.includes(by) === on) return message;
    reactions.set(key, on ? [...names, by] : names.filter((name) => name !== by));
    const entries = [...reactions].filter(([, list]) => list.length > 0);
    delete next.reactions;
    return entries.length > 0 ? { ...next, reactions: Object.fromEntries(entries) } : next;
  }
  if (!restored && revision <= (message.edit_revision ?? 0)) return message;
  delete next.edited_by_author;
  delete next.edit_revision;
  if (revision === message.revision) return { ...next, data };
  return { ...next, data, edit_revision: revision, ...(edited_by_author && { edited_by_author }) };
}

/**
 * The reactions that only the first of two versions has.
 * @param {Reactions} [some]
 * @param {Reactions} [others]
 */
export function reactionsOnlyIn(some = {}, others = {}) {
  const known = new Map(Object.entries(others));
  return Object.entries(some).flatMap(([key, names]) => {
    const common = new Set(known.get(key));
    return names.filter((by) => !common.has(by)).map((by) => ({ key, by }));
  });
}
