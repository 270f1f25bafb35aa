// Observes the Rust client in the chat's page, through the WebSockets that it creates.

const sockets = [];
const probe = { primary: "", isMuted: false, openAtFreeze: null, wasCached: false, sawCompressed: false };

globalThis.WebSocket = class extends WebSocket {
  constructor(...args) {
    super(...args);
    sockets.push(this);
    this.addEventListener("message", ({ data }) => (probe.sawCompressed ||= typeof data !== "string"));
  }

  send(text) {
    if (text.includes('"text"')) probe.primary = this.url;
    if (!probe.isMuted) super.send(text);
  }
};

globalThis.Worker = class extends Worker {
  constructor(...args) {
    super(...args);
    probe.worker = this;
  }
};

/** Whether the event makes the client connect. No timer can fire between these microtasks. */
probe.connectsOn = async (target, type) => {
  const before = sockets.length;
  target.dispatchEvent(new Event(type));
  for (let turn = 0; turn < 100; turn++) await undefined;
  return sockets.length > before;
};

probe.say = (text) => {
  document.querySelector("input").value = text;
  document.querySelector("form").requestSubmit();
  // Yew reads the field in a microtask.
  return new Promise((resolve) => setTimeout(resolve));
};

addEventListener("pageshow", ({ persisted }) => {
  probe.wasCached = persisted;
  probe.isMuted = false;
});
// This runs before the client's listener for `resume`, and nothing has run since its listener for `freeze`.
document.addEventListener("resume", () => {
  probe.openAtFreeze = sockets.filter((socket) => socket.readyState <= WebSocket.OPEN).length;
});

globalThis.probe = probe;
