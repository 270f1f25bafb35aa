//! Applies *calls*, the writes that a server makes outside any session. It also expires the
//! idempotency keys, token revocations and webhook endpoints that calls create.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use rollcall_shared::id::{ClientId, Prefix, Subject, Username};
use rollcall_shared::limits;
use rollcall_shared::wire::{Reason, Target};

use super::keys::{Key, KeyRecord};
use super::revocations::Revocation;
use super::session::Session;
use super::{Directory, Effect, Failure, MessageBounds};
use crate::command::{
    Call, Called, Command, Commit, Generation, Idempotency, Principal, Refusal, Submitted, Write,
};
use crate::fault::{Fault, planted};

impl Directory {
    /// Returns the writes that remove a session's registrations whose usernames `allows` rejects.
    /// The list is empty unless the tokens of the token subject were revoked since the session was
    /// opened or last checked (R47).
    pub fn restrictions(
        &self,
        client: &ClientId,
        subject: &Subject,
        allows: impl Fn(&Username) -> bool,
    ) -> Vec<Call> {
        let Some(&Revocation { revoked_at, .. }) =
            self.database.revocations.by_subject.get(subject)
        else {
            return Vec::new();
        };
        self.restrictions_at(revoked_at, client, &Principal::Subject(subject.clone()), allows)
    }

    /// The calls that remove a session's registrations whose usernames `allows` rejects.
    ///
    /// `revoked_at` is the log position of a token revocation. The list is empty unless the session
    /// was opened before it, and its registrations have not been checked since.
    pub(super) fn restrictions_at(
        &self,
        revoked_at: Generation,
        client: &ClientId,
        principal: &Principal,
        allows: impl Fn(&Username) -> bool,
    ) -> Vec<Call> {
        let session = self.unverified(client, revoked_at).filter(|it| it.principal() == principal);
        let Some(session) = session else { return Vec::new() };
        let held = session.registrations.clone().into_all().into_iter();
        let mut refused = held.map(|(name, _)| name).filter(|name| !allows(name)).peekable();
        let mut calls = Vec::new();
        loop {
            let usernames = refused.by_ref().take(limits::USERNAMES).collect();
            let is_last = refused.peek().is_none();
            calls.push(Call::Restrict { client: client.clone(), revoked_at, usernames, is_last });
            if is_last {
                return calls;
            }
        }
    }

    /// Whether an earlier log entry revoked the token that authorized a session's write (R47).
    ///
    /// A write without a timestamp cannot be compared with the revocation's expiry time. It
    /// therefore counts as revoked until [`Command::ExpireRecords`] removes the revocation.
    pub(super) fn is_revoked(
        &self,
        principal: &Principal,
        write: &Write,
        iat: Option<u64>,
    ) -> bool {
        let Principal::Subject(subject) = principal else { return false };
        // In log format 4, a session's writes do not store the token's `iat` claim, except for a
        // join, which has a field of its own for it. Fall back to that field.
        let iat =
            if let Write::Connect { issued_at_s, .. } = write { iat.or(*issued_at_s) } else { iat };
        iat.is_some()
            && self.database.revocations.refuses(subject, iat, write.date_ms().unwrap_or(0))
            && !planted(Fault::RevokedWriteApplied)
    }

    /// The commands that apply the retention settings and drop what has expired at `date_ms`.
    pub(crate) fn housekeeping(
        &self,
        bounds: MessageBounds,
        date_ms: Option<u64>,
    ) -> impl Iterator<Item = Command> + use<> {
        let messages = self.database.messages().retention_command(bounds, date_ms);
        let is_behind = self.database.state().is_trim_behind() || self.database.is_recounting();
        let step = is_behind.then(|| Command::Trim(date_ms.unwrap_or(0)));
        let due = date_ms.filter(|now| {
            self.next_expiry_ms().is_some_and(|at| at <= *now) || self.database.has_ended_hold(*now)
        });
        messages.or(step).into_iter().chain(due.map(Command::ExpireRecords))
    }

    /// When the next idempotency key, token revocation, webhook endpoint, state entry, import
    /// record or hold (pause of a room's writes for an upload) expires, in Unix milliseconds.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        let (revocations, webhooks) = (&self.database.revocations, &self.database.webhooks);
        let times =
            [self.keys.next_expiry_ms(), revocations.next_expiry_ms(), webhooks.next_expiry_ms()];
        let (state, holds) = (self.database.state(), self.database.holds());
        times
            .into_iter()
            .chain([state.next_expiry_ms(holds), holds.next_expiry_ms()])
            .chain([self.database.imports.next_expiry_ms()])
            .flatten()
            .min()
    }

    pub(super) fn expire_records(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        for _ in 0..EXPIRED_AT_ONCE {
            if !self.keys.expire_one(now_ms) && !self.database.revocations.expire_one(now_ms) {
                break;
            }
        }
        self.database.webhooks.expire(now_ms);
        self.database.imports.expire(now_ms);
        self.database.expire_holds(now_ms);
        self.expire_state(now_ms, effects);
    }

    /// Applies a call (a write outside any session) at most once. A retry gets the stored result of
    /// the first attempt. If that result may have been evicted, the retry is ignored and `None` is
    /// returned (R45 of docs/internals/replication.md).
    pub(super) fn call(
        &mut self,
        submitted: Submitted,
        effects: &mut Vec<Effect>,
    ) -> Option<Called> {
        let Submitted { id, floor, since, at_ms, call, token } = submitted;
        if let Some(result) = self.call_results.results.get(&id)
            && !planted(Fault::CallAppliedTwice)
        {
            return Some(result.clone());
        }
        if self.call_results.may_have_evicted(id, since) {
            return None;
        }
        let is_revoked = token.is_some_and(|token| {
            self.database.revocations.refuses(&token.subject, Some(token.issued_at_s), at_ms)
                && !planted(Fault::RevokedCallApplied)
        });
        let limit = call.operation().call_limit();
        let result = if is_revoked { Called::Revoked } else { self.execute(call, at_ms, effects) };
        debug_assert!(result != Called::Full || limit.is_some(), "an operation states its limit");
        self.call_results.remember(id, floor, self.applied, result.clone());
        Some(result)
    }

    fn execute(&mut self, call: Call, at_ms: u64, effects: &mut Vec<Effect>) -> Called {
        // Refuse the call if its messages need archived data or exceed an archived room's limits. A
        // kind of call that can have an idempotency key is checked only after the key is looked up,
        // because a retry must get its stored result even if this check would fail now.
        let takes_key = call.operation().takes_key();
        if !takes_key && let Err(blocked) = self.database.check_messages(&call) {
            return Called::Blocked(blocked);
        }
        match call {
            Call::Publish { messages, key } => self.once(key, at_ms, |this| {
                if let Err(blocked) = this.database.check_messages(&messages[..]) {
                    return Called::Blocked(blocked);
                }
                let (first, count) = (this.revision().next(), messages.len() as u32);
                messages.into_iter().for_each(|it| _ = this.publish(it, None, at_ms, effects));
                Called::Published { first, count }
            }),
            Call::Commit { commit, key } => {
                self.once(key, at_ms, |this| this.call_commit(&commit, at_ms, effects))
            }
            Call::Archive(step) => self.apply_archive(&step, at_ms, effects),
            Call::Sequence { count } => Called::Numbers { first: self.allocate(count), count },
            Call::Delete { room, revision } => {
                let deletion = self.delete(room.into(), revision, effects);
                deletion.map_or(Called::NotFound, |revision| Called::Deleted { revision })
            }
            Call::DeleteForUser { user, revision } => {
                let deletion = self.delete(Target::User(user), revision, effects);
                deletion.map_or(Called::NotFound, |revision| Called::Deleted { revision })
            }
            Call::Edit(edit) => self
                .edit(edit, false, effects)
                .map_or(Called::NotFound, |revision| Called::Edited { revision }),
            Call::React(reaction) => match self.react(*reaction, None, effects) {
                Ok(revision) => Called::Edited { revision },
                Err(Refusal::TooManyReactions) => Called::Full,
                Err(Refusal::ReactionLimit(limit)) => Called::ReactionLimit(limit),
                Err(_) => Called::NotFound,
            },
            Call::Revoke { subject, issued_before, until_ms } => {
                self.revoke(subject, issued_before, until_ms, effects)
            }
            Call::Block { subject, until_ms } => self.block(subject, until_ms, effects),
            Call::Restrict { client, revoked_at, usernames, is_last } => {
                self.restrict(&client, revoked_at, &usernames, is_last, effects);
                Called::Done
            }
            Call::SetWebhooks(endpoints) => {
                let revision = self.revision();
                self.database.webhooks.configure(endpoints, revision, at_ms)
            }
            Call::AckWebhook { name, through } => {
                let through = through.min(self.revision());
                self.database.webhooks.acknowledge(&name, through);
                Called::Done
            }
            Call::SkipWebhook { name, revision } => self.database.webhooks.skip(&name, revision),
            Call::Reserve(prefix) => self.reserve(&prefix),
            Call::EraseMessages(messages) => self.erase_messages(messages, effects),
            Call::EraseRoom { room, began } => self.erase_room(room, began, effects),
            Call::EraseState(erased) => self.erase_state(*erased, effects),
            Call::AnnounceErasure(erasure) => self.begin_erasure(erasure, effects),
            Call::ForgetSessions(forgotten) => self.forget(forgotten),
            Call::Outbox(step) => self.apply_outbox(*step, effects),
            Call::Import(batch) => self.import(*batch, at_ms, effects),
        }
    }

    fn revoke(
        &mut self,
        subject: Subject,
        issued_before: u64,
        until_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Called {
        let revoked_at = self.generation_at(self.applied);
        let revocation = Revocation { issued_before, until_ms, revoked_at, blocked_until_ms: 0 };
        if !self.database.revocations.insert(subject.clone(), revocation) {
            return Called::Full;
        }
        effects.push(Effect::Revoked(subject));
        Called::Done
    }

    fn block(&mut self, subject: Subject, until_ms: u64, effects: &mut Vec<Effect>) -> Called {
        let revocations = &mut self.database.revocations;
        if until_ms == 0 && revocations.blocked_until_ms(&subject, 0).is_none() {
            return Called::NotFound;
        }
        if !revocations.block(subject.clone(), until_ms) {
            return Called::Full;
        }
        effects.extend((until_ms > 0).then_some(Effect::Revoked(subject)));
        Called::Done
    }

    fn call_commit(&mut self, commit: &Commit, at_ms: u64, effects: &mut Vec<Effect>) -> Called {
        let count = commit.revisions() as u32;
        match self.commit(commit, None, at_ms, effects) {
            Ok((first, values)) if values.is_empty() => Called::Published { first, count },
            Ok((first, values)) => Called::Incremented { first, count, values: values.into() },
            Err(Failure::Refused(why)) => Called::Uncommitted(why),
            Err(Failure::Blocked(blocked)) => Called::Blocked(blocked),
        }
    }

    fn reserve(&mut self, prefix: &Prefix) -> Called {
        let reserved = &mut self.database.reserved;
        if reserved.len() >= RESERVED_PREFIXES && !reserved.contains(prefix) {
            return Called::Full;
        }
        reserved.insert(prefix.clone());
        self.database.change_messages(|it| it.reserve(prefix));
        Called::Done
    }

    /// Runs `apply` unless the idempotency key already has a result. The key is used up only if
    /// `apply` succeeds.
    fn once(
        &mut self,
        key: Option<Idempotency>,
        at_ms: u64,
        apply: impl FnOnce(&mut Self) -> Called,
    ) -> Called {
        let Some(Idempotency { subject, key, digest }) =
            key.filter(|_| !planted(Fault::KeyForgotten))
        else {
            return apply(self);
        };
        let key = Key { subject, key };
        if let Some(record) = self.keys.records.get(&key) {
            return if record.digest == digest { record.result.clone() } else { Called::Conflict };
        }
        if self.keys.is_full(&key) {
            return Called::Full;
        }
        let result = apply(self);
        let stored = match result {
            Called::Incremented { first, count, .. } if planted(Fault::KeyForgetsValues) => {
                Called::Published { first, count }
            }
            Called::Published { .. } | Called::Incremented { .. } => result.clone(),
            Called::Numbers { .. }
            | Called::Deleted { .. }
            | Called::Done
            | Called::NotFound
            | Called::Conflict
            | Called::Full
            | Called::Revoked
            | Called::Edited { .. }
            | Called::Erased { .. }
            | Called::ReactionLimit(_)
            | Called::Uncommitted(_)
            | Called::Blocked(_) => return result,
        };
        self.keys.insert(key, KeyRecord { digest, result: stored, at_ms });
        result
    }

    /// Returns the client's live session if it still needs reauthorization: it was opened before
    /// the token revocation, and has not been checked against a new token since.
    fn unverified(&self, client: &ClientId, revoked_at: Generation) -> Option<&Session> {
        let session = self.sessions.get(client)?;
        let is_older = session.generation < revoked_at && session.verified < Some(revoked_at);
        (session.is_live() && is_older).then_some(session)
    }

    fn restrict(
        &mut self,
        client: &ClientId,
        revoked_at: Generation,
        usernames: &[Username],
        is_last: bool,
        effects: &mut Vec<Effect>,
    ) {
        if self.unverified(client, revoked_at).is_some() {
            usernames.iter().for_each(|name| self.end_registrations(client, name, effects));
            if is_last && let Some(session) = self.session_mut(client) {
                session.verified = Some(revoked_at);
            }
        }
    }

    fn end_registrations(
        &mut self,
        client: &ClientId,
        username: &Username,
        effects: &mut Vec<Effect>,
    ) {
        let Some(user) = self.database.user(username).cloned() else { return };
        for (device, _) in user.devices().iter().filter(|(_, it)| it.holder.client() == client) {
            self.release(client, username, device);
            self.remove(username, device, Reason::Expired, effects);
        }
    }
}

/// The maximum number of removal steps in one [`Command::ExpireRecords`], which bounds the time
/// that it takes.
const EXPIRED_AT_ONCE: usize = 10_000;
/// The maximum number of username prefixes reserved for protocol adapters.
const RESERVED_PREFIXES: usize = 16;
