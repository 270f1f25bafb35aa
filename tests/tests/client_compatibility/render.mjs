// Renders a released React application in Node.js. It creates no elements, so an inert container is enough.

import { StrictMode, createElement } from "react";
import { createRoot } from "react-dom/client";

import { App } from "./app.js";

const document = { nodeType: 9, addEventListener() {} };
const container = { nodeType: 1, tagName: "DIV", ownerDocument: document, addEventListener() {} };
globalThis.window = { HTMLIFrameElement: class {} };
const root = createRoot(container);
const summary = await new Promise((done) => {
  root.render(createElement(StrictMode, null, createElement(App, { servers: process.argv.slice(2), done })));
});
root.unmount();
console.log(summary);
