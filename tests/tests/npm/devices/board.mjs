// The hooks that one device has on a room's state, as `RollcallProvider` connects them. Every commit changes all of
// `KEYS` alike, so a render in which their values differ shows half a commit.

import assert from "node:assert/strict";
import { Connection } from "../../../../target/npm/rollcall-client/react/connection.js";
import { createActions } from "../../../../target/npm/rollcall-client/react/room.js";

export const KEYS = ["a", "b", "c"];

export class Board {
  hooks;
  #connection;
  #errors;
  #unmount;

  /** `options` has those of each hook. */
  constructor(client, { boardRoom, name, errors }, options) {
    this.#connection = new Connection(client, {});
    this.#errors = errors;
    this.#unmount = this.#connection.subscribe(() => {});
    // React renders in a microtask.
    const render = () => queueMicrotask(() => this.#check(() => this.#render()));
    this.hooks = options.map((own) => {
      return new Hook(this.#connection, { room: boardRoom, as: name, state: true, ...own }, render);
    });
  }

  /** Increments all keys through a hook, and checks that every shown hook has the write at once. */
  write(hook) {
    if (!hook.isShown) return undefined;
    const writing = hook.actions.commit({ changes: KEYS.map((key) => ({ key, increment: 1 })) });
    for (const { feed, keys } of this.hooks.filter(({ isShown }) => isShown)) {
      this.#check(() => assert.deepEqual(feed.read().keys.pendingKeys, keys));
    }
    return writing;
  }

  unload() {
    this.#render = () => {};
    for (const hook of this.hooks) hook.unmount();
    this.#unmount();
  }

  #render = () => {
    const connected = this.hooks.filter(({ feed }) => feed.read().status === "connected");
    const values = connected.map(({ feed, keys }) => keys.map((key) => feed.read().keys.state()[key]));
    assert.ok(new Set(values.flat()).size <= 1, `half a commit: ${JSON.stringify(values)}`);
    for (const hook of this.hooks) hook.checkKept();
  };

  #check(work) {
    try {
      work();
    } catch (error) {
      this.#errors.push(error);
    }
  }
}

class Hook {
  #connection;
  #source;
  #render;
  #release;
  #unsubscribe;
  /** The last confirmed value of the first key. */
  #value = 0;

  constructor(connection, source, render) {
    this.#connection = connection;
    this.#source = source;
    this.#render = render;
    this.key = JSON.stringify(source);
    this.keys = source.statePrefixes ?? KEYS;
    this.actions = createActions(connection, this.key, source);
    this.#release = connection.hold([this.key], () => render());
    this.show();
  }

  get feed() {
    return this.#connection.find(this.key);
  }

  get isShown() {
    return this.#unsubscribe !== undefined;
  }

  show() {
    const subscriber = { onChange: this.#render, onMessage() {} };
    this.#unsubscribe ??= this.#connection.feed(this.key, this.#source).subscribe(subscriber);
  }

  hide() {
    this.#unsubscribe?.();
    this.#unsubscribe = undefined;
  }

  unmount() {
    this.#release();
    this.hide();
  }

  /** Values only grow, so a smaller one has been dropped. */
  checkKept() {
    const value = this.feed.read().keys.state()[this.keys[0]] ?? 0;
    assert.ok(value >= this.#value, `${this.key} went back from ${this.#value} to ${value}`);
    this.#value = value;
  }
}
