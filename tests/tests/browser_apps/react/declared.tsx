// The hooks in an application that declares its types once. The declaration applies to a whole program.

import { useNotifications, useRoom, useRoomKey } from "rollcall-client/react";

declare module "rollcall-client" {
  interface AppTypes {
    message: { text: string };
    meta: { color: string };
    state: { title: string; [card: `cards/${string}`]: { done: boolean } };
  }
}

export function useCard(id: string) {
  const { value, set } = useRoomKey("board", `cards/${id}`, { as: "ann" });
  const title: string | undefined = useRoomKey("board", "title").value;
  // @ts-expect-error: the type of another key
  void set(title ?? "");
  // @ts-expect-error: an unknown key
  useRoomKey("board", "titel");
  // @ts-expect-error: the entry may be absent
  void value.done;
  return set({ done: !value?.done });
}

export function Board() {
  const { members, messages, send, state, setState } = useRoom("board", {
    as: "ann",
    meta: { color: "red" },
    onMessage: ({ data }) => data.text,
  });
  const read: (string | boolean | undefined)[] = [
    state.title,
    state["cards/1"]?.done,
    messages[0].data.text,
    members[0].meta?.color,
  ];
  void [send({ text: "hello" }), setState("cards/1", { done: true }), setState("title", undefined)];
  // @ts-expect-error: the wrong message type
  void send("hello");
  // @ts-expect-error: the type of another key
  void setState("title", { done: true });
  // @ts-expect-error: an unknown key
  void state.titel;
  // @ts-expect-error: the wrong metadata
  useRoom("board", { as: "ann", meta: { color: 1 } });
  return (
    <p>
      {read} {useNotifications().messages[0].data.text}
    </p>
  );
}
