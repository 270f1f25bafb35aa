// @ts-self-types="./server.d.ts"
// Entry `rollcall-client/server`: a client of the HTTP API for back ends.

import { refuseBrowser } from "./server/guard.js";

export { RollcallServer } from "./server/client.js";
export { earlyJoinScript } from "./server/early_join.js";
export { signToken } from "./server/tokens.js";
export { verifyWebhook } from "./server/webhooks.js";

refuseBrowser();
