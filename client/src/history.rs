//! Requests about rooms that need no subscription: history pages, the room list and deletion.

use rollcall_shared::id::{Prefix, RoomName};
use rollcall_shared::message::api::Rooms;
use rollcall_shared::wire::{DeleteMessage, Deleted, GetMessages, GetRooms, Messages, Request};

use crate::registration::parse_name;
use crate::{Client, Error, Revision, RoomChange};

/// A page of a room's history.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct History {
    /// The messages, oldest first.
    pub messages: Vec<RoomChange>,
    /// Whether older messages are retained. Pass the revision of the first message as `before` to get them.
    pub more: bool,
}

impl Client {
    /// Returns the newest `limit` (1 to 1000) messages of exactly this room below the revision `before`.
    ///
    /// # Errors
    /// `forbidden` without permission to read the room, or one of the common errors listed under `Client`.
    pub async fn get_messages(
        &self,
        room: &str,
        before: Option<Revision>,
        limit: u32,
    ) -> Result<History, Error> {
        let request = GetMessages::new(parse_name::<RoomName>("room", room)?.into())
            .before(before)
            .limit(limit);
        let Messages { messages, more, .. } = self.call(Request::GetMessages(request)).await?;
        let prefix = format!("{room}/");
        let messages = messages.into_iter().map(|it| RoomChange::retained(&prefix, it)).collect();
        Ok(History { messages, more })
    }

    /// Lists up to `limit` (1 to 1000) rooms that have members, by name. `after` is the last room of the previous
    /// page.
    ///
    /// # Errors
    /// `forbidden` without permission to subscribe to the prefix, or one of the common errors listed under
    /// `Client`.
    pub async fn get_rooms(
        &self,
        prefix: Option<&str>,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Rooms, Error> {
        let prefix = prefix.map(|it| parse_name::<Prefix>("prefix", it)).transpose()?;
        let after = after.map(|it| parse_name::<RoomName>("after", it)).transpose()?;
        self.call(Request::GetRooms(GetRooms::new().prefix(prefix).after(after).limit(limit))).await
    }

    /// Deletes a message from a room's history, and returns the revision of the deletion.
    ///
    /// # Errors
    /// `not_found` if the room retains no such message, `forbidden` without the `publish` permission.
    pub async fn delete_message(&self, room: &str, revision: Revision) -> Result<Revision, Error> {
        let request = DeleteMessage::new(parse_name::<RoomName>("room", room)?.into(), revision);
        self.call(Request::DeleteMessage(request)).await.map(|Deleted { revision, .. }| revision)
    }
}
