// Usage: run.mjs BUNDLE SCRIPT. Evaluates the text SCRIPT in Hermes, after a bundle that `bundle.mjs` wrote.

import process from "node:process";
import { run } from "./host.mjs";

run(process.argv[2], process.argv[3]);
