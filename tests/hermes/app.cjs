// The entry of the Metro bundle. The script that `run.mjs` evaluates chooses what to import, and when.

require("./globals.mjs");

globalThis.load = {
  client: () => require("rollcall-client"),
  react: () => require("rollcall-client/react"),
  scenarios() {
    globalThis.Rollcall = require("rollcall-client").Rollcall;
    require("../tests/scenarios/driver.mjs");
  },
};
