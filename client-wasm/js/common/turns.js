// Lets the application read a subscription's buffered events before the client pauses the subscription as too slow.
// `src/driver/turns.rs` decides when to wait for that.
//
// The wait uses microtasks. A timer would be simpler, but the socket would keep delivering messages meanwhile, into a
// queue without a bound.

let reads = 0;

export function countRead() {
  reads++;
}

/**
 * Calls `resume` once all readers have caught up or wait for a later task. It uses only microtasks.
 * @param {() => void} resume
 */
export async function awaitReaders(resume) {
  for (let before; before !== reads;) {
    before = reads;
    for (let tick = 0; tick < IDLE_TICKS; tick++) await undefined;
  }
  resume();
}

/** More microtasks than it takes to return a new handle, or to pass an event through a few async functions. */
const IDLE_TICKS = 200;
