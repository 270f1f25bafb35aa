// Starts the chat in a page. With `?echo`, the page also loads this file in a Web Worker, which runs the echo member.

// @ts-ignore The build generates this module.
import init, { echo, start } from "./pkg/yew_chat.js";

const server = "ws://127.0.0.1:7101/ws";
// The route that returns the signed-in user's token, if the servers require one.
const tokenUrl = undefined;

await init();
if (globalThis.document) {
  start(server, tokenUrl, location.search);
  if (new URLSearchParams(location.search).has("echo")) new Worker(`main.js${location.search}`, { type: "module" });
} else {
  await echo(server, tokenUrl, location.search);
}
