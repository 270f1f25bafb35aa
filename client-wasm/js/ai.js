// @ts-self-types="./ai.d.ts"
// Entry of `rollcall-client/ai`. Pages and route handlers both import it, so it imports neither client.

export { startRun, stopRun } from "./ai/run.js";
export { RollcallChatTransport } from "./ai/transport.js";
