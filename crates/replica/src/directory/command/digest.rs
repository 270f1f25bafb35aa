//! The digest that tells the retry of a write from a different write with the same request id
//! (R23).

use std::num::NonZeroU64;
use std::sync::Arc;

use super::{Editor, Write};
use crate::Format;

/// A 64-bit FNV-1a hash of a write, which tells a retry from a different write with the same
/// request id.
///
/// It detects mistakes, such as two processes with one client id. It need not be cryptographic,
/// because a client that constructs a collision only loses its own write.
pub(crate) type Digest = NonZeroU64;

impl Write {
    /// The hash by which a retry of this write is recognized, or `None` if the log format `format`
    /// is too old to store such hashes.
    ///
    /// Snapshots contain these hashes, so the hashed bytes must never change. They are the write's
    /// encoding in format 5, or in the first later format that can express the write, without the
    /// fields that can differ between attempts.
    pub(crate) fn digest(&self, format: Format) -> Option<Digest> {
        if format < SINCE {
            return None;
        }
        let mut write = self.clone();
        write.set_date(Some(0));
        match &mut write {
            // Exclude the client's IP address from the hash, because a retry may come from another
            // network.
            Self::Connect { presence, issued_at_s, .. } => {
                (presence.ip, *issued_at_s) = (None, None);
            }
            Self::SendMessage { after, .. } => *after = None,
            // Exclude from the hash the `last_only` option, which makes a message evict its room's
            // earlier messages. The server that receives the request sets that option from its own
            // Pusher configuration, so a retry through another server can have a different value.
            Self::Publish { publication, after, .. } => {
                (publication.options.last_only, *after) = (false, None);
            }
            Self::Commit { commit, after, .. } => {
                if commit.messages.iter().any(|it| it.options.last_only) {
                    Arc::make_mut(commit)
                        .messages
                        .iter_mut()
                        .for_each(|it| it.options.last_only = false);
                }
                // Exclude from the hash the token subject whose share of the state budget the
                // commit counts against. Whether it is set depends on the token and on the log's
                // format, so it can differ in a retry.
                if commit.subject.is_some() {
                    Arc::make_mut(commit).subject = None;
                }
                *after = None;
            }
            // Exclude from the hash whether the client acts as the message's author or as a
            // publisher. That can differ in a retry, because it depends on the token, and on
            // whether the server that received the request still found the message.
            Self::Edit { editor, after, .. } => (*editor, *after) = (Editor::Publisher, None),
            Self::React { member, after, .. } => (*member, *after) = (None, None),
            Self::DeleteOwn { room, revision, .. } => {
                write = Self::Delete { room: room.clone(), revision: *revision };
            }
            Self::Disconnect { .. }
            | Self::Sequence { .. }
            | Self::EndSession { .. }
            | Self::Delete { .. }
            | Self::Close
            | Self::DeleteForUser { .. } => {}
        }

        let mut hash = 0xcbf2_9ce4_8422_2325;
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let add = |bytes: &[u8]| hash = bytes.iter().fold(hash, step);
        write.min_format().max(SINCE).stream(&write, add).ok()?;
        NonZeroU64::new(hash)
    }
}

/// The first log format that stores digests (hashes of writes, which identify retries).
const SINCE: Format = Format(5);
