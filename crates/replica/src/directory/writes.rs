//! Applies the writes of live sessions to the replicated state.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use std::sync::Arc;

use rollcall_shared::id::{ClientId, Device, Revision, Username};
use rollcall_shared::limits;
use rollcall_shared::wire::{Reason, RequestKind, Target};

use super::{Change, Directory, Effect, Event, Failure, Holder, Registration, StoredMessage};
use crate::Format;
use crate::command::{Applied, Editor, Mark, Publication, Refusal, Write, Written};

impl Directory {
    /// Applies a live session's write that is not a retry. An `Ok` result is stored to answer
    /// retries. An `Err` is a refusal that is not stored, so a retry is evaluated again.
    pub(super) fn apply_new_write(
        &mut self,
        holder: Holder,
        write: Write,
        effects: &mut Vec<Effect>,
    ) -> Result<Applied, Written> {
        if !matches!(write, Write::Commit { .. }) {
            self.database.check_messages(&write).map_err(Written::Blocked)?;
        }
        Ok(match write {
            Write::Connect { username, device, presence, .. } => {
                let fresh = Registration { presence, revision: Revision(0), holder };
                self.connect(username, device, fresh, effects).ok_or(Written::Full)?
            }
            Write::Disconnect { username, device } => {
                self.disconnect(holder.client(), username, device, effects)
            }
            Write::Sequence { count } => Applied::Numbers { first: self.allocate(count), count },
            Write::EndSession { username, device } => self.end_sessions(username, device, effects),
            Write::SendMessage { username, device, to, data, sent_at_ms, options, .. } => {
                let publication = Publication { username, user: None, data, options };
                let mut stored =
                    StoredMessage::new(publication, self.revision().next(), sent_at_ms);
                (stored.message.device, stored.message.to) = (device, to);
                self.send_message(holder.client(), stored, effects)
            }
            Write::Publish { publication, sent_at_ms, .. } => Applied::Published {
                revision: self.publish(publication, None, sent_at_ms, effects),
            },
            Write::Delete { room, revision } => {
                deleted(Ok(self.delete(room.into(), revision, effects)))
            }
            Write::DeleteOwn { room, revision, author } => {
                let allowed =
                    self.check_editor(holder.client(), &Editor::Author(author), &room, revision);
                deleted(allowed.map(|()| self.delete(room.into(), revision, effects)))
            }
            Write::DeleteForUser { user, revision } => {
                deleted(Ok(self.delete(Target::User(user), revision, effects)))
            }
            Write::Edit { edit, editor, .. } => {
                match self.edit_as(holder.client(), &editor, edit, effects) {
                    Ok(revision) => Applied::Edited { revision },
                    Err(refusal) => Applied::refused(RequestKind::EditMessage, refusal),
                }
            }
            Write::React { reaction, member, .. } => {
                let member = member.as_ref();
                let is_held = member.is_none_or(|name| self.holds(holder.client(), name));
                let reacted = if is_held {
                    self.react(*reaction, member, effects)
                } else {
                    Err(Refusal::NotOwner)
                };
                match reacted {
                    Ok(revision) => Applied::Reacted { revision },
                    Err(refusal) => Applied::refused(RequestKind::React, refusal),
                }
            }
            Write::Commit { commit, at_ms, .. } => {
                let count = commit.revisions() as u32;
                match self.commit(&commit, Some(holder.client()), at_ms, effects) {
                    Ok((first, values)) => Applied::Committed { first, count, values },
                    Err(Failure::Refused(why)) => Applied::Uncommitted(why),
                    Err(Failure::Blocked(blocked)) => return Err(Written::Blocked(blocked)),
                }
            }
            Write::Close => {
                let (generation, _) = self.live_session(holder.client()).ok_or(Written::Full)?;
                self.expire(holder.client(), generation, Reason::Left, effects);
                Applied::Closed
            }
        })
    }

    /// Allocates sequence numbers and returns the first.
    pub(super) fn allocate(&mut self, count: u32) -> u64 {
        let first = self.next_number;
        self.next_number += u64::from(count);
        first
    }

    fn send_message(
        &mut self,
        client: &ClientId,
        mut stored: StoredMessage,
        effects: &mut Vec<Effect>,
    ) -> Applied {
        let message = &stored.message;
        let sender = self.database.registration(&message.username, &message.device);
        if sender.is_none_or(|it| it.holder.client() != client) {
            return Applied::refused(RequestKind::SendMessage, Refusal::NotOwner);
        }
        if let Some(to) = &message.to {
            let Some(user) = self.database.user(to) else {
                return Applied::refused(RequestKind::SendMessage, Refusal::NotFound);
            };
            let mut recipients: Vec<_> =
                user.devices().iter().map(|it| it.1.holder.principal().clone()).collect();
            recipients.sort_unstable();
            recipients.dedup();
            stored.set_recipients(recipients);
        }
        Applied::Sent { revision: self.add_message(stored, effects) }
    }

    pub(super) fn publish(
        &mut self,
        publication: Publication,
        mark: Option<Mark>,
        sent_at_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Revision {
        let last_only = publication.options.last_only && !publication.options.transient;
        let mut stored = StoredMessage::new(publication, self.revision().next(), sent_at_ms);
        stored.message.published = Some(true);
        stored.set_mark(mark);
        let last = last_only.then(|| stored.clone());
        let revision = self.add_message(stored, effects);
        if let Some(last) = last {
            self.database.change_messages(|it| it.keep_only(&last));
        }
        revision
    }

    pub(super) fn add_message(
        &mut self,
        stored: StoredMessage,
        effects: &mut Vec<Effect>,
    ) -> Revision {
        let stored = Arc::new(stored);
        self.database.push_message(Arc::clone(&stored));
        self.emit(stored.into(), effects);
        self.revision()
    }

    /// Passes a change to webhooks and subscribers.
    pub(super) fn emit(&mut self, mut change: Change, effects: &mut Vec<Effect>) {
        let state = self.database.state();
        let has_state = match &change.event {
            Event::State(it) => state.room_bytes(&it.id.room) > 0,
            Event::Discarded(room) => state.room_bytes(room) > 0,
            Event::Connected(_)
            | Event::Updated(_)
            | Event::Disconnected { .. }
            | Event::Message(_)
            | Event::Deleted(_)
            | Event::DirectDeleted(_)
            | Event::Erased(_)
            | Event::Erasing(_)
            | Event::Edited(_)
            | Event::Reacted(_) => false,
        };
        change.previous = self.database.change_messages(|it| it.record_change(&change, has_state));
        self.database.webhooks.record(&change, &self.database.reserved);
        effects.push(Effect::Changed(change));
    }

    /// The result of a refused join or leave.
    fn refuse(
        &self,
        kind: RequestKind,
        refusal: Refusal,
        registration: (Username, Device),
    ) -> Applied {
        let registration = (self.format() >= Format(4)).then_some(registration);
        Applied::Refused { kind, refusal, registration }
    }

    fn end_sessions(
        &mut self,
        username: Username,
        device: Option<Device>,
        effects: &mut Vec<Effect>,
    ) -> Applied {
        let devices = self.database.user(&username).map(|user| user.devices()).unwrap_or_default();
        let selected =
            devices.iter().filter(|(it, _)| device.as_ref().is_none_or(|only| it == only));
        let holders: Vec<_> = selected.map(|(_, it)| it.holder.identity()).collect();
        if holders.is_empty() {
            let (kind, refusal) = (RequestKind::EndSession, Refusal::NotFound);
            return Applied::refused(kind, refusal);
        }
        for holder in holders {
            // One session may hold several of the user's devices, so an earlier iteration may
            // already have ended it.
            if let Some((generation, _)) = self.live_session(&holder.0) {
                self.expire(&holder.0, generation, Reason::Expired, effects);
                effects.push(Effect::Ended(holder));
            }
        }
        Applied::Ended { username, device, revision: self.database.revision() }
    }

    fn connect(
        &mut self,
        username: Username,
        device: Device,
        mut fresh: Registration,
        effects: &mut Vec<Effect>,
    ) -> Option<Applied> {
        let user = self.database.user(&username);
        let existing = user.and_then(|user| user.registration(&device));
        let appeared = existing.is_none();
        let mut held = false;
        if let Some(existing) = existing {
            fresh.presence.connected_at_ms = existing.presence.connected_at_ms;
            if existing.holder == fresh.holder {
                if existing.presence == fresh.presence {
                    let revision = existing.revision;
                    return Some(Applied::Connected { username, device, revision });
                }
                held = true;
            } else if existing.holder.principal() == fresh.holder.principal() {
                let holder = existing.holder.identity();
                self.end_member_entries(&username, &device, effects);
                self.release(&holder.0, &username, &device);
                let (username, device) = (username.clone(), device.clone());
                effects.push(Effect::Replaced { holder, username, device });
            } else {
                let kind = RequestKind::ConnectUser;
                return Some(self.refuse(kind, Refusal::UsernameTaken, (username, device)));
            }
        } else if self.database.registrations() >= self.bounds.registrations
            || user.is_some_and(|user| user.devices().len() >= limits::DEVICES)
            || self.is_at_registration_limit(&fresh.holder)
        {
            return None;
        }
        if !held && let Some(session) = self.session_mut(fresh.holder.client()) {
            session.registrations.insert(username.clone(), device.clone());
        }
        let revision = self.database.revision().next();
        fresh.revision = revision;
        let registration = Arc::new(fresh);
        let edges =
            self.database.insert(username.clone(), device.clone(), Arc::clone(&registration));
        let event =
            if appeared { Event::Connected(registration) } else { Event::Updated(registration) };
        let (name, previous) = (username.clone(), Revision(0));
        let change =
            Change { revision, username: name, device: device.clone(), event, edges, previous };
        self.emit(change, effects);
        Some(Applied::Connected { username, device, revision })
    }

    /// Whether the session or its token subject has reached its registration limit. The limits
    /// apply only from log format 3, because older servers do not enforce them and all servers must
    /// reach the same result.
    fn is_at_registration_limit(&self, holder: &Holder) -> bool {
        let session = self.sessions.get(holder.client());
        let held = session.map_or(0, |session| session.registrations.len());
        self.format() >= Format(3)
            && (held >= limits::REGISTRATIONS
                || self.database.held_by(holder.principal()) >= limits::SUBJECT_REGISTRATIONS)
    }

    fn disconnect(
        &mut self,
        client: &ClientId,
        username: Username,
        device: Device,
        effects: &mut Vec<Effect>,
    ) -> Applied {
        let kind = RequestKind::DisconnectUser;
        let Some(existing) = self.database.registration(&username, &device) else {
            return self.refuse(kind, Refusal::NotFound, (username, device));
        };
        if existing.holder.client() != client {
            return self.refuse(kind, Refusal::NotOwner, (username, device));
        }
        self.release(client, &username, &device);
        let revision = self.remove(&username, &device, Reason::Left, effects);
        Applied::Disconnected { username, device, revision }
    }

    pub(super) fn remove(
        &mut self,
        username: &Username,
        device: &Device,
        reason: Reason,
        effects: &mut Vec<Effect>,
    ) -> Revision {
        self.end_member_entries(username, device, effects);
        let revision = self.database.revision().next();
        let edges = self.database.remove(username, device);
        let event = Event::Disconnected { reason, online: !edges.name };
        let (username, device) = (username.clone(), device.clone());
        self.emit(
            Change { revision, username, device, event, edges, previous: Revision(0) },
            effects,
        );
        revision
    }

    pub(super) fn release(&mut self, client: &ClientId, username: &Username, device: &Device) {
        if let Some(session) = self.session_mut(client) {
            session.registrations.remove(username, device);
        }
    }
}

/// Converts the outcome of deleting a message into the write's result. `Ok` has the deletion's
/// revision, or `None` if the message was not found, which becomes the refusal `NotFound`.
fn deleted(outcome: Result<Option<Revision>, Refusal>) -> Applied {
    match outcome.and_then(|revision| revision.ok_or(Refusal::NotFound)) {
        Ok(revision) => Applied::Deleted { revision },
        Err(refusal) => Applied::refused(RequestKind::DeleteMessage, refusal),
    }
}
