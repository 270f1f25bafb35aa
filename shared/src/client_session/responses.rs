//! Handles messages from servers: responses, parts of large responses, and pushes.

use std::sync::Arc;
use std::time::Duration;

use super::event::{ChangeKind, Code, Error, Event, LinkId, WatchId};
use super::in_flight::{Owner, Pending};
use super::link::{Link, Renewal};
use super::overload::is_memory_full;
use super::path::ProbeUrgency;
use super::tokens::{UNAUTHENTICATED, is_block};
use super::watch_event::WatchEvent;
use super::watches::{Response, Subscribed, SubscriptionKey};
use super::{NORMAL_CLOSURE, Output, Session};
use crate::envelope::Incoming;
use crate::id::RequestId;
use crate::json::{self, Json as _};
use crate::wire::{
    self, Away, ErrorCode, First, MembersChanged, MessagesEvicted, Part, Request, RequestKind,
    SessionReplaced, Subscribe, Unsubscribe, User, UserAddress, tag,
};

impl Session {
    /// Handles a text message from a server.
    pub(super) fn receive(&mut self, link: LinkId, text: &str) {
        let Some(known) = self.links.get_mut(&link) else {
            return;
        };
        let hello = known.hello();
        let is_ready = known.ready().is_some();
        let Some(message) = Incoming::decode(text) else {
            self.drop_link(link, "unreadable message");
            return;
        };

        if !is_ready {
            known.decoder.set_origin(message.origin.clone());
        }
        let is_renewal = message.id.map(Renewal::Sent) == Some(known.renewal);
        if is_renewal {
            known.renewal = Renewal::Done;
        }
        self.note_received(link, message.payload.len());

        match message.id {
            Some(_) if is_renewal && self.login.is_switching() => {}
            Some(_) if is_renewal && message.r#type == tag::ERROR => {
                let (error, retry) = refusal(&message);
                self.handle_refused_renewal(link, error, retry.is_some());
            }
            // A `Welcome` on an established connection is the response to a `Hello` that renewed
            // the token.
            Some(id) if hello == Some(id) || message.r#type == tag::WELCOME => {
                self.handle_hello_response(link, &message);
            }
            // A `Pong` with an in-flight id answers the application's own `Ping`, and is handled
            // like any other response.
            Some(id) if message.r#type == tag::PONG && self.in_flight.get(id).is_none() => {
                self.handle_pong(link, id);
            }
            // Any response to a probe (`Ping`) shows that the server is alive, even an error such
            // as `rate_limited`.
            Some(id) if self.path(link).is_some_and(|path| path.awaits_probe(id)) => {
                self.handle_pong(link, id)
            }
            Some(id) => self.handle_reply(link, id, &message),
            None if is_ready => self.handle_push(link, &message),
            None => {}
        }
    }

    /// Adds the size of a received message to the connection's record of its current download.
    /// Sends a `Ping` if one is due to keep the connection open and to measure the download's
    /// speed.
    pub(super) fn note_received(&mut self, link: LinkId, bytes: usize) {
        let now = self.now;
        if self.ready_mut(link).is_some_and(|ready| ready.path.handle_message(now, bytes)) {
            self.ping(link, ProbeUrgency::None);
        }
    }

    /// Handles a message that answers no request.
    fn handle_push(&mut self, link: LinkId, message: &Incoming<'_>) {
        match message.r#type.as_str() {
            // The server is shutting down: move everything to another server, immediately if one is
            // connected.
            tag::GOING_AWAY => {
                let away = message.read().and_then(|Away { retry_after_ms }| retry_after_ms);
                let until = self.now + Duration::from_millis(away.unwrap_or_default());
                self.servers.defer_reconnect(link, until);
                self.output(Output::Close { link, code: NORMAL_CLOSURE });
                self.handle_remote_close(link, "going away");
            }
            // An error that reports the user as blocked ends the session, unless the application's
            // token callback has supplied a valid token before. Such a session keeps running, and
            // learns of the block from the response to its next `Hello`.
            tag::ERROR => {
                let (error, _) = refusal(message);
                if is_block(&error) && !self.retries_tokens() {
                    self.end(error);
                }
            }
            tag::RECEIVING => {
                let now = self.now;
                if let Some(ready) = self.ready_mut(link) {
                    ready.path.upload.handle_progress(now);
                }
            }
            tag::SERVER_LOST => {
                if let Some(wire::ServerLost { node, .. }) = message.read() {
                    self.handle_alarm(node);
                }
            }
            tag::OUTAGE_BEGAN => self.handle_outage(link, true),
            tag::OUTAGE_ENDED => self.handle_outage(link, false),
            tag::MEMBERS_CHANGED => {
                if let Some(MembersChanged { node, members, joined }) = message.read() {
                    self.update_members(link, node, &members);
                    if let Some(gateways) = &mut self.servers.gateways {
                        gateways.handle_joined(joined.unwrap_or_default());
                    }
                }
            }
            tag::SESSION_REPLACED => {
                let Some(SessionReplaced { username, device }) = message.read() else {
                    return;
                };

                let key = (username, device);
                let links: Vec<LinkId> = self.ready_links().map(|(id, _)| id).collect();
                // Every connection of the session delivers this push, so emit the event only once.
                if self.registrations.handle_replaced(&key, link, &links, self.now) {
                    let (username, device) = key;
                    self.event(Event::SessionReplaced { username, device });
                }
            }
            // Skipping an event would leave an undetected gap, so drop the connection.
            _ if self.handle_event(link, message).is_none() => {
                self.drop_link(link, "unreadable message");
            }
            _ => {}
        }
    }

    /// Handles an event of a subscription. Returns `None` if it cannot be decoded.
    fn handle_event(&mut self, link: LinkId, message: &Incoming<'_>) -> Option<()> {
        // Reuse the decoder of `Unsubscribe`, which has the same `subscription` field as an event.
        let key = || message.read().map(|Unsubscribe { subscription }| (link, subscription));
        let output = match message.r#type.as_str() {
            tag::MESSAGE_DELETED => {
                self.watches.handle_event(key()?, WatchEvent::Deleted(message.read()?))
            }
            tag::MESSAGE_EDITED => {
                self.watches.handle_event(key()?, WatchEvent::Edited(message.read()?))
            }
            tag::MESSAGE_REACTED => {
                self.watches.handle_event(key()?, WatchEvent::Reacted(message.read()?))
            }
            tag::STATE_CHANGED => self.watches.handle_state_change(key()?, message.read()?),
            tag::PROGRESS => self.watches.handle_progress(link, message.read()?),
            tag::MESSAGES_EVICTED => {
                let MessagesEvicted { room, through, .. } = message.read()?;
                self.event(Event::Recount { room, through });
                None
            }
            tag::STATE_ENTRIES => {
                self.handle_state_entries(key()?, message.read()?, origin(message));
                None
            }
            other => {
                let Some(kind) = ChangeKind::from_tag(other) else {
                    return Some(()); // an unknown push type, from a newer server
                };
                self.watches.handle_change(self.now, link, kind, message.read()?, &origin(message))
            }
        };

        self.outputs.extend(output);
        self.end_stale_download(link);
        Some(())
    }

    /// Handles a request's response, or one part of it.
    fn handle_reply(&mut self, link: LinkId, id: RequestId, message: &Incoming<'_>) {
        let response = message.r#type.as_str();
        let refusal = (response == tag::ERROR).then(|| refusal(message));

        self.discovery.has_replaced = false;
        self.note_response(link, id);
        if refusal.is_some() {
            self.forget_overtaken_attempts(link, id);
        }
        let is_retryable = matches!(refusal, Some((_, Some(_))));
        if !is_retryable {
            self.note_served(link, id);
        }

        match refusal {
            // The token expired or was revoked. The request is repeated once the session has a new
            // token.
            Some((error, _))
                if error.code == UNAUTHENTICATED
                    && self.retries_tokens()
                    && self.in_flight.get(id).is_some()
                    && self.ready_mut(link).is_some() =>
            {
                self.refuse_granted_token(link);
                self.drop_link(link, error.code.as_str());
                self.error = Some(error);
                return;
            }
            // Retry a `forbidden` error during a token renewal, because the server may have checked
            // the request against the previous token.
            Some((error, _))
                if error.code == FORBIDDEN
                    && self.links.get(&link).is_some_and(Link::is_renewing) =>
            {
                return self.handle_refusal(link, id, error, Duration::ZERO);
            }
            Some((error, _)) if error.code == NOT_OWNER && self.withdraw_pipelined(link, id) => {
                return;
            }
            Some((error, _)) if error.code == NOT_OWNER && self.inbox_is_changing(id) => {
                return self.handle_refusal(link, id, error, Duration::ZERO);
            }
            Some((error, Some(after))) if !is_memory_full(&error) => {
                return self.handle_refusal(link, id, error, after);
            }
            Some((error, _)) => return self.handle_final_refusal(link, id, error),
            None => {}
        }

        let Some(pending) = self.in_flight.get_mut(id) else {
            return; // a late or duplicate response
        };
        let kind = pending.request.kind();
        let continues = response == tag::USERS;
        if continues && pending.parts.as_ref().is_none_or(|(from, _)| *from != link) {
            return; // the first part came on another connection, or belongs to an earlier attempt
        }
        if !continues && response != kind.reply() {
            self.complete(id, Err(unreadable()));
            return;
        }

        let in_parts = kind == RequestKind::Subscribe
            || continues
            || (kind == RequestKind::GetUserAddress
                && message.read().is_some_and(|part: First| part.more == Some(true)));
        if in_parts {
            self.handle_part(link, id, message);
        } else {
            self.complete(id, Ok(message.payload.to_owned()));
        }
    }

    /// Whether this request resubscribes to a username's direct messages while the session is
    /// unregistering or re-registering that username.
    fn inbox_is_changing(&self, id: RequestId) -> bool {
        let Some(Pending {
            owner: Owner::Watch(watch),
            request: Request::Subscribe(subscribe),
            ..
        }) = self.in_flight.get(id)
        else {
            return false;
        };

        let is_changing = |name| {
            let has_left = self.registrations.holds(name).is_none() && !subscribe.filter.is_empty();
            has_left || self.registrations.is_changing(name)
        };
        self.watches.call(*watch).is_none() && subscribe.inbox.as_ref().is_some_and(is_changing)
    }

    /// Collects one part of a large response, and completes the request after the last part.
    fn handle_part(&mut self, link: LinkId, id: RequestId, message: &Incoming<'_>) {
        let Ok(part) = Part::read(message.payload) else {
            self.complete(id, Err(unreadable()));
            return;
        };

        let more = part.more;
        // The connection that has delivered the earlier parts, if any.
        let source = self.in_flight.get(id).and_then(|pending| Some(pending.parts.as_ref()?.0));
        let stalled = source.filter(|source| *source != link && !self.is_downloading(*source));
        if more || source == Some(link) {
            self.note_part(link, id, more);
        }

        let Some(pending) = self.in_flight.get_mut(id) else {
            return;
        };
        if let Some(stalled) = stalled {
            pending.forget_attempt(stalled);
        }

        match &mut pending.parts {
            Some((from, parts)) if *from == link => {
                parts.users.extend(part.users);
                parts.unknown.extend(part.unknown);
                parts.messages.extend(part.messages);
                parts.messages_lost |= part.messages_lost;
            }
            Some(_) => {
                // Another connection is already delivering the response to this request. Stop
                // waiting for the duplicate response on `link`. Its parts are being discarded, so
                // it could not be completed even if the other connection's delivery broke off.
                pending.forget_attempt(link);
                return;
            }
            none => *none = Some((link, part)),
        }

        if more {
            return;
        }
        if pending.expect_state() {
            self.note_part(link, id, true);
        } else {
            self.complete_parts(id, origin(message));
        }
    }

    /// Completes a request whose response has arrived in full.
    pub(super) fn complete_parts(&mut self, id: RequestId, origin: Arc<str>) {
        let Some(pending) = self.in_flight.get_mut(id) else {
            return;
        };
        let Some((link, part)) = pending.parts.take() else {
            return;
        };

        let Owner::Watch(watch) = pending.owner else {
            return self.complete(id, Ok(merge_parts(part)));
        };

        if let Some(Pending { request, state, .. }) = self.in_flight.remove(id)
            && let Request::Subscribe(subscribe) = &request
        {
            self.note_access(id, &request, None);
            let response = Response { part, state: state.rooms };
            self.handle_subscribed(link, watch, subscribe, response, origin);
        }
    }

    fn handle_subscribed(
        &mut self,
        link: LinkId,
        watch: WatchId,
        subscribe: &Subscribe,
        response: Response,
        origin: Arc<str>,
    ) {
        let Some(number) = response.part.subscription else {
            self.refuse_watch(watch, unreadable());
            return;
        };

        self.watches.handle_answered(watch, link);
        // This connection has replaced a silent one. The missed events that it now replays may
        // include a large message whose download caused that silence. Allow time for the replay,
        // until a `Ping` sent after it is answered.
        if self.ready_mut(link).is_some_and(|ready| std::mem::take(&mut ready.is_successor)) {
            self.expect_replay(link, RequestId(self.next_request));
            self.ping(link, ProbeUrgency::Routine);
        }

        let current_link = self.watches.link_of(watch).filter(|current_link| *current_link != link);
        // Cancel the subscription that the server has just confirmed if it is outdated. That is so
        // if the client's subscription already runs on the primary connection instead. It is also
        // so if a room has been removed from the client's subscription since this `Subscribe` was
        // sent, in which case the client sends a new `Subscribe`.
        let is_running = current_link.is_some() && current_link == self.primary;
        let granted = if is_running || self.watches.has_other_rooms(watch, subscribe) {
            None
        } else if self.watches.is_snapshot_only(watch, subscribe) {
            self.watches.handle_snapshot(watch, response);
            None
        } else {
            let can_stay = current_link.is_some_and(|current| self.is_link_healthy(current));
            let stays = if can_stay { Some(subscribe.since.unwrap_or_default()) } else { None };
            self.watches.handle_subscribed(watch, (link, number), response, &origin, stays)
        };

        let Some(Subscribed { events, call, before }) = granted else {
            self.end_subscription((link, number));
            return;
        };

        if let Some(call) = call {
            self.finish_call(call, Ok("{}".to_owned()));
        }
        for event in events {
            self.outputs.push_back(event);
        }
        if let Some(before) = before {
            self.end_subscription(before);
        }
    }

    /// Sends `Unsubscribe` for a subscription that is no longer needed, if its connection is still
    /// ready.
    pub(super) fn end_subscription(&mut self, (link, subscription): SubscriptionKey) {
        if self.links.get(&link).is_some_and(|link| link.ready().is_some()) {
            let unsubscribe = Request::Unsubscribe(Unsubscribe { subscription });
            self.start_request(unsubscribe, Owner::Detached, Some(link));
        }
    }
}

/// Parses an `Error` message. Returns the error and, if it is retryable, the minimum delay before a
/// retry.
pub(super) fn refusal(message: &Incoming<'_>) -> (Error, Option<Duration>) {
    let Some(refusal) = message.read::<wire::Error>() else {
        return (unreadable(), None);
    };

    let after = Duration::from_millis(refusal.retry_after_ms.unwrap_or(0));
    let after = refusal.retry.then_some(after);
    (refusal.into(), after)
}

/// Encodes the collected parts of a lookup as one `UserAddress`, merging any user that was split
/// between parts.
fn merge_parts(response: Part) -> String {
    let mut users: Vec<User> = Vec::new();
    for user in response.users {
        match users.last_mut() {
            Some(last) if last.username == user.username => last.addresses.extend(user.addresses),
            _ => users.push(user),
        }
    }

    let whole = UserAddress {
        users,
        unknown: response.unknown,
        revision: response.revision.unwrap_or_default(),
    };
    json::text(&whole)
}

fn origin(message: &Incoming<'_>) -> Arc<str> {
    Arc::from(message.origin.as_deref().unwrap_or_default())
}

fn unreadable() -> Error {
    let code = Code::Refused(ErrorCode::Internal);
    Error::new(code, "the server's response could not be parsed")
}

pub(super) const FORBIDDEN: Code = Code::Refused(ErrorCode::Forbidden);
pub(super) const NOT_OWNER: Code = Code::Refused(ErrorCode::NotOwner);
