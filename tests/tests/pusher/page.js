// Two Laravel Echo clients, one configured for Pusher and one for Reverb. The test reads `window.seen`.
import Echo from "./echo.js";

const seen = (window.seen = {});
const note = (name) => (data) => (seen[name] ??= []).push(data);
const subscribed = (channel) => new Promise((resolve) => channel.subscribed(() => resolve(channel)));

window.start = async (key, port, backend) => {
  const connect = (broadcaster, user) =>
    new Echo({
      broadcaster,
      key,
      cluster: "",
      wsHost: "127.0.0.1",
      wsPort: port,
      wssPort: port,
      forceTLS: false,
      enabledTransports: ["ws"],
      enableStats: false,
      authEndpoint: `${backend}/auth/${user}`,
      userAuthentication: { endpoint: `${backend}/user/${user}`, headers: {} },
    });
  const call = (...request) =>
    fetch(`${backend}/call`, { method: "POST", body: new URLSearchParams({ request: JSON.stringify(request) }) });
  const [ann, bob] = [connect("pusher", "ann"), connect("reverb", "bob")];

  await subscribed(ann.channel("news").listen("Posted", note("public")));
  await call("trigger", "news", "App\\Events\\Posted", { text: "é <b>" });

  for (const [name, echo] of Object.entries({ ann, bob })) {
    await subscribed(echo.private("orders.1").listen(".shipped", () => note("toOthers")(name)));
  }
  await call("trigger", "private-orders.1", "shipped", {}, { socket_id: ann.socketId() });

  await subscribed(ann.private("App.Models.User.1").notification(note("notification")));
  const notification = "Illuminate\\Notifications\\Events\\BroadcastNotificationCreated";
  await call("trigger", "private-App.Models.User.1", notification, { id: 1 });

  await subscribed(ann.encryptedPrivate("vault").listen(".opened", note("encrypted")));
  await call("trigger", "private-encrypted-vault", "opened", { pin: 1234 });

  await call("trigger", "cache-price", "tick", { price: 2 });
  ann.channel("cache-price").listen(".tick", note("cache"));

  const { user } = ann.connector.pusher;
  ann.connector.signin();
  await user.signinDonePromise;
  const chat = ann.join("chat").here(note("here")).joining(note("joining")).leaving(note("leaving"));
  await subscribed(chat.listenForWhisper("typing", note("whisper")));
  user.bind("mail", note("user"));
  await call("sendToUser", "ann", "mail", { unread: 3 });

  (await subscribed(bob.join("chat"))).whisper("typing", { typing: true });
  chat.listenForWhisper("typing", () => bob.disconnect());
};
