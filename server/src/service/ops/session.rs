//! Submits the writes of a session, whose client numbers them and may retry them.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_replica::Directory;
use rollcall_replica::command::Write;
use rollcall_shared::wire::{Error, ErrorCode, Request};

use super::admit::Input;
use crate::auth::Grant;
use crate::service::authorize::authors;
use crate::service::error_texts;
use crate::service::link::{Link, Pending, Ticket};
use crate::service::recent::Settled;
use crate::service::sessions::Sessions;
use crate::service::shard::Shard;
use crate::telemetry::logs::AUDIT;

impl Shard {
    /// Admits and submits a write request. Unless this fails, the connection's sink receives the
    /// result later.
    pub(in crate::service) fn write(
        &self,
        link: &Rc<Link>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Error> {
        // Apply the memory check for new sessions here too, because without authentication a write
        // opens a session even if no `Hello` precedes it.
        if self.sessions().lacks_memory(link) {
            self.write_if_resuming(link, ticket, request);
            return Ok(());
        }
        link.state().is_admitted = true;

        if !authors::is_ahead(&self.service, link, &request) {
            return self.admit_and_submit(link, ticket, request);
        }

        // A member edits or deletes a message that this server may not have applied yet.
        // Authorization needs that message's sender, so catch up with the log first.
        let catch_up = async |shard: &Self, _: &Rc<Link>| {
            shard.is_readable().await.then_some(()).ok_or_else(error_texts::not_readable)
        };
        self.pause_for(link, ticket, catch_up, move |shard, link, ()| {
            shard.admit_and_submit(link, ticket, request)
        });
        Ok(())
    }

    fn write_if_resuming(&self, link: &Rc<Link>, ticket: Ticket, request: Request) {
        let check = async |shard: &Self, link: &Rc<Link>| {
            if let Ok(directory) = shard.service.backend.calls().directory().await {
                Sessions::admit_if_resuming(link, &directory);
            }
            shard.sessions().admit(link)
        };
        self.pause_for(link, ticket, check, move |shard, link, ()| {
            shard.write(link, ticket, request)
        });
    }

    fn admit_and_submit(
        &self,
        link: &Rc<Link>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Error> {
        // `after` names an earlier request that must be applied before this write. Drop it if that
        // request was an unordered message. Those bypass the replicated log, which would therefore
        // wait for the message forever.
        let after = ticket.after.filter(|earlier| link.state().recent.needs_log(*earlier));
        let input = Input::Request(request, after);
        let admitted = self.admission.admit(link, [input], None, ticket.started)?;
        let only_as_retry = admitted.only_as_retry;

        for write in admitted.into_writes() {
            if let Write::EndSession { username, .. } = &write {
                let caller = link.state().grant.as_ref().map_or("operator", Grant::name).to_owned();
                let ip = link.peer.ip();
                tracing::info!(
                    name: AUDIT,
                    "{caller} at {ip} requested termination of the session of {username}"
                );
            }

            // A retry of a message that the log has already applied goes to the log again, which
            // repeats the result. Sent as an unordered message, it would arrive twice.
            let is_logged = || link.state().recent.get(ticket.id) == Some(Settled::Logged);
            if let Some(draft) = self.draft(&write)
                && !is_logged()
            {
                self.send_unordered(link, ticket, draft);
            } else if only_as_retry {
                self.submit_if_retry(link, ticket, write);
            } else if Self::must_confirm(link) {
                self.submit_when_confirmed(link, ticket, write);
            } else {
                submit(self, link, ticket, write);
            }
        }
        Ok(())
    }

    /// Checks a write for which the server lacks memory. It is refused unless it is a retry whose
    /// result the log already has, because repeating a result takes no memory.
    pub(super) async fn require_retry(
        &self,
        has_result: impl FnOnce(&Directory) -> bool,
    ) -> Result<(), Error> {
        // Catch up first, because the first attempt may have been applied through another server.
        if !self.is_readable().await {
            return Err(error_texts::not_readable());
        }

        let directory = self.service.backend.calls().directory().await;
        let directory = directory.map_err(|_| error_texts::not_readable())?;
        if has_result(&directory) { Ok(()) } else { Err(self.service.refuse_growth()) }
    }

    /// Handles a write for which the server lacks memory. It is submitted only if it is a retry
    /// whose result the log already has, and is refused otherwise.
    fn submit_if_retry(&self, link: &Rc<Link>, ticket: Ticket, write: Write) {
        let is_join = matches!(write, Write::Connect { .. });
        let check = async move |shard: &Self, link: &Rc<Link>| {
            if Self::must_confirm(link) {
                shard.confirm_write(link).await?;
            }

            let client = link.state().client.clone();
            let checked = shard.require_retry(|directory| {
                client.is_some_and(|client| directory.knows_request(&client, ticket.id))
            });
            match checked.await {
                // Refuse a join with the error for "no memory for new users", which clients retry.
                // After the ordinary error for a full memory, a client that is rejoining after an
                // outage would give up its registration.
                Err(error) if is_join && error.code == ErrorCode::Overloaded => {
                    Err(error_texts::no_memory_for_user())
                }
                result => result,
            }
        };

        self.pause_for(link, ticket, check, move |shard, link, ()| {
            submit(shard, link, ticket, write);
            Ok(())
        });
    }

    /// Whether a write must wait because the revocation check of the connection's token did not
    /// complete at `Hello`. The token is then first checked against a state that includes every
    /// acknowledged write.
    fn must_confirm(link: &Link) -> bool {
        let state = link.state();
        state.is_unconfirmed && state.grant.as_ref().is_some_and(|grant| grant.is_signed())
    }

    /// Submits a write after checking its token for revocation against a state that includes every
    /// acknowledged write. The socket is not read meanwhile, so the connection's writes keep their
    /// order.
    fn submit_when_confirmed(&self, link: &Rc<Link>, ticket: Ticket, write: Write) {
        let confirm = async |shard: &Self, link: &Rc<Link>| shard.confirm_write(link).await;
        self.pause_for(link, ticket, confirm, move |shard, link, ()| {
            submit(shard, link, ticket, write);
            Ok(())
        });
    }
}

/// Submits one attempt of an admitted write.
pub(super) fn submit(shard: &Shard, link: &Rc<Link>, ticket: Ticket, write: Write) {
    // The write moves to the backend, so keep the parts that its response will need.
    let registration = write.operation().registration();
    let commit =
        if let Write::Commit { commit, .. } = &write { Some(Arc::clone(commit)) } else { None };
    let reaction = if let Write::React { reaction, .. } = &write { Some(reaction) } else { None };
    let reaction = reaction.filter(|reaction| reaction.on).cloned();

    shard.sessions().announce_link(link);
    shard.submit_or_hold(
        link,
        Pending { ticket, named: None, _hello: None, registration, commit, reaction, kept: None },
        write,
    );
}
