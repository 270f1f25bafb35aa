//! Lets members edit and delete their own messages, if the room rule's setting `members_edit` or
//! their token's permission `edit` allows that.
//!
//! A request does not name the message's sender, so the server looks up the sender's username, and
//! checks that the token permits that name. The replicated state then checks that the caller's
//! session has registered the name.

use rollcall_replica::Database;
use rollcall_replica::command::{Editor, Write};
use rollcall_shared::id::{Revision, RoomName, Username};
use rollcall_shared::wire::{Error, Request};

use super::{forbidden_to_member, is_publisher, may_read_room, may_register};
use crate::auth::Grant;
use crate::service::link::Link;
use crate::service::{Service, error_texts};

/// Allows a message edit or deletion that was refused for lack of the `publish` permission, if the
/// caller may be the message's author. Otherwise returns an error.
pub(super) fn allow(
    service: &Service,
    link: &Link,
    grant: &Grant,
    request: &Request,
    refusal: Error,
) -> Result<(), Error> {
    let Some((room, revision)) = message_of(request) else { return Err(refusal) };
    let locks = matches!(request, Request::EditMessage(edit) if edit.lock.is_some());
    if locks {
        return Err(refusal);
    }
    if grant.is_anonymous() || !link.sink.is_connection() {
        let advice =
            "members change their own messages by WebSocket, with a token that grants `edit`";
        return Err(forbidden_to_member(room.as_str(), advice));
    }
    let state = service.backend.state();
    let rules = service.rules();
    let rule = rules.of_room(room);
    // Reveal whether the message exists only to a caller that may read or join the room.
    let own_name = Username::new(&format!("{room}/{}", grant.name()));
    let is_insider = may_read_room(service, grant, room, false).is_ok()
        || own_name.is_ok_and(|name| may_register(grant, "username", &name).is_ok());
    if !rule.members_edit && !grant.rights.may_edit(grant.name(), room.as_str()) {
        let setting = match rule.prefix {
            Some(_) => rule.setting("members_edit"),
            None => "members_edit in a [[rooms]] rule".to_owned(),
        };
        let advice =
            format!("to let members change their own messages, grant `edit` or set {setting}");
        return Err(forbidden_to_member(room.as_str(), &advice));
    }
    // `find` skips direct messages, so they count as missing. A caller who did not send a direct
    // message therefore cannot tell it from a message that does not exist.
    let is_missing = || state.database.messages().find(room, revision).is_none();
    // The sender of an archived message is known only once the message is loaded into memory. Until
    // then, the request passes this check if the caller has joined the room, and `complete` looks
    // up the sender later.
    let is_member = || {
        let mut members = state.database.members(room, None).take(SEARCHED_MEMBERS);
        state.database.archived_deletable(room, revision).is_some()
            && members.any(|(name, _)| link.holds(name, &state.database))
    };
    if author(&state.database, grant, room, revision).is_some()
        || is_missing() && (is_insider || is_member())
    {
        return Ok(());
    }
    Err(error_texts::not_the_author())
}

/// Determines whether an authorized edit or deletion is made with the `publish` permission or as
/// the message's author.
pub(in crate::service) fn editor(
    service: &Service,
    link: &Link,
    room: &RoomName,
    revision: Revision,
) -> Editor {
    match &link.state().grant {
        Some(grant) if !is_publisher(grant, room) => {
            Editor::Author(author(&service.backend.state().database, grant, room, revision))
        }
        _ => Editor::Publisher,
    }
}

/// Whether a member's edit or deletion refers to a message that this server may not have applied
/// yet. The message's sender can then be looked up only after a linearizable read.
pub(in crate::service) fn is_ahead(service: &Service, link: &Link, request: &Request) -> bool {
    message_of(request).is_some_and(|(room, revision)| {
        // An empty state also counts as lagging behind the message. A server frees its state to
        // make space for a snapshot from another server, and has no messages until that snapshot
        // has arrived (rule R11a of docs/internals/replication.md).
        let database = &service.backend.state().database;
        service.readable().is_none()
            && (revision > database.revision() || database.stored_bytes() == 0)
            && link.state().grant.as_ref().is_some_and(|grant| !grant.is_anonymous())
            && editor(service, link, room, revision) != Editor::Publisher
    })
}

/// Looks up the author of the message that a member edits or deletes, if the message was not in
/// memory when the write was authorized.
///
/// Returns the message's room if the message is still archived. The write must then wait until the
/// message is in memory. Without an author, the log would refuse the write, and repeat that refusal
/// to every retry.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
pub(in crate::service) fn complete(
    service: &Service,
    grant: Option<&Grant>,
    write: &mut Write,
) -> Result<Option<RoomName>, Error> {
    let is_deletion = matches!(write, Write::DeleteOwn { .. });
    let (room, revision, name) = match write {
        Write::Edit { edit, editor: Editor::Author(name @ None), .. } => {
            (&edit.room, edit.revision, name)
        }
        Write::DeleteOwn { room, revision, author: name @ None } => (&*room, *revision, name),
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
        | Write::React { .. } => return Ok(None),
    };
    let database = &service.backend.state().database;
    *name = grant.and_then(|grant| author(database, grant, room, revision));
    if name.is_none() && database.messages().find(room, revision).is_some() {
        return Err(error_texts::not_the_author());
    }
    let is_archived = if is_deletion {
        database.archived_deletable(room, revision).is_some()
    } else {
        database.archived_message(room, revision).is_some()
    };
    Ok(is_archived.then(|| room.clone()))
}

/// The username that sent the retained message at `revision`. Returns `None` unless the message has
/// an author, and the caller's token permits registering that username.
fn author(
    database: &Database,
    grant: &Grant,
    room: &RoomName,
    revision: Revision,
) -> Option<Username> {
    let stored = database.deletable(room, revision).filter(|it| it.has_author())?;
    let sender = &stored.message.username;
    may_register(grant, "username", sender).is_ok().then(|| sender.clone())
}

/// The room and revision of the message that a request edits or deletes.
fn message_of(request: &Request) -> Option<(&RoomName, Revision)> {
    match request {
        Request::EditMessage(edit) => Some((&edit.room, edit.revision)),
        Request::DeleteMessage(delete) => Some((delete.target.room()?, delete.revision)),
        _ => None,
    }
}

/// The most members of a room that are searched for a name that the caller holds. The search is
/// needed only if the token does not show that the caller belongs to the room.
const SEARCHED_MEMBERS: usize = 1024;
