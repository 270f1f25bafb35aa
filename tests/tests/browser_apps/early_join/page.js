// The two ways to join the room of the page's path. Each replaces the preview, and sets `window.room`.

import { StrictMode, createElement } from "react";
import { createRoot } from "react-dom/client";
import { Rollcall } from "rollcall-client";
import { RollcallProvider, useRoom } from "rollcall-client/react";

const NAME = location.pathname.slice(1);
const OPTIONS = { as: "<!--<script>", meta: { note: "</script>" }, history: 50, keepOnReload: true };
const output = document.querySelector("p");

export async function plain(options) {
  window.room = await (await Rollcall.connect(options)).join(NAME, OPTIONS);
  const texts = [];
  window.room.on("message", ({ data }) => {
    texts.push(data);
    output.textContent = texts.join();
  });
}

export function react(options) {
  createRoot(output).render(
    createElement(StrictMode, null, createElement(RollcallProvider, options, createElement(Chat))),
  );
}

function Chat() {
  const { messages, handle } = useRoom(NAME, OPTIONS);
  window.room = handle;
  return messages.map(({ data }) => data).join();
}
