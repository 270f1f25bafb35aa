//! The bounds of the protocol, each with its unit, and how they relate.
//!
//! Does not own what a server may configure (its own `config`).

/// The most bytes of one message, in either direction.
pub const MESSAGE_BYTES: usize = 256 * 1024;
/// The smallest `part_bytes` that a client may request.
pub const MIN_PART_BYTES: usize = 1024;
/// The most bytes of a username or prefix.
pub const USERNAME_BYTES: usize = 128;
/// The most bytes of the subject of a token.
pub const SUBJECT_BYTES: usize = 255;
/// The most bytes of a device name.
pub const DEVICE_BYTES: usize = 64;
/// The most characters of a client id.
pub const CLIENT_ID_BYTES: usize = 64;
/// The most bytes of `meta` in compact form.
pub const META_BYTES: usize = 1024;
/// The deepest nesting of `meta` and `data`, so that every client's parser can read what another one wrote.
pub const META_DEPTH: usize = 32;
/// The most bytes of the `data` of a message in compact form.
pub const DATA_BYTES: usize = 16 * 1024;
/// The most messages a subscription begins with.
pub const MESSAGES: u32 = 1000;
/// Maximum length of an event name, in bytes.
pub const EVENT_BYTES: usize = 200;
/// Maximum messages in one published batch.
pub const BATCH_MESSAGES: usize = 100;
/// Maximum items in a page of messages, rooms or members.
pub const PAGE_ITEMS: u32 = 1000;
/// The page size of a request without `limit`.
pub const DEFAULT_PAGE_ITEMS: u32 = 50;
/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES: usize = 128;
/// Maximum length of a name that a protocol adapter creates below a reserved prefix, in bytes.
pub const RESERVED_NAME_BYTES: usize = 512;
/// The prefix that a cluster reserves when its first Pusher app is configured.
pub const RESERVED_PREFIX: &str = "$pusher/";
/// The most usernames of one lookup or subscription.
pub const USERNAMES: usize = 1000;
/// The most sequence numbers of one request.
pub const SEQUENCE_COUNT: u32 = 10_000;
/// How many writes of a session the cluster remembers, and how many a client may have from the
/// oldest unanswered to the newest.
pub const WINDOW: usize = 64;
/// The largest request id: 2^53−1, the largest integer every JSON reader keeps exactly.
pub const REQUEST_ID: u64 = (1 << 53) - 1;
/// The most devices of one user. Without tokens anyone may add one, so there must be an end.
pub const DEVICES: usize = 1000;
/// The most registrations of one session.
pub const REGISTRATIONS: usize = 10_000;
/// The most registrations of all sessions of a subject together.
pub const SUBJECT_REGISTRATIONS: usize = 10 * REGISTRATIONS;
/// The most subscriptions of one link, where a server says nothing else.
pub const SUBSCRIPTIONS: usize = 1024;
/// The most bytes of a token.
pub const TOKEN_BYTES: usize = 32 * 1024;
/// Maximum duration of a revocation, in seconds.
pub const REVOCATION_S: u64 = 3650 * 86_400;
/// Default duration of a revocation, in seconds.
pub const DEFAULT_REVOCATION_S: u64 = 30 * 86_400;

// A lookup of the most and longest names fits one message even if every byte is escaped to two.
const _: () = assert!(USERNAMES * (2 * USERNAME_BYTES + 3) + 1024 <= MESSAGE_BYTES);
// One registration, escaped, fits many times into one part of a large answer.
const _: () =
    assert!(8 * (META_BYTES + 2 * (USERNAME_BYTES + DEVICE_BYTES) + 256) <= MESSAGE_BYTES);
