// Hydrates App.jsx when the test asks for it, and records sockets and requests.

import { StrictMode, startTransition } from "react";
import { hydrateRoot } from "react-dom/client";
import { Rollcall } from "rollcall-client";
import { App } from "./App.jsx";

Object.assign(window, {
  Rollcall,
  startTransition,
  sockets: new Set(),
  requests: [],
  received: [],
  rendered: [],
  hooks: {},
});
const { send } = WebSocket.prototype;
WebSocket.prototype.send = function (text) {
  if (this.url.endsWith("/ws")) {
    window.sockets.add(this);
    window.requests.push(JSON.parse(text));
  }
  send.call(this, text);
};
// The test's listener precedes the client's, so it can hold a message back.
window.WebSocket = class extends WebSocket {
  constructor(...args) {
    super(...args);
    this.addEventListener("message", (event) => window.intercept?.(event, this));
  }
};
window.hydrate = () => {
  window.root = hydrateRoot(
    document.getElementById("root"),
    <StrictMode>
      <App />
    </StrictMode>,
  );
};
