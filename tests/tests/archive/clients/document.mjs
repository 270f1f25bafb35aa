// For each line of input, appends it to the Yjs document `docs/plan`, and prints the text that the document had before.

import { createInterface } from "node:readline";
import { connect, edit } from "./support.mjs";

const user = await connect(false);
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await edit(user, "docs/plan", line)));
}
process.exit(0);
