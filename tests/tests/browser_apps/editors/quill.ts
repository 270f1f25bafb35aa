import Quill from "quill";
import QuillCursors from "quill-cursors";
import "quill/dist/quill.core.css";
import { QuillBinding } from "y-quill";
import { element, open, user } from "./page.js";

const { doc, provider } = await open();

Quill.register("modules/cursors", QuillCursors);
const editor = new Quill(element, { modules: { cursors: true }, readOnly: !user.canEdit });
provider.awareness.setLocalStateField("user", user);
new QuillBinding(doc.getText("text"), editor, provider.awareness);

Object.assign(window, { editor });
