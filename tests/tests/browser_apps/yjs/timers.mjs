// Timers and clocks that follow real time, so that a client can use a real server, until a test fast-forwards them.

import { clearTimeout as clearRealTimeout, setTimeout as setRealTimeout } from "node:timers";
import { setImmediate } from "node:timers/promises";
import { skip } from "./clock.mjs";

const timers = new Set();
const realNow = performance.now.bind(performance);
performance.now = () => realNow() + skip(0);

globalThis.setTimeout = (work, delayMs = 0) => schedule({ work }, delayMs);
globalThis.setInterval = (work, periodMs) => schedule({ work, periodMs }, periodMs);
globalThis.clearTimeout = cancel;
globalThis.clearInterval = cancel;

/** Runs every timer of the next `ms` in order, without waiting. No client may be connected meanwhile. */
export async function fastForward(ms) {
  const end = setTimeout(() => {}, ms);
  while (timers.has(end)) {
    const next = [...timers].reduce((first, timer) => (timer.at < first.at ? timer : first));
    skip(Math.max(0, Math.ceil(next.at - performance.now())));
    fire(next);
    await setImmediate();
  }
  for (const timer of timers) schedule(timer, timer.at - performance.now());
}

function schedule(timer, delayMs) {
  clearRealTimeout(timer.real);
  timer.at = performance.now() + delayMs;
  timer.real = setRealTimeout(() => fire(timer), Math.max(0, delayMs));
  timers.add(timer);
  return timer;
}

function cancel(timer) {
  clearRealTimeout(timer?.real);
  timers.delete(timer);
}

function fire(timer) {
  cancel(timer);
  if (timer.periodMs) schedule(timer, timer.periodMs);
  timer.work();
}
