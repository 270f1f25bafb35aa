//! Sends messages with `store: false` as unordered messages, which bypass the replicated log, in
//! rooms whose rule has `unordered_transient`.
//!
//! A message that goes through the log is checked when its entry is applied, for example that the
//! session holds the sender's name. This module instead makes those checks against this server's
//! latest copy of the replicated state.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::rc::Rc;

use ring::digest::{SHA256, digest};
use rollcall_replica::command::{Principal, Publication, Refusal, Token, Write};
use rollcall_replica::webhooks::{Backlog, EventType};
use rollcall_replica::{Database, Format, Refused};
use rollcall_shared::id::{Device, RequestId, Revision, Username};
use rollcall_shared::wire::{Error, ErrorCode, Published, RequestKind, Sent, WriteReply};
use tokio::sync::oneshot;

use super::results;
use crate::auth::Grant;
use crate::backend::relay::{Letter, Member};
use crate::runtime::clock;
use crate::service::error_texts;
use crate::service::link::{Link, Pending, Ticket};
use crate::service::login::check_revocation;
use crate::service::output::Response;
use crate::service::recent::Settled;
use crate::service::shard::Shard;

/// An admitted message that bypasses the log.
#[derive(Hash)]
pub(super) struct Draft {
    publication: Publication,
    /// For a member's `SendMessage`, the sending device and the recipient of a direct message.
    /// `None` for a `Publish`.
    member: Option<(Device, Option<Username>)>,
}

impl Shard {
    /// Returns a write as an unordered message, which bypasses the replicated log, or `None` if the
    /// write must go through the log.
    ///
    /// The room rules in the replicated state decide this, and not this server's configuration. So
    /// every write uses the log until all servers support replicated rules.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn draft(&self, write: &Write) -> Option<Draft> {
        let is_unordered = |name: Option<&Username>| {
            let state = self.service.backend.state();
            let rules = state.database.rules();
            name.map_or_else(|| rules.top(), |it| rules.of_name(it.as_str())).unordered_transient
                && self.service.backend.can_relay()
        };
        match write {
            Write::SendMessage { username, device, to, data, options, .. }
                if options.transient
                    && is_unordered(Some(username))
                    && !has_webhook(&self.service.backend.state().database, username) =>
            {
                let (username, data, options) = (username.clone(), data.clone(), options.clone());
                let publication = Publication { username, user: None, data, options };
                Some(Draft { publication, member: Some((device.clone(), to.clone())) })
            }
            Write::Publish { publication: it, .. }
                if it.options.transient
                    && is_unordered(it.user.is_none().then_some(&it.username)) =>
            {
                Some(Draft { publication: it.clone(), member: None })
            }
            Write::Connect { .. }
            | Write::Disconnect { .. }
            | Write::Sequence { .. }
            | Write::EndSession { .. }
            | Write::SendMessage { .. }
            | Write::Publish { .. }
            | Write::Delete { .. }
            | Write::Close
            | Write::Edit { .. }
            | Write::DeleteOwn { .. }
            | Write::DeleteForUser { .. }
            | Write::Commit { .. }
            | Write::React { .. } => None,
        }
    }

    /// Sends a session's message and responds. If the message must wait, the socket is not read
    /// meanwhile, so the connection's writes keep their order.
    pub(super) fn send_unordered(&self, link: &Rc<Link>, ticket: Ticket, draft: Draft) {
        self.sessions().announce_link(link);
        let backend = &self.service.backend;
        // The message must wait for pending writes that could change its outcome. A pending join
        // cannot make it fail, so a message that passes the checks now is sent at once. A message
        // that fails them waits for the join below, and is then checked again.
        let must_wait = |it: &Pending| {
            it.ticket.kind != RequestKind::ConnectUser && draft.follows(it)
                || Some(it.ticket.id) == ticket.after
        };
        let is_clear = {
            let state = link.state();
            !state.is_unconfirmed && !state.pending.iter().any(must_wait)
        };
        if is_clear
            && backend.is_in_contact()
            && let Ok(letter) = draft.seal(link, ticket.id, &backend.state().database)
        {
            return self.post(link, ticket, &draft, Ok(letter));
        }
        let wait = async move |shard: &Self, link: &Rc<Link>| {
            let is_awaited = |it: &Pending| draft.follows(it) || Some(it.ticket.id) == ticket.after;
            while link.state().pending.iter().any(is_awaited) && shard.can_submit(link) {
                let (waiter, answered) = oneshot::channel();
                link.state().recent.waiter = Some(waiter);
                let _ = answered.await;
            }
            shard.catch_up(link).await.map(|()| draft)
        };
        self.pause_for(link, ticket, wait, move |shard, link, draft| {
            let sealed = draft.seal(link, ticket.id, &shard.service.backend.state().database);
            shard.post(link, ticket, &draft, sealed);
            Ok(())
        });
    }

    /// Sends an unordered message for a protocol adapter, such as Pusher's. The adapter has no
    /// other write pending on the connection, so the message need not wait for one.
    pub(super) fn send_adapted(
        &self,
        link: &Link,
        id: RequestId,
        draft: &Draft,
    ) -> Result<(), Error> {
        draft
            .seal(link, id, &self.service.backend.state().database)
            .map(|letter| self.relay(letter))
    }

    /// Sends a message that is published without a session.
    pub(super) fn publish_unordered(&self, draft: &Draft, grant: Option<&Grant>) {
        let (id, last) = self.published.get();
        self.published.set((id, last + 1));
        let token = token(grant);
        self.relay(draft.letter(&id, last + 1, Revision(0), None, token));
    }

    /// Waits until this server's copy of the state includes every acknowledged write. If the
    /// connection's token has not been checked for revocation yet, this checks it too.
    async fn catch_up(&self, link: &Link) -> Result<(), Error> {
        if link.state().is_unconfirmed {
            return self.confirm_write(link).await;
        }
        self.is_readable()
            .await
            .then_some(())
            .ok_or_else(|| error_texts::not_applied(Refused::NoQuorum))
    }

    /// Sends an unordered message, and responds to its request. `sealed` is the message if it has
    /// passed its checks, and otherwise their error. Nothing is sent if the request is a retry of a
    /// sent message, or is out of order.
    fn post(&self, link: &Link, ticket: Ticket, draft: &Draft, sealed: Result<Letter, Error>) {
        let sent = Settled::Sent(draft.checksum());
        let mut state = link.state();
        let recent = &mut state.recent;
        let result = match recent.get(ticket.id) {
            Some(known) if known == sent => Ok(()),
            Some(Settled::Sent(_)) => Err(results::reused()),
            _ if recent.is_stale(ticket.id) => Err(Error::new(
                ErrorCode::StaleRequest,
                "request id is lower than that of an unordered message already sent; use increasing ids",
            )),
            _ if ticket.after.is_some_and(|it| !recent.has_result(it)) => Err(results::early()),
            _ => {
                match &sealed {
                    Ok(_) => recent.record(ticket.id, sent),
                    Err(error) if error.retry => {}
                    Err(_) => recent.record(ticket.id, Settled::Refused),
                }
                sealed.map(|letter| self.relay(letter))
            }
        };
        drop(state);
        let reply = match draft.member {
            Some(_) => WriteReply::Sent(Sent::new(Revision(0)).ordered(false)),
            None => WriteReply::Published(Published::new(Revision(0)).ordered(false)),
        };
        self.service.respond(link, ticket, result.map(|()| Response::Written(reply)));
    }

    fn relay(&self, letter: Letter) {
        self.service.backend.relay().expect("only a backend with a relay has drafts").send(letter);
    }
}

impl Draft {
    /// Whether a pending write may change the registration of the sender or the recipient.
    fn follows(&self, Pending { ticket, registration, .. }: &Pending) -> bool {
        let (Some((_, to)), Some((name, _))) = (&self.member, registration) else { return false };
        matches!(
            ticket.kind,
            RequestKind::ConnectUser | RequestKind::DisconnectUser | RequestKind::EndSession
        ) && (*name == self.publication.username || Some(name) == to.as_ref())
    }

    /// Checks the connection's token, the sender's registration and the recipient's against
    /// `database`.
    fn seal(&self, link: &Link, id: RequestId, database: &Database) -> Result<Letter, Error> {
        let state = link.state();
        check_revocation(state.grant.as_ref(), database)
            .map_err(|_| results::revoked_meanwhile())?;
        let (session, follows) = ((&state.client, &state.principal), state.recent.revision);
        let token = token(state.grant.as_ref());
        let Some((device, to)) = &self.member else {
            return Ok(self.letter(&session, id.0, follows, None, token));
        };
        let registration = database.registration(&self.publication.username, device).filter(|it| {
            (Some(it.holder.client()), Some(it.holder.principal()))
                == (state.client.as_ref(), state.principal.as_ref())
        });
        let registration = registration.ok_or_else(|| refused(Refusal::NotOwner, None))?;
        let to =
            to.as_ref().map(|to| owners(database, to).map(|it| (to.clone(), it))).transpose()?;
        let connected_at_ms = registration.presence.connected_at_ms;
        let member = Member { device: device.clone(), connected_at_ms, to };
        Ok(self.letter(&session, id.0, follows.max(registration.revision), Some(member), token))
    }

    fn letter(
        &self,
        session: &impl serde::Serialize,
        number: u64,
        follows: Revision,
        member: Option<Member>,
        token: Option<Token>,
    ) -> Letter {
        let publication = self.publication.clone();
        let identity = (session, &publication.username, &publication.user, &self.member);
        let identity = Format::FIRST.write(&identity, Vec::with_capacity(128));
        let hash = digest(&SHA256, &identity.expect("every format encodes names"));
        let stream = *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        Letter {
            stream,
            number,
            follows,
            sent_at_ms: clock::unix_millis(),
            publication,
            member,
            token,
        }
    }

    fn checksum(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish() as u32
    }
}

/// The subject and issue time of the sender's JWT, by which other servers can tell that it is
/// revoked.
fn token(grant: Option<&Grant>) -> Option<Token> {
    let grant = grant?;
    Some(Token { issued_at_s: grant.issued_at_s()?, subject: grant.subject.clone()? })
}

/// Whether a webhook endpoint selects the transient messages of this sender. Webhook events come
/// only from the log.
fn has_webhook(database: &Database, sender: &Username) -> bool {
    database.webhooks().iter().map(Backlog::endpoint).any(|endpoint| {
        endpoint.events.contains(EventType::MessageSent)
            && endpoint.prefix.as_ref().is_none_or(|it| sender.as_str().starts_with(it.as_str()))
    })
}

/// The principals whose sessions have registered `name`, the recipient of a direct message. Only
/// they may receive the message.
fn owners(database: &Database, name: &Username) -> Result<Vec<Principal>, Error> {
    let user = database.user(name).ok_or_else(|| refused(Refusal::NotFound, Some(name)))?;
    let mut owners: Vec<_> =
        user.devices().iter().map(|it| it.1.holder.principal().clone()).collect();
    owners.sort_unstable();
    owners.dedup();
    Ok(owners)
}

fn refused(refusal: Refusal, name: Option<&Username>) -> Error {
    let registration = name.map(|name| (name.clone(), Device::default()));
    error_texts::refused(refusal, registration.as_ref())
}
