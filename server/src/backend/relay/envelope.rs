//! An unordered message, and its encoding between servers.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rollcall_replica::command::{Principal, Publication, Token};
use rollcall_replica::{Database, Format, Since, StoredMessage};
use rollcall_shared::id::{Device, Revision, Username};
use serde::{Deserialize, Serialize};

use super::interest::Scope;
use crate::backend::announcement::Announcement;

/// An unordered message as servers exchange it. The field order is part of the encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Letter {
    /// Identifies a stream: the messages that one session sends under one name to one destination.
    /// It is a hash, so that it does not reveal the client id, with which anyone could resume the
    /// session.
    pub(crate) stream: [u8; 16],
    /// The message's position in its stream. A retry has the same number.
    pub(crate) number: u64,
    /// The revision that a server must have applied before it delivers the message. Subscribers
    /// thus see the sender's join and earlier writes first.
    pub(crate) follows: Revision,
    pub(crate) sent_at_ms: u64,
    pub(crate) publication: Publication,
    /// The sending member, or `None` for a message from `Publish`.
    pub(crate) member: Option<Member>,
    /// The subject and issue time of the sender's JWT. A receiving server may learn of the token's
    /// revocation before the sender's server does, and then drops the message.
    #[serde(with = "Since::<6>")]
    pub(crate) token: Option<Token>,
}

/// The sender's device and the optional recipient. Only a message that a member has sent with
/// `SendMessage` has them, and a back end's published message does not.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) device: Device,
    /// When the device registered, which distinguishes this registration from a later one.
    pub(crate) connected_at_ms: Option<u64>,
    /// For a direct message: the recipient's username, and the principals that owned that username
    /// when the message was sent.
    pub(crate) to: Option<(Username, Vec<Principal>)>,
}

/// Another server sent bytes that are not a valid message or scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl Letter {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (version, rest) = bytes.split_first().ok_or(Malformed)?;
        let (_, format) =
            [PLAIN, WITH_TOKEN].into_iter().find(|it| it.0 == *version).ok_or(Malformed)?;
        match format.read(rest) {
            Ok((letter, [])) => Ok(letter),
            _ => Err(Malformed),
        }
    }

    fn recipient(&self) -> Option<&Username> {
        Some(&self.member.as_ref()?.to.as_ref()?.0)
    }
}

/// A message on this server. All queues share it, so each encoding is computed at most once.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(super) letter: Letter,
    scope: Scope,
    arrived: Instant,
    bytes: OnceLock<Bytes>,
    announcement: OnceLock<Announcement>,
}

impl Envelope {
    pub(super) fn new(letter: Letter, arrived: Instant) -> Self {
        let Publication { username, user, .. } = &letter.publication;
        let scope = match user {
            Some(user) => Scope::User(user.as_str().into()),
            None => Scope::of_name(letter.recipient().unwrap_or(username).as_str()),
        };
        Self { letter, scope, arrived, bytes: OnceLock::new(), announcement: OnceLock::new() }
    }

    /// The room or user that the message goes to.
    pub(crate) const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The name against which subscriptions by prefix are matched. It is `None` for a direct
    /// message or a notification, because those subscriptions never receive either.
    pub(super) fn name(&self) -> Option<&str> {
        let Publication { username, user, .. } = &self.letter.publication;
        (user.is_none() && self.letter.recipient().is_none()).then(|| username.as_str())
    }

    /// The encoding for other servers.
    pub(crate) fn bytes(&self) -> Bytes {
        let encode = || {
            let mut bytes = Vec::with_capacity(self.weight());
            let (version, format) = if self.letter.token.is_some() { WITH_TOKEN } else { PLAIN };
            bytes.push(version);
            format.write(&self.letter, bytes).expect("the format has every field").into()
        };
        self.bytes.get_or_init(encode).clone()
    }

    /// The message as the event that subscribers receive. The event has revision 0, because an
    /// unordered message has no position in the cluster-wide order.
    pub(crate) fn announcement(&self) -> &Announcement {
        self.announcement.get_or_init(|| {
            let Letter { publication, sent_at_ms, member, .. } = self.letter.clone();
            let mut stored = StoredMessage::new(publication, Revision(0), sent_at_ms);
            stored.message.ordered = Some(false);
            stored.message.published = member.is_none().then_some(true);
            if let Some(Member { device, to, .. }) = member {
                let (to, recipients) = to.unzip();
                (stored.message.device, stored.message.to) = (device, to);
                stored.set_recipients(recipients.unwrap_or_default());
            }
            Announcement::new(Arc::new(stored).into())
        })
    }

    /// The size that counts toward a queue's limit: the bytes of the message's data, plus a fixed
    /// estimate for the rest of the message.
    pub(crate) fn weight(&self) -> usize {
        OVERHEAD_BYTES + self.letter.publication.data.as_str().len()
    }

    /// Whether the sender's token is revoked in `database`.
    pub(crate) fn is_revoked(&self, database: &Database) -> bool {
        self.letter.token.as_ref().is_some_and(|Token { subject, issued_at_s }| {
            database.revocations().refuses(subject, Some(*issued_at_s), self.letter.sent_at_ms)
        })
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.arrived) > MAX_WAIT
    }
}

/// The first byte of an encoded message that carries no details of its sender's JWT, and the format
/// version in which the remaining bytes are encoded.
const PLAIN: (u8, Format) = (1, Format(5));
/// The first byte of an encoded message that carries the subject and issue time of its sender's
/// JWT, and the format version in which the remaining bytes are encoded.
const WITH_TOKEN: (u8, Format) = (2, Format(6));
/// The estimated memory of a message without its data.
const OVERHEAD_BYTES: usize = 512;
/// How long a message may wait on one server.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);
