//! Turns the outcomes of writes, with or without a session, into responses and errors.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

mod commit;

use rollcall_replica::command::{Commit, Refusal, Written};
use rollcall_replica::operation::{Limit, Outcome, Rejection};
use rollcall_replica::{NoSession, Refused};
use rollcall_shared::id::{Device, RequestId, Revision, Username};
use rollcall_shared::wire::{
    Committed, Deleted, Edited, Error, ErrorCode, Published, Registered, RequestKind, Sent,
    SequenceNumber, SessionEnded, WriteReply, error_reason,
};

use crate::auth::Cause;
use crate::service::link::Link;
use crate::service::output::Response;
use crate::service::recent::Settled;
use crate::service::{Service, archived, authorize, error_texts, login};

/// The parts of a request that its error may name.
#[derive(Clone, Copy, Default)]
pub(super) struct Details<'a> {
    registration: Option<&'a (Username, Device)>,
    commit: Option<&'a Commit>,
}

/// Responds to a write that reached the replicated state.
pub(in crate::service) fn complete(
    service: &Service,
    link: &Link,
    id: RequestId,
    written: Written,
) {
    let Some(pending) = link.state().take_pending(|it| it.id == id && it.kind.is_write()) else {
        return;
    };
    let state = service.backend.state();
    if matches!(written, Written::Applied(_)) && state.database.rules().has_unordered() {
        let recent = &mut link.state().recent;
        recent.record(id, Settled::Logged);
        recent.revision = state.database.revision();
    }
    let result = match written {
        Written::Applied(applied) => {
            let details = Details {
                registration: pending.registration.as_ref(),
                commit: pending.commit.as_deref(),
            };
            response(service, applied.into(), details).map_err(|error| {
                match &pending.registration {
                    Some((name, _)) if pending.ticket.kind == RequestKind::DisconnectUser => {
                        authorize::hide_holder(service, link, name, error)
                    }
                    _ => error,
                }
            })
        }
        Written::Stale => Err(Error::new(
            ErrorCode::StaleRequest,
            "request id is older than the session's last 64 writes, or than its last write to \
             this registration; use increasing ids",
        )),
        Written::Early => Err(early()),
        Written::Blocked(blocked) => Err(archived::refusal(service, &blocked)),
        Written::Revoked => Err(revoked_meanwhile()),
        // `Reused` means that this request id was already used for a different write. A retried
        // reaction can be mistaken for that: the replicated log compares digests of the writes
        // (rule R23 of docs/internals/replication.md), and the digest includes the reaction's key,
        // which the server respells as in the room's rule. The spelling differs between attempts if
        // the rule has changed, or if the first went through an older server. So the request
        // succeeds if the reaction exists.
        Written::Reused => match pending.reaction {
            Some(reaction) if state.database.has_reaction(&reaction) => {
                let outcome = Outcome::Reacted { revision: state.database.revision() };
                response(service, outcome, Details::default())
            }
            _ => Err(reused()),
        },
        Written::NotCurrent => Err(Error::new(
            ErrorCode::Overloaded,
            "the session expired during the request; retry the request",
        )),
        Written::Full => {
            service.context.metrics.limited("registrations");
            Err(error_texts::registration_limit())
        }
    };
    // Remember the username of a join, so that `rollcall who` can find this connection by it. Do so
    // even for a refused join if the connection has no token subject or earlier username, because
    // an operator would otherwise have no name by which to find the refusal.
    let is_nameless = || link.user().key().is_none();
    if pending.ticket.kind == RequestKind::ConnectUser && (result.is_ok() || is_nameless()) {
        link.state().trace.member = pending.registration.map(|(name, _)| name);
    }
    service.respond(link, pending.ticket, result);
}

/// Responds to a write or `Hello` that the backend could not complete.
pub(in crate::service) fn refuse(service: &Service, link: &Link, id: RequestId, reason: Refused) {
    let hello = link.state().take_pending(|it| it.id == id && it.kind == RequestKind::Hello);
    let Some(pending) = hello.or_else(|| link.state().take_pending(|it| it.id == id)) else {
        return;
    };
    if reason == Refused::NoSession(NoSession::Full) {
        service.context.metrics.limited("sessions");
        let warning = "session limit reached; refusing new sessions. Raise max_sessions";
        service.context.throttled_log.warn("sessions", warning);
    }
    service.respond(link, pending.ticket, Err(error_texts::not_applied(reason)));
}

/// Converts the outcome of a single write, with or without a session, into the response to its
/// request.
pub(super) fn response(
    service: &Service,
    outcome: Outcome,
    details: Details<'_>,
) -> Result<Response, Error> {
    let reply = match outcome {
        Outcome::Connected { username, device, revision } => {
            WriteReply::Connected(Registered::new(username, device, revision))
        }
        Outcome::Disconnected { username, device, revision } => {
            WriteReply::Disconnected(Registered::new(username, device, revision))
        }
        Outcome::Ended { username, device, revision } => {
            WriteReply::SessionEnded(SessionEnded::new(username, revision).device(device))
        }
        Outcome::Numbers { first, count } => {
            WriteReply::SequenceNumber(SequenceNumber::new(first, count))
        }
        Outcome::Sent { revision } => WriteReply::Sent(Sent::new(revision)),
        Outcome::Published { first, .. } => WriteReply::Published(Published::new(first)),
        Outcome::Edited { revision } => WriteReply::Edited(Edited::new(revision)),
        Outcome::Reacted { revision } => WriteReply::Reacted(Edited::new(revision)),
        Outcome::Deleted { revision } => WriteReply::Deleted(Deleted::new(revision)),
        Outcome::Committed { first, count, values } => {
            WriteReply::Committed(commit_reply(first, count, values))
        }
        Outcome::Closed => return Ok(Response::Closed),
        Outcome::Done | Outcome::Erased { .. } => return Err(error_texts::unexpected()),
        Outcome::Rejected(rejection) => return Err(rejected(service, rejection, details)),
    };
    Ok(Response::Written(reply))
}

/// The revisions of a published batch, or `None` if its idempotency key was used for other content.
pub(super) fn published(
    service: &Service,
    outcome: Outcome,
) -> Result<Option<Vec<Revision>>, Error> {
    if outcome == Outcome::Rejected(Rejection::Conflict) {
        return Ok(None);
    }
    let Outcome::Published { first, count } = accepted(service, outcome, Details::default())?
    else {
        return Err(error_texts::unexpected());
    };
    Ok(Some(revisions(first, count)))
}

/// The result of a commit without a session, or `None` if its idempotency key was used for other
/// content.
pub(super) fn committed(
    service: &Service,
    outcome: Outcome,
    commit: &Commit,
) -> Result<Option<Committed>, Error> {
    if outcome == Outcome::Rejected(Rejection::Conflict) {
        return Ok(None);
    }
    let details = Details { registration: None, commit: Some(commit) };
    let Outcome::Committed { first, count, values } = accepted(service, outcome, details)? else {
        return Err(error_texts::unexpected());
    };
    Ok(Some(commit_reply(first, count, values)))
}

/// Checks that a write without a session succeeded, and drops its value.
pub(super) fn done(service: &Service, outcome: Outcome) -> Result<(), Error> {
    accepted(service, outcome, Details::default()).map(drop)
}

fn accepted(service: &Service, outcome: Outcome, details: Details<'_>) -> Result<Outcome, Error> {
    let Outcome::Rejected(rejection) = outcome else { return Ok(outcome) };
    Err(rejected(service, rejection, details))
}

fn commit_reply(first: Revision, count: u32, values: Vec<i64>) -> Committed {
    Committed::new(revisions(first, count)).values((!values.is_empty()).then_some(values))
}

fn revisions(first: Revision, count: u32) -> Vec<Revision> {
    (first.0..).take(count as usize).map(Revision).collect()
}

/// Converts the replicated state's rejection of a commit into an error for the caller. This is for
/// commits that were submitted without a session, such as the outbox's.
pub(super) fn uncommitted(service: &Service, rejection: Rejection, commit: &Commit) -> Error {
    rejected(service, rejection, Details { registration: None, commit: Some(commit) })
}

fn rejected(service: &Service, rejection: Rejection, details: Details<'_>) -> Error {
    let Details { registration, commit } = details;
    match rejection {
        Rejection::UsernameTaken => error_texts::refused(Refusal::UsernameTaken, registration),
        Rejection::NotRegistered => error_texts::refused(Refusal::NotFound, registration),
        Rejection::NotHolder => error_texts::refused(Refusal::NotOwner, registration),
        // Leave `registration` out of the error. For a direct message it names the recipient, but
        // this refusal is about the sender.
        Rejection::NotSender => error_texts::refused(Refusal::NotOwner, None),
        Rejection::NotAuthor => error_texts::not_the_author(),
        Rejection::NotMember => {
            let text = "this session does not hold the name in `by`; join the room with it first";
            Error::in_field("by", text).code(ErrorCode::NotOwner)
        }
        Rejection::NotFound => error_texts::no_such_message(),
        Rejection::Locked => error_texts::refused(Refusal::Locked, None),
        // `Conflict` means that an idempotency key was reused. It cannot occur here, because
        // `published` and `committed` handle it before they call this function.
        Rejection::Conflict => error_texts::unexpected(),
        Rejection::Full(limit) => full(limit),
        Rejection::Revoked => login::refusal(Cause::Revoked),
        Rejection::Uncommitted(why) => match commit {
            Some(commit) => commit::uncommitted(service, commit, why),
            None => error_texts::unexpected(),
        },
        Rejection::Blocked(blocked) => archived::refusal(service, &blocked),
    }
}

fn full(limit: Limit) -> Error {
    match limit {
        Limit::Reactions => error_texts::too_many_reactions(),
        Limit::Reaction(limit) => error_texts::reaction_limit(limit),
        Limit::IdempotencyKeys => Error::new(
            ErrorCode::Overloaded,
            "too many idempotency keys in the last 10 minutes; request not applied, retry later or \
             publish in batches",
        ),
        Limit::Revocations => Error::new(
            ErrorCode::Overloaded,
            "too many revoked or blocked subjects; request not applied, retry when some have expired, and use \
             a shorter ttl_s",
        ),
        // No client request can reach these limits. Only commands that the server itself submits to
        // the replicated log can.
        Limit::WebhookEndpoints | Limit::ReservedPrefixes | Limit::Backups => {
            error_texts::unexpected()
        }
    }
}

pub(super) fn early() -> Error {
    let message = "the request named in `after` is not applied yet; retry both in order";
    Error::new(ErrorCode::RateLimited, message)
}

pub(super) fn reused() -> Error {
    let message = "this id was used by a different request; use a new id, and a separate client id in each \
                   process";
    Error::in_field("id", message)
}

/// The error for a session's write if the client's token was revoked during the request. Its code
/// is `outcome_unknown`, because an earlier attempt at the write may have been applied. A retry
/// with a new token then receives that attempt's result.
pub(super) fn revoked_meanwhile() -> Error {
    let message = "a token was revoked during the request; retry the request with a current token";
    Error::new(ErrorCode::OutcomeUnknown, message)
}

/// The error for a write without a session that was not applied or whose outcome is unknown.
pub(super) fn call_refused(reason: Refused) -> Error {
    let error = error_texts::call_not_applied(reason);
    let unknown = "the leader did not confirm the request, which may have been applied; a publish or \
                   commit is safe to retry if it has an Idempotency-Key";
    if reason == Refused::OutcomeUnknown { error.message(unknown) } else { error }
}

/// The error for a Pusher trigger (publish) request whose events may have been only partly
/// delivered. `is_started` means that some certainly were.
pub(super) fn partly_delivered(is_started: bool) -> Error {
    let message = "the cluster stopped confirming writes, so some events may have been delivered; a \
                   retry would deliver those again";
    Error::new(ErrorCode::OutcomeUnknown, message)
        .reason(is_started.then(|| error_reason::PARTLY_APPLIED.to_owned()))
}
