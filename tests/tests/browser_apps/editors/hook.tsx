// `useYjs` without an editor. The test renders any variant of this tree with `show`.

import { StrictMode, useEffect } from "react";
import { flushSync } from "react-dom";
import { createRoot } from "react-dom/client";
import { RollcallProvider, useRollcall } from "rollcall-client/react";
import { useYjs } from "rollcall-client/react-yjs";
import * as Y from "yjs";
import { element, getToken, login, servers } from "./page.js";

const root = createRoot(element);
const seen = { docs: new Set(), renders: 0 };

interface Props {
  room: string | null;
  farewell?: string;
  readOnly?: boolean;
  presence?: boolean;
  early?: { doc: Y.Doc | null } | { immediate: true; keepVersions?: boolean };
}

function Document({ room, farewell, readOnly, presence, early }: Props) {
  const options = { as: "member", readOnly, presence, awarenessInterval: 50 };
  const state = early ? useYjs(room, { ...options, ...early }) : useYjs(room, options);
  const { doc, status } = state;
  Object.assign(window, { state, client: useRollcall() });
  seen.renders++;
  if (doc) seen.docs.add(doc);
  useEffect(() => () => doc?.getText().insert(0, farewell ?? ""), [doc, farewell]);
  return status;
}

/** Without `props`, only the provider is mounted; with `null`, nothing is. */
function show(props?: Props | null) {
  const tree = props !== null && (
    <RollcallProvider servers={servers} getToken={getToken} timeout={60_000}>
      {props && <Document {...props} />}
    </RollcallProvider>
  );
  flushSync(() => root.render(<StrictMode>{tree}</StrictMode>));
}

Object.assign(window, { show, seen, login, Y });
