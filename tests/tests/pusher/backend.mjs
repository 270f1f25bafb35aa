// The application server of page.js: authorization endpoints, and a route that triggers events.
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { HOST, backend } from "./support.mjs";

const api = backend();
const routes = {
  auth({ socket_id, channel_name }, user) {
    const member = channel_name.startsWith("presence-") ? { user_id: user, user_info: { name: user } } : undefined;
    return api.authorizeChannel(socket_id, channel_name, member);
  },
  user: ({ socket_id }, id) => api.authenticateUser(socket_id, { id }),
  async call({ request }) {
    const [method, ...parameters] = JSON.parse(request);
    return (await api[method](...parameters)).json();
  },
};
const server = createServer(async (request, response) => {
  const [, route, user] = request.url.split("/");
  const result = await routes[route](Object.fromEntries(new URLSearchParams(await text(request))), user);
  response.writeHead(200, { "access-control-allow-origin": "*" }).end(JSON.stringify(result));
});
server.listen(0, HOST, () => console.log(`http://${HOST}:${server.address().port}`));
