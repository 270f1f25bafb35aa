// Rate limits of the HTTP API, for a backend behind a trusted proxy.
import { equal, match } from "node:assert/strict";
import { HOST, backend, passed, range, settings } from "./support.mjs";

async function trigger(api, channels) {
  const [path, body] = [`/apps/${api.config.appId}/events`, JSON.stringify({ name: "a", channels, data: "" })];
  const url = `http://${HOST}:${settings.port}${path}?${api.createSignedQueryString({ method: "POST", path, body })}`;
  const response = await fetch(url, { method: "POST", body, headers: { "x-forwarded-for": "192.0.2.1" } });
  return `${response.status} ${await response.text()}`;
}

/** The first response whose status is not `usual`. */
async function exhaust(api, channels, usual) {
  for (let attempt = 0; attempt < 200; attempt++) {
    const response = await trigger(api, channels);
    if (!response.startsWith(usual)) return response;
  }
}

match(await exhaust(backend("1", { secret: "wrong" }), ["a"], "401"), /^429 .*address_requests_s/);
for (const n of range(20)) equal(await trigger(backend(), [`${n}`]), "200 {}");
const channels = range(100).map(String);
match(await exhaust(backend(), channels, "200"), /^429 .*publish_messages_s/);
equal(await trigger(backend("10"), channels), "200 {}");
passed();
