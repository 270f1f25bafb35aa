//! Finds the subject (user) of a disconnected session. The expiry timers need it, because they
//! count reconnects by subject when they decide whether to postpone an expiry.
//!
//! A Pusher socket has no token, and never resumes its session. Its subject is therefore the app
//! and `user_id` in its usernames. That subject counts as reconnected when another socket registers
//! one of those usernames.

use rollcall_shared::id::{ClientId, Device, Username};

use crate::command::Principal;
use crate::directory::{Database, Directory};
use crate::sessions::Identity;

/// A live session that has lost its last connection.
#[derive(Clone, Debug)]
pub(crate) struct Absence {
    pub(super) identity: Identity,
    /// The session's subject (user), or `None` if no reconnect is worth waiting for: the session is
    /// a Pusher socket without a user, or its user has already rejoined on another socket.
    pub(super) subject: Option<SubjectKey>,
    /// The number of the subject's live sessions.
    pub(super) sessions: usize,
    /// The number of subjects that have a live session. Each Pusher socket counts as one subject.
    pub(super) all_subjects: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SubjectKey {
    Principal(Principal),
    /// A Pusher app and a `user_id`.
    Member(Box<str>, Box<str>),
}

impl Absence {
    pub(crate) fn new(
        directory: &Directory,
        identity: Identity,
        is_attached: impl Fn(&Identity) -> bool,
    ) -> Self {
        let (client, principal) = &identity;
        let database = directory.database();
        let mut held = directory.registrations_of(client).peekable();
        let is_socket =
            held.peek().is_some_and(|(name, _)| database.reserved_prefix(name.as_str()).is_some());

        let subject = if is_socket {
            let has_rejoined = |name| others(database, name, client).any(|it| is_attached(&it));
            held.find_map(|(name, device)| {
                member(database, name, device).filter(|_| !has_rejoined(name))
            })
        } else {
            Some(SubjectKey::Principal(principal.clone()))
        };

        let sessions = directory.census().sessions_of(principal);
        let all_subjects = directory.census().principals();
        Self { identity, subject, sessions, all_subjects }
    }
}

/// The Pusher user (app and `user_id`) in a username `<reserved prefix><app>/<channel>/<user_id>`.
/// Returns `None` for a socket without a user, which has its device in place of the `user_id`.
pub(super) fn member(database: &Database, name: &Username, device: &Device) -> Option<SubjectKey> {
    let prefix = database.reserved_prefix(name.as_str())?;
    let (app, rest) = name.as_str().strip_prefix(prefix.as_str())?.split_once('/')?;
    let (_channel, user) = rest.rsplit_once('/')?;
    (user != device.as_str()).then(|| SubjectKey::Member(app.into(), user.into()))
}

/// The usernames with which a Pusher socket is a member of presence channels.
pub(super) fn memberships<'a>(
    directory: &'a Directory,
    client: &ClientId,
) -> impl Iterator<Item = &'a Username> + use<'a> {
    let held = directory.registrations_of(client);
    held.filter_map(|(name, device)| member(directory.database(), name, device).map(|_| name))
}

/// The sessions that have registered the username `name`, except the session of `client`.
pub(super) fn others<'a>(
    database: &'a Database,
    name: &Username,
    client: &'a ClientId,
) -> impl Iterator<Item = Identity> + use<'a> {
    let devices = database.user(name).into_iter().flat_map(|user| user.devices());
    let holders = devices.map(|(_, registration)| registration.holder.identity());
    holders.filter(move |(other, _)| other != client)
}
