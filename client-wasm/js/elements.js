// @ts-self-types="./elements.d.ts"
// Entry `rollcall-client/elements`: defines the HTML elements that make a server-rendered page live.

import { PresenceElement } from "./elements/presence.js";
import { StreamElement } from "./elements/stream.js";

export { getClient } from "./elements/client.js";

// `customElements` does not exist when server-side code imports this module. If a page loads the module twice, the
// elements are already defined, and defining them again would throw.
if (globalThis.customElements && !customElements.get("rollcall-stream")) {
  customElements.define("rollcall-stream", StreamElement);
  customElements.define("rollcall-presence", PresenceElement);
}
