//! Ties a connection to a client, a principal and a session: `Hello`, `Welcome` and token renewal.

use std::rc::Rc;
use std::time::{Duration, Instant};

use rollcall_replica::command::Principal;
use rollcall_replica::{ClientInput, Directory, LinkId};
use rollcall_shared::close::CloseCode;
use rollcall_shared::id::{ClientId, NodeId, RequestId, SessionNumber};
use rollcall_shared::limits::SESSION_MESSAGES_S;
use rollcall_shared::wire::{
    Endpoint, Error, ErrorCode, Hello, Limits, RequestKind, ServerLost, VERSION, Welcome, feature,
};

use super::authorize::covers;
use super::batcher::Batcher;
use super::hub::Hub;
use super::link::{Closing, Link, Pending, Ticket};
use super::links::Links;
use super::output::{Notice, Response};
use super::{Service, error_texts, member_lists};
use crate::auth::{Grant, Permissions};
use crate::runtime::clock;

/// The parts of a shard that session handling needs.
pub(crate) struct Sessions<'a> {
    pub(super) service: &'a Service,
    pub(super) links: &'a Links,
    pub(super) batcher: &'a Batcher,
    pub(super) hub: &'a Hub,
}

impl Sessions<'_> {
    /// Binds the connection to the client id of its first message, and refuses any other id.
    pub(crate) fn bind(&self, link: &Link, origin: Option<&ClientId>) -> Result<(), Error> {
        let mut state = link.state();
        match (&state.client, origin) {
            (Some(_), None) => Ok(()),
            (Some(owner), Some(client)) if owner == client => Ok(()),
            (Some(_), Some(_)) => {
                let message = "this connection belongs to another client id; open one connection per client id";
                Err(Error::in_field("origin", message))
            }
            (None, Some(client)) => {
                state.client = Some(client.clone());
                drop(state);
                // A connection keeps its client's session alive as soon as the client is known,
                // even if it only does lookups. With authentication, that is after `Hello`.
                if !self.service.context.requires_token() {
                    self.announce_link(link);
                }
                Ok(())
            }
            (None, None) => {
                let id = new_client_id().map_err(|fault| {
                    tracing::error!(error = %fault, "cannot get random bytes");
                    Error::new(ErrorCode::Internal, "cannot generate a client id")
                })?;
                state.client = Some(id);
                Ok(())
            }
        }
    }

    /// The close code for a connection that has not sent its first message or not authenticated
    /// yet.
    pub(crate) fn handshake_pending(&self, link: &Link) -> Option<CloseCode> {
        let state = link.state();
        if !state.has_sent_message {
            Some(CloseCode::Idle)
        } else if self.service.context.requires_token() && state.grant.is_none() {
            // If the server is still checking the token, the delay is not the client's fault.
            // `Unauthenticated` would make a client with a fixed token stop reconnecting.
            Some(if state.is_logging_in { CloseCode::TryLater } else { CloseCode::Unauthenticated })
        } else {
            None
        }
    }

    /// Completes a `Hello`, given the result of its authentication.
    pub(super) fn open(
        &self,
        link: &Link,
        ticket: Ticket,
        hello: &Hello,
        result: Result<(), Error>,
    ) {
        if let Err(error) = result {
            self.service.respond(link, ticket, Err(error.clone()));
            // A failed renewal leaves the connection open under its earlier token.
            if error.code == ErrorCode::Unauthenticated && link.state().grant.is_none() {
                link.close(Closing::AfterQueue(CloseCode::Unauthenticated));
            }
            return;
        }
        if let Err(error) = self.admit(link) {
            self.service.respond(link, ticket, Err(error));
            return link.close(Closing::AfterQueue(CloseCode::TryLater));
        }

        // While this gateway has lost its log store, refuse a new client that asked for notices of
        // outages. Such a client stays connected during an outage, and may be trying other gateways
        // to find one that has the store. A `Welcome` would make it leave its present gateway for
        // one that is no better.
        let is_stale = self.links.is_in_outage.get() && !self.service.backend.is_in_contact();
        let is_welcomed = link.state().listed.is_some();
        if is_stale && !is_welcomed && link.state().wants_outages {
            return self.service.respond(link, ticket, Err(error_texts::not_readable()));
        }

        link.state().follows_members = hello.members == Some(true);
        link.state().wanted_heartbeat_ms = hello.heartbeat_ms;
        let is_anonymous = link.state().grant.as_ref().is_some_and(Grant::is_anonymous);
        let named = hello.session.filter(|_| !is_anonymous);

        // The time that a `Hello` waits shows how far behind the backend is. Measure it only for a
        // connection's first `Hello`, with no request ahead of it. A client could delay any other
        // `Hello` at will, and so fake an overload.
        let is_first = link.state().listed.is_none() && link.state().pending.is_empty();
        let is_timed = is_first && self.service.context.access().controls_admission();
        link.state().pending.push_back(Pending {
            ticket,
            named,
            _hello: is_timed.then(|| Box::new(self.links.hellos.insert(link.id()))),
            registration: None,
            commit: None,
            reaction: None,
            kept: None,
        });
        if is_anonymous {
            return self.welcome(link, ticket.id, SessionNumber(0), RequestId(1), None);
        }
        if let Some(session) = named.filter(|_| link.state().borrows_session) {
            return self.borrow_session(link, ticket.id, session);
        }
        self.announce_link(link);
        self.batcher.submit(ClientInput::Open { link: link.id(), request: ticket.id });
    }

    /// Checks that the connection may open a session. It fails if the server is too short of memory
    /// to accept new users.
    pub(super) fn admit(&self, link: &Link) -> Result<(), Error> {
        if self.lacks_memory(link) {
            return Err(self.service.refuse_user());
        }

        link.state().is_admitted = true;
        Ok(())
    }

    /// Whether [`Self::admit`] would refuse the connection for lack of memory. Operators, token
    /// renewals and the last writes that a closing browser page sends over HTTP always pass.
    pub(super) fn lacks_memory(&self, link: &Link) -> bool {
        let state = link.state();
        let is_operator = || state.grant.as_ref().is_some_and(|grant| grant.rights.admin);
        let is_exempt = state.is_admitted || state.borrows_session || is_operator();
        if is_exempt {
            return false;
        }

        let is_anonymous = state.grant.as_ref().is_some_and(Grant::is_anonymous);
        if is_anonymous { self.service.refuses_readers() } else { self.service.refuses_users() }
    }

    /// Admits a client that already has a live session, even if the server is too short of memory
    /// for new users. Refusing that client would make its session expire.
    pub(super) fn admit_if_resuming(link: &Link, directory: &Directory) {
        let mut state = link.state();
        let session = state.client.as_ref().and_then(|client| directory.live_session(client));
        state.is_admitted |= session.is_some();
    }

    fn borrow_session(&self, link: &Link, request: RequestId, session: SessionNumber) {
        let Some((client, principal)) = identity(link) else { return };
        let link = link.id();
        self.batcher.submit(ClientInput::Borrow { link, request, client, principal, session });
    }

    /// Notifies the local replica (the replicated state machine) of the connection and its client
    /// id, unless that was done already.
    pub(super) fn announce_link(&self, link: &Link) {
        if link.state().linked || link.state().borrows_session {
            return;
        }
        let Some((client, principal)) = identity(link) else { return };
        link.state().linked = true;
        self.batcher.submit(ClientInput::Linked { link: link.id(), client, principal });
    }

    /// Records a client's heartbeat. The client may request the slower heartbeat of a standby
    /// connection.
    pub(crate) fn note_ping(&self, link: &Link, now: Instant, standby: Option<bool>) {
        link.state().heartbeat.handle_ping(clock::from_timer(now), standby);
    }

    /// If `link` is its client's active connection, and not a standby, asks all servers to check
    /// that the client's standby connections are still alive.
    pub(crate) fn suspect(&self, link: &Link) {
        let state = link.state();
        if state.linked && state.heartbeat.is_active() {
            self.batcher.submit(ClientInput::Suspect { link: link.id() });
        }
    }

    /// Requires the client of the standby connection `link` to show within a heartbeat interval
    /// that the connection is alive. If `link` is `None`, this applies to all of the shard's
    /// standby connections.
    pub(super) fn check_standby(&self, link: Option<LinkId>) {
        let now = clock::from_timer(Instant::now());
        let check = |link: &Rc<Link>| {
            let mut state = link.state();
            if state.heartbeat.handle_check(now) {
                state.wake();
            }
        };
        match link {
            Some(link) => self.links.with(link, check),
            None => self.links.all().iter().for_each(check),
        }
    }

    /// Notifies the authenticated connections that asked for alarms that the server `node` was
    /// lost, so that their clients can fail over at once (rule R31a of
    /// docs/internals/replication.md).
    pub(super) fn raise_alarm(&self, node: NodeId) {
        // Never report this server as lost to its own clients. A gateway that has given up its
        // lease reads its own departure in the log, as it does that of any other gateway.
        if node == self.service.context.node() {
            return;
        }
        let now = clock::from_timer(Instant::now());
        let is_gateway = self.service.context.config.log.is_some();
        for link in self.links.all() {
            // A client that asks a gateway for notices of outages has only this one connection, so
            // the loss of another gateway does not concern it.
            let is_single = is_gateway && link.state().wants_outages;
            let is_wanted =
                link.state().wants_alarms && !is_single && self.handshake_pending(&link).is_none();
            if is_wanted && link.state().heartbeat.take_alarm(now, node) {
                link.sink.notify(&link, Notice::ServerLost(ServerLost::new(node)));
            }
        }
    }

    /// Gives the connection the subject and permissions (the grant) of a successful login, unless
    /// the connection already belongs to a different principal.
    pub(super) fn accept(
        &self,
        link: &Link,
        login: Result<Option<Grant>, Error>,
    ) -> Result<(), Error> {
        let Some(grant) = login? else { return Ok(()) };
        if grant.is_anonymous() {
            self.set_grant(link, grant);
            return Ok(());
        }
        let mut state = link.state();
        let principal = match (&grant.subject, &state.client) {
            (Some(subject), _) => Principal::Subject(subject.clone()),
            (None, Some(client)) => Principal::Client(client.clone()),
            (None, None) => {
                return Err(Error::new(ErrorCode::Internal, "the connection has no client id"));
            }
        };
        if state.principal.get_or_insert_with(|| principal.clone()) != &principal {
            return Err(Error::new(ErrorCode::Forbidden, error_texts::OTHER_PRINCIPAL));
        }
        drop(state);
        self.set_grant(link, grant);
        Ok(())
    }

    /// Replaces a connection's permissions. Closes it if the new ones do not cover all its
    /// subscriptions.
    fn set_grant(&self, link: &Link, grant: Grant) {
        let state = link.state();
        let keeps = state.subscriptions.values().all(|it| covers(self.service, &grant, &it.topic));
        drop(state);

        self.links.set_grant(link, Some(grant));
        link.state().counted_as = None;
        self.service.review_denials(link);
        if !keeps {
            self.hub.drop_subscriptions(link);
            link.close(Closing::AfterQueue(CloseCode::RightLost));
        }
    }

    /// Gives every connection its current permissions, and closes those whose credentials are no
    /// longer valid.
    pub(super) fn renew_grants(&self) {
        let access = self.service.context.access();
        for link in self.links.all() {
            link.sink.reload(&link, &access);
            let Some(auth) = &access.auth else { continue };
            let Some(grant) = link.state().grant.clone() else { continue };
            match auth.renew(&grant) {
                Some(grant) => self.set_grant(&link, grant),
                None => link.close(Closing::Now(CloseCode::Unauthenticated)),
            }
        }
    }

    pub(super) fn welcome(
        &self,
        link: &Link,
        id: RequestId,
        session: SessionNumber,
        next_id: RequestId,
        results_since: Option<SessionNumber>,
    ) {
        let is_hello = |it: Ticket| it.id == id && it.kind == RequestKind::Hello;
        let Some(pending) = link.state().take_pending(is_hello) else { return };
        let Some(client) = link.state().client.clone() else { return };
        link.state().recent.next_id = next_id;
        let left = link.time_left();
        let rights = link.state().grant.as_ref().map(|grant| grant.rights.to_wire());
        let rights = rights.unwrap_or_else(|| Permissions::unrestricted(false).to_wire());
        let subject = link.state().grant.as_ref().and_then(|grant| grant.subject.clone());
        let features: Vec<_> = feature::ALL.iter().map(|name| (*name).to_owned()).collect();
        let (cluster, tuning) =
            (self.service.backend.cluster(), &self.service.context.config.tuning);

        let wanted = Duration::from_millis(link.state().wanted_heartbeat_ms.unwrap_or(0));
        let heartbeat = link.state().heartbeat.grant(wanted, tuning.max_heartbeat);
        let standby_heartbeat = link.state().heartbeat.standby_interval();
        self.service.advise_heartbeat(link.awaited_heartbeat());

        let is_choosing = cluster.client_links.is_some() && link.state().chooses_gateways;
        // When many clients are connecting, `Welcome` asks them to delay their standby connections.
        // That does not apply to a client that asked for the list of all gateways, because it
        // connects to only one of them.
        let is_new = link.state().listed.is_none();
        let is_busy = is_new && !is_choosing && self.links.count_arrival(Instant::now());

        let welcome = Welcome::new(
            self.service.context.node(),
            client,
            VERSION,
            cluster.id.clone(),
            session,
            pending.named == Some(session),
            next_id,
            Endpoint { ip: link.peer.ip().to_canonical(), port: link.peer.port() },
            member_lists::list_for(link, &cluster, self.service.context.node()),
            Limits::V1.subscriptions(tuning.link_subscriptions as u32),
            cluster.session_grace_ms,
            u64::try_from(heartbeat.as_millis()).unwrap_or(0),
        )
        .leader(cluster.leader)
        .max_connections(is_choosing.then_some(1))
        .busy(is_busy.then_some(true))
        .results_since(results_since)
        .features(features)
        .one_shot(tuning.http_fallback.then_some(true))
        .subject(subject)
        .rights(rights)
        .standby_heartbeat_ms(u64::try_from(standby_heartbeat.as_millis()).ok())
        .session_messages_s(Some(tuning.session_messages_s).filter(|it| *it != SESSION_MESSAGES_S))
        .token_expires_in_ms(left.map(|left| u64::try_from(left.as_millis()).unwrap_or(0)));
        self.service.respond(link, pending.ticket, Ok(Response::Welcome(Box::new(welcome))));
        self.report_outage(link);
    }

    /// Notifies a client of the current outage, once. That must wait until after its `Welcome`,
    /// because the client would ignore an earlier notice.
    pub(super) fn report_outage(&self, link: &Link) {
        let mut state = link.state();
        let is_due = state.wants_outages && state.listed.is_some() && !state.is_in_outage;
        if is_due && self.links.is_in_outage.get() {
            state.is_in_outage = true;
            drop(state);
            link.sink.notify(link, Notice::OutageBegan);
        }
    }
}

/// The connection's client id and principal. Without a token's subject, the client becomes its own
/// principal.
pub(super) fn identity(link: &Link) -> Option<(ClientId, Principal)> {
    let mut state = link.state();
    let client = state.client.clone()?;
    let own = || Principal::Client(client.clone());
    let principal = state.principal.get_or_insert_with(own).clone();
    Some((client, principal))
}

/// A random client id for a connection that sends none.
fn new_client_id() -> Result<ClientId, getrandom::Error> {
    let mut bytes = [0; 22];
    getrandom::fill(&mut bytes)?;
    Ok(ClientId::random(bytes))
}
