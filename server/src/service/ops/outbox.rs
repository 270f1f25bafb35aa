//! Gives the outbox, which delivers writes from PostgreSQL transactions, access to this server (the
//! trait `Host`). The outbox's commits are checked like those of a trusted back end, but have no
//! rate limits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_replica::archive::{Archived, Blocked};
use rollcall_replica::command::{Call, Commit, OutboxStep, Write};
use rollcall_replica::gate::Share;
use rollcall_replica::operation::{Operation, Outcome, Rejection};
use rollcall_replica::scan::Batch;
use rollcall_replica::{Database, HistoryView, Refused};
use rollcall_shared::id::{RoomName, Subject};
use rollcall_shared::wire::{Error, ErrorCode, Revoke};
use tokio::sync::oneshot;

use super::admit::{rules, to_revocation};
use super::erase::marked;
use super::results;
use crate::archive::Load;
use crate::backend::Announcement;
use crate::outbox::cursor;
use crate::outbox::hand_over::Refusal;
use crate::outbox::host::{Host, RevokeError};
use crate::runtime::background;
use crate::service::archived::Waiter;
use crate::service::{Service, error_texts};
use crate::telemetry::logs::AUDIT;

impl Service {
    /// Makes this cluster the one to which the PostgreSQL outbox delivers, and returns the
    /// cluster's id. Unless the operator has confirmed it (`is_confirmed`), this fails if the
    /// change would remove any keys or messages from the cluster.
    pub(crate) async fn take_over_outbox(
        self: &Arc<Self>,
        is_confirmed: bool,
    ) -> Result<String, Error> {
        if self.database().is_rehearsal() {
            let message = "this cluster is a rehearsal, which takes no outbox; to replace the \
                           original cluster, restore again with --take-over";
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        if self.context.outbox.is_none() {
            let message = "this server has no outbox; set `url` in [outbox]";
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let cluster = self.backend.cluster().id;
        if cluster.is_empty() {
            return Err(error_texts::not_applied(Refused::NoQuorum));
        }

        let (mut sender, result) = oneshot::channel();
        let service = Arc::clone(self);
        background::spawn("hand-over", async move || {
            let outbox = service.context.outbox.as_ref().expect("it was checked above");
            tokio::select! {
                result = outbox.hand_over(&*service, is_confirmed) => drop(sender.send(result)),
                () = sender.closed() => {}
            }
        });

        let result = result.await.unwrap_or_else(|_| Err("no thread".to_owned().into()));
        result.map(|()| cluster).map_err(explain_refusal)
    }
}

fn explain_refusal(refusal: Refusal) -> Error {
    match refusal {
        Refusal::Unconfirmed(losses) => {
            let message = format!(
                "the hand-over would remove the outbox's {losses} that this database does not \
                 know; if it is the right one and no restore is running, repeat the command with \
                 --yes (?yes=true over HTTP)"
            );
            Error::new(ErrorCode::Conflict, message)
        }
        Refusal::Failed(cause) => {
            let message = format!("the outbox's database did not confirm the hand-over: {cause}");
            Error::new(ErrorCode::OutcomeUnknown, message)
        }
    }
}

impl Host for Service {
    type Load = Load;
    type Change = Announcement;

    fn database(&self) -> Database {
        self.backend.state().database.clone()
    }

    fn state(&self) -> (Database, HistoryView<Announcement>) {
        let state = self.backend.state();
        (state.database.clone(), state.history.clone())
    }

    fn is_up_to_date(&self) -> bool {
        self.backend.holds_lease() || self.backend.is_in_contact()
    }

    fn session_grace(&self) -> Duration {
        Duration::from_millis(self.backend.cluster().session_grace_ms)
    }

    async fn revoke(&self, subject: Subject) -> Result<(), RevokeError> {
        let refused = |error: Error| RevokeError::Refused(error.message);
        let call = to_revocation(self, Revoke::new(subject.clone())).map_err(refused)?;
        let outcome = self.backend.calls().apply(call, None).await;
        let outcome = outcome.map_err(|why| RevokeError::Interrupted(self.explain_failure(why)))?;
        results::done(self, outcome).map_err(refused)?;

        tracing::info!(name: AUDIT, subject = subject.as_str(), by = "outbox", "tokens revoked");
        Ok(())
    }

    fn cluster_id(&self) -> String {
        self.backend.cluster().id
    }

    async fn wait_for_role(&self, leads: bool) {
        let mut role = self.backend.calls().webhooks();
        let has_stopped = role.wait_for(|view| view.is_sender == leads).await.is_err();
        if has_stopped {
            std::future::pending::<()>().await;
        }
    }

    async fn apply(&self, share: Share, call: Call) -> Result<Outcome, Refused> {
        self.backend.calls().apply_in(share, call, None).await
    }

    async fn apply_step(&self, step: OutboxStep) -> Result<(), String> {
        let outcome = self.apply(Share::Exempt, Call::Outbox(Box::new(step))).await;
        let is_done = outcome.map_err(|why| self.explain_failure(why))? == Outcome::Done;
        if is_done { Ok(()) } else { Err("a room is being archived".to_owned()) }
    }

    async fn load_state(&self, room: &RoomName) -> Result<Database, String> {
        let archived = self.database().archived_state(room);
        if let Some(archived) = archived {
            // The result is ignored, because the check below shows whether the room was loaded.
            self.start_load(archived).wait().await.ok();
        }

        let database = Some(self.database()).filter(|it| !it.state().is_archived(room));
        database.ok_or_else(|| format!("room {room:?} is archived, and cannot be loaded now"))
    }

    async fn sweep(
        &self,
        cut_off_us: u64,
        select: impl AsyncFnMut(&mut Vec<Batch>) -> Result<(), String>,
    ) -> Result<(), String> {
        marked::sweep(self, cut_off_us, select).await
    }

    fn start_load(&self, archived: Archived) -> Load {
        self.archive.loads.start(&None, archived, || {})
    }

    fn has_succeeded(load: &Load) -> bool {
        load.has_succeeded()
    }

    async fn started(&self) {
        self.backend.started().await;
        self.context.webhooks.before_write(&*self.backend).await;
    }

    fn share(&self) -> Share {
        self.share_of(cursor::PREFIX)
    }

    fn admit(&self, commit: Commit) -> Result<Commit, Error> {
        let room_rules = self.rules();
        for message in &commit.messages {
            rules::check_history(&room_rules, message)?;
        }

        let mut write = Write::Commit { commit: Arc::new(commit), at_ms: 0, after: None };
        rules::mark_cache_event(self, &mut write);
        let Write::Commit { commit, .. } = write else { unreachable!("the write keeps its kind") };
        Ok(Arc::unwrap_or_clone(commit))
    }

    fn lacks_memory(&self, commit: &Commit) -> bool {
        let operation = || std::iter::once(Operation::Commit { commit, after: None });
        let is_refused =
            self.exceeds_memory(operation()) || self.archive.starves_backup(operation());
        if is_refused {
            self.context.metrics.limited("memory_guard");
        }
        is_refused
    }

    fn lacks_memory_for(&self, bytes: usize) -> bool {
        Self::lacks_memory_for(self, bytes)
    }

    async fn unblock(
        &self,
        blocked: &Blocked,
        call: &Call,
        started: Instant,
        deadline: Instant,
    ) -> Result<(), Error> {
        Waiter::of_server(started, deadline).unblock(self, blocked, call).await
    }

    fn explain_rejection(&self, rejection: Rejection, commit: &Commit) -> String {
        // Strip the usual ending, "(… not applied)". It describes the whole commit, but the outbox
        // refuses only one call.
        let message = results::uncommitted(self, rejection, commit).message;
        let cause = message.rsplit_once(" (").filter(|(_, rest)| rest.ends_with("not applied)"));
        cause.map_or(message.as_str(), |(cause, _)| cause).to_owned()
    }

    fn explain_failure(&self, failure: Refused) -> String {
        results::call_refused(failure).message
    }

    fn warn(&self, message: &'static str) {
        self.context.throttled_log.warn("outbox", message);
    }
}
