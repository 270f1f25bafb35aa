// Runs a Metro bundle in Hermes. The engine's command line has no sockets or timers, so this process provides them:
// events enter through the REPL, and requests leave as printed lines. `globals.mjs` is the other side.

import { spawn } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";

export const ROOT = resolve(import.meta.dirname, "../..");
export const PACKAGES = resolve(ROOT, "target/tools/javascript/node_modules");
export const bundlePath = (name) => resolve(ROOT, `target/packaged/hermes/${name}.js`);
export const hermesPath = (name) =>
  resolve(PACKAGES, "hermes-engine-cli", process.platform === "darwin" ? "osx-bin" : "linux64-bin", name);

/** Evaluates a bundle and then a script. This process ends when the script calls `exit`, or on an uncaught error. */
export function run(bundle, script) {
  const hermes = spawn(hermesPath("hermes"), ["-w", "--prompt=", "--prompt2="], { stdio: ["pipe", "pipe", "inherit"] });
  const sockets = new Map();
  const tokenFiles = new Set();
  const literal = (value) =>
    JSON.stringify(value).replace(/[\x7f-\uffff]/g, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);
  const evaluate = (code) => hermes.stdin.write(`try { void ${code} } catch (error) { print(error.stack) }\n`);

  function emit(key, value = null) {
    const contents = [...tokenFiles].map((file) => [file, existsSync(file) ? readFileSync(file, "utf8") : null]);
    evaluate(`receive(${literal(Object.fromEntries(contents))}, ${literal(key)}, ${literal(value)})`);
  }

  const requests = {
    stdout: (line) => console.log(line),
    stderr: (line) => console.error(line),
    exit: (code) => process.stdout.write("", () => process.exit(code)),
    timer: (id, delay) => setTimeout(() => emit(id), delay),
    cpu: (id) => emit(id, parseInt(readFileSync(`/proc/${hermes.pid}/schedstat`, "utf8")) / 1e6),
    send: (id, text) => sockets.get(id)?.send(text),
    close: (id, code) => sockets.get(id)?.close(code),
    open(id, url, protocol) {
      const socket = new WebSocket(url, protocol);
      sockets.set(id, socket);
      for (const type of ["open", "message", "error"])
        socket.addEventListener(type, ({ data }) => emit(id, { type, data }));
      socket.addEventListener("close", ({ code, reason }) => {
        sockets.delete(id);
        // As on iOS, a missing reason is null.
        emit(id, { type: "close", code, reason: reason || null });
      });
    },
  };

  createInterface({ input: hermes.stdout }).on("line", (line) => {
    // The REPL prints the value of each input.
    if (line === "undefined" || line === "") return;
    const [type, ...args] = line.startsWith(">") ? JSON.parse(line.slice(1)) : ["stderr", line];
    requests[type](...args);
    if (!line.startsWith(">")) hermes.stdin.end();
  });
  hermes.on("close", () => process.exit(1));
  for (const code of [readFileSync(bundlePath(bundle), "utf8"), script]) evaluate(`(0, eval)(${literal(code)})`);

  createInterface({ input: process.stdin })
    .on("line", (line) => {
      const { token_file: file } = JSON.parse(line);
      if (file) tokenFiles.add(file);
      emit("line", line);
    })
    .on("close", () => emit("close"));
}
