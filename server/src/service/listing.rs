//! A list of users and messages at one revision.
//!
//! A subscription's snapshot is read lazily through a [`View`], so a large one takes little memory.

mod view;

use std::sync::Arc;

use rollcall_replica::directory::{KeyPrefixes, ReactionView};
use rollcall_replica::{Database, Registration, StoredMessage, User};
use rollcall_shared::id::{Revision, RoomName, SubscriptionId, Username};
use rollcall_shared::wire::Filter;

use crate::archive::FetchedObjects;
use view::Members;
pub(crate) use view::{Changed, Follower, View};

/// The users and messages of a response that have not been encoded yet.
pub(crate) struct Listing {
    pub(crate) head: Head,
    /// The users that were requested by name.
    named: std::vec::IntoIter<(Username, User)>,
    /// The members and state entries of a subscription's snapshot.
    view: Option<View>,
    pub(crate) unknown: std::vec::IntoIter<Username>,
    pub(crate) messages: std::vec::IntoIter<Arc<StoredMessage>>,
    pub(crate) revision: Revision,
    /// The subscription whose initial snapshot this list is, if any.
    pub(crate) subscription: Option<SubscriptionId>,
    /// How the messages' reactions are sent, if at all.
    pub(crate) reactions: Option<ReactionView>,
    /// The data from which a subscriber to direct messages (`inbox`) learns which of them were
    /// deleted while it was disconnected.
    pub(crate) direct: Option<DirectDeletions>,
    /// The size of the state entries that follow the list, if the subscription has `state`.
    state_bytes: Option<usize>,
}

/// The type of response that carries a list of users.
#[derive(Clone, Copy)]
pub(crate) enum Head {
    UserAddress,
    Subscribed {
        recovered: Option<bool>,
        /// Whether some requested messages were evicted. `None` if no messages were requested.
        messages_lost: Option<bool>,
        is_truncated: bool,
    },
}

/// The data from which a resuming subscriber learns which of its direct messages were deleted.
///
/// `last` is the latest revision at which one may have been deleted, and `retained` lists the
/// revisions of those that still exist. An unlisted message up to the revision `evicted` may have
/// been evicted instead of deleted. `Subscribed` sends these as `direct_deleted`, `direct_retained`
/// and `direct_evicted`.
pub(crate) struct DirectDeletions {
    pub(crate) last: Revision,
    pub(crate) retained: Option<Vec<Revision>>,
    pub(crate) evicted: Option<Revision>,
}

/// The messages with which a subscription's snapshot starts.
pub(crate) struct Earlier {
    pub(crate) messages: Vec<Arc<StoredMessage>>,
    /// Whether a message after the subscription's `since` was evicted.
    pub(crate) is_lost: bool,
    /// Whether a room has fewer messages than requested because some were evicted.
    pub(crate) is_truncated: bool,
}

impl Listing {
    /// The response to a lookup of `names`.
    pub(crate) fn lookup(names: Vec<Username>, database: &Database) -> Self {
        let mut known = Vec::with_capacity(names.len());
        let mut unknown = Vec::new();
        for name in names {
            match database.user(&name) {
                Some(user) => known.push((name, user.clone())),
                None => unknown.push(name),
            }
        }
        Self {
            head: Head::UserAddress,
            named: known.into_iter(),
            view: None,
            unknown: unknown.into_iter(),
            messages: Vec::new().into_iter(),
            revision: database.revision(),
            subscription: None,
            reactions: None,
            direct: None,
            state_bytes: None,
        }
    }

    /// Creates a subscription's snapshot of the matching users. If the client requested earlier
    /// messages, `before` holds them.
    #[warn(clippy::wildcard_enum_match_arm)]
    pub(crate) fn subscribed(
        subscription: SubscriptionId,
        filter: &Filter,
        recovered: Option<bool>,
        database: &Database,
        before: Option<Earlier>,
    ) -> Self {
        let is_truncated = before.as_ref().is_some_and(|it| it.is_truncated);
        let (messages, messages_lost) = before.map(|it| (it.messages, it.is_lost)).unzip();
        let message_bytes = messages.iter().flatten().map(|stored| stored.bytes()).sum();
        let (mut named, mut members) = (Vec::new(), Vec::new());
        match filter {
            Filter::Usernames(names) => {
                named.extend(
                    names
                        .iter()
                        .filter_map(|name| Some((name.clone(), database.user(name)?.clone()))),
                );
            }
            Filter::Prefix(prefix) => members.push(Members::Prefix(prefix.as_str().to_owned())),
            Filter::Room(_) | Filter::Rooms(_) => {
                members.extend(filter.rooms().iter().cloned().map(Members::Room));
            }
            Filter::All => members.push(Members::Prefix(String::new())),
            Filter::User(_) => {}
            _ => {}
        }
        Self {
            head: Head::Subscribed { recovered, messages_lost, is_truncated },
            named: named.into_iter(),
            view: Some(View::new(database, members, message_bytes)),
            unknown: Vec::new().into_iter(),
            messages: messages.unwrap_or_default().into_iter(),
            revision: database.revision(),
            subscription: Some(subscription),
            reactions: None,
            direct: None,
            state_bytes: None,
        }
    }

    /// Adds room state to a subscription's snapshot, after its users and messages: the entries of
    /// `rooms` that match `keys`. The rooms must be distinct.
    ///
    /// Returns an upper bound on the size of the entries, measured as for the limit
    /// `room_state_bytes`.
    pub(crate) fn add_state(&mut self, rooms: &[RoomName], keys: &KeyPrefixes) -> usize {
        self.state_bytes = self.view.as_ref().map(|view| view.add_state(rooms, keys));
        self.state_bytes.unwrap_or(0)
    }

    /// Keeps `held`, the room state and messages that were fetched from the archive for a
    /// subscription's snapshot, in memory until the snapshot is sent. Call this after
    /// [`Listing::add_state`].
    ///
    /// If the snapshot's messages have at most `message_limit` bytes, only the fetched room state
    /// is kept, and the messages count against the connection's memory instead. `database` is the
    /// replicated state at the snapshot's revision, without any of the fetched data.
    pub(crate) fn hold(&self, held: FetchedObjects, database: &Database, message_limit: usize) {
        if let Some(view) = &self.view {
            view.hold(held, database, message_limit);
        }
    }

    /// The source of the state entries that follow the list, if any do.
    pub(crate) fn state(&self) -> Option<&View> {
        self.view.as_ref().filter(|_| self.state_bytes.is_some())
    }

    /// The handle through which the shard makes a partly sent snapshot read its remaining items
    /// from a newer state, after saving the old versions of those that have changed. Without that,
    /// a slow client would keep the whole old state in memory.
    pub(crate) fn follower(&self) -> Option<Follower> {
        self.view.as_ref().map(View::follower)
    }

    /// The memory of the response's unsent users and messages. It excludes old data that a
    /// subscription's snapshot keeps alive, which [`Follower::bytes`] counts.
    pub(crate) fn held_bytes(&self) -> usize {
        let named: usize = self.named.as_slice().iter().map(|(_, user)| user_bytes(user)).sum();
        named + size_of_val(self.unknown.as_slice()) + size_of_val(self.messages.as_slice())
    }

    /// Records that messages of this total size were sent.
    pub(crate) fn release_messages(&self, bytes: usize) {
        if let Some(view) = &self.view {
            view.release_messages(bytes);
        }
    }

    /// Whether enough items are left that encoding should run on a helper thread.
    pub(crate) fn is_large(&self) -> bool {
        let users = self.named.len() + self.view.as_ref().map_or(0, |view| view.count_users(LARGE));
        let state = self.state_bytes.unwrap_or(0) / STATE_ITEM_BYTES;
        users + self.unknown.len() + self.messages.len() + state >= LARGE
    }

    pub(crate) fn next_user(&mut self) -> Option<(Username, User)> {
        let mut first = None;
        self.take_users(|name, user| {
            first.is_none() && first.replace((name.clone(), user.clone())).is_none()
        });
        first
    }

    /// Passes the remaining users to the callback `take` until it refuses one. The next call starts
    /// with the refused user. Returns whether no users remain.
    pub(crate) fn take_users(&mut self, mut take: impl FnMut(&Username, &User) -> bool) -> bool {
        while self.named.as_slice().first().is_some_and(|(name, user)| take(name, user)) {
            self.named.next();
        }
        self.named.len() == 0 && self.view.as_ref().is_none_or(|view| view.take_users(take))
    }
}

/// The approximate memory of a user and its registrations.
fn user_bytes(user: &User) -> usize {
    let metas = user.devices().iter().filter_map(|(_, it)| it.presence.meta.as_ref());
    size_of::<(Username, User)>()
        + user.devices().len() * size_of::<Registration>()
        + metas.map(|meta| meta.as_str().len()).sum::<usize>()
}

/// A listing with this many users or messages counts as large.
const LARGE: usize = 512;
/// This many bytes of room state take about as long to encode as one user.
const STATE_ITEM_BYTES: usize = 512;
