// The client of one RollcallProvider, and the feeds that its components share. A feed wraps one room handle as a store
// that React hooks subscribe to.

// The client is imported by package name, so that component tests in Node.js get the package's Node.js entry point.
import { Rollcall } from "rollcall-client";
import { MAX_RETRY_MS, jitter } from "../common/retries.js";
import { copyArgument } from "../common/values.js";
import { Feed, metaKey } from "./feed.js";
import { Grants } from "./recovery.js";
import { nameOf } from "./source.js";
import { Writes } from "./writes.js";

/** @import { ConnectOptions, Meta } from "rollcall-client" */
/** @import { OnReset } from "./feed.js" */
/** @import { Source } from "./source.js" */
/**
 * The `meta` option of a mounted hook.
 * @typedef {{ owner: object, feed: Feed, meta: Meta, json: string, isReleased: boolean }} Claim
 */

export class Connection {
  /** @type {Rollcall | null} */
  client = null;
  writes = new Writes();

  #external;
  #options;
  /** @type {Promise<Rollcall> | undefined} */
  #opening;
  /** @type {Map<string, Feed>} */
  #feeds = new Map();
  /** @type {Set<() => void>} */
  #listeners = new Set();
  /** @type {Map<string, Set<OnReset>>} By feed, the functions that render its mounted hooks, hidden or not. */
  #holders = new Map();
  /**
   * The client that is watched for changes of user and permissions. It stays set after `this.client` is cleared, for as
   * long as hooks in hidden components keep their feeds (the stores with their last values).
   * @type {Rollcall | undefined}
   */
  #followed;
  #grants = new Grants();
  /** @type {unknown} The user of the last token. */
  #tokenUser;
  /**
   * The user of the client that was closed. It is kept until the next client has connected, to detect a change of user.
   * @type {{ tokenUser: unknown, subject: unknown } | undefined}
   */
  #lastLogin;
  /** @type {Claim[]} The `meta` options of the mounted hooks, oldest first. */
  #claims = [];
  /** Whether the last call of `getToken` returned no token. */
  #isSignedOut = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #retryTimer;

  /**
   * @param {Rollcall | Promise<Rollcall> | undefined} external The application's own client, which is never closed
   *   here.
   * @param {ConnectOptions} options
   */
  constructor(external, options) {
    this.#external = external;
    const { getToken } = options;
    this.#options = { ...options, servers: copyArgument(options.servers) };
    if (!getToken) return;
    this.#options.getToken = async (/** @type {{ refresh: boolean }} */ request) => {
      try {
        const token = await getToken(request);
        this.#isSignedOut = !token;
        this.#tokenUser = userOf(token);
        if (this.#lastLogin && this.#lastLogin.tokenUser !== this.#tokenUser) this.#forgetLastLogin();
        return token;
      } catch (error) {
        // The failure may mean that the user has signed out, so discard the previous user's values.
        if (this.#lastLogin) this.#forgetLastLogin();
        throw error;
      }
    };
  }

  /**
   * Keeps the client open until the returned function is called.
   * @param {() => void} onLoad
   */
  subscribe = (onLoad) => {
    this.#listeners.add(onLoad);
    this.#open();
    return () => {
      this.#listeners.delete(onLoad);
      // Close the client only a microtask later, because React's StrictMode and hot reload unsubscribe and then
      // subscribe again synchronously.
      queueMicrotask(() => this.#listeners.size === 0 && this.#close());
    };
  };

  /**
   * Calls `getToken` again if it last returned no token. The client would not do so by itself while a server accepts it
   * without a token.
   */
  checkSignIn() {
    if (!this.#isSignedOut || !this.client) return;
    this.#isSignedOut = false;
    this.client.refreshToken().catch(() => (this.#isSignedOut = !this.client?.welcome?.subject));
  }

  /** @param {string} key */
  find(key) {
    return this.#feeds.get(key);
  }

  /**
   * Returns the feed with this key, and starts it if necessary.
   * @param {string} key
   * @param {Source} source
   */
  feed(key, source) {
    const known = this.#feeds.get(key);
    if (known) return known;

    const onClose = () => {
      this.#feeds.delete(key);
      if (this.#feeds.size === 0 && !this.client) this.#follow(undefined);
    };
    const feed = new Feed(source, () => this.#open(), onClose, {
      writes: this.writes,
      isHeld: () => this.#holders.has(key),
      onReset: (cause) => this.#holders.get(key)?.forEach((render) => render(cause)),
      onForbidden: () => this.#dropRoom(source),
    });
    this.#feeds.set(key, feed);
    return feed;
  }

  /**
   * Makes these feeds pause instead of closing, until the returned function is called.
   * @param {string[]} keys
   * @param {OnReset} render Called when a feed pauses or discards its values.
   */
  hold(keys, render) {
    for (const key of keys) this.#holders.set(key, (this.#holders.get(key) ?? new Set()).add(render));
    return () => {
      for (const key of keys) {
        const holders = this.#holders.get(key);
        if (!holders?.delete(render) || holders.size > 0) continue;
        this.#holders.delete(key);
        // Close the feed a microtask later, because a hook whose list of rooms has changed calls `hold` again right
        // after this for the rooms that it keeps.
        queueMicrotask(() => this.find(key)?.isPaused && this.find(key)?.release());
      }
    };
  }

  /**
   * Sets a hook's `meta` as the member's metadata until the returned function is called. If several hooks have joined
   * as the same member, the `meta` that changed most recently is used.
   * @param {object} owner Identifies the hook.
   * @param {string} key
   * @param {Meta} meta
   */
  claimMeta(owner, key, meta) {
    const feed = this.find(key);
    const json = metaKey(meta);
    if (feed?.source.as === undefined) return undefined;
    // An effect that runs again with the same `meta` keeps its position, so it does not override a newer one.
    const known = this.#claims.find((claim) => claim.owner === owner && claim.feed === feed && claim.json === json);
    const claim = known ?? { owner, feed, meta: copyArgument(meta), json, isReleased: false };
    claim.isReleased = false;
    if (!known) this.#replaceClaims(feed, [...this.#claims, claim]);
    return () => {
      claim.isReleased = true;
      // Wait a microtask, because a hook whose `meta` has changed calls `claimMeta` again right after this. Other
      // members must not see another hook's older `meta` in between.
      queueMicrotask(() =>
        this.#replaceClaims(
          feed,
          this.#claims.filter((other) => !other.isReleased || !this.#isSameMember(other.feed, feed)),
        ),
      );
    };
  }

  /**
   * @param {Feed} feed
   * @param {Claim[]} claims They differ from the current ones only for the feed's member.
   */
  #replaceClaims(feed, claims) {
    const [before, after] = [this.#claims, claims].map((all) =>
      all.filter((claim) => this.#isSameMember(claim.feed, feed)).pop(),
    );
    this.#claims = claims;
    if (after && after !== before) after.feed.setMeta(after.meta, before !== undefined && before.json !== after.json);
  }

  /**
   * Whether two feeds register the same member on the same device, which they can even with different options.
   * @param {Feed[]} feeds Two feeds.
   */
  #isSameMember(...feeds) {
    const client = /** @type {{ device?: string } | null} */ (this.client);
    const [a, b] = feeds.map(({ source }) => `${source.room} ${source.as} ${source.device ?? client?.device}`);
    return a === b;
  }

  #open(isRetry = false) {
    if (this.#opening) return this.#opening;
    clearTimeout(this.#retryTimer);
    const opening = Promise.resolve(this.#external ?? Rollcall.connect({ ...this.#options, lazy: true }));
    opening.then(
      (client) => {
        if (this.#opening !== opening) return;
        this.client = client;
        this.#follow(client);
        for (const listener of this.#listeners) listener();
      },
      (error) => {
        if (this.#opening !== opening) return;
        this.#opening = undefined;
        // The WebAssembly module could not be downloaded. Retry here, because `useRollcall` has no feed that would.
        if (!this.#external && error.code === "unreachable") {
          this.#retryTimer = setTimeout(() => this.#open(true), jitter(MAX_RETRY_MS));
          if (isRetry) return;
        }
        // Log the error only if no hook has opened a room, because such hooks report the error themselves.
        if (this.#feeds.size === 0) console.error("rollcall: RollcallProvider could not create its client", error);
      },
    );
    return (this.#opening = opening);
  }

  /** @param {Rollcall | undefined} client */
  #follow(client) {
    this.#followed?.off("userchanged", this.#onUserChanged);
    this.#followed?.off("welcome", this.#onWelcome);
    this.#followed = client;
    this.#grants.update(client?.welcome?.rights);
    client?.on("userchanged", this.#onUserChanged);
    client?.on("welcome", this.#onWelcome);
    if (!client || !this.#lastLogin) return;

    const compare = () => {
      client.off("welcome", compare);
      if (client !== this.client) return;
      if (this.#lastLogin && this.#lastLogin.subject !== client.welcome?.subject) this.#forgetLastLogin();
      this.#lastLogin = undefined;
    };
    if (client.welcome) compare();
    else client.on("welcome", compare);
  }

  #onWelcome = () => {
    const gain = this.#grants.update(this.#followed?.welcome?.rights);
    for (const feed of this.#feeds.values()) feed.setGain(gain);
  };

  #onUserChanged = () => {
    this.writes.clear();
    for (const feed of this.#feeds.values()) feed.changeUser();
  };

  /**
   * Discards the previous user's values and waiting calls. The user may have changed while the provider was hidden, and
   * the provider's new client emits no `userchanged` for that.
   */
  #forgetLastLogin() {
    this.#lastLogin = undefined;
    for (const feed of this.#feeds.values()) feed.failWaitingCalls();
    this.#onUserChanged();
  }

  /**
   * After a server has refused a member access to a room, discards the values that hooks in hidden components still
   * keep for the same room and member. Those hooks would be refused too when they rejoin.
   * @param {Source} refused The source of the feed that was refused with `forbidden`.
   */
  #dropRoom({ room, as }) {
    if (room === undefined) return;
    for (const feed of this.#feeds.values()) {
      if (nameOf(feed.source.room) === nameOf(room) && nameOf(feed.source.as) === nameOf(as)) feed.dropKept();
    }
  }

  #close() {
    clearTimeout(this.#retryTimer);
    const welcome = this.client?.welcome;
    if (welcome && !this.#external) this.#lastLogin ??= { tokenUser: this.#tokenUser, subject: welcome.subject };
    if (!this.#external) {
      this.#opening?.then(
        (client) => client.close(),
        () => {},
      );
    }
    for (const feed of this.#feeds.values()) feed.release();
    if (this.#feeds.size === 0) this.#follow(undefined);
    this.#opening = undefined;
    this.client = null;
  }
}

/**
 * Returns a JWT's subject, to detect a change of user without waiting for a server, which may be unreachable. A token
 * without a readable subject counts as a user of its own.
 * @param {string | null | undefined} token
 */
function userOf(token) {
  try {
    const claims = String(token).split(".")[1].replace(/-/g, "+").replace(/_/g, "/");
    return JSON.parse(atob(claims)).sub ?? token;
  } catch {
    return token || null;
  }
}
