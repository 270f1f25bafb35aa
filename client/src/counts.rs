//! Counts the messages after a revision in any number of rooms.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use rollcall_shared::id::Username;
use rollcall_shared::limits;
use rollcall_shared::wire::{CountAfter, GetRooms, Request, Rooms};

use crate::registration::parse_name;
use crate::{Client, Error, Revision};

impl Client {
    /// Counts the stored messages of each room after its revision, with one request for every 256
    /// rooms.
    pub fn counts(
        &self,
        rooms: impl IntoIterator<Item = (impl Into<String>, Revision)>,
    ) -> GetCounts {
        let rooms = rooms.into_iter().map(|(room, after)| (room.into(), after)).collect();
        let max = limits::DEFAULT_MAX_COUNT;
        GetCounts { client: self.clone(), rooms, max, by: None, listeners: false }
    }
}

/// The options of [`Client::counts`]. Await it to get the counts, in the order of the rooms.
#[derive(Clone, Debug)]
#[must_use = "a request is not sent unless it is awaited"]
pub struct GetCounts {
    client: Client,
    rooms: Vec<(String, Revision)>,
    max: u32,
    by: Option<String>,
    listeners: bool,
}

/// The number of a room's messages after a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct RoomCount {
    /// The room's name.
    pub room: String,
    /// The number of stored messages, without direct messages.
    pub count: u32,
    /// Whether there may be more messages than `count`.
    pub at_least: bool,
    /// The revision up to which the user must mark the room as read for `count` to become 0. `None`
    /// if no message was counted.
    pub last: Option<Revision>,
    /// The revision of a message by the user named in [`GetCounts::by`], if `count` starts after
    /// that message instead of after the requested revision.
    pub own: Option<Revision>,
    /// The number of members, or 0 if the client may not read the room's presence.
    pub members: u64,
    /// With [`GetCounts::listeners`], the number of connections that receive exactly this room's
    /// messages, up to two seconds ago. `None` if the client may not read the room's presence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listeners: Option<u64>,
    /// Whether a server did not report its number of listening connections, so that the total in
    /// `listeners` may be too low.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub listeners_partial: bool,
    /// The revision at which the messages were counted.
    pub revision: Revision,
}

impl GetCounts {
    /// Caps the counts, at 1 to 100. The default is 99.
    pub const fn max(mut self, max: u32) -> Self {
        self.max = max;
        self
    }

    /// Names the reading user. If that user has recently sent a message to a room, the earlier
    /// messages count as read, and only the later ones are counted.
    pub fn by(self, name: &str) -> Self {
        Self { by: Some(name.to_owned()), ..self }
    }

    /// With `true`, also counts each room's [listeners](RoomCount::listeners).
    pub const fn listeners(mut self, listeners: bool) -> Self {
        self.listeners = listeners;
        self
    }

    async fn run(self) -> Result<Vec<RoomCount>, Error> {
        check_range("max", self.max, limits::MAX_COUNT)?;
        let by = self.by.map(|name| parse_name::<Username>("by", &name)).transpose()?;

        let mut counts = Vec::new();
        let mut seen = BTreeSet::new();
        for (at, (room, after)) in self.rooms.iter().enumerate() {
            let field = format!("counts[{at}].room");
            if !seen.insert(room) {
                return Err(Error::invalid(&field, format!("{field} {room:?} appears twice")));
            }
            let after = Some(*after).filter(|it| it.0 > 0);
            counts.push(CountAfter::new(parse_name(&field, room)?).after(after));
        }

        let client = &self.client;
        let request =
            &GetRooms::new().max(self.max).by(by).listeners(self.listeners.then_some(true));
        let pages = counts.chunks(limits::ROOMS).enumerate().map(|(at, chunk)| async move {
            let send =
                || client.call::<Rooms>(Request::GetRooms(request.clone().counts(chunk.to_vec())));
            let page = client.retry_refused(send).await;
            page.map_err(|it| renumber(it, "counts", |index| Some(index + at * limits::ROOMS)))
        });

        let mut rooms = Vec::new();
        for page in try_join_all(pages).await? {
            rooms.extend(page.rooms.into_iter().map(|it| RoomCount {
                room: it.room.to_string(),
                count: it.count.unwrap_or_default(),
                at_least: it.at_least == Some(true),
                last: it.last,
                own: it.own,
                members: it.members,
                listeners: it.listeners,
                listeners_partial: it.listeners_partial == Some(true),
                revision: page.revision.unwrap_or_default(),
            }));
        }
        Ok(rooms)
    }
}

impl IntoFuture for GetCounts {
    type Output = Result<Vec<RoomCount>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}

pub(crate) fn check_range(field: &str, value: u32, max: u32) -> Result<(), Error> {
    if !(1..=max).contains(&value) {
        return Err(Error::invalid(field, format!("{field} must be from 1 to {max}, got {value}")));
    }
    Ok(())
}

/// If the error's `field` is a path into the array `list`, such as `list[3].room`, returns the
/// index and the rest of the path.
pub(crate) fn item_of<'a>(error: &'a Error, list: &str) -> Option<(usize, &'a str)> {
    let path = error.field.as_ref()?.strip_prefix(list)?.strip_prefix('[')?;
    path.split_once(']').and_then(|(index, rest)| Some((index.parse().ok()?, rest)))
}

/// Corrects the array index in an error's `field` after a long list was split into several
/// requests. `map` converts an index within one request to the index in the caller's whole list.
pub(crate) fn renumber(
    mut error: Error,
    list: &str,
    map: impl Fn(usize) -> Option<usize>,
) -> Error {
    let field =
        item_of(&error, list).and_then(|(at, rest)| Some(format!("{list}[{}]{rest}", map(at)?)));
    error.field = field.or(error.field);
    error
}
