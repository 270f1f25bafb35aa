// The panel "Latency by server": each server's network, disk, archive and store latency side by side.

import { el } from "./dom.js";
import { part, setRows } from "./format.js";
import { isUp } from "./standing.js";
import { span } from "./time.js";

/**
 * @typedef {{ round_trips?: { node: number, us: number }[], sync_us?: number, archive_us?: number,
 *   store_us?: number }} Latency
 */
/** @typedef {{ us: number, node?: number }} Measurement */
/** @typedef {{ label: string, title: string, highMs: number, lines: (latency: Latency) => Measurement[] }} Column */

/** @type {Column[]} */
const COLUMNS = [
  {
    label: "Peers",
    title: "Round trip to each other server",
    highMs: 100,
    lines: ({ round_trips: trips = [] }) => trips,
  },
  { label: "Disk", title: "Sync time of the journal", highMs: 100, lines: (it) => measured(it.sync_us) },
  { label: "Store", title: "Request to the gateways' store", highMs: 100, lines: (it) => measured(it.store_us) },
  { label: "Archive", title: "Request to the archive's storage", highMs: 500, lines: (it) => measured(it.archive_us) },
];

/** A gateway reports only its own latency. Behind a load balancer, its row stays for this long while others respond. */
const KEPT_MS = 10_000;

/** @type {{ node: number, latency: Latency, at: number }[]} */
let servers = [];

/** @param {{ node: number, state: string, latency?: Latency }[]} members */
export function showLatency(members) {
  const now = performance.now();
  servers = members.filter(isUp).flatMap(({ node, latency }) => {
    if (latency) return [{ node, latency, at: now }];
    return servers.filter((known) => known.node === node && now - known.at < KEPT_MS);
  });
  const columns = COLUMNS.filter(({ lines }) => servers.some(({ latency }) => lines(latency).length > 0));
  part("latency-zone").hidden = columns.length === 0;
  setRows(part("latency-head"), [
    el("th", { scope: "col" }, el("span", { class: "unseen" }, "Server")),
    ...columns.map(({ label, title }) => el("th", { scope: "col", title }, label)),
  ]);
  const rows = servers.map(({ node, latency }) =>
    el("tr", {}, el("th", { scope: "row" }, String(node)), ...columns.map((column) => cell(column, latency))),
  );
  setRows(part("latency"), rows);
}

/**
 * @param {Column} column
 * @param {Latency} latency
 */
function cell({ lines, highMs }, latency) {
  const parts = lines(latency).flatMap(({ us, node }, place) => {
    const mark = us >= highMs * 1000 ? { class: "high", title: `High: ${highMs} ms or more` } : {};
    return [place > 0 && "\n", el("span", mark, span(us / 1e6), node !== undefined && ` to ${node}`)];
  });
  return el("td", {}, ...parts, parts.length === 0 && "–");
}

/** @param {number | undefined} microseconds */
const measured = (microseconds) => (microseconds === undefined ? [] : [{ us: microseconds }]);
