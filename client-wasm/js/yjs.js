// @ts-self-types="./yjs.d.ts"
// Entry `rollcall-client/yjs`: synchronizes a Yjs document with a room's state.

export { YjsProvider } from "./yjs/provider.js";
export { changeDocument, discardVersions, readDocument, seedDocument } from "./yjs/server.js";
