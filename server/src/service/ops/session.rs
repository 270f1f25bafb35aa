//! Submits the writes of a session, whose client numbers them and may retry them.

use std::rc::Rc;

use rollcall_replica::ClientInput;
use rollcall_replica::command::Write;
use rollcall_shared::id::Device;
use rollcall_shared::wire::{Error, Request};

use super::admit::{Admission, Input};
use crate::auth::Grant;
use crate::service::link::{Link, Pending, Ticket};
use crate::service::sessions::Sessions;

/// Admits and submits a write request. Unless this fails, the link's sink receives the result later.
pub(in crate::service) fn write(
    admission: &Admission,
    sessions: &Sessions<'_>,
    link: &Rc<Link>,
    ticket: Ticket,
    request: Request,
) -> Result<(), Error> {
    let input = Input::Request(request, ticket.after);
    for write in admission.admit(link, [input], ticket.started)?.into_writes() {
        if let Write::EndSession { username, .. } = &write {
            let who = link.state().grant.as_ref().map_or("operator", Grant::name).to_owned();
            let ip = link.peer.ip();
            tracing::info!("{who} at {ip} requested termination of the session of {username}");
        }
        submit(sessions, link, ticket, write);
    }
    Ok(())
}

/// Submits one attempt of an admitted write.
pub(super) fn submit(sessions: &Sessions<'_>, link: &Link, ticket: Ticket, write: Write) {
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
    sessions.announce_link(link);
    link.state().pending.push_back(Pending { ticket, named: None, about });
    sessions.outbox.submit(ClientInput::Write { link: link.id(), request: ticket.id, write });
}
