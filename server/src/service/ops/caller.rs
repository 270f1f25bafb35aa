//! Requests without a connection: those of the HTTP API and of Pusher's HTTP API.
//!
//! Each runs on a short-lived `Link` (connection object), so it passes the same checks as a request
//! on a WebSocket.

use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_replica::Database;
use rollcall_replica::command::{Call, Idempotency, Publication, Token, Write};
use rollcall_replica::gate::Share;
use rollcall_replica::operation::{Outcome, Rejection};
use rollcall_shared::id::{Device, RequestId, Revision, Subject, Username};
use rollcall_shared::limits::MESSAGE_BYTES;
use rollcall_shared::wire::{
    Block, Blocked, Commit, Committed, Error, ErrorCode, Filter, Publish, Request, RequestKind,
    Revoke, Revoked, Unblocked,
};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::adapter::{Adapter, Requests};
use super::admit::{Admitted, Input, Rejected};
use super::results::Details;
use super::{results, wait};
use crate::archive::Party;
use crate::auth::Grant;
use crate::limits::writes::Group;
use crate::runtime::clock;
use crate::service::archived::Waiter;
use crate::service::authorize::narrow;
use crate::service::link::{Link, Sink, Ticket};
use crate::service::output::Response;
use crate::service::reads::{GetMembers, Population, Query};
use crate::service::shard::Shard;
use crate::service::url_choice::UrlChoice;
use crate::service::{error_texts, login};
use crate::telemetry::logs::AUDIT;

/// A client whose token or signature, if one is required, has been verified.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    pub(crate) url_choice: UrlChoice,
    pub(crate) grant: Option<Grant>,
    /// The Pusher app that signed the request. It takes the place of a token subject.
    pub(crate) app: Option<Subject>,
    /// The longest wait for archived data that the request's `Prefer` header asks for, in seconds.
    pub(crate) wait_s: Option<u8>,
}

impl Caller {
    /// Opens a `Link` (connection object) with the caller's current permissions. They are
    /// recomputed here, because the configuration may have been reloaded since the token was
    /// verified, and a reload updates only open connections.
    pub(crate) fn open(&self, shard: &Shard, sink: Rc<dyn Sink>) -> Rc<Link> {
        let link = shard.links.open(self.address, self.url_choice, sink);
        let grant = match &shard.context().access().auth {
            Some(auth) => self.grant.as_ref().and_then(|grant| auth.renew(grant)),
            None => self.grant.clone(),
        };
        shard.links.set_grant(&link, grant);
        link.state().app.clone_from(&self.app);
        link.state().wait_s = self.wait_s;
        link
    }

    /// The token subject, Pusher app or IP address that identifies this caller when a thread shares
    /// its time fairly among the reads of different users. See [`Link::party`].
    pub(crate) fn party(&self) -> Party {
        let subject = self.app.as_ref().or_else(|| self.grant.as_ref()?.subject.as_ref());
        Group::of(subject, self.address.ip())
    }

    /// Runs a read that a protocol adapter answers itself. Like other reads, it first waits for
    /// this caller's turn on the shard's thread.
    pub(crate) async fn in_turn<T: 'static>(
        &self,
        shard: &Shard,
        read: impl FnOnce() -> T + 'static,
    ) -> T {
        let link = self.open(shard, Rc::new(OneshotSink(Cell::new(None))));
        let _unlink = UnlinkGuard(shard, &link);
        shard.hub.in_turn(&link, read).await.expect("only the guard releases the link")
    }

    /// Executes a read, or a write that needs no session.
    pub(crate) async fn call(&self, shard: &Shard, request: Request) -> Result<Response, Error> {
        let ticket = first_ticket(request.kind());
        if !ticket.kind.is_write() {
            return self.read(shard, |link| _ = shard.handle(link, ticket, request.clone())).await;
        }

        let call = self.admit(shard, [Input::Request(request, None)], None)?.into_call(None)?;
        results::response(&shard.service, self.commit(shard, call).await?, Details::default())
    }

    /// Reads one page of online users. The caller needs permission to subscribe to them.
    pub(crate) async fn members(
        &self,
        shard: &Shard,
        mut page: GetMembers,
    ) -> Result<Response, Error> {
        let filter = page.filter();
        let request = Request::Subscribe(filter.clone().into());
        let ticket = first_ticket(request.kind());

        let narrowed = self.check(shard, |link| {
            shard.admission.admit_read(link, &request, ticket.started)?;
            Ok::<_, Error>(link.state().grant.as_ref().and_then(|grant| narrow(grant, &filter)))
        })?;
        if let Some(Filter::Room(room)) = narrowed {
            page.of = Population::Room(room);
        }

        self.read(shard, |link| shard.read(link, ticket, Query::Members(page.clone()))).await
    }

    /// Publishes all messages or none. Returns their revisions, or `None` if the idempotency key
    /// was used for other content. `locate` adds a message's index to its error.
    ///
    /// If all messages qualify as unordered messages and there is no idempotency key, they bypass
    /// the log and have revision 0.
    pub(crate) async fn publish(
        &self,
        shard: &Shard,
        messages: Vec<Publish>,
        key: Option<Idempotency>,
        locate: fn(usize, Error) -> Error,
    ) -> Result<Option<Vec<Revision>>, Error> {
        let inputs =
            messages.into_iter().map(|message| Input::Request(Request::Publish(message), None));
        let admitted =
            self.admit(shard, inputs, key.as_ref()).map_err(|rejected| match rejected {
                Rejected(Some(index), error) => locate(index, error),
                Rejected(None, error) => error,
            })?;

        // `draft` returns a message's unordered form, or `None` if it must go through the log. A
        // request with an idempotency key always uses the log, because only the log can recognize a
        // repeated key.
        let drafts: Option<Vec<_>> = admitted.writes().map(|write| shard.draft(write)).collect();
        let Some(drafts) = drafts.filter(|_| key.is_none()) else {
            let outcome = self.commit(shard, keyed_call(shard, admitted, key).await?).await?;
            return results::published(&shard.service, outcome);
        };

        if !shard.service.backend.is_in_contact() {
            shard.current_database().await?;
        }
        login::check_revocation(self.grant.as_ref(), &shard.service.backend.state().database)?;

        drafts.iter().for_each(|draft| shard.publish_unordered(draft, self.grant.as_ref()));
        Ok(Some(vec![Revision(0); drafts.len()]))
    }

    /// Applies a commit. Returns `None` if the idempotency key was used for other content.
    pub(crate) async fn commit_state(
        &self,
        shard: &Shard,
        commit: Commit,
        key: Option<Idempotency>,
    ) -> Result<Option<Committed>, Error> {
        let input = Input::Request(Request::Commit(commit), None);
        let admitted = self.admit(shard, [input], key.as_ref())?;
        let call = keyed_call(shard, admitted, key).await?;

        let Call::Commit { commit, .. } = &call else { return Err(error_texts::unexpected()) };
        let commit = Arc::clone(commit);
        results::committed(&shard.service, self.commit(shard, call).await?, &commit)
    }

    pub(crate) async fn revoke(&self, shard: &Shard, revoke: Revoke) -> Result<Revoked, Error> {
        let call = self.admit(shard, [Input::Revoke(revoke)], None)?.into_call(None)?;
        let Call::Revoke { subject, issued_before, until_ms } = call.clone() else {
            return Err(error_texts::unexpected());
        };

        // Wait until the revocation's cutoff time has passed, so that a token issued after the
        // response is not revoked too.
        let wait_ms = (issued_before * 1000).saturating_sub(clock::unix_millis());
        sleep(Duration::from_millis(wait_ms.min(1000))).await;
        results::done(&shard.service, self.commit(shard, call).await?)?;

        let by = self.grant.as_ref().map(Grant::name);
        let address = self.address.ip();
        let ttl_s = until_ms / 1000 - issued_before;
        tracing::info!(name: AUDIT, subject = subject.as_str(), issued_before, ttl_s, by, %address, "tokens revoked");
        Ok(Revoked::new(issued_before).static_tokens(shard.service.static_tokens_of(&subject)))
    }

    pub(crate) async fn block(&self, shard: &Shard, block: Block) -> Result<Blocked, Error> {
        let call = self.admit(shard, [Input::Block(block)], None)?.into_call(None)?;
        let Call::Block { subject, until_ms } = call.clone() else {
            return Err(error_texts::unexpected());
        };

        results::done(&shard.service, self.commit(shard, call).await?)?;

        let by = self.grant.as_ref().map(Grant::name);
        tracing::info!(name: AUDIT, subject = subject.as_str(), until_ms, by, address = %self.address.ip(), "subject blocked");
        Ok(Blocked::new(until_ms).static_tokens(shard.service.static_tokens_of(&subject)))
    }

    pub(crate) async fn unblock(
        &self,
        shard: &Shard,
        subject: Subject,
    ) -> Result<Unblocked, Error> {
        let call = self.admit(shard, [Input::Unblock(subject.clone())], None)?.into_call(None)?;
        let outcome = self.commit(shard, call).await?;
        if matches!(outcome, Outcome::Rejected(Rejection::NotFound)) {
            return Ok(Unblocked::new(false));
        }

        results::done(&shard.service, outcome)?;
        let by = self.grant.as_ref().map(Grant::name);
        tracing::info!(name: AUDIT, subject = subject.as_str(), by, address = %self.address.ip(), "block lifted");
        Ok(Unblocked::new(true))
    }

    /// Publishes a Pusher app's events, in several log entries if they are large. Returns a state
    /// that includes them.
    pub(crate) async fn trigger(
        &self,
        shard: &Shard,
        events: Vec<Publication>,
    ) -> Result<Database, Error> {
        let publish = |publication| Write::Publish { publication, sent_at_ms: 0, after: None };
        let admitted =
            self.admit(shard, events.into_iter().map(publish).map(Input::Adapted), None)?;
        let Call::Publish { mut messages, .. } = admitted.into_call(None)? else {
            return Err(error_texts::unexpected());
        };

        let mut is_started = false;
        while !messages.is_empty() {
            let call = Call::Publish { messages: take_entry(&mut messages), key: None };
            // During an overload, only the first log entry of a Pusher trigger waits for admission.
            // The later entries are exempt, so that the overload cannot refuse the rest of a partly
            // published trigger.
            let share = if is_started { Share::Exempt } else { self.share(shard, &call) };
            let outcome = self.commit_in(share, shard, call).await;
            let result = outcome.and_then(|outcome| results::done(&shard.service, outcome));

            // Once a log entry with some of the request's events has been applied, an error for a
            // later entry must not suggest that nothing was published.
            result.map_err(|error| {
                let is_unknown = is_started || error.code == ErrorCode::OutcomeUnknown;
                if is_unknown { results::partly_delivered(is_started) } else { error }
            })?;
            is_started = true;
        }

        Ok(shard.service.backend.state().database.clone())
    }

    /// Ends the sessions that have registered `device` of a Pusher app's user, or any of the user's
    /// devices if `device` is `None`. It is no error if there are none.
    pub(crate) async fn terminate(
        &self,
        shard: &Shard,
        username: Username,
        device: Option<Device>,
    ) -> Result<(), Error> {
        let requests = Rc::new(Requests::default());
        let link = self.open(shard, Rc::<Requests>::clone(&requests));
        let _unlink = UnlinkGuard(shard, &link);
        let adapter = Adapter { shard, link: &link, requests: &requests };

        // The temporary session that this write opens has no registrations, and expires by itself.
        match adapter.write(Write::EndSession { username, device }).await {
            Err(error) if error.code != ErrorCode::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn admit(
        &self,
        shard: &Shard,
        inputs: impl IntoIterator<Item = Input>,
        key: Option<&Idempotency>,
    ) -> Result<Admitted, Rejected> {
        self.check(shard, |link| shard.admission.admit(link, inputs, key, clock::timer_now()))
    }

    /// The identity under which a call takes turns with other users' writes during an overload. A
    /// call that removes users or their permissions is exempt, and does not wait.
    fn share(&self, shard: &Shard, call: &Call) -> Share {
        if call.operation().reduces_load() {
            return Share::Exempt;
        }

        match self.party() {
            Some(Group::Subject(subject)) => shard.service.share_of(subject),
            Some(Group::Address(_)) | None => shard.service.share_of(self.address),
        }
    }

    async fn commit(&self, shard: &Shard, call: Call) -> Result<Outcome, Error> {
        self.commit_in(self.share(shard, &call), shard, call).await
    }

    /// Applies a write at most once, unless the caller's token is revoked. The backend retries it
    /// through an election, and it waits briefly for archived rooms.
    async fn commit_in(
        &self,
        share: Share,
        shard: &Shard,
        mut call: Call,
    ) -> Result<Outcome, Error> {
        let backend = &shard.service.backend;
        let grant = self.grant.as_ref();

        let token = grant.and_then(|grant| {
            Some(Token { issued_at_s: grant.issued_at_s()?, subject: grant.subject.clone()? })
        });

        let started = clock::timer_now();
        loop {
            // Keep a copy while the archive is in use. If the call needs archived data, it is
            // submitted again once that data is in memory.
            let kept = backend.uses_archive().then(|| call.clone());
            let result = backend.calls().apply_in(share, call, token.clone()).await;
            let outcome = result.map_err(results::call_refused)?;

            if matches!(outcome, Outcome::Rejected(Rejection::Revoked)) {
                // The log reports `Revoked` both for a revoked token and for a blocked subject.
                // Check the token here, so that the error names the right cause.
                login::check_revocation(grant, &backend.state().database)?;
            }

            if let Outcome::Rejected(Rejection::Blocked(blocked)) = &outcome
                && let Some(kept) = kept
            {
                let waiter = self.check(shard, |link| Waiter::new(link, started));
                waiter.unblock(&shard.service, blocked, &kept).await?;
                call = kept;
            } else {
                return Ok(outcome);
            }
        }
    }

    /// Runs `check` on a temporary link that has the caller's permissions.
    pub(super) fn check<T>(&self, shard: &Shard, check: impl FnOnce(&Rc<Link>) -> T) -> T {
        let link = self.open(shard, Rc::new(OneshotSink(Cell::new(None))));
        let _unlink = UnlinkGuard(shard, &link);
        check(&link)
    }

    /// Repeats a read while the cluster has no leader, up to [`DEADLINE`]. A read that is queued
    /// behind other users' reads on this thread may take longer, because it no longer needs a
    /// leader: the state that it will read is already known to be current.
    async fn read(&self, shard: &Shard, start: impl Fn(&Rc<Link>)) -> Result<Response, Error> {
        let current = Cell::new(Weak::<Link>::new());
        let attempt = |_| async {
            let (sender, result) = oneshot::channel();
            let link = self.open(shard, Rc::new(OneshotSink(Cell::new(Some(sender)))));
            let _unlink = UnlinkGuard(shard, &link);
            current.set(Rc::downgrade(&link));
            start(&link);

            match result.await.expect("the link holds the sender") {
                Err(error) if error.code == ErrorCode::NoQuorum => None,
                result => Some(result),
            }
        };

        let mut attempts = pin!(wait::retry(attempt));
        let has_waited = |link: Rc<Link>| link.state().deferred.has_waited;
        match wait::for_backend(&*shard.service.backend, DEADLINE, &mut attempts).await {
            Some(result) => result,
            None if current.take().upgrade().is_some_and(has_waited) => attempts.await,
            None => Err(not_readable()),
        }
    }
}

impl Shard {
    /// Refuses a JWT that is revoked, or that cannot be checked for lack of a leader. Other
    /// credentials cannot be revoked, and need no leader.
    pub(crate) async fn check_token(&self, grant: &Grant) -> Result<(), Error> {
        if !grant.is_signed() {
            return Ok(());
        }

        login::check_revocation(Some(grant), &self.current_database().await?)
    }

    /// Returns a state that includes every write acknowledged so far. During a leader election,
    /// waits for it to end.
    pub(crate) async fn current_database(&self) -> Result<Database, Error> {
        let attempt = |_| async { self.is_readable().await.then_some(()) };
        let readable = wait::for_backend(&*self.service.backend, DEADLINE, wait::retry(attempt));
        readable.await.ok_or_else(not_readable)?;
        Ok(self.service.backend.state().database.clone())
    }
}

/// The request id and start time for a short-lived connection, which carries only one request.
pub(crate) fn first_ticket(kind: RequestKind) -> Ticket {
    Ticket { id: RequestId(1), kind, after: None, started: Instant::now() }
}

/// Converts admitted writes to one command for the replicated log (a `Call`). If the server lacks
/// the memory for them, they are accepted only as a retry of an applied command, so the log must
/// already know their idempotency key.
async fn keyed_call(
    shard: &Shard,
    admitted: Admitted,
    key: Option<Idempotency>,
) -> Result<Call, Error> {
    if admitted.only_as_retry
        && let Some(key) = &key
    {
        shard.require_retry(|directory| directory.knows_key(key)).await?;
    }

    admitted.into_call(key)
}

/// Takes as many messages as fit in one log entry. The size limit is the same as for a `Publish`
/// request of Rollcall's own protocol.
fn take_entry(messages: &mut Vec<Publication>) -> Vec<Publication> {
    let mut bytes = 0;
    let fits = |message: &&Publication| {
        bytes += message.data.as_str().len() + ENVELOPE_BYTES;
        bytes <= MESSAGE_BYTES
    };

    let count = messages.iter().take_while(fits).count();
    messages.drain(..count).collect()
}

fn not_readable() -> Error {
    error_texts::not_readable()
}

/// Receives one request's result and passes it to a channel without encoding it.
struct OneshotSink(Cell<Option<oneshot::Sender<Result<Response, Error>>>>);

impl Sink for OneshotSink {
    fn respond(&self, _: &Link, _: RequestId, result: Result<Response, Error>) {
        if let Some(sender) = self.0.take() {
            let _ = sender.send(result);
        }
    }

    fn is_connection(&self) -> bool {
        false
    }
}

/// Removes an HTTP request's connection state on drop, even if the request is cancelled.
struct UnlinkGuard<'a>(&'a Shard, &'a Link);

impl Drop for UnlinkGuard<'_> {
    fn drop(&mut self) {
        self.0.unlink(self.1);
    }
}

/// How long a read waits for a leader.
const DEADLINE: Duration = Duration::from_secs(3);
/// An upper bound on the bytes that a message needs besides its data: names and options.
const ENVELOPE_BYTES: usize = 1024;
