//! Applies edits and deletions of retained messages.

use std::sync::Arc;

use rollcall_shared::id::{ClientId, Revision, RoomName};
use rollcall_shared::wire::{Encoding, Message, MessageDeleted, MessageEdited, Target};

use super::{Change, Directory, Effect, Event, Scope, StoredMessage, User};
use crate::command::{Edit, Editor, Refusal};

impl Directory {
    /// Checks that the session of `client` may edit or delete a message as `editor`.
    pub(super) fn check_editor(
        &self,
        client: &ClientId,
        editor: &Editor,
        room: &RoomName,
        revision: Revision,
    ) -> Result<(), Refusal> {
        let Editor::Author(name) = editor else { return Ok(()) };
        let stored = self.database.messages().find(room, revision).filter(|_| name.is_some());
        let Message { username, published, .. } = &stored.ok_or(Refusal::NotFound)?.message;
        let devices = self.database.user(username).map(User::devices).unwrap_or_default();
        let is_author = name.as_ref() == Some(username)
            && *published != Some(true)
            && devices.iter().any(|(_, it)| it.holder.client() == client);
        let is_allowed = is_author && self.database.rules().of_room(room).members_edit;
        if is_allowed { Ok(()) } else { Err(Refusal::NotOwner) }
    }

    /// Applies an edit in the session of `client`, and returns its revision.
    pub(super) fn edit_as(
        &mut self,
        client: &ClientId,
        editor: &Editor,
        edit: Edit,
        effects: &mut Vec<Effect>,
    ) -> Result<Revision, Refusal> {
        self.check_editor(client, editor, &edit.room, edit.revision)?;
        let stored = || self.database.messages().find(&edit.room, edit.revision);
        if *editor != Editor::Publisher && stored().is_some_and(|it| it.is_locked) {
            return Err(Refusal::Locked);
        }
        self.edit(edit, effects).ok_or(Refusal::NotFound)
    }

    /// Replaces the data of a retained message and returns the revision of the edit.
    pub(super) fn edit(&mut self, edit: Edit, effects: &mut Vec<Effect>) -> Option<Revision> {
        let Edit { room, revision: edited, data, is_base64, lock } = edit;
        let mut stored = StoredMessage::clone(self.database.messages().find(&room, edited)?);
        let (revision, encoding) = (self.revision().next(), is_base64.then_some(Encoding::Base64));
        stored.message =
            stored.message.data(data.clone()).encoding(encoding).edit_revision(revision);
        stored.is_locked = lock.unwrap_or(stored.is_locked);
        let stored = Arc::new(stored);
        self.database.set_revision(revision);
        self.database.change_messages(|it| it.replace(Arc::clone(&stored)));
        let edit = MessageEdited::new(room, edited, data, revision).encoding(encoding);
        let event = Event::Edited(Arc::new(edit));
        self.emit(Change { revision, event, ..stored.into() }, effects);
        Some(revision)
    }

    /// Deletes a retained message and returns the revision of the deletion.
    pub(super) fn delete(
        &mut self,
        target: Target,
        deleted: Revision,
        effects: &mut Vec<Effect>,
    ) -> Option<Revision> {
        let (scope, revision) = (Scope::from(&target), self.revision().next());
        let stored = self.database.change_messages(|it| it.delete(scope, deleted, revision))?;
        self.database.set_revision(revision);
        let event = Event::Deleted(MessageDeleted::new(target, deleted, revision));
        self.emit(Change { revision, event, ..stored.into() }, effects);
        Some(revision)
    }
}
