import { withCollaboration } from "@blocknote/core/yjs";
import { BlockNoteView } from "@blocknote/mantine";
import "@blocknote/mantine/style.css";
import { useCreateBlockNote } from "@blocknote/react";
import { useYjs } from "rollcall-client/react-yjs";
import type { YjsProvider } from "rollcall-client/yjs";
import { expose, render, type Props, type User } from "./page.js";

function Page({ id, user }: Props) {
  const { provider } = useYjs(`docs/${id}`, { as: user.name, readOnly: !user.canEdit });
  return provider && <Editor provider={provider} user={user} />;
}

function Editor({ provider, user }: { provider: YjsProvider; user: User }) {
  expose(provider);
  const fragment = provider.doc.getXmlFragment("blocks");
  const collaboration = { provider, fragment, user: { name: user.name, color: user.color } };
  const editor = useCreateBlockNote(withCollaboration({ collaboration }), [provider]);
  return <BlockNoteView editor={editor} editable={user.canEdit} />;
}

render(Page);
