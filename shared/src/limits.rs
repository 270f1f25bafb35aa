//! The fixed limits of the protocol. Configurable limits are in the server's `config` module.

/// Maximum size of one WebSocket message in either direction, in bytes.
pub const MESSAGE_BYTES: usize = 256 * 1024;
/// The smallest `part_bytes` that a client may request in `Hello`. That field is the preferred size
/// of the parts into which the server splits a large response.
pub const MIN_PART_BYTES: usize = 1024;
/// Maximum length of a username or prefix, in bytes.
pub const USERNAME_BYTES: usize = 128;
/// Maximum length of a token's subject, in bytes.
pub const SUBJECT_BYTES: usize = 255;
/// Maximum length of a device name, in bytes.
pub const DEVICE_BYTES: usize = 64;
/// Maximum length of a client id, in bytes.
pub const CLIENT_ID_BYTES: usize = 64;
/// Maximum size of `meta` as compact JSON, in bytes.
pub const META_BYTES: usize = 1024;
/// Maximum size, in bytes, of a registration's `meta` if it holds the `user_info` (profile data) of
/// a member of a Pusher presence channel.
///
/// Only format 5 and later of the replicated log can store more than the ordinary limit,
/// [`META_BYTES`].
pub const LARGE_META_BYTES: usize = 17 * 1024;
/// Maximum nesting depth of `meta` and `data`, so that every client's JSON parser can read them.
pub const META_DEPTH: usize = 32;
/// The default of the server setting `data_bytes`: the maximum size of a message's `data` as
/// compact JSON, in bytes.
pub const DATA_BYTES: usize = 16 * 1024;
/// Maximum size of a one-shot `POST`, in which a closing page sends its last requests, in bytes.
/// Browsers allow no more for requests that outlive their page.
pub const ONE_SHOT_BYTES: usize = 64 * 1024;
/// Maximum writes in a one-shot `POST`, in which a closing page sends its last requests.
pub const ONE_SHOT_WRITES: usize = 512;
/// The default of the server setting `session_messages_s`, the limit on one session's messages per
/// second. `Welcome` states the limit only if it differs from this default.
pub const SESSION_MESSAGES_S: u64 = 50;
/// The highest allowed value of the server setting `data_bytes`, which limits the size of a
/// message's `data`, in bytes.
pub const MAX_DATA_BYTES: usize = 128 * 1024;
/// Maximum number of history messages that a subscription can start with.
pub const MESSAGES: u32 = 1000;
/// Maximum length of an event name, in bytes.
pub const EVENT_BYTES: usize = 200;
/// Maximum length of a reaction's key, in bytes. The variation selector U+FE0F does not count.
pub const REACTION_KEY_BYTES: usize = 32;
/// Maximum size of one message's reactions in format 7 of the replicated log, in bytes. Each
/// reaction key (such as an emoji), and each name of a user who reacted with it, counts as its
/// length plus one.
pub const REACTION_BYTES: usize = 16 * 1024;
/// Maximum size of one message's reactions, measured as JSON, in bytes. This limit applies in
/// format 8 and later of the replicated log.
pub const REACTION_JSON_BYTES: usize = 96 * 1024;
/// Maximum names of reacting users that the summary of a message's reactions lists for one reaction
/// key, such as an emoji.
pub const REACTION_SUMMARY_NAMES: usize = 3;
/// Maximum reactions that one username can add to one message.
pub const REACTIONS_PER_NAME: usize = 8;
/// The highest `max` of a request that counts each room's messages. `max` is the number of messages
/// at which counting stops.
pub const MAX_COUNT: u32 = 100;
/// The number of messages at which counting stops in each room, if the request has no `max`.
pub const DEFAULT_MAX_COUNT: u32 = 99;
/// Maximum messages in one published batch.
pub const BATCH_MESSAGES: usize = 100;
/// Maximum length of a state entry's key, in bytes.
pub const STATE_KEY_BYTES: usize = 256;
/// Maximum size of a state value as JSON, in bytes, even after appends.
pub const STATE_VALUE_BYTES: usize = 128 * 1024;
/// Maximum key prefixes in one subscription.
pub const STATE_PREFIXES: usize = 64;
/// Maximum conditions in one commit.
pub const COMMIT_CONDITIONS: usize = 1000;
/// Maximum changes in one commit.
pub const COMMIT_CHANGES: usize = 1000;
/// Maximum changes in one commit that increment a number in room state. The cluster stores the
/// resulting numbers, so that a retry of the commit gets the same response.
pub const COMMIT_INCREMENTS: usize = 100;
/// The largest magnitude of an increment of a number in room state, and of its result: 2^53−1, the
/// largest safe integer in JavaScript.
pub const SAFE_INTEGER: u64 = (1 << 53) - 1;
/// Maximum state entries that one session has set as `ephemeral`, so that they are deleted when the
/// session ends.
pub const EPHEMERAL_ENTRIES: usize = 1000;
/// Maximum items in a page of messages, rooms or members.
pub const PAGE_ITEMS: u32 = 1000;
/// The page size of a request without `limit`.
pub const DEFAULT_PAGE_ITEMS: u32 = 50;
/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES: usize = 128;
/// Maximum length in bytes of a name that a protocol adapter creates under a reserved prefix
/// (`$pusher/`).
pub const RESERVED_NAME_BYTES: usize = 512;
/// The username prefix that a cluster reserves for Pusher clients when its first Pusher app is
/// configured.
pub const RESERVED_PREFIX: &str = "$pusher/";
/// The room in which Rollcall records how far it has relayed a PostgreSQL outbox: a table in which
/// an application's transactions leave messages for Rollcall to publish.
pub const OUTBOX_ROOM: &str = "$outbox";
/// Maximum usernames in one lookup or subscription.
pub const USERNAMES: usize = 1000;
/// Maximum rooms in one subscription.
pub const ROOMS: usize = 256;
/// Maximum sequence numbers that one request can reserve.
pub const SEQUENCE_COUNT: u32 = 10_000;
/// The size of the write window: the number of write results that the cluster stores per session
/// for retries. A client may have at most this many writes from its oldest unanswered one to its
/// newest.
pub const WINDOW: usize = 64;
/// The largest request id: 2^53−1, the largest integer that every JSON parser represents exactly.
pub const REQUEST_ID: u64 = (1 << 53) - 1;
/// Maximum devices of one user. A limit is needed because, without authentication, anyone can add
/// one.
pub const DEVICES: usize = 1000;
/// Maximum registrations of one session.
pub const REGISTRATIONS: usize = 10_000;
/// Maximum registrations of one token subject, across all its sessions.
pub const SUBJECT_REGISTRATIONS: usize = 10 * REGISTRATIONS;
/// Maximum subscriptions per connection, unless the server announces another limit.
pub const SUBSCRIPTIONS: usize = 1024;
/// Maximum length of a token, in bytes.
pub const TOKEN_BYTES: usize = 32 * 1024;
/// Maximum duration of a revocation, in seconds.
pub const REVOCATION_S: u64 = 3650 * 86_400;
/// Default duration of a revocation, in seconds.
pub const DEFAULT_REVOCATION_S: u64 = 30 * 86_400;

// The largest lookup request fits in one message, even if every byte of its names is escaped to
// two.
const _: () = assert!(USERNAMES * (2 * USERNAME_BYTES + 3) + 1024 <= MESSAGE_BYTES);
// One part of a large response holds at least eight registrations of maximum size, even with
// escaping.
const _: () =
    assert!(8 * (LARGE_META_BYTES + 2 * (USERNAME_BYTES + DEVICE_BYTES) + 256) <= MESSAGE_BYTES);
