// One <output> per useRoom call. The test changes them with `setRooms`, and edits this file.

import { createElement, memo, useEffect, useLayoutEffect, useState } from "react";
import {
  RollcallProvider,
  useFeed,
  useNotifications,
  useRollcall,
  useRoom,
  useRoomKey,
  useRooms,
  useUnread,
} from "rollcall-client/react";

function getToken(request) {
  window.tokenRequest = request;
  return window.token ?? null;
}

export function App() {
  const [rooms, setRooms] = useState({ a: {}, b: {} });
  const [provider, setProvider] = useState({});
  useEffect(() => void Object.assign(window, { setRooms, setProvider }));
  return (
    <RollcallProvider servers={[import.meta.env.SERVER]} getToken={getToken} maxReconnectDelay={200} {...provider}>
      <h1>version 1</h1>
      {Object.entries(rooms).map(([id, props]) =>
        createElement(COMPONENTS[id] ?? (props.names ? Rooms : Room), {
          key: id,
          id,
          ...props,
        }),
      )}
      <Notifications />
    </RollcallProvider>
  );
}

function Room({ id, room = "general", greeting, ...options }) {
  const onMessage = ({ data }) => window.received.push(id + data);
  const state = useRoom(room, { as: "ann", device: "default", history: 50, onMessage, ...options });
  useLayoutEffect(() => void window.onCommit?.(room), [room]);
  useEffect(() => void (window.hooks[id] = state));
  useEffect(() => void (greeting && state.send(greeting)), [greeting, state.send]);
  const members = state.members.map(({ name, meta }) => name + (meta?.mood ?? "")).sort();
  return <output id={id}>{`${state.status} [${members}] [${state.messages.map(({ data }) => data)}]`}</output>;
}

function Rooms({ id, names, meta }) {
  const all = useRooms(names, (room) => ({
    as: "ann",
    device: "default",
    history: 50,
    meta: meta?.[room],
    onMessage: ({ data }, from) => window.received.push(from + data),
  }));
  useEffect(() => void (window.hooks[id] = all));
  return (
    <output id={id}>
      {Object.entries(all)
        .map(([room, it]) => `${room} ${it.status} [${it.messages.map(({ data }) => data)}]`)
        .join()}
    </output>
  );
}

function Sidebar({ names, user }) {
  const unread = useUnread(names, { markers: "read/ann", as: "ann" });
  const feed = useFeed(names, { history: 1, reactions: true, user });
  useEffect(() => void Object.assign(window.hooks, { unread, feed }));
  const counts = Object.entries(unread.counts).map(([room, { count }]) => room + count);
  return (
    <output id="sidebar">{`[${counts}] [${feed.messages.map(({ room, data, reactions = {} }) => room + data + Object.keys(reactions))}]`}</output>
  );
}

function Title() {
  const { state, optimisticState, pendingKeys, setState, handle } = useRoom("form", { as: "ann", state: true });
  const title = optimisticState.title ?? "";
  useLayoutEffect(() => void (window.titles ??= []).push(title), [title]);
  const onChange = ({ target }) =>
    setState("title", target.value, target.value.endsWith("!") ? { ifRevision: 0 } : {}).catch(() => {});
  return (
    <>
      <input value={title} onChange={onChange} disabled={!handle} />
      <output id="title">{`${state.title} [${pendingKeys}]`}</output>
    </>
  );
}

/** The input writes another key first, so that its own write is not the first of the event. */
function Field({ id, value = "", set }) {
  const onChange = ({ target }) => {
    window.hooks.board.setState("edited", target.value.length);
    set(target.value);
  };
  return <input id={id} value={value} onChange={onChange} />;
}

const Card = memo(function Card({ name, options }) {
  const card = useRoomKey("board", name, options);
  useLayoutEffect(() => {
    window.hooks[name] = card;
    window.rendered.push(name);
  });
  return <Field id={name} value={card.value} set={card.set} />;
});

function Board({ options }) {
  const board = useRoom("board", options);
  useLayoutEffect(() => void (window.hooks.board = board));
  return (
    <>
      <Field id="note" value={board.optimisticState.note} set={(value) => board.setState("note", value)} />
      {["c1", "c2", "c3"].map((name) => (
        <Card key={name} name={name} options={options} />
      ))}
    </>
  );
}

const COMPONENTS = { sidebar: Sidebar, title: Title, board: Board };

function Notifications() {
  const client = useRollcall();
  useEffect(() => void (window.client = client));
  const user = "token" in globalThis ? undefined : "ann";
  return (
    <aside>
      {useNotifications({ user, history: 5 })
        .messages.map(({ data }) => data)
        .join()}
    </aside>
  );
}
