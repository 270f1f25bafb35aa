// Limits how often a callback runs. A burst of `request()` calls runs it only a few times, and the last run always
// comes after the last request.

/** A new throttle is paused, and makes no call before `resume`. */
export class Throttle {
  #call;
  #isDue = false;
  #isPaused = true;
  #calledAtMs = -Infinity;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /** @param {() => void} call */
  constructor(call) {
    this.#call = call;
  }

  request() {
    this.#isDue = true;
    if (this.#isPaused) return;
    this.#timer ??= setTimeout(this.#fire, Math.max(GATHER_MS, this.#calledAtMs + INTERVAL_MS - performance.now()));
  }

  pause() {
    this.#isPaused = true;
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  resume() {
    this.#isPaused = false;
    if (this.#isDue) this.request();
  }

  #fire = () => {
    this.#timer = undefined;
    this.#isDue = false;
    this.#calledAtMs = performance.now();
    this.#call();
  };
}

/** How long to wait for further requests before a call. The changes of one transaction arrive within this time. */
const GATHER_MS = 50;
const INTERVAL_MS = 500;
