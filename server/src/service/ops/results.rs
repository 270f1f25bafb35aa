//! Turns the outcomes of writes, with or without a session, into responses and errors.

mod commit;

use rollcall_replica::command::{Applied, Called, Refusal, Written};
use rollcall_replica::{NoSession, Refused};
use rollcall_shared::id::{RequestId, Revision};
use rollcall_shared::wire::{
    Committed, Deleted, Edited, Error, ErrorCode, Published, Registered, RequestKind, Sent,
    SequenceNumber, SessionEnded, WriteReply, error_reason,
};

use crate::service::link::{Link, Pending};
use crate::service::output::Response;
use crate::service::recent::Settled;
use crate::service::{Service, archived, authorize, error_texts};
pub(super) use commit::uncommitted;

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
        Written::Applied(Applied::Uncommitted(why)) if let Some(commit) = &pending.commit => {
            Err(uncommitted(service, commit, why))
        }
        Written::Applied(applied) => {
            response(applied, &pending).map_err(|error| match &pending.registration {
                Some((name, _)) if pending.ticket.kind == RequestKind::DisconnectUser => {
                    authorize::hide_holder(service, link, name, error)
                }
                _ => error,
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
        Written::Reused => Err(reused()),
        Written::NotCurrent => Err(Error::new(
            ErrorCode::Overloaded,
            "the session expired during the request; retry the request",
        )),
        Written::Full => {
            service.context.metrics.limited("registrations");
            Err(error_texts::registration_limit())
        }
    };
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

/// Converts the result of a write without a session into the response to its request.
pub(super) fn called(called: Called) -> Result<Response, Error> {
    match called {
        Called::Numbers { first, count } => {
            Ok(Response::Written(WriteReply::SequenceNumber(SequenceNumber::new(first, count))))
        }
        Called::Deleted { revision } => {
            Ok(Response::Written(WriteReply::Deleted(Deleted::new(revision))))
        }
        Called::Edited { revision } => {
            Ok(Response::Written(WriteReply::Edited(Edited::new(revision))))
        }
        Called::NotFound => Err(error_texts::no_such_message()),
        Called::Full => Err(error_texts::too_many_reactions()),
        _ => Err(error_texts::unexpected()),
    }
}

/// The revisions of a published batch or a commit, or `None` if its idempotency key was used for other content.
pub(super) fn published(called: Called) -> Result<Option<Vec<Revision>>, Error> {
    match called {
        Called::Published { first, count } => Ok(Some(revisions(first, count))),
        Called::Conflict => Ok(None),
        Called::Full => Err(Error::new(
            ErrorCode::Overloaded,
            "too many idempotency keys in the last 10 minutes; request not applied, retry later or \
             publish in batches",
        )),
        _ => Err(error_texts::unexpected()),
    }
}

/// The result of a commit without a session, or `None` if its idempotency key was used for other content.
pub(super) fn committed(called: Called) -> Result<Option<Committed>, Error> {
    if let Called::Incremented { first, count, values } = called {
        return Ok(Some(Committed::new(revisions(first, count)).values(values.to_vec())));
    }
    Ok(published(called)?.map(Committed::new))
}

fn revisions(first: Revision, count: u32) -> Vec<Revision> {
    (first.0..).take(count as usize).map(Revision).collect()
}

pub(super) fn revoked(called: Called) -> Result<(), Error> {
    match called {
        Called::Done => Ok(()),
        Called::Full => Err(Error::new(
            ErrorCode::Overloaded,
            "too many revoked subjects; request not applied, retry when some have expired, and use \
             a shorter ttl_s",
        )),
        _ => Err(error_texts::unexpected()),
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

/// The error of a session's write whose token is revoked. An earlier attempt may have been applied, and a
/// retry with a new token receives its result.
pub(super) fn revoked_meanwhile() -> Error {
    let message = "a token was revoked during the request; retry the request with a current token";
    Error::new(ErrorCode::OutcomeUnknown, message)
}

/// The error for a write without a session that was not applied or whose outcome is unknown.
pub(super) fn call_refused(reason: Refused) -> Error {
    let error = error_texts::not_applied(reason);
    let unknown = "lost contact with the leader, so the request may have been applied; a publish or \
                   commit is safe to retry if it has an Idempotency-Key";
    if reason == Refused::OutcomeUnknown { error.message(unknown) } else { error }
}

/// The error for a Pusher trigger (publish) request whose events may have been only partly delivered. `is_started`
/// means that some certainly were.
pub(super) fn partly_delivered(is_started: bool) -> Error {
    let message = "the cluster stopped confirming writes, so some events may have been delivered; a \
                   retry would deliver those again";
    Error::new(ErrorCode::OutcomeUnknown, message)
        .reason(is_started.then(|| error_reason::PARTLY_APPLIED.to_owned()))
}

fn response(applied: Applied, pending: &Pending) -> Result<Response, Error> {
    Ok(match applied {
        Applied::Connected { username, device, revision } => {
            Response::Written(WriteReply::Connected(Registered::new(username, device, revision)))
        }
        Applied::Disconnected { username, device, revision } => {
            Response::Written(WriteReply::Disconnected(Registered::new(username, device, revision)))
        }
        Applied::Numbers { first, count } => {
            Response::Written(WriteReply::SequenceNumber(SequenceNumber::new(first, count)))
        }
        Applied::Ended { username, device, revision } => Response::Written(
            WriteReply::SessionEnded(SessionEnded::new(username, revision).device(device)),
        ),
        Applied::Sent { revision } => Response::Written(WriteReply::Sent(Sent::new(revision))),
        Applied::Published { revision } => {
            Response::Written(WriteReply::Published(Published::new(revision)))
        }
        Applied::Deleted { revision } => {
            Response::Written(WriteReply::Deleted(Deleted::new(revision)))
        }
        Applied::Edited { revision } => {
            Response::Written(WriteReply::Edited(Edited::new(revision)))
        }
        Applied::Reacted { revision } => {
            Response::Written(WriteReply::Reacted(Edited::new(revision)))
        }
        Applied::Committed { first, count, values } => {
            let values = (!values.is_empty()).then_some(values);
            Response::Written(WriteReply::Committed(
                Committed::new(revisions(first, count)).values(values),
            ))
        }
        Applied::Uncommitted(_) => return Err(error_texts::unexpected()),
        Applied::Closed => Response::Closed,
        Applied::Refused {
            kind: RequestKind::EditMessage | RequestKind::DeleteMessage,
            refusal,
            ..
        } if refusal != Refusal::Locked => {
            if refusal == Refusal::NotFound {
                return Err(error_texts::no_such_message());
            }
            return Err(error_texts::not_the_author());
        }
        Applied::Refused { kind: RequestKind::React, refusal, .. } => {
            return Err(match refusal {
                Refusal::NotFound => error_texts::no_such_message(),
                Refusal::TooManyReactions => error_texts::too_many_reactions(),
                _ => Error::in_field(
                    "by",
                    "this session does not hold the name in `by`; join the room with it first",
                )
                .code(ErrorCode::NotOwner),
            });
        }
        Applied::Refused { refusal, .. } => {
            // For a direct message, `registration` is the recipient. Omit it from the error text if the refusal
            // concerns the sender.
            let is_sender =
                (refusal, pending.ticket.kind) == (Refusal::NotOwner, RequestKind::SendMessage);
            let (code, message) =
                error_texts::refused(refusal, pending.registration.as_ref().filter(|_| !is_sender));
            return Err(Error::new(code, message));
        }
    })
}
