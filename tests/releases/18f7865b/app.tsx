// An application whose hooks have different options on one room, and share a pending write. It renders no elements,
// and calls `done` with the result of its checks.

import { useEffect, useRef } from "react";
import { RollcallProvider, useRoom, useRoomKey } from "rollcall-client/react";
import { check, until } from "./check.js";

interface Props {
  servers: string[];
  done: (summary: string) => void;
}

const room = "chat/board";

export function App(props: Props) {
  return (
    <RollcallProvider servers={props.servers} timeout={60_000} token="token-of-ann">
      <Board {...props} />
    </RollcallProvider>
  );
}

function useBoard() {
  return {
    whole: useRoom<unknown, string>(room, { as: "ann", state: true }),
    title: useRoomKey<string>(room, "cards/title", { as: "ann", statePrefixes: ["cards/"] }),
    unselected: useRoomKey<string>(null, null),
  };
}

function Board({ done }: Props) {
  const board = useBoard();
  const latest = useRef(board);
  const hasStarted = useRef(false);
  if (board.title.error) throw board.title.error;
  useEffect(() => {
    latest.current = board;
    if (hasStarted.current) return;
    hasStarted.current = true;
    void edit(() => latest.current).then(() => done("ok"));
  });
  return null;
}

async function edit(board: () => ReturnType<typeof useBoard>): Promise<void> {
  await until(() => board().title.status === "connected" && board().whole.status === "connected");
  check([board().unselected.status, board().unselected.value === undefined], ["idle", true]);

  const stored = board().whole.setState("cards/title", "Plan");
  await until(() => board().title.value === "Plan");
  check(board().whole.optimisticState["cards/title"], "Plan");
  await stored;
  await until(() => !board().title.isPending && board().whole.state["cards/title"] === "Plan");
}
