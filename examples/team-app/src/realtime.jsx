// All of the page's real-time code. The other components render what these hooks return, and call their functions.

import { useEffect, useRef, useState } from "react";
import { RollcallProvider, useNotifications, useRoom, useUnread } from "rollcall-client/react";
import { fetchToken, useRoomList } from "./api.js";

/** @param {{ servers: string[], children: import("react").ReactNode }} props */
export const Realtime = ({ servers, children }) => (
  <RollcallProvider servers={servers} getToken={({ open = [], refused = [] }) => fetchToken([...open, ...refused])}>
    {children}
  </RollcallProvider>
);

/** @param {{ user: string, away: boolean }} options */
export function useTeam({ user, away }) {
  const notification = useNotifications({ history: 1 }).messages.at(-1);
  /** @type {import("./api.js").TeamRoom[]} Every change to this list comes with a notification. */
  const rooms = useRoomList(notification);
  const ids = rooms.map(({ id }) => id);
  const unread = useUnread(ids, { markers: `read/${user}` });
  const { members } = useRoom("team", { as: user, keepOnReload: true, meta: { away } });
  return { user, notification, rooms, unread, online: members };
}

/** @param {{ team: ReturnType<typeof useTeam>, id: string, isReading: boolean }} options */
export function useConversation({ team, id, isReading }) {
  const { user } = team;
  const { counts, markRead } = team.unread;
  const [typing, setTyping] = useState(/** @type {import("rollcall-client").RoomMessage[]} */ ([]));
  const [announced, setAnnounced] = useState(0);
  const room = useRoom(id, {
    as: user,
    history: 50,
    reactions: "summary",
    onMessage(message) {
      if (message.published) setAnnounced(message.revision);
      setTyping((all) => all.filter(({ name }) => name !== message.name));
      if (message.event !== "typing" || message.name === user) return;
      setTyping((all) => [...all, message]);
      setTimeout(() => setTyping((all) => all.filter((it) => it !== message)), 3000);
    },
  });

  const typedAt = useRef(0);
  function sendTyping() {
    if (Date.now() - typedAt.current < 1000) return;
    typedAt.current = Date.now();
    room.send({}, { event: "typing", store: false }).catch(console.warn);
  }

  const seesNewest = isReading && room.status === "connected" && !room.hasNewer;
  useEffect(() => {
    if (seesNewest && counts[id]?.count) markRead(id).catch(console.warn);
  }, [seesNewest, counts, markRead, id]);
  return { ...room, announced, sendTyping, typists: typing.map(({ name }) => name).sort() };
}
