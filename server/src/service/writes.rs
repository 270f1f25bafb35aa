//! Submits writes to the backend and turns their outcomes into responses.

use rollcall_replica::command::{Applied, Refusal, Write, Written};
use rollcall_replica::{ClientInput, NoSession, Refused};
use rollcall_shared::id::{Device, RequestId};
use rollcall_shared::message::api::{Deleted, Published, RequestKind};
use rollcall_shared::message::{Error, ErrorCode, Registered, Sent, SequenceNumber, SessionEnded};

use super::link::{Link, Pending, Ticket};
use super::outbox::Outbox;
use super::output::Response;
use super::{Service, authorize, error_texts};

pub(super) fn submit(outbox: &Outbox, link: &Link, ticket: Ticket, write: Write) {
    let about = match &write {
        Write::Connect { username, device, .. } | Write::Disconnect { username, device } => {
            Some((username.clone(), device.clone()))
        }
        Write::EndSession { username, device } => {
            Some((username.clone(), device.clone().unwrap_or_default()))
        }
        Write::Say { username, device, to, .. } => {
            let to = to.as_ref().map(|to| (to.clone(), Device::default()));
            Some(to.unwrap_or_else(|| (username.clone(), device.clone())))
        }
        _ => None,
    };
    link.state().pending.push_back(Pending { ticket, named: None, about });
    outbox.submit(ClientInput::Write { link: link.id(), request: ticket.id, write });
}

/// Responds to a write that reached the replicated state.
pub(super) fn complete(service: &Service, link: &Link, id: RequestId, written: Written) {
    let Some(pending) = link.state().take_pending(|it| it.id == id && it.kind.is_write()) else {
        return;
    };
    let result = match written {
        Written::Applied(applied) => {
            response(applied, &pending).map_err(|error| match &pending.about {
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
        Written::Early => Err(Error::new(
            ErrorCode::RateLimited,
            "the request named in `after` is not applied yet; retry both in order",
        )),
        // A retry that carries a new token can receive the result of the original request.
        Written::Revoked => Err(Error::new(
            ErrorCode::OutcomeUnknown,
            "a token was revoked during the request; retry the request with a current token",
        )),
        Written::Reused => Err(Error::in_field(
            "id",
            "this id was used by a request of another type; use a new id",
        )),
        Written::NotCurrent => Err(Error::new(
            ErrorCode::Overloaded,
            "the session expired during the request; retry the request",
        )),
        Written::Full => {
            service.context.metrics.limited("registrations");
            Err(Error::new(ErrorCode::Overloaded, error_texts::NO_ROOM))
        }
    };
    service.respond(link, pending.ticket, result);
}

/// Responds to a write or `Hello` that the backend could not complete.
pub(super) fn refuse(service: &Service, link: &Link, id: RequestId, why: Refused) {
    let hello = link.state().take_pending(|it| it.id == id && it.kind == RequestKind::Hello);
    let Some(pending) = hello.or_else(|| link.state().take_pending(|it| it.id == id)) else {
        return;
    };
    if why == Refused::NoSession(NoSession::Full) {
        service.context.metrics.limited("sessions");
    }
    let (code, message) = error_texts::not_done(why);
    service.respond(link, pending.ticket, Err(Error::new(code, message)));
}

fn response(applied: Applied, pending: &Pending) -> Result<Response, Error> {
    Ok(match applied {
        Applied::Connected { username, device, revision } => {
            Response::Connected(Registered { username, device, revision })
        }
        Applied::Disconnected { username, device, revision } => {
            Response::Disconnected(Registered { username, device, revision })
        }
        Applied::Numbers { first, count } => {
            Response::SequenceNumber(SequenceNumber { first, count })
        }
        Applied::Ended { username, device, revision } => {
            Response::SessionEnded(SessionEnded { username, device, revision })
        }
        Applied::Sent { revision } => Response::Sent(Sent { revision }),
        Applied::Published { revision } => Response::Published(Published { revision }),
        Applied::Deleted { revision } => Response::Deleted(Deleted { revision }),
        Applied::Closed => Response::Closed,
        Applied::Refused { .. } if pending.ticket.kind == RequestKind::DeleteMessage => {
            return Err(error_texts::no_such_message());
        }
        Applied::Refused { refusal, .. } => {
            // `about` names a direct message's recipient, but this refusal concerns its sender.
            let is_sender =
                (refusal, pending.ticket.kind) == (Refusal::NotOwner, RequestKind::SendMessage);
            let (code, message) =
                error_texts::refused(refusal, pending.about.as_ref().filter(|_| !is_sender));
            return Err(Error::new(code, message));
        }
    })
}
