// @ts-nocheck: `cargo xtask npm` puts this file into the package, and generates its neighbours.
// Entry `rollcall-client/yjs` for `require`.

const NAMES = ["YjsProvider", "changeDocument", "discardVersions", "readDocument", "seedDocument"];

module.exports = require("./select.cjs")(NAMES, {
  imported: () => require("../yjs.js"),
  required: () => require("./yjs.js"),
});
