// @ts-nocheck: `cargo xtask npm` puts this file into the package, and generates its neighbours.
// Entry `rollcall-client/react-yjs` for `require`.
"use client";

module.exports = require("./select.cjs")(["useYjs"], {
  imported: () => require("../react_yjs.js"),
  required: () => require("./hook.js"),
});
