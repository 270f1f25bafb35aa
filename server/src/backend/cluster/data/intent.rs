//! The choices that the operator must make for `rollcall restore` or `rollcall resume`, such as
//! whether earlier JWTs stay valid.
//!
//! No default suits everybody. The choices become part of the replicated state.

use std::time::Duration;

use rollcall_replica::Directory;
pub use rollcall_replica::directory::Purpose;

use crate::runtime::clock;

/// The operator's choices for a restore.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Intent {
    /// Whether the new cluster replaces the original, or is a rehearsal: a test while the original
    /// may still run.
    pub purpose: Purpose,
    /// What happens to the JWTs that were issued before the restore.
    pub tokens: Tokens,
}

/// What a restore or a resume does with the JWTs that were issued before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tokens {
    /// The earlier tokens stay valid. That includes tokens whose revocation is missing from the
    /// restored state.
    Keep,
    /// The earlier tokens are refused for this long.
    Revoke(Duration),
}

impl Intent {
    /// Combines the purpose of a restore with the choice of what happens to earlier tokens.
    #[must_use]
    pub const fn new(purpose: Purpose, tokens: Tokens) -> Self {
        Self { purpose, tokens }
    }

    /// Records the restore's purpose and its choice about earlier tokens in a backup's state. If
    /// those tokens are revoked, this blocks for up to a second.
    pub(super) fn record(self, backup: Directory) -> Directory {
        if backup.database().is_rehearsal() && self.purpose == Purpose::TakeOver {
            tracing::warn!(
                "the backup is of a rehearsal, so it has that cluster's test writes and no \
                 undelivered webhook events; receivers get no `gap`, and must read the state again"
            );
        }

        let (state, wait) = self.tokens.record(backup.restored_for(self.purpose));
        std::thread::sleep(wait);
        state
    }
}

impl Tokens {
    /// Records in `state` whether the earlier tokens are revoked, and returns how long the caller
    /// must wait before it reports success.
    ///
    /// A token's `iat` counts whole seconds, so a revocation also covers the tokens that are issued
    /// in the rest of the current second. The wait lasts until that second is over.
    pub(crate) fn record(self, state: Directory) -> (Directory, Duration) {
        let Self::Revoke(ttl) = self else { return (state, Duration::ZERO) };
        let now_ms = clock::unix_millis();
        let issued_before = now_ms / 1000 + 1;
        let until_ms = issued_before.saturating_add(ttl.as_secs()).saturating_mul(1000);

        let wait = Duration::from_millis(issued_before * 1000 - now_ms);
        (state.revoking_tokens(issued_before, until_ms), wait)
    }
}
