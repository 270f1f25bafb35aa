//! Isolates the names under the reserved prefix `$pusher/`, which belong to the Pusher protocol
//! adapter.
//!
//! These checks come in addition to those of [`super::authorize`], and apply without authentication
//! too. A permission passes them only if its pattern literally starts with `$pusher/`, so `*` does
//! not. They also keep every client out of the room in which the outbox records its progress.

use std::slice::from_ref;
use std::time::Duration;

use rollcall_replica::Database;
use rollcall_replica::command::Call;
use rollcall_replica::operation::Outcome;
use rollcall_shared::id::{Prefix, RoomName, Username};
use rollcall_shared::limits::{OUTBOX_ROOM, RESERVED_PREFIX, USERNAME_BYTES};
use rollcall_shared::wire::{Commit, Error, ErrorCode, Filter, GetRooms, Request, Rooms, Target};
use tokio::time::sleep;

use super::authorize::{counts_need_presence, narrow, watches};
use super::topic::{Topic, wants_content};
use super::{Service, error_texts};
use crate::auth::{Grant, matches_any, may_watch};
use crate::outbox::cursor;

impl Service {
    /// Reserves the name prefix of Pusher apps in the replicated log, unless it is reserved
    /// already. A protocol adapter serves no client before that.
    pub(crate) async fn reserve(&self) -> Result<(), Error> {
        if is_reserved_in(&self.backend.state().database) {
            return Ok(());
        }
        let prefix = Prefix::new(RESERVED_PREFIX).expect("the prefix is valid");
        match self.backend.calls().apply(Call::Reserve(prefix), None).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(_) => Err(error_texts::unexpected()),
            Err(why) => Err(error_texts::not_applied(why)),
        }
    }

    /// Reserves the name prefix of Pusher apps as soon as one is configured.
    pub(crate) async fn reserve_for_apps(&self) {
        let mut access = self.context.access_changes();
        while access.wait_for(|access| !access.pusher.is_empty()).await.is_ok()
            && self.reserve().await.is_err()
        {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Whether this name is reserved for Pusher apps. Such names are hidden from every filter that
    /// also matches unreserved names, such as a subscription to all users.
    pub(super) fn hides(&self, name: &str) -> bool {
        name.starts_with(RESERVED_PREFIX) && is_reserved_in(&self.backend.state().database)
    }

    pub(super) const fn isolation<'a>(&'a self, grant: Option<&'a Grant>) -> Isolation<'a> {
        Isolation { service: self, grant }
    }
}

/// Whether this is the outbox's own room, which listings omit because no caller can open it.
pub(crate) fn is_outbox_room(database: &Database, room: &RoomName) -> bool {
    room.as_str() == OUTBOX_ROOM && database.reserved_prefix(cursor::PREFIX).is_some()
}

/// Lists up to `limit` rooms, without the outbox's own room. It asks `list` for one more, in case
/// that room is among them.
pub(crate) fn without_outbox_room(
    database: &Database,
    limit: usize,
    list: impl FnOnce(usize) -> Rooms,
) -> Rooms {
    let mut page = list(limit + 1);
    page.rooms.retain(|room| !is_outbox_room(database, &room.room));

    page.more |= page.rooms.len() > limit;
    page.rooms.truncate(limit);
    page
}

pub(super) fn is_reserved_in(database: &Database) -> bool {
    database.reserved_prefix(RESERVED_PREFIX).is_some()
}

/// Checks one caller's access to the names reserved for Pusher apps.
#[derive(Clone, Copy)]
pub(super) struct Isolation<'a> {
    service: &'a Service,
    grant: Option<&'a Grant>,
}

impl Isolation<'_> {
    #[warn(clippy::wildcard_enum_match_arm)]
    pub(super) fn check(self, request: &Request) -> Result<(), Error> {
        match request {
            Request::ConnectUser(connect) => self.register("username", &connect.username),
            Request::EndSession(end) => self.register("username", &end.username),
            // No permission is needed, because a client can remove only its own registrations.
            // `hide_holder` keeps the error from revealing whether another client has registered
            // the name.
            Request::DisconnectUser(leave) => {
                self.is_reserved("username", leave.username.as_str()).map(drop)
            }
            Request::GetUserAddress(lookup) => self.look_up("usernames", &lookup.usernames),
            Request::Subscribe(subscribe) => {
                subscribe.inbox.iter().try_for_each(|inbox| self.register("inbox", inbox))?;
                let narrowed = self.grant.and_then(|grant| narrow(grant, &subscribe.filter));
                let filter = narrowed.as_ref().unwrap_or(&subscribe.filter);
                self.subscribe(filter, wants_content(subscribe), subscribe.wants_presence())
            }
            Request::SendMessage(message) => {
                self.register("username", &message.username)?;
                self.look_up("to", message.to.as_slice())
            }
            Request::Publish(publish) => match &publish.room {
                Some(room) if may_be_reserved(room) => {
                    self.publish(room, publish.sender()?.as_str())
                }
                _ => Ok(()),
            },
            Request::EditMessage(edit) => self.publish(&edit.room, edit.room.prefix().as_str()),
            Request::React(react) => self.publish(&react.room, react.room.prefix().as_str()),
            Request::DeleteMessage(delete) => delete
                .target
                .room()
                .map_or(Ok(()), |room| self.publish(room, room.prefix().as_str())),
            Request::GetMessages(page) => self.read_history(&page.target),
            Request::Commit(commit) => self.commit(commit),
            Request::GetState(page) => self.read_room(&page.room, false),
            Request::GetRooms(page) => self.get_rooms(page),
            Request::GetSequenceNumber(_)
            | Request::Hello(_)
            | Request::Unsubscribe(_)
            | Request::GetStatus
            | Request::Ping => Ok(()),
            _ => Err(error_texts::unsupported()),
        }
    }

    pub(super) fn get_rooms(self, page: &GetRooms) -> Result<(), Error> {
        let Some(counts) = &page.counts else { return self.list_rooms(page.prefix.as_ref()) };
        let presence = counts_need_presence(self.service, page);
        counts.iter().enumerate().try_for_each(|(index, it)| {
            self.read_room(&it.room, presence).map_err(|error| error.in_item("counts", index))
        })
    }

    pub(super) fn covers(self, topic: &Topic) -> bool {
        self.subscribe(&topic.filter, topic.wants_content(), topic.wants_presence()).is_ok()
            && topic.inbox.iter().all(|inbox| self.register("inbox", inbox).is_ok())
    }

    #[warn(clippy::wildcard_enum_match_arm)]
    pub(super) fn subscribe(
        self,
        filter: &Filter,
        messages: bool,
        presence: bool,
    ) -> Result<(), Error> {
        match filter {
            Filter::Usernames(all) if messages => {
                all.iter().map(Username::as_str).try_for_each(|name| {
                    self.require("usernames", name, "watch", |it| {
                        reaches(it, &it.rights.watch, name)
                    })
                })
            }
            Filter::Usernames(all) => self.look_up("usernames", all),
            Filter::Prefix(prefix) => {
                self.require("prefix", prefix.as_str(), "watch", |it| watches_all(it, prefix))
            }
            Filter::Room(room) => self.read_room(room, presence),
            Filter::Rooms(set) => set.rooms.iter().enumerate().try_for_each(|(index, room)| {
                self.read_room(room, presence).map_err(|it| error_texts::in_rooms(index, it))
            }),
            Filter::All | Filter::User(_) => Ok(()),
            _ => Err(error_texts::unsupported()),
        }
    }

    pub(super) fn register(self, field: &str, name: &Username) -> Result<(), Error> {
        let name = name.as_str();
        self.require(field, name, "register", |grant| {
            is_in_rooms(grant, name) && name.rsplit('/').next() == Some(grant.name())
                || explicit(&grant.rights.register).any(|it| matches_any(it, grant.name(), name))
        })
    }

    pub(super) fn look_up(self, field: &str, all: &[Username]) -> Result<(), Error> {
        all.iter().map(Username::as_str).try_for_each(|name| {
            self.require(field, name, "look_up", |it| reaches(it, &it.rights.look_up, name))
        })
    }

    pub(super) fn read_history(self, target: &Target) -> Result<(), Error> {
        target.room().map_or(Ok(()), |room| self.read_room(room, false))
    }

    pub(super) fn read_room(self, room: &RoomName, presence: bool) -> Result<(), Error> {
        let prefix = room.prefix();
        self.require("room", prefix.as_str(), "watch", |grant| {
            let access = self.service.context.access();
            let mut public = access.auth.iter().flat_map(|auth| explicit(auth.public_rooms()));
            is_in_rooms(grant, prefix.as_str())
                || watches_all(grant, &prefix)
                || !presence && public.any(|it| matches_any(it, "", room.as_str()))
        })
    }

    pub(super) fn list_rooms(self, prefix: Option<&Prefix>) -> Result<(), Error> {
        let Some(prefix) = prefix else { return Ok(()) };
        // A caller whose `watch` permission does not cover the prefix passes this check too,
        // because it is shown only the rooms that its token's `rooms` permission lists.
        self.require("prefix", prefix.as_str(), "watch", |grant| {
            watches_all(grant, prefix) || !watches(grant, prefix.as_str())
        })
    }

    fn commit(self, commit: &Commit) -> Result<(), Error> {
        for (index, it) in commit.conditions.iter().flatten().enumerate() {
            self.read_room(&it.room, false).map_err(|it| it.in_item("conditions", index))?;
        }
        for (index, it) in commit.changes.iter().flatten().enumerate() {
            let allowed = self.publish(&it.room, it.room.prefix().as_str());
            allowed.map_err(|it| it.in_item("changes", index))?;
        }
        commit.messages.iter().flatten().enumerate().try_for_each(|(index, it)| {
            self.check(&Request::Publish(it.clone())).map_err(|it| it.in_item("messages", index))
        })
    }

    fn publish(self, room: &RoomName, sender: &str) -> Result<(), Error> {
        self.require("room", sender, "publish", |grant| {
            explicit(&grant.rights.publish).any(|it| matches_any(it, grant.name(), room.as_str()))
        })
    }

    fn require(
        self,
        field: &str,
        name: &str,
        right: &str,
        allows: impl FnOnce(&Grant) -> bool,
    ) -> Result<(), Error> {
        if !self.is_reserved(field, name)? || self.grant.is_some_and(allows) {
            return Ok(());
        }
        let message = format!(
            "permission denied for the reserved name {name:?}; use a token that grants `{right}` \
             with a pattern that starts with {RESERVED_PREFIX:?}"
        );
        Err(Error::in_field(field, message).code(ErrorCode::Forbidden))
    }

    /// Whether a name is reserved for Pusher apps. Only reserved names may exceed the normal length
    /// limit. So this returns an error for an overlong name with the Pusher prefix if the cluster
    /// has not reserved that prefix.
    fn is_reserved(self, field: &str, name: &str) -> Result<bool, Error> {
        if cursor::is_reserved(name) && self.protects_cursor() {
            let message = format!("{name:?} is reserved for the outbox; use another name");
            return Err(Error::in_field(field, message).code(ErrorCode::Forbidden));
        }
        if !name.starts_with(RESERVED_PREFIX) {
            return Ok(false);
        }
        // Treat the Pusher prefix as reserved whenever a Pusher app is configured, because this
        // server may not have applied the log entry that reserves it yet.
        let has_apps = !self.service.context.access().pusher.is_empty();
        let is_reserved = has_apps || self.service.hides(name);
        if !is_reserved && name.len() > USERNAME_BYTES {
            let message = format!("{field} is longer than {USERNAME_BYTES} bytes");
            return Err(Error::in_field(field, message));
        }
        Ok(is_reserved)
    }

    /// Whether clients are kept out of the room in which the outbox records its progress. They are
    /// if this server has an outbox configured, or if another server's outbox has reserved that
    /// room in the replicated state.
    fn protects_cursor(self) -> bool {
        self.service.context.outbox.is_some()
            || self.service.backend.state().database.reserved_prefix(cursor::PREFIX).is_some()
    }
}

/// Yields each permission pattern that starts with the reserved Pusher prefix, as a one-element
/// slice.
fn explicit(patterns: &[String]) -> impl Iterator<Item = &[String]> {
    patterns.iter().filter(|pattern| pattern.starts_with(RESERVED_PREFIX)).map(from_ref)
}

fn reaches(grant: &Grant, patterns: &[String], name: &str) -> bool {
    is_in_rooms(grant, name) || explicit(patterns).any(|it| matches_any(it, grant.name(), name))
}

fn watches_all(grant: &Grant, prefix: &Prefix) -> bool {
    explicit(&grant.rights.watch).any(|it| may_watch(it, grant.name(), prefix.as_str()))
}

fn is_in_rooms(grant: &Grant, name: &str) -> bool {
    let room = name.rsplit_once('/').and_then(|(room, _)| grant.rights.room(room));
    room.is_some_and(|room| room.as_str().starts_with(RESERVED_PREFIX))
}

fn may_be_reserved(room: &RoomName) -> bool {
    room.as_str().starts_with(RESERVED_PREFIX.trim_end_matches('/'))
        || cursor::is_reserved(room.as_str())
}

/// The pause between attempts to reserve the name prefix of Pusher apps.
const RETRY_DELAY: Duration = Duration::from_millis(500);
