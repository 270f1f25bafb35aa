//! Manages the session's connections, one to each reachable server or to one gateway: handshake and
//! loss.
//!
//! Sends only `Hello`. [`super::requests`] and [`super::primary`] decide which connection carries
//! other requests.

mod replaced;

use std::time::Duration;

use super::link::{Link, Phase, Ready, Step};
use super::path::{MAX_TIMEOUT, Path, ProbeUrgency};
use super::primary::SILENCE;
use super::requests::MAX_RETRY_AFTER;
use super::tokens::UNAUTHENTICATED;
use super::{Code, Error, LinkId, NORMAL_CLOSURE, Output, Session, Token, responses};
use crate::close::{self, CloseCode};
use crate::envelope::{Incoming, add_field};
use crate::id::{NodeId, RequestId};
use crate::json::Json as _;
use crate::wire::{ErrorCode, Greeting, Hello, Member, Request, RequestKind, VERSION, tag};

impl Session {
    /// Makes the session ask the servers for a longer heartbeat interval. Each connection uses the
    /// interval that its server grants, which may differ from the requested one.
    #[doc(hidden)]
    #[must_use]
    pub fn heartbeat_interval(mut self, interval: Option<Duration>) -> Self {
        // The value is capped at 32 bits, which every server can parse. Servers grant far less
        // anyway.
        self.heartbeat_ms = interval.map(|wanted| wanted.as_millis().min(u32::MAX.into()) as u64);
        self
    }

    /// The state of a connection, if it is ready. Not inlined, to keep the browser client small.
    #[inline(never)]
    pub(super) fn ready_mut(&mut self, link: LinkId) -> Option<&mut Ready> {
        self.links.get_mut(&link).and_then(Link::ready_mut)
    }

    pub(super) fn link_ids(&self) -> Vec<LinkId> {
        self.links.iter().map(|(id, _)| *id).collect()
    }

    /// Sends `Hello` on a connection that has just opened.
    pub(super) fn start_handshake(&mut self, id: LinkId) {
        if self.servers.gateways.is_some() && self.links.get(&id).is_some_and(Link::is_opening) {
            self.prefer_attempt(id);
        }

        let hello = RequestId(self.next_request);
        let deadline = self.step_deadline(id);
        let Some(Link { phase: Phase::Starting { step: step @ Step::Opening, limit }, .. }) =
            self.links.get_mut(&id)
        else {
            return;
        };
        *step = Step::Greeting { hello };
        *limit = deadline;
        self.begin_step(id, true);
        self.send_hello(id);
        if !self.has_responsive_link() {
            // `GetStatus` needs no `Welcome`, and may explain why no server is available.
            self.in_flight.send_kind(RequestKind::GetStatus);
        }
    }

    pub(super) fn send_hello(&mut self, link: LinkId) {
        let Some(known) = self.links.get_mut(&link) else { return };
        if matches!(self.config.token, Token::Ask) {
            known.token = self.tokens.text().cloned();
        }
        let token = known.token.clone();
        let session = self.cluster_session.as_ref().map(|known| known.number);
        let hello = Request::Hello(Hello {
            token,
            versions: Some(vec![VERSION]),
            session,
            members: Some(true),
            heartbeat_ms: self.heartbeat_ms,
        });
        let mut origin = String::from("client/");
        origin.push_str(self.client.as_str());
        let id = self.next_request_id();
        let mut text = hello.encode(Some(&origin), id);
        add_field(&mut text, "part_bytes", &PART_BYTES);
        add_field(&mut text, "upload_progress", &true);
        add_field(&mut text, "alarms", &true);
        add_field(&mut text, "gateways", &true);
        add_field(&mut text, "outages", &true);
        if self.is_compact {
            add_field(&mut text, "compact", &true);
        }
        if self.is_state_compact {
            add_field(&mut text, "compact_state", &true);
        }
        if self.can_inflate {
            add_field(&mut text, "deflate", &true);
        }
        // Bundles put several messages into one compressed text. Ask for them only if the driver
        // accepts compact state events, because only such a driver expects one text to stand for
        // several messages.
        if self.can_inflate && self.is_state_compact {
            add_field(&mut text, "bundle_bytes", &BUNDLE_BYTES);
        }
        self.output(Output::Send { link, text });
    }

    /// Handles the response to a `Hello`: a `Welcome` or an error. Other message types are ignored.
    pub(super) fn handle_hello_response(&mut self, id: LinkId, message: &Incoming<'_>) {
        match message.r#type.as_str() {
            _ if self.login.is_switching() => {}
            tag::WELCOME => match message.read::<Greeting>() {
                Some(greeting) => self.handle_welcome(id, &greeting, message.payload),
                None => self.drop_link(id, "unreadable message"),
            },
            tag::ERROR => {
                let (error, retry) = responses::refusal(message);
                let is_temporary =
                    retry.is_some() || error.code == Code::Refused(ErrorCode::Internal);
                let is_taken = error.code == Code::Refused(ErrorCode::Forbidden);
                if is_taken && self.handle_other_principal(id) {
                    return;
                }
                let renames = is_taken && self.config.renames;
                // The server refused the client id, because the id belongs to an earlier user of
                // this browser tab. Ask for a new id, unless this connection was opened before the
                // last change of id: its error then concerns the id that was already replaced.
                if renames && id.0 > self.renamed {
                    self.renamed = self.last_link;
                    self.output(Output::Rename);
                }
                let retries_token =
                    error.code == UNAUTHENTICATED && self.refuse_token(id, Some(&error));
                if renames || is_temporary || retries_token || self.primary.is_some() {
                    self.refused_by = self.servers.position(id);
                    self.drop_link(id, error.code.as_str());
                    let retry_at = self.now + retry.unwrap_or_default().min(MAX_RETRY_AFTER);
                    self.attempts.next_at = self.attempts.next_at.max(retry_at);
                    self.refusal = Some(error).filter(|_| self.primary.is_none());
                } else {
                    self.end(error);
                }
            }
            _ => {}
        }
    }

    fn handle_welcome(&mut self, id: LinkId, greeting: &Greeting, text: &str) {
        if !self.accept_login(id, greeting, text) {
            return;
        }
        self.login.is_welcomed = true;
        let expires_at =
            greeting.token_expires_in_ms.map(|ms| self.now + Duration::from_millis(ms));
        if let Some(ready) = self.ready_mut(id) {
            // This `Welcome` is the response to a token renewal.
            ready.token_expires_at = expires_at;
            ready.welcome = text.into();
            if self.primary == Some(id) {
                self.welcome = Some(text.into());
            }
            // An anonymous client, which can only read public rooms, has no session on the servers,
            // and its session number is 0. It gets a session once it sends a token, so record the
            // session from the `Welcome` that answers that token.
            if self.cluster_session.as_ref().is_some_and(|known| known.number.0 == 0) {
                self.handle_session(id, greeting);
            }
            return self.repeat_refused_renewals();
        }
        let cluster = greeting.cluster.as_str();
        let known = self.cluster_session.as_ref();
        if known.is_some_and(|known| known.cluster != cluster) && self.primary.is_some() {
            // This server reports a different cluster id than the session knows. Either the cluster
            // was replaced, and the client has not yet noticed that its existing connections are
            // dead, or the URLs lead to two clusters. Drop the new connection and test the existing
            // ones.
            self.drop_link(id, "different cluster incarnation");
            self.check_links(|link, now| {
                Some(link.ready_mut()?.path.handle_suspected_failure(now))
            });
            return;
        }
        let is_miss =
            self.servers.gateways.as_ref().is_some_and(|it| it.has_missed(id, greeting.node));
        if is_miss && self.primary.is_some_and(|primary| self.is_link_healthy(primary)) {
            return self.cancel_attempt(id);
        }
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        let heartbeat = Duration::from_millis(greeting.heartbeat_ms);
        let mut path = Path::new(self.now, heartbeat, self.config.timeout);
        path.upload.is_polling = self.is_polling;
        let started_at = link.started_at;
        let mut ready = Ready::new(self.now, greeting.node, path, text);
        ready.token_expires_at = expires_at;
        link.phase = Phase::Ready(Box::new(ready));
        self.attempts.finish(id);
        self.refusal = None;
        self.handle_session(id, greeting);
        self.handle_proof(id, started_at);
        self.update_members(id, greeting.node, &greeting.members);
        if self.links.get(&id).is_some() {
            self.ping(id, ProbeUrgency::Routine); // lets both sides measure the line
            if self.servers.gateways.is_some() {
                self.cancel_attempts();
            }
        }
    }

    /// Updates the server list from a server's node id and member list, and closes redundant
    /// connections.
    pub(super) fn update_members(&mut self, id: LinkId, node: NodeId, members: &[Member]) {
        let is_miss = self.ready_links().any(|(other, ready)| other != id && ready.node == node);
        let later = self.next_search(is_miss);
        let listed = self.accept_list(id, node, members);
        let links = &self.links;
        // If the client now has two connections with the same node id, the new one replaces the old
        // one in two cases. The old one may have gone silent. Or its gateway may have lost the log
        // store, so that another gateway may have taken over the node id.
        let may_replace =
            !self.discovery.has_replaced && links.get(&id).is_some_and(|it| !it.is_silent());
        let in_use = |link| {
            let is_current = |it: &Link| it.ready().is_some_and(|ready| !ready.path.is_in_outage);
            links.get(&link).is_some_and(|it| is_current(it) && !(may_replace && it.is_silent()))
        };
        for link in self.servers.learn(id, node, listed, later, self.primary, in_use) {
            let is_silent = self.links.get(&link).is_some_and(Link::is_silent);
            if is_silent {
                if self.watches.uses(link) {
                    // The subscriptions will replay their missed events on the new connection.
                    // Allow time for that download until the server answers a `Ping` that was sent
                    // after the `Subscribe` requests. The id `next_request` cannot mark that point:
                    // it goes to the `Ping` that follows the `Welcome`, ahead of those requests. So
                    // the mark is the id after it.
                    self.expect_replay(id, RequestId(self.next_request + 1));
                }
                self.discovery.has_replaced = self.awaits_response(link);
                self.retire_link(link);
            } else {
                self.close_link(link);
            }
            if self.primary.take_if(|primary| *primary == link).is_some() {
                let cause = if is_silent { SILENCE } else { "no quorum" };
                cause.clone_into(&mut self.failure);
            }
        }
        if let Some(link) = self.links.get(&id) {
            self.servers.note_route(id, &link.url, members);
        }
    }

    pub(super) fn handle_link_closed(&mut self, id: LinkId, code: u16) {
        let Some(link) = self.links.get(&id) else { return };
        if link.is_opening() && code != CloseCode::TryLater.code() {
            self.attempts.handle_no_response(id, self.now.since(link.started_at));
        }

        // The token may have expired while the connection was open. A new one may be accepted.
        let unauthenticated = code == CloseCode::Unauthenticated.code();
        let renewable = unauthenticated && self.retries_tokens();
        if renewable {
            self.refuse_granted_token(id);
        }
        // A session that an operator ended must not continue on another server.
        let elsewhere =
            code != CloseCode::Ended.code() && self.ready_links().any(|(other, _)| other != id);
        let mut cause = String::from("closed with code ");
        code.write(&mut cause);
        if close::may_reconnect(code) || renewable || elsewhere {
            return self.handle_remote_close(id, &cause);
        }
        let expiry = self.links.remove(&id).and_then(|link| link.ready()?.token_expires_at);
        if unauthenticated && expiry.is_some_and(|at| at <= self.now + MAX_TIMEOUT) {
            let error = Error::new(UNAUTHENTICATED, "token expired; connect with a token callback");
            return self.end(Error { field: Some("exp".to_owned()), ..error });
        }
        let reason =
            if unauthenticated { Code::Refused(ErrorCode::Unauthenticated) } else { Code::Closed };
        let mut message = String::from("the server ended the session: connection ");
        message.push_str(&cause);
        if unauthenticated {
            message.push_str(
                "; the token was revoked or is no longer valid, so connect with a new one",
            );
        }
        self.end(Error::new(reason, &message));
    }

    /// Handles the loss of a connection that the remote side has closed. Many other clients may
    /// have lost their connections at the same moment.
    pub(super) fn handle_remote_close(&mut self, id: LinkId, cause: &str) {
        let was_healthy = self.is_link_healthy(id);
        self.handle_link_lost(id, cause);

        if was_healthy && self.attempts.handle_closed(self.now, self.servers.topology()) {
            // Choose the next server at random. Many clients may be reconnecting at once, and until
            // their standby connections are open again, nothing else spreads them over the servers.
            self.servers.rotate(&mut self.random);
        }
    }

    /// Closes a connection and schedules a reconnect.
    pub(super) fn drop_link(&mut self, id: LinkId, cause: &str) {
        self.output(Output::Close { link: id, code: NORMAL_CLOSURE });
        self.handle_link_lost(id, cause);
    }

    /// Handles the loss of a connection, and schedules a reconnect with backoff.
    pub(super) fn handle_link_lost(&mut self, id: LinkId, cause: &str) {
        let Some(link) = self.links.remove(&id) else { return };
        // `refusal` holds the error with which a server last rejected the client. If that was this
        // connection's server, forget the error: the server is now unreachable instead.
        if self.refused_by == self.servers.position(id) {
            self.refusal = None;
        }
        if self.primary == Some(id) {
            self.primary = None;
            cause.clone_into(&mut self.failure);
        }
        self.schedule_retry(id, &link);
        self.forget_link(id);
    }

    /// Removes a connection and all state that is bound to it.
    pub(super) fn forget_link(&mut self, id: LinkId) {
        self.links.remove(&id);
        self.attempts.finish(id);
        self.watches.handle_link_lost(id);
        self.registrations.handle_link_lost(id);
        self.in_flight.handle_link_lost(id);
    }
}

/// The part size, in bytes, that the client requests for large responses. One part arrives in under
/// a second even at 5 kB/s.
const PART_BYTES: u64 = 4096;
/// The largest compressed size of a bundle of parts, in bytes. If a fast line drops to 5 kB/s, a
/// bundle still arrives within the default stall timeout.
const BUNDLE_BYTES: u64 = 10 * 1024;
