import * as monaco from "monaco-editor/editor/editor.api.js";
import { MonacoBinding } from "y-monaco";
import { element, open, user } from "./page.js";

self.MonacoEnvironment = { getWorker: () => new Worker("monaco-worker.js", { type: "module" }) };
element.style.height = "200px";
const { doc, provider } = await open();

const model = monaco.editor.createModel("");
const editor = monaco.editor.create(element, { model, readOnly: !user.canEdit });
new MonacoBinding(doc.getText("text"), model, new Set([editor]), provider.awareness);
provider.awareness.setLocalStateField("user", user);
