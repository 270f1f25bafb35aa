// @ts-self-types="./react_yjs.d.ts"
// Entry `rollcall-client/react-yjs`. It is separate so that `react` needs no Yjs, and `yjs` no React.
"use client";

export { useYjs } from "./react/yjs.js";
