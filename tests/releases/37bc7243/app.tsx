// An application that joins a room and opens a document without presence. It renders no elements, and calls `done`
// with the result of its checks.

import { useEffect } from "react";
import { Rollcall } from "rollcall-client";
import { RollcallProvider, useRoom } from "rollcall-client/react";
import type { RoomOptions } from "rollcall-client/react";
import { useYjs } from "rollcall-client/react-yjs";
import { check, login } from "./check.js";

interface Props {
  servers: string[];
  done: (summary: string) => void;
}

const room = "chat/live";
const bob = await Rollcall.connect(login("bob"));
await (await bob.join(room)).send("welcome");

export function App(props: Props) {
  return (
    <RollcallProvider servers={props.servers} timeout={60_000} token="token-of-ann">
      <Viewer {...props} />
    </RollcallProvider>
  );
}

function Viewer({ done }: Props) {
  const options: RoomOptions = { as: "ann", history: 1, presence: false };
  const chat = useRoom(room, options);
  const notes = useYjs("chat/notes", { as: "ann", presence: false });
  const error = chat.error ?? notes.error;
  if (error) throw error;
  const isReady = chat.messages.length > 0 && notes.provider !== null;
  useEffect(() => {
    if (!isReady) return;
    check([chat.messages[0].data, chat.members], ["welcome", []]);
    bob.close();
    done("ok");
  }, [isReady]);
  return null;
}
