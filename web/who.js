// The Who view: one user's rooms, connections, subscriptions, revocations, refusals and disconnects on all servers.

import { drawBlocks } from "./blocks.js";
import { count, el, plural, revisionText, setText, userText } from "./dom.js";
import { field, logRow, part, phrases, setRows, size, timeOf, transportName } from "./format.js";
import { roomLink } from "./links.js";
import { refusalRow } from "./refusals.js";
import { Survey } from "./survey.js";
import { duration, exact } from "./time.js";

/** @import { Access } from "./blocks.js" */
/** @import { Operator } from "./operator.js" */
/** @import { Refusal } from "./refusals.js" */
/** @import { Route } from "./route.js" */
/** @import { ServerOutcome } from "./survey.js" */
/** @typedef {{ room: string | null, name: string, device: string, subject: string | null, connected: boolean }} Membership */
/**
 * @typedef {{ rooms: string[], prefix: string | null, names: string[], events: string[], state: string,
 *   last_sent_revision: number | null }} Subscription
 */
/** @typedef {{ node: number, subject: string | null, address: string, transport: string, age_ms: number }} Endpoint */
/** @typedef {Endpoint & { standby: boolean, token_expires_at_ms: number | null, queued_bytes: number, subscriptions: Subscription[] }} Connection */
/** @typedef {Endpoint & { at_ms: number, code: number | null, cause: string }} Disconnect */
/** @typedef {{ node: number, at_ms: number, address: string, username: string, device: string, count: number }} Takeover */
/** @typedef {{ subject: string, before_ms: number, expires_at_ms: number | null }} Revocation */
/**
 * @typedef {{ servers: ServerOutcome[], now_ms: number, is_current: boolean, truncated: boolean, rooms: Membership[],
 *   connections: Connection[], revocations: Revocation[], refusals: Refusal[], disconnects: Disconnect[],
 *   takeovers?: Takeover[] } & Access} Report
 */

export class Who {
  /** @type {Survey<Report>} */
  survey;

  /**
   * @param {Route} route
   * @param {Operator} operator
   */
  constructor(route, operator) {
    this.survey = new Survey(route, operator, {
      view: "who",
      path: () => route.user && `./who?${new URLSearchParams({ name: route.user })}`,
      draw: () => {
        draw(this.survey.report);
        drawBlocks(operator, this.survey.report);
      },
    });
    const name = field("#who-form input");
    part("who-form").addEventListener("submit", (event) => {
      event.preventDefault();
      route.go("who", name.value.trim());
    });
    route.onChange(() => {
      name.value = route.user ?? "";
      part("who-title").replaceChildren(userText(route.user ?? "Who"));
      part("who-help").hidden = route.user !== null;
    });
  }
}

/** @param {Report | null} report */
function draw(report) {
  const {
    connections = [],
    rooms = [],
    refusals = [],
    disconnects = [],
    takeovers = [],
    now_ms: now = 0,
  } = report ?? {};
  const incidents = [...refusals, ...disconnects, ...takeovers].sort((a, b) => a.at_ms - b.at_ms).reverse();
  setRows(
    part("who-warnings"),
    (report ? warnings(report) : []).map((text) => el("li", {}, text)),
  );
  const standbys = connections.filter(({ standby, subscriptions }) => standby && subscriptions.length === 0);
  const active = connections.filter((connection) => !standbys.includes(connection));
  setRows(
    part("who-standby"),
    standbys.map((connection) => connectionRow(connection, now)),
  );
  setText(part("who-standby-count"), plural(standbys.length, "standby connection"));
  part("who-standby-fold").hidden = standbys.length === 0;
  drawPanel("who-connections", active, (it) => [connectionRow(it, now), ...it.subscriptions.map(subscriptionRow)]);
  drawPanel("who-rooms", rooms, membershipRow);
  drawPanel("who-incidents", incidents, incidentRow);
}

/**
 * @template Item
 * @param {string} id
 * @param {Item[]} items
 * @param {(item: Item) => HTMLElement | HTMLElement[]} rowsOf
 */
function drawPanel(id, items, rowsOf) {
  setRows(part(id), items.flatMap(rowsOf));
  setText(part(`${id}-count`), count(items.length));
  part(`${id}-none`).hidden = items.length > 0;
}

/** @param {Report} report */
function warnings({ revocations, is_current: isCurrent, truncated }) {
  const texts = revocations.map(({ subject, before_ms: before, expires_at_ms: until }) => {
    return `Revoked: tokens of ${subject} issued before ${exact(before)} are refused${until ? ` until ${exact(until)}` : ""}.`;
  });
  if (!isCurrent) texts.push("The responding server has no quorum, so rooms and revocations may be outdated.");
  if (truncated) texts.push("This name has more records than one report holds. Some are left out.");
  return texts;
}

/**
 * @param {Connection} connection
 * @param {number} now The server's time, because the browser's clock may differ.
 */
function connectionRow(connection, now) {
  const { subject, token_expires_at_ms: expiry } = connection;
  return logRow({
    kind: transportName(connection.transport),
    tone: connection.standby ? "" : "good",
    title: `${connection.address} on server ${connection.node}`,
    aside: `for ${duration(connection.age_ms)}`,
    note: phrases(
      subject ? `subject ${subject}` : "no subject",
      expiry ? `token expires in ${duration(expiry - now)}` : subject && "token does not expire",
      `${size(connection.queued_bytes)} queued`,
      connection.subscriptions.length === 0 && (connection.standby ? "standby" : "no subscriptions"),
    ),
  });
}

/** @param {Subscription} subscription */
function subscriptionRow({ rooms, prefix, names, events, state, last_sent_revision: revision }) {
  const targets = [...rooms, ...names, ...(prefix === null ? [] : [`${prefix}*`])];
  const row = logRow({
    kind: state.replaceAll("_", " "),
    title: targets.join(", ") || "no room",
    aside: revision === null ? "nothing sent" : el("span", {}, "last sent ", revisionText(revision)),
    note: events.join(", "),
  });
  row.className = "nested";
  return row;
}

/** @param {Membership} membership */
function membershipRow({ room, name, device, subject, connected }) {
  return logRow({
    title: room === null ? "No room" : roomLink(room),
    aside: connected ? "" : "no connection found",
    note: phrases(`as ${name}`, `device ${device}`, subject && subject !== name && `subject ${subject}`),
  });
}

/** @param {Disconnect | Takeover | Refusal} incident */
function incidentRow(incident) {
  if ("cause" in incident) return disconnectRow(incident);
  return "device" in incident ? takeoverRow(incident) : refusalRow(incident);
}

/** @param {Takeover} takeover */
function takeoverRow({ node, at_ms: at, address, username, device, count: times }) {
  return logRow({
    kind: "takeover",
    title: `another session took ${username}`,
    aside: timeOf(at),
    note: phrases(`device ${device}`, `lost by ${address}`, `server ${node}`, times > 1 && `${count(times)} times`),
  });
}

/** @param {Disconnect} disconnect */
function disconnectRow({ node, at_ms: at, address, transport, age_ms: age, code, cause }) {
  return logRow({
    kind: "disconnect",
    title: cause,
    aside: timeOf(at),
    note: phrases(
      transportName(transport),
      `from ${address}`,
      `server ${node}`,
      `after ${duration(age)}`,
      code !== null && `close code ${code}`,
    ),
  });
}
