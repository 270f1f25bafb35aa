// Runs one scenario for `main.mjs`. With a process of its own, it inherits no queue or client from an earlier one.

import { process } from "./modules.mjs";
import { restart, restartSimple, tokens } from "./reconnects.mjs";
import * as spareCapacity from "./spare_capacity.mjs";
import { capacity, flood, goodput, spike } from "./writes.mjs";

/** @type {Record<string, (options: import("./main.mjs").Options) => Promise<object>>} */
const SCENARIOS = {
  capacity,
  goodput,
  spike,
  flood,
  restart,
  "restart-simple": restartSimple,
  tokens,
  ...spareCapacity,
};

process.on("disconnect", () => process.exit(1));
process.send(await SCENARIOS[process.argv[2]](JSON.parse(process.argv[3])), () => process.exit());
