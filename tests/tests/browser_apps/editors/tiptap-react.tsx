import Collaboration from "@tiptap/extension-collaboration";
import CollaborationCaret from "@tiptap/extension-collaboration-caret";
import { EditorContent, useEditor } from "@tiptap/react";
import StarterKit from "@tiptap/starter-kit";
import { useYjs } from "rollcall-client/react-yjs";
import type { YjsProvider } from "rollcall-client/yjs";
import { expose, render, type Props, type User } from "./page.js";

function Page({ id, user }: Props) {
  const { doc, provider, error } = useYjs(`docs/${id}`, { as: user.name, readOnly: !user.canEdit });
  if (!provider) return <p>{error?.message ?? "Loading…"}</p>;
  return <Editor key={doc.guid} provider={provider} user={user} />;
}

function Editor({ provider, user }: { provider: YjsProvider; user: User }) {
  const extensions = [
    StarterKit.configure({ undoRedo: false }),
    Collaboration.configure({ document: provider.doc }),
    CollaborationCaret.configure({ provider, user }),
  ];
  const editor = useEditor({ extensions, editable: user.canEdit }, [provider, user.canEdit]);
  expose(provider);
  return <EditorContent editor={editor} />;
}

render(Page);
