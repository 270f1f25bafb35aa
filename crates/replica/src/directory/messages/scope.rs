//! The keys of message histories, and which of them a subscription covers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Bound;

use imbl::OrdMap;
use rollcall_shared::id::{RoomName, Subject, Username};
use rollcall_shared::wire::{Filter, RoomSet, Target};
use smol_str::SmolStr;

/// A borrowed subscription filter.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// Selects the rooms that these usernames belong to.
    Usernames(&'a [Username]),
    /// Selects the rooms of all usernames that start with this string, which may be empty.
    Prefix(&'a str),
    /// Selects one room, without the rooms nested under it.
    Room(&'a RoomName),
    /// The messages addressed to this user, identified by JWT subject.
    User(&'a Subject),
    /// Selects several rooms, and the messages addressed to a user.
    Rooms(&'a RoomSet),
}

impl<'a> Scope<'a> {
    /// The keys of the message histories that this subscription scope names directly. A prefix scope also covers nested
    /// rooms, which are not listed.
    pub(super) fn keys(self) -> BTreeSet<Cow<'a, str>> {
        match self {
            Self::Usernames(names) => names.iter().map(|it| room_of(it.as_str()).into()).collect(),
            // A subscription's username prefix can end in the middle of a name: `a/b` matches `a/bob`. So also
            // include the room of such names, which is the text up to the last slash (`a/`).
            Self::Prefix(prefix) => [room_of(prefix).into()].into(),
            Self::Room(room) => [format!("{room}/").into()].into(),
            Self::User(subject) => [subject_key(subject).into()].into(),
            Self::Rooms(set) => {
                let rooms = set.rooms.iter().map(|room| [room.as_str(), "/"].concat());
                rooms.chain(set.user.as_ref().map(subject_key)).map(Cow::from).collect()
            }
        }
    }

    /// Returns the value in `histories` of each room that this subscription scope covers, and of the room of
    /// `inbox` (the recipient of direct messages). No room is returned twice.
    pub(crate) fn select<'m, T: Clone>(
        self,
        histories: &'m OrdMap<SmolStr, T>,
        inbox: Option<&Username>,
    ) -> impl Iterator<Item = &'m T> {
        let mut keys: BTreeSet<Cow<'_, str>> = self.keys();
        keys.extend(inbox.map(|name| room_of(name.as_str()).into()));
        let mut nested = None;
        if let Self::Prefix(prefix) = self {
            let first = prefix.max(AFTER_SUBJECTS);
            keys.retain(|key| key.is_empty() || !key.starts_with(prefix));
            let rest = histories.range::<_, str>((Bound::Included(first), Bound::Unbounded));
            nested = Some(rest.take_while(move |(key, _)| key.starts_with(prefix)));
        }
        let exact: Vec<_> = keys.iter().filter_map(|key| histories.get(&**key)).collect();
        exact.into_iter().chain(nested.into_iter().flatten().map(|(_, entry)| entry))
    }
}

impl<'a> From<&'a Filter> for Scope<'a> {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn from(filter: &'a Filter) -> Self {
        match filter {
            Filter::Usernames(names) => Self::Usernames(names),
            Filter::Prefix(prefix) => Self::Prefix(prefix.as_str()),
            Filter::All => Self::Prefix(""),
            Filter::Room(room) => Self::Room(room),
            Filter::User(subject) => Self::User(subject),
            Filter::Rooms(set) => Self::Rooms(set),
            _ => Self::Usernames(&[]),
        }
    }
}

impl<'a> From<&'a Target> for Scope<'a> {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn from(target: &'a Target) -> Self {
        match target {
            Target::Room(room) => Self::Room(room),
            Target::User(subject) => Self::User(subject),
            _ => Self::Usernames(&[]),
        }
    }
}

impl<'a> From<&'a RoomName> for Scope<'a> {
    fn from(room: &'a RoomName) -> Self {
        Self::Room(room)
    }
}

/// The key for a name's room: the name up to and including its last slash.
pub(crate) fn room_of(name: &str) -> &str {
    &name[..name.rfind('/').map_or(0, |slash| slash + 1)]
}

/// The map key for the history of messages addressed to a token subject (user). It starts with a space, which no
/// username contains.
pub(crate) fn subject_key(subject: &Subject) -> String {
    format!(" {subject}")
}

/// Whether a history's key belongs to a token subject instead of a room.
pub(crate) fn is_subject_key(key: &str) -> bool {
    key.starts_with(' ')
}

/// A key that separates the two kinds of entry in the sorted map of message histories. The histories of token
/// subjects (users) sort before it, and those of rooms do not.
const AFTER_SUBJECTS: &str = "!";
