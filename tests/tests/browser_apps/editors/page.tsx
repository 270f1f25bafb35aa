// What the editors' pages share: the user and document that the address names, and the two ways to open a document.

import { StrictMode, type ComponentType } from "react";
import { createRoot } from "react-dom/client";
import { Rollcall } from "rollcall-client";
import { RollcallProvider } from "rollcall-client/react";
import { YjsProvider } from "rollcall-client/yjs";
import * as Y from "yjs";

export interface User {
  id: string;
  name: string;
  color: string;
  canEdit: boolean;
}

export interface Props {
  id: string;
  user: User;
}

const query = new URLSearchParams(location.search);
const id = query.get("id") ?? "";
const name = query.get("user") ?? "";
export const servers = query.getAll("server");
export const login = { token: query.get("token") };
export const getToken = () => login.token;

export const user: User = { id: name, name, color: "#1971c2", canEdit: name !== "vera" };
export const element = document.body.appendChild(document.createElement("main"));

export async function open() {
  const rollcall = await Rollcall.connect({ servers, getToken, timeout: 60_000 });
  const room = await rollcall.join(`docs/${id}`, { as: user.name, state: true });
  const doc = new Y.Doc();
  const provider = new YjsProvider(room, doc, { readOnly: !user.canEdit });
  return expose(provider);
}

export function render(Page: ComponentType<Props>) {
  createRoot(element).render(
    <StrictMode>
      <RollcallProvider servers={servers} getToken={getToken} timeout={60_000}>
        <Page id={id} user={user} />
      </RollcallProvider>
    </StrictMode>,
  );
}

/** Lets the test reach the provider. */
export function expose(provider: YjsProvider) {
  Object.assign(window, { provider });
  return { doc: provider.doc, provider };
}
