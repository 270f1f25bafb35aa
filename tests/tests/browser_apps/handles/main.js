// Mounts the manual's two samples side by side.

import { mount, unmount } from "svelte";
import { createApp } from "vue";
import SvelteChat from "./Chat.svelte";
import VueChat from "./Chat.vue";

window.mountVue = () => {
  const app = createApp(VueChat, { name: "ann" });
  app.mount("#vue");
  return () => app.unmount();
};
const chat = mount(SvelteChat, { target: document.getElementById("svelte"), props: { name: "bob" } });
window.remove = { vue: window.mountVue(), svelte: () => void unmount(chat) };
