//! Holds back a session's writes while their rooms are loaded from the archive, or while a budget
//! is full.
//!
//! Every write is first submitted to the log. If it is a retry of an applied write, the log repeats
//! the result. Otherwise the log applies it, or reports what blocks it. While a write is blocked,
//! the connection's later writes wait behind it, so that all are applied in the order sent. The
//! connection's reads continue.

use std::rc::Rc;

use rollcall_replica::ClientInput;
use rollcall_replica::archive::{Blocked, Obstacle};
use rollcall_replica::command::{Write, Written};
use rollcall_shared::id::RequestId;

use crate::auth::Grant;
use crate::service::archived::{self, Waiter};
use crate::service::authorize::authors;
use crate::service::limits;
use crate::service::link::{Kept, Link, Pending, Stage, State, Ticket};
use crate::service::shard::Shard;

impl Shard {
    /// Submits a write, or holds it back behind an earlier one. While the archive is in use, a copy
    /// is kept until the write has a result, because it may have to be submitted again.
    pub(super) fn submit_or_hold(&self, link: &Rc<Link>, mut pending: Pending, write: Write) {
        let (ticket, mut state) = (pending.ticket, link.state());
        let is_behind = state.has_kept && state.pending.iter().any(Pending::delays_others);
        if !is_behind && !self.service.backend.uses_archive() {
            state.pending.push_back(pending);
            drop(state);
            return self.send_write(link, ticket, write);
        }
        let is_stored = write.operation().is_stored();
        pending.kept =
            Some(Box::new(Kept { write, is_stored, needs_load: false, stage: Stage::Ready }));
        state.pending.push_back(pending);
        state.has_kept = true;
        let at = state.pending.len() - 1;
        drop(state);
        if !is_behind && !self.release(link, at) {
            self.continue_writes(link);
        }
    }

    /// Handles the log's result for a write. Returns true if the write must wait and be submitted
    /// again, so that the client gets no response yet.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(in crate::service) fn holds_back(
        &self,
        link: &Link,
        id: RequestId,
        written: &Written,
    ) -> bool {
        let mut state = link.state();
        if !state.has_kept {
            return false;
        }
        let is_answered =
            |it: &Pending| it.ticket.id == id && it.ticket.kind.is_write() && !it.is_held();
        let Some(at) = state.pending.iter().position(is_answered) else { return false };
        let follows_held = follows_held(&state, at);
        let Some(kept) = &mut state.pending[at].kept else { return false };
        match written {
            Written::Blocked(blocked) if blocked.by.is_temporary() => {
                kept.stage = Stage::Blocked(blocked.clone())
            }
            Written::Early if follows_held => kept.stage = Stage::Ready,
            Written::Applied(_) => {
                // This write has been applied. The connection's earlier writes that still wait for
                // the archive would now be applied after it, and so out of order. They fail
                // instead, and the client decides whether to retry them.
                let overtaken: Vec<_> =
                    (0..at).rev().filter(|it| state.pending[*it].is_held()).collect();
                let overtaken: Vec<_> =
                    overtaken.into_iter().filter_map(|it| state.remove_pending(it)).collect();
                drop(state);
                for Pending { ticket, .. } in overtaken.into_iter().rev() {
                    self.service.respond(link, ticket, Err(archived::overtaken()));
                }
                return false;
            }
            Written::Stale
            | Written::Reused
            | Written::NotCurrent
            | Written::Full
            | Written::Early
            | Written::Revoked
            | Written::Blocked(_) => return false,
        }
        true
    }

    /// Continues the writes that a connection holds back for the archive. If the first is blocked,
    /// this starts its wait for the archive. If it is ready, this submits the held writes in order.
    pub(in crate::service) fn continue_writes(&self, link: &Rc<Link>) {
        while link.state().has_kept {
            let mut state = link.state();
            let Some(first) = state.pending.iter().position(Pending::is_held) else { return };
            let is_submitted = |it: &Pending| it.kept.is_some() && !it.is_held();
            let must_wait = state.pending.range(..first).any(Pending::delays_others)
                || state.pending.range(first..).any(is_submitted);
            let Pending { ticket, kept: Some(kept), .. } = &mut state.pending[first] else {
                return;
            };
            match std::mem::replace(&mut kept.stage, Stage::Waiting) {
                Stage::Blocked(blocked) => {
                    let (ticket, write) = (*ticket, kept.write.clone());
                    drop(state);
                    return self.wait(link, ticket, write, blocked);
                }
                Stage::Ready if !must_wait => {
                    let count = state.pending.len();
                    drop(state);
                    if (first..count).all(|at| self.release(link, at)) {
                        return;
                    }
                }
                stage => return kept.stage = stage,
            }
        }
    }

    fn wait(&self, link: &Rc<Link>, ticket: Ticket, write: Write, blocked: Blocked) {
        let payer = limits::payer(link, write.operation().member().as_ref());
        let waiter = Waiter::new(link, ticket.started).paid_by(payer);
        self.spawn(link, async move |shard, link| {
            let result = waiter.unblock(&shard.service, &blocked, &write).await;
            let mut state = link.state();
            let is_waiting = |it: &Pending| {
                it.ticket.id == ticket.id
                    && it.kept.as_ref().is_some_and(|it| matches!(it.stage, Stage::Waiting))
            };
            let Some(at) = state.pending.iter().position(is_waiting) else { return };
            if let Err(error) = result {
                state.remove_pending(at);
                drop(state);
                shard.service.respond(link, ticket, Err(error));
            } else {
                state.pending[at].kept.iter_mut().for_each(|it| it.stage = Stage::Ready);
                drop(state);
            }
            if shard.can_submit(link) {
                shard.continue_writes(link);
            }
        });
    }

    /// Submits the connection's pending write at index `at`, if it is being held back. Returns
    /// whether the writes behind it may be submitted at once, which they may not if this one needs
    /// archived data.
    fn release(&self, link: &Link, at: usize) -> bool {
        let mut state = link.state();
        let State { pending, grant, .. } = &mut *state;
        let pending = &mut pending[at];
        let (ticket, is_held) = (pending.ticket, pending.is_held());
        let Some(kept) = pending.kept.as_mut().filter(|_| is_held) else { return true };
        match authors::complete(&self.service, grant.as_ref(), &mut kept.write) {
            Ok(None) => {}
            Ok(Some(room)) => {
                kept.stage = Stage::Blocked(Blocked { room: (&room).into(), by: Obstacle::Stub });
                return false;
            }
            Err(error) => {
                state.remove_pending(at);
                drop(state);
                self.service.respond(link, ticket, Err(error));
                return false;
            }
        }
        kept.stage = Stage::Submitted;
        kept.needs_load =
            kept.is_stored && self.service.backend.state().database.needs_archived(&kept.write);
        let (write, needs_load) = (kept.write.clone(), kept.needs_load);
        drop(state);
        self.send_write(link, ticket, write);
        !needs_load
    }

    fn send_write(&self, link: &Link, ticket: Ticket, write: Write) {
        let issued_at_s = link.state().grant.as_ref().and_then(Grant::issued_at_s);
        let share = self.service.share_of_write(link, &write);
        let (link, request) = (link.id(), ticket.id);
        self.batcher.submit_in(share, ClientInput::Write { link, request, write, issued_at_s });
    }
}

/// Whether the connection's pending write at index `at` must wait because of its field `after`,
/// which names an earlier request that must be applied first, and that request is still waiting.
fn follows_held(state: &State, at: usize) -> bool {
    let Some(after) = state.pending[at].ticket.after else { return false };
    state.pending.range(..at).any(|it| it.ticket.id == after && it.delays_others())
}
