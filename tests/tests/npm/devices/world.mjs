// A user with two devices, and the random steps that she, her back end and her network take.

import process from "node:process";
import { RollcallServer } from "../../../../target/npm/rollcall-client/server.js";
import { KEYS } from "./board.mjs";
import { Device } from "./device.mjs";

export const api = new RollcallServer({ servers: process.env.SERVER, secret: process.env.SECRET, timeout: 60_000 });

export class World {
  devices = [new Device(this), new Device(this)];
  /** The steps so far, for the report of a failure. */
  log = [];
  /** The revisions of the deleted messages. */
  deleted = new Set();
  /** The markers that devices have set, and that must not be lost. */
  marks = new Set();
  /** The unexpected errors of calls that no step waits for. */
  errors = [];
  #sent = new Map();
  #state;

  constructor(seed) {
    this.#state = Math.imul(seed, 0x9e3779b1);
    this.name = `user${seed}`;
    this.markers = `read/${this.name}`;
    this.reactions = seed % 2 ? true : "summary";
    // The rules in devices.rs limit `small/` by size and `brief/` by age.
    this.expiringRoom = `brief/${seed}`;
    this.listedRooms = [`kept/${seed}`, `small/${seed}`, this.expiringRoom];
    this.rooms = [...this.listedRooms];
    this.boardRoom = `board/${seed}`;
    this.boardOptions = new Map(this.devices.map((device) => [device, HOOKS.map(() => this.#pickOptions())]));
  }

  signToken() {
    return api.signToken({ subject: this.name, rights: { rooms: [this.markers, this.boardRoom, ...this.rooms] } });
  }

  /** Every step draws the same amount of numbers, so that timing cannot change a seed's later steps. */
  async step(name = this.#pick(STEPS)) {
    const device = this.#pick(this.devices);
    const room = this.#pick(this.#pick([this.listedRooms, this.rooms]));
    const revision = this.#pick(this.#sent.get(room)?.slice(-15) ?? []);
    const size = this.#pick([1, 2, 3, 4, 8]);
    const at = this.#pick(HOOKS);
    const hook = device.board.hooks[at];
    const details = `room=${room} revision=${revision} size=${size} hook=${hook.key}`;
    this.log.push(`${name} device=${this.devices.indexOf(device)} ${details}`);
    await this[name]({ device, room, revision, size, hook });
  }

  async publish({ room, size }) {
    const messages = Array.from({ length: size }, () => ({ room, from: "bob", data: this.log.length }));
    this.#record(room, (await api.publishBatch(messages)).revisions);
  }

  async send({ device, room }) {
    if (device.line.isCut || !device.lists.has(room)) return;
    await device.recover();
    this.#record(room, [(await device.lists.get(room).send("own")).revision]);
  }

  async importOwn({ room }) {
    const { revision } = await api.publish({ room, from: this.name, data: "old", original_sent_at_ms: Date.UTC(2020) });
    this.#record(room, [revision]);
  }

  async delete({ room, revision }) {
    if (revision) await api.deleteMessage({ room, revision }).then(() => this.deleted.add(revision), unlessGone);
  }

  async edit({ room, revision }) {
    if (revision) await api.editMessage({ room, revision, data: `edit ${this.log.length}` }).catch(unlessGone);
  }

  async react({ room, revision, size }) {
    if (revision) await api.react({ room, revision, by: size % 2 ? this.name : "bob", key: "+" }).catch(unlessGone);
  }

  async unreact({ room, revision, size }) {
    if (revision) await api.unreact({ room, revision, by: size % 2 ? this.name : "bob", key: "+" }).catch(unlessGone);
  }

  markAll({ device, room }) {
    this.#mark(device, room, undefined);
  }

  markSome({ device, room, size }) {
    const message = device.feed.snapshot.messages.filter((it) => it.room === room).at(-size);
    if (message) this.#mark(device, room, message.revision);
  }

  openAt({ device, room, revision, size }) {
    if (revision) this.#load(device, room, (list) => list.openAt(revision, size));
  }

  loadOlder({ device, room, size }) {
    this.#load(device, room, (list) => list.loadOlder(size));
  }

  loadNewer({ device, room, size }) {
    this.#load(device, room, (list) => list.loadNewer(size));
  }

  hide({ hook }) {
    hook.hide();
  }

  show({ hook }) {
    hook.show();
  }

  /** Hiding ends the writes that wait for the join, and a reload ends all. */
  write({ device, hook }) {
    device.board.write(hook)?.catch(({ code }) => ENDED.includes(code) || this.errors.push(code));
  }

  async commit({ size }) {
    const changes = KEYS.map((key) => ({ room: this.boardRoom, key, increment: 1 }));
    await Promise.all(Array.from({ length: size }, () => api.commit({ changes })));
  }

  cut({ device }) {
    device.line.cut();
  }

  /** Makes the device miss more edits than the server can replay. */
  async gap({ device, room }) {
    device.line.cut();
    await this.overflow(room);
  }

  async overflow(room) {
    await this.publish({ room, size: 1 });
    const revision = this.#sent.get(room).at(-1);
    const length = Number(process.env.HISTORY_CHANGES) + 1;
    await Promise.all(Array.from({ length }, () => this.edit({ room, revision })));
  }

  async recover({ device }) {
    await device.recover();
  }

  /** Leaves a marker waiting, if the room has unread messages. */
  async reload({ device, room, size }) {
    await device.recover();
    this.markAll({ device, room });
    device.unload();
    await device.open(size, this.boardOptions.get(device));
  }

  failTokens({ device }) {
    device.hasTokenRoute = false;
  }

  /** The devices' tokens lack the new room. */
  addRoom() {
    this.rooms.push(`${this.rooms[0]}-${this.rooms.length}`);
    for (const device of this.devices) device.showRooms();
  }

  async addRoomWithoutToken({ device }) {
    await device.recover();
    this.failTokens({ device });
    this.addRoom();
    await device.showsError();
  }

  #mark(device, room, revision) {
    const { handle } = device.unread.snapshot;
    if (!handle?.counts[room] || handle.counts[room].error) return;
    const call = handle.markRead(room, revision);
    const mark = { room, marker: handle.counts[room].marker };
    const { line } = device;
    this.marks.add(mark);
    // On an overloaded machine, a closing client can run out of time for its markers, and reports that.
    call.catch((error) => {
      if (Date.now() - line.closedAtMs > SLOW_CLOSE_MS) this.marks.delete(mark);
      else this.errors.push(error);
    });
  }

  /** Later steps overlap with the load, and a reload may end it. */
  #load(device, room, work) {
    const loading = device.lists.get(room)?.load(work);
    loading?.catch((error) => error.code === "closed" || this.errors.push(error));
  }

  #record(room, revisions) {
    this.#sent.set(room, [...(this.#sent.get(room) ?? []), ...revisions]);
  }

  #pickOptions() {
    const statePrefixes = this.#pick([undefined, ["a"], ["b"], ["c"], ["a", "b"], ["b", "c"]]);
    return { statePrefixes, history: this.#pick([0, 5]), presence: this.#pick([true, false]) };
  }

  #pick(choices) {
    this.#state = (Math.imul(this.#state, 1664525) + 1013904223) >>> 0;
    return choices[Math.floor((this.#state / 2 ** 32) * choices.length)];
  }
}

function unlessGone(error) {
  if (error.code !== "not_found") throw error;
}

const WEIGHTS = {
  publish: 8,
  send: 1,
  importOwn: 1,
  delete: 5,
  edit: 3,
  react: 4,
  unreact: 2,
  markAll: 2,
  markSome: 3,
  openAt: 2,
  loadOlder: 2,
  loadNewer: 2,
  hide: 4,
  show: 5,
  write: 5,
  commit: 4,
  cut: 1,
  gap: 2,
  recover: 3,
  reload: 1,
  failTokens: 2,
  addRoom: 1,
};
const STEPS = Object.entries(WEIGHTS).flatMap(([name, weight]) => Array(weight).fill(name));
const HOOKS = [0, 1, 2, 3];
const ENDED = ["closed", "not_owner", "outcome_unknown"];
const SLOW_CLOSE_MS = 1500;
