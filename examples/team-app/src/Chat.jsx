// The open room: its scrolling message list, the typing indicator, the message field and the members.

import { useEffect, useEffectEvent, useLayoutEffect, useRef, useState } from "react";
import { flushSync } from "react-dom";
import { usePreview } from "./early.js";
import { Members } from "./Members.jsx";
import { Message } from "./Message.jsx";
import { useConversation } from "./realtime.jsx";
import { navigate, urlOf } from "./route.js";
import { isNearEnd, isNearStart, ScrollAnchor, scrollToMessage } from "./scrolling.js";
import { Form, isAnnouncement } from "./widgets.jsx";

/** @import { TeamRoom } from "./api.js" */
/** @import { useTeam } from "./realtime.jsx" */
/** @import { Route } from "./route.js" */

/** @param {{ team: ReturnType<typeof useTeam>, room: TeamRoom, route: Route, isVisible: boolean }} props */
export function Chat({ team, room, route, isVisible }) {
  const [isAtEnd, setAtEnd] = useState(true);
  // The route whose messages are loaded. Until a link's are, the newest messages must not be marked read.
  const [loaded, setLoaded] = useState(/** @type {Route | undefined} */ (undefined));
  const [isMissing, setMissing] = useState(false);
  const isLoaded = loaded === route;
  const chat = useConversation({ team, id: room.id, isReading: isVisible && isAtEnd && isLoaded });
  const { status, typists, handle } = chat;
  const messages = usePreview(room.id, status === "connecting") ?? chat.messages;
  const [failure, setFailure] = useState("");
  /** @param {Promise<unknown>} action */
  async function attempt(action) {
    try {
      await action;
      setFailure("");
      return true;
    } catch (error) {
      setFailure(/** @type {Error} */ (error).message);
      return false;
    }
  }

  const log = useRef(/** @type {HTMLDivElement | null} */ (null));
  const wasLink = useRef(false);
  const load = useEffectEvent(async () => {
    // The previous link may still be loading.
    const needsNewest = chat.hasNewer || wasLink.current;
    wasLink.current = Boolean(route.revision);
    if (route.revision) await chat.openAt(route.revision);
    else if (needsNewest) await chat.loadNewest();
  });
  useEffect(() => {
    if (!handle) return;
    let isCurrent = true;
    attempt(load()).then((isDone) => {
      if (!isCurrent || !log.current) return;
      // Render the loaded messages before scrolling to one.
      flushSync(() => setLoaded(undefined));
      scrollToMessage(log.current, route.revision);
      setMissing(isDone && Boolean(route.revision) && !log.current.querySelector("[aria-current]"));
      setAtEnd(!route.revision);
      setLoaded(route);
    });
    return () => {
      isCurrent = false;
    };
  }, [route, handle]);

  // A load can change the position without a scroll event.
  useLayoutEffect(() => {
    if (log.current && isLoaded) setAtEnd(isNearEnd(log.current) && !chat.hasNewer);
  }, [isLoaded, messages, chat.hasNewer]);

  /** @param {{ currentTarget: Element }} event */
  function onScroll({ currentTarget }) {
    setAtEnd(isNearEnd(currentTarget) && !chat.hasNewer);
    if (!isLoaded) return;
    if (chat.hasOlder && isNearStart(currentTarget)) attempt(chat.loadOlder());
    else if (chat.hasNewer && isNearEnd(currentTarget)) attempt(chat.loadNewer());
  }
  function showNewest() {
    // The user may have opened another room while a message was being sent.
    if (log.current) navigate({ room: room.id });
  }

  // While the list shows older messages, it lacks the new announcements.
  const lastAnnouncement = Math.max(chat.announced, messages.findLast(isAnnouncement)?.revision ?? 0);
  const title = room.direct ? room.title : `#${room.title}`;
  return (
    <main className="room">
      <section className="chat">
        <header>
          <h2>{title}</h2>
          <small className={`status ${status}`} role="status">
            {status}
          </small>
          <a href={`/api/rooms/${room.id}/archive`} download={`${room.title}.json`}>
            Export archive
          </a>
        </header>
        <div
          ref={log}
          className="messages"
          role="log"
          aria-label="Messages"
          aria-busy={!isLoaded}
          tabIndex={0}
          onScroll={onScroll}
        >
          {chat.hasNewer && (
            <button className="newer" onClick={() => attempt(chat.loadNewer())}>
              Show newer messages
            </button>
          )}
          <ScrollAnchor log={log} hasNewer={chat.hasNewer}>
            <ol>
              {messages.map((message, at) => (
                <Message
                  key={message.revision}
                  message={message}
                  previous={messages[at - 1]}
                  url={urlOf({ room: room.id, revision: message.revision })}
                  isLinked={message.revision === route.revision}
                  user={team.user}
                  isMuted={Boolean(room.muted)}
                  chat={chat}
                  attempt={attempt}
                />
              ))}
            </ol>
          </ScrollAnchor>
          {chat.hasOlder && (
            <button className="older" onClick={() => attempt(chat.loadOlder())}>
              Show older messages
            </button>
          )}
        </div>
        {(chat.hasNewer || !isAtEnd) && (
          <button className="jump" onClick={showNewest}>
            Jump to newest
          </button>
        )}
        {status === "error" && (
          <p role="alert">
            {chat.error?.message} <button onClick={chat.retry}>Retry</button>
          </p>
        )}
        {isMissing && <p role="alert">The linked message was deleted or has expired.</p>}
        {failure && <p role="alert">{failure}</p>}
        <small className="typing">
          {typists.length > 0 && `${typists.join(", ")} ${typists.length > 1 ? "are" : "is"} typing…`}
        </small>
        <Form className="compose" onSubmit={({ text }) => chat.send({ text }).then(showNewest)}>
          <input
            name="text"
            required
            maxLength={2000}
            aria-label="Message"
            disabled={Boolean(room.muted)}
            onInput={chat.sendTyping}
            placeholder={room.muted ? "You are muted in this channel" : `Message ${title}`}
          />
          <button className="primary" disabled={Boolean(room.muted)}>
            Send
          </button>
        </Form>
      </section>
      <Members team={team} room={room} version={lastAnnouncement} />
    </main>
  );
}
