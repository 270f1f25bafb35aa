//! The subjects whose tokens are revoked or blocked. An entry is never evicted before it expires.
//! A restore can also revoke the earlier tokens of all subjects.

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::Subject;
use serde::{Deserialize, Serialize};

use crate::Since;
use crate::command::Generation;

/// All revocations. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revocations {
    pub(super) by_subject: OrdMap<Subject, Revocation>,
    by_expiry: OrdSet<(u64, Subject)>,
    pub(super) cutoff: Option<Cutoff>,
}

/// A revocation of the earlier tokens of all subjects, which an operator can request when restoring
/// a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Cutoff {
    /// Tokens issued before this time are revoked, in Unix seconds.
    pub(super) issued_before: u64,
    pub(super) until_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Revocation {
    /// Tokens issued before this time are revoked, in Unix seconds.
    pub(super) issued_before: u64,
    pub(super) until_ms: u64,
    /// The log position of the token revocation.
    ///
    /// Its type is `Generation`, which is also the log position at which a session was opened.
    /// Comparing the two shows whether a session is older than the revocation.
    pub(super) revoked_at: Generation,
    /// The end of the subject's block, in Unix milliseconds, or 0 if it has none. Until then, all
    /// of its tokens are refused, whenever they were issued. If the subject is blocked but has no
    /// revocation, the other fields of this struct are 0.
    #[serde(with = "Since::<9>")]
    pub(super) blocked_until_ms: u64,
}

impl Revocation {
    const NONE: Self =
        Self { issued_before: 0, until_ms: 0, revoked_at: Generation(0), blocked_until_ms: 0 };

    /// When the subject's token revocation expires or its block (a refusal of all its tokens) ends,
    /// whichever is first.
    ///
    /// Each of the two must be removed at its own time. A write without a timestamp cannot be
    /// compared with these times, so it is refused for as long as the revocation or block is
    /// stored.
    fn next_expiry_ms(&self) -> u64 {
        [self.until_ms, self.blocked_until_ms]
            .into_iter()
            .filter(|at_ms| *at_ms > 0)
            .min()
            .unwrap_or(0)
    }
}

impl Revocations {
    /// The maximum number of token subjects with revoked tokens.
    pub const LIMIT: usize = if cfg!(test) { 100 } else { 1_000_000 };

    /// Whether a token of `subject` with this `iat`, in Unix seconds, is revoked or blocked at
    /// `now_ms`.
    #[must_use]
    pub fn refuses(&self, subject: &Subject, issued_at: Option<u64>, now_ms: u64) -> bool {
        if self.refusing_cutoff(issued_at, now_ms).is_some() {
            return true;
        }

        let revocation = self.by_subject.get(subject);
        revocation.is_some_and(|entry| {
            now_ms < entry.blocked_until_ms
                || now_ms < entry.until_ms && issued_at < Some(entry.issued_before)
        })
    }

    /// Checks a token with the `iat` claim `issued_at` against the revocation of all subjects'
    /// tokens that restoring a backup can set.
    ///
    /// If that refuses the token, returns the earliest `iat` that is accepted, in Unix seconds.
    #[must_use]
    pub fn refusing_cutoff(&self, issued_at: Option<u64>, now_ms: u64) -> Option<u64> {
        let Cutoff { issued_before, until_ms } = self.cutoff?;
        (now_ms < until_ms && issued_at < Some(issued_before)).then_some(issued_before)
    }

    /// When the block of `subject` ends, in Unix milliseconds, if it is in force at `now_ms`.
    #[must_use]
    pub fn blocked_until_ms(&self, subject: &Subject, now_ms: u64) -> Option<u64> {
        Some(self.by_subject.get(subject)?.blocked_until_ms).filter(|until_ms| now_ms < *until_ms)
    }

    /// The lowest `iat` that a token of `subject` may have, if it has a revocation.
    #[must_use]
    pub fn issued_before(&self, subject: &Subject) -> Option<u64> {
        Some(self.by_subject.get(subject)?.issued_before)
    }

    /// When the revocation of `subject` ends, in Unix milliseconds.
    #[must_use]
    pub fn until_ms(&self, subject: &Subject) -> Option<u64> {
        Some(self.by_subject.get(subject)?.until_ms).filter(|until_ms| *until_ms > 0)
    }

    /// Whether `subject` has a revocation or a block.
    #[must_use]
    pub fn contains(&self, subject: &Subject) -> bool {
        self.by_subject.contains_key(subject)
    }

    /// The number of token subjects with revoked tokens.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_subject.len()
    }

    /// Whether no token subject has revoked tokens.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_subject.is_empty() && self.cutoff.is_none()
    }

    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        let are_empty = self.by_subject.is_empty() && other.by_subject.is_empty();
        self.cutoff == other.cutoff && (are_empty || self.by_subject.ptr_eq(&other.by_subject))
    }

    /// Revokes the tokens of all subjects that were issued before `new.issued_before`. If such a
    /// revocation exists already, the later `issued_before` and the later expiry `until_ms` apply.
    pub(super) fn extend_cutoff(&mut self, new: Cutoff) {
        let old = self.cutoff.unwrap_or(new);
        let issued_before = new.issued_before.max(old.issued_before);
        self.cutoff = Some(Cutoff { issued_before, until_ms: new.until_ms.max(old.until_ms) });
    }

    /// Adds or extends a subject's revocation. Returns false if the subject is new and `LIMIT`
    /// subjects are stored already.
    pub(super) fn insert(&mut self, subject: Subject, mut revocation: Revocation) -> bool {
        if let Some(old) = self.by_subject.get(&subject) {
            revocation.issued_before = revocation.issued_before.max(old.issued_before);
            revocation.until_ms = revocation.until_ms.max(old.until_ms);
            revocation.blocked_until_ms = old.blocked_until_ms;
        }
        self.replace(subject, revocation)
    }

    /// Sets when a subject's block ends, or lifts the block with 0. Returns false if the subject is
    /// new and `LIMIT` subjects are stored already.
    pub(super) fn block(&mut self, subject: Subject, blocked_until_ms: u64) -> bool {
        let old = self.by_subject.get(&subject).copied().unwrap_or(Revocation::NONE);
        self.replace(subject, Revocation { blocked_until_ms, ..old })
    }

    fn replace(&mut self, subject: Subject, entry: Revocation) -> bool {
        if let Some(old) = self.by_subject.get(&subject) {
            self.by_expiry.remove(&(old.next_expiry_ms(), subject.clone()));
        } else if self.len() >= Self::LIMIT && entry != Revocation::NONE {
            return false;
        }
        if entry == Revocation::NONE {
            self.by_subject.remove(&subject);
        } else {
            self.by_expiry.insert((entry.next_expiry_ms(), subject.clone()));
            self.by_subject.insert(subject, entry);
        }
        true
    }

    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        let of_subject = self.by_expiry.get_min().map(|(at_ms, _)| *at_ms);
        of_subject.into_iter().chain(self.cutoff.map(|cutoff| cutoff.until_ms)).min()
    }

    /// Drops one expired item, and returns whether there was one. The revocation of all subjects'
    /// tokens, which restoring a backup can set, goes first. Otherwise the item is one subject's
    /// revocation or block.
    pub(super) fn expire_one(&mut self, now_ms: u64) -> bool {
        if self.cutoff.take_if(|cutoff| cutoff.until_ms <= now_ms).is_some() {
            return true;
        }

        let Some((_, subject)) =
            self.by_expiry.get_min().filter(|(at_ms, _)| *at_ms <= now_ms).cloned()
        else {
            return false;
        };
        let blocked_until_ms = self.blocked_until_ms(&subject, now_ms).unwrap_or(0);
        let kept = self.by_subject.get(&subject).filter(|entry| now_ms < entry.until_ms);
        let kept = kept.copied().unwrap_or(Revocation::NONE);
        self.replace(subject, Revocation { blocked_until_ms, ..kept })
    }
}
