//! The request and response bodies that only the HTTP API uses.

use super::{CountAfter, Encoding, Error, Publish, User};
use crate::id::{Revision, Subject, Username};
use crate::meta::Data;

objects! {
    /// Messages to publish in order, all or none.
    #[non_exhaustive]
    pub struct PublishBatch {
        /// The messages to publish, 1 to 100.
        pub messages: Vec<Publish>,
    }

    /// The result of publishing a batch.
    #[non_exhaustive]
    pub struct PublishedBatch {
        /// The revision of each published message, in the order of the request.
        pub revisions: Vec<Revision>,
        /// `false` if the messages were delivered as unordered messages, which bypass the
        /// replicated log and all have the revision 0. Otherwise absent.
        pub ordered: Option<bool>,
    }

    /// The body of a request that edits a message.
    #[non_exhaustive]
    pub struct MessagePatch {
        /// The message's new content, which replaces the old.
        pub data: Data,
        /// `base64` if the message's `data` is a string that encodes bytes.
        pub encoding: Option<Encoding>,
        /// `true` prevents the message's author from editing the message afterwards, and `false`
        /// allows that again. Setting either value requires the `publish` permission.
        pub lock: Option<bool>,
    }

    /// A request to count the stored messages after a revision in several rooms.
    #[non_exhaustive]
    pub struct GetCounts {
        /// The rooms whose messages are counted, each with the revision after which to count. There
        /// must be 1 to 256 distinct rooms.
        pub counts: Vec<CountAfter>,
        /// The number of messages at which counting stops in each room, 1 to 100; defaults to 99.
        pub max: Option<u32>,
        /// The name of the user whose unread messages are counted, without a room. If that user
        /// sent one of a room's recent messages, only the messages after the user's newest one are
        /// counted.
        pub by: Option<Username>,
        /// Whether to also report each room's `listeners`, the number of connections that subscribe
        /// to its messages.
        pub listeners: Option<bool>,
    }

    /// A page of a room's members, or of the online users with a prefix.
    #[non_exhaustive]
    pub struct RoomPresence {
        /// The users on this page, sorted by username, each with all of its devices.
        pub users: Vec<User>,
        /// Whether more users follow this page.
        pub more: bool,
        /// The revision at which this page was read. To keep a list current, apply the events after
        /// the revision of its first page.
        pub revision: Revision,
        /// The id of the cluster incarnation that `revision` belongs to, as in a webhook request.
        pub cluster: Option<String>,
    }

    /// A request to revoke all tokens of one token subject.
    #[non_exhaustive]
    pub struct Revoke {
        /// The token subject (`sub` claim) whose tokens are revoked.
        pub sub: Subject,
        /// How long the tokens are refused, in seconds; defaults to 30 days.
        pub ttl_s: Option<u64>,
    }

    /// The result of revoking a subject's tokens.
    #[non_exhaustive]
    pub struct Revoked {
        /// The subject's tokens issued before this time are refused, in Unix seconds.
        pub issued_before: u64,
        /// The subject's static tokens, which the revocation does not affect. Each is given as the
        /// first 8 hex digits of its SHA-256 hash, under which this server's configuration lists it
        /// in `[auth.tokens]`. Absent if the subject has none.
        pub static_tokens: Option<Vec<String>>,
    }

    /// A request to refuse every JWT of one token subject, including future ones.
    #[non_exhaustive]
    pub struct Block {
        /// The token subject (`sub` claim) to block.
        pub sub: Subject,
        /// How long the block lasts, in seconds; defaults to 30 days. It replaces an earlier block.
        pub ttl_s: Option<u64>,
    }

    /// The result of blocking a subject.
    #[non_exhaustive]
    pub struct Blocked {
        /// When the block ends, in Unix milliseconds.
        pub expires_at_ms: u64,
        /// The subject's static tokens, which the block does not affect. Each is given as the first
        /// 8 hex digits of its SHA-256 hash, under which this server's configuration lists it in
        /// `[auth.tokens]`. Absent if the subject has none.
        pub static_tokens: Option<Vec<String>>,
    }

    /// The result of lifting a block.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Unblocked {
        /// False if the subject had no block.
        pub lifted: bool,
    }

    /// The body of an error response.
    #[non_exhaustive]
    pub struct HttpError {
        /// An error code of the WebSocket protocol, or `conflict`.
        pub code: String,
        /// A human-readable cause of the error, and its fix.
        pub message: String,
        /// Whether the same request may succeed later.
        pub retry: bool,
        /// The request field that caused the error, if any.
        pub field: Option<String>,
        /// How long to wait before a retry, in milliseconds.
        pub retry_after_ms: Option<u64>,
        /// Distinguishes the causes that share an error code. An example is `archive_damaged`.
        /// Later versions may add values, so treat an unknown value like `other`.
        pub reason: Option<String>,
    }
}

impl HttpError {
    /// The error for an idempotency key that was reused with a different request body.
    pub fn conflict(message: impl Into<String>) -> Self {
        let (code, message) = ("conflict".to_owned(), message.into());
        Self { code, message, retry: false, field: None, retry_after_ms: None, reason: None }
    }
}

impl From<Error> for HttpError {
    fn from(Error { code, message, retry, field, retry_after_ms, reason }: Error) -> Self {
        Self { code: code.as_str().to_owned(), message, retry, field, retry_after_ms, reason }
    }
}
