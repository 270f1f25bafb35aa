//! Checks a caller's permissions before a request is passed to the backend (the replicated state),
//! which knows nothing of permissions.
//!
//! A refusal never depends on whether a name or room exists.

pub(super) mod authors;
mod commit;
mod emoji;
pub(super) mod reactions;

use rollcall_shared::id::{Prefix, RoomName, Subject, Username};
use rollcall_shared::wire::{Error, ErrorCode, Filter, GetRooms, Request, RequestKind, Target};

use super::link::Link;
use super::topic::{Topic, wants_content};
use super::{Service, error_texts};
use crate::auth::{Grant, matches_any, may_watch};
use crate::telemetry::requests::without_token;
use crate::telemetry::throttled_log::throttled_warn;
pub(super) use commit::{member_name, share_holder};

/// Refuses an unauthenticated caller, if the server and the request type require a token.
pub(crate) fn require_token(
    service: &Service,
    link: &Link,
    kind: RequestKind,
) -> Result<(), Error> {
    let open = matches!(kind, RequestKind::Hello | RequestKind::GetStatus | RequestKind::Ping);
    if open || !service.context.requires_token() || link.state().grant.is_some() {
        return Ok(());
    }
    Err(Error::new(ErrorCode::Unauthenticated, error_texts::NO_TOKEN))
}

/// Checks a request's permissions, without logging. Without authentication, only operator requests
/// are refused.
pub(super) fn decide(service: &Service, link: &Link, request: &Request) -> Result<(), Error> {
    require_token(service, link, request.kind())?;
    let wants_usage = matches!(request, Request::GetRooms(page) if page.usage == Some(true));
    let result = match &link.state().grant {
        grant if wants_usage => require(service.shows_full_status(grant.as_ref()), || {
            forbidden("usage", "the usage of rooms", "`admin`")
        }),
        Some(grant) => may(service, grant, request).or_else(|refusal| match request {
            Request::React(react) => reactions::allow(service, link, grant, react),
            _ => authors::allow(service, link, grant, request, refusal),
        }),
        None if request.kind() == RequestKind::EndSession => Err(not_admin()),
        None => Ok(()),
    };
    result.and_then(|()| service.isolation(link.state().grant.as_ref()).check(request))
}

/// Checks and logs the permission to revoke a subject's tokens, which is not a WebSocket request.
pub(super) fn check_revoke(service: &Service, link: &Link, subject: &Subject) -> Result<(), Error> {
    let is_allowed = |grant: &Grant| grant.rights.may_revoke(grant.name(), subject.as_str());
    if link.state().grant.as_ref().is_some_and(is_allowed) {
        return Ok(());
    }
    let error = forbidden("sub", subject.as_str(), "`revoke_users` for it, `revoke` or `admin`");
    Err(denied(service, link, "Revoke", None, error))
}

/// Logs a missing permission, and returns the error for the caller.
pub(super) fn denied(
    service: &Service,
    link: &Link,
    request: &str,
    room: Option<&RoomName>,
    error: Error,
) -> Error {
    if error.code != ErrorCode::Forbidden {
        return error;
    }
    let grant = &link.state().grant;
    let caller = grant.as_ref().map_or("an unauthenticated client", Grant::name);
    let text = format!("permission denied for {caller} at {}: {request}", link.peer.ip());
    let room = room.map(|room| without_token(room.as_str()));
    throttled_warn!(service.context.throttled_log, "forbidden", &text, room, "{text}");
    // Over HTTP, a missing token is reported as 401.
    if !link.sink.is_connection() && grant.as_ref().is_some_and(Grant::is_anonymous) {
        return error.code(ErrorCode::Unauthenticated);
    }
    error
}

#[warn(clippy::wildcard_enum_match_arm)]
fn may(service: &Service, grant: &Grant, request: &Request) -> Result<(), Error> {
    let rights = &grant.rights;
    let by = |patterns: &[String], field, name: &str, right| {
        require(matches_any(patterns, grant.name(), name), || forbidden(field, name, right))
    };
    let may_publish = |room: &RoomName| by(&rights.publish, "room", room.as_str(), "`publish`");
    let may_notify =
        |user: &Subject| by(&rights.publish_users, "user", user.as_str(), "`publish_users`");
    match request {
        Request::ConnectUser(connect) => may_register(grant, "username", &connect.username),
        // Any authenticated client may ask to unregister a username, because only the replicated
        // state knows which session holds it. If another session does, `hide_holder` keeps the
        // error from revealing that session.
        Request::DisconnectUser(_) if !grant.is_anonymous() => Ok(()),
        Request::DisconnectUser(leave) => may_register(grant, "username", &leave.username),
        Request::GetUserAddress(lookup) => {
            lookup.usernames.iter().try_for_each(|name| may_look_up(grant, "usernames", name))
        }
        Request::Subscribe(subscribe) => {
            if let Some(inbox) = subscribe.inbox.as_ref().filter(|_| grant.is_anonymous()) {
                may_register(grant, "inbox", inbox)?;
            }
            let (narrowed, messages) = (narrow(grant, &subscribe.filter), wants_content(subscribe));
            let filter = narrowed.as_ref().unwrap_or(&subscribe.filter);
            may_subscribe(service, grant, filter, messages, subscribe.wants_presence())
        }
        Request::SendMessage(message) => {
            may_register(grant, "username", &message.username)?;
            message.to.iter().try_for_each(|to| may_look_up(grant, "to", to))
        }
        Request::Publish(publish) => {
            publish.room.iter().try_for_each(may_publish)?;
            publish.user.iter().try_for_each(may_notify)
        }
        Request::EditMessage(edit) => may_publish(&edit.room),
        Request::React(react) => may_publish(&react.room),
        Request::DeleteMessage(delete) => match &delete.target {
            Target::Room(room) => may_publish(room),
            Target::User(user) => may_read_user(grant, user).or_else(|_| may_notify(user)),
            _ => Err(error_texts::unsupported()),
        },
        Request::GetMessages(page) => match &page.target {
            Target::Room(room) => may_read_room(service, grant, room, false),
            Target::User(user) => may_read_user(grant, user),
            _ => Err(error_texts::unsupported()),
        },
        Request::Commit(commit) => commit::may_commit(service, grant, commit),
        Request::GetState(page) => may_read_room(service, grant, &page.room, false),
        Request::GetRooms(page @ GetRooms { counts: Some(counts), .. }) => {
            let presence = counts_need_presence(service, page);
            counts.iter().enumerate().try_for_each(|(index, it)| {
                may_count(service, grant, &it.room, presence)
                    .map_err(|it| it.in_item("counts", index))
            })
        }
        Request::GetRooms(page) => {
            let prefix = page.prefix.as_ref().map_or("", Prefix::as_str);
            let refusal = || forbidden("prefix", &format!("{prefix}*"), "`watch` or `rooms`");
            require(watches(grant, prefix) || rights.rooms.is_some(), refusal)
        }
        Request::GetSequenceNumber(_) => {
            require(rights.numbers, || forbidden("type", "GetSequenceNumber", "`numbers`"))
        }
        Request::EndSession(_) => require(rights.admin, not_admin),
        Request::Hello(_) | Request::Unsubscribe(_) | Request::GetStatus | Request::Ping => Ok(()),
        _ => Err(error_texts::unsupported()),
    }
}

/// Converts a subscription to all usernames that start with `room/` into a subscription to that
/// single room, which excludes nested rooms. This applies if the token's `rooms` permission lists
/// the room, but the token may not watch all of those usernames.
pub(super) fn narrow(grant: &Grant, filter: &Filter) -> Option<Filter> {
    let Filter::Prefix(prefix) = filter else { return None };
    let room = grant.rights.room(prefix.as_str().strip_suffix('/')?)?;
    (!watches(grant, prefix.as_str())).then(|| Filter::Room(room.clone()))
}

/// Whether an existing subscription may continue with the permissions of `grant`.
pub(super) fn covers(service: &Service, grant: &Grant, topic: &Topic) -> bool {
    may_subscribe(service, grant, &topic.filter, topic.wants_content(), topic.wants_presence())
        .is_ok()
        && topic.inbox.iter().all(|inbox| may_register(grant, "inbox", inbox).is_ok())
        && service.isolation(Some(grant)).covers(topic)
}

#[warn(clippy::wildcard_enum_match_arm)]
pub(super) fn may_subscribe(
    service: &Service,
    grant: &Grant,
    filter: &Filter,
    messages: bool,
    presence: bool,
) -> Result<(), Error> {
    match filter {
        // Subscribing to a user's messages requires the permission `watch`. The permission
        // `look_up`, which reveals only the user's registrations, is not enough.
        Filter::Usernames(all) if messages => all.iter().try_for_each(|name| {
            may_reach(grant, &grant.rights.watch, "`watch`", "usernames", name)
        }),
        Filter::Usernames(all) => all.iter().try_for_each(|it| may_look_up(grant, "usernames", it)),
        Filter::Prefix(prefix) => require(watches(grant, prefix.as_str()), || {
            let room = prefix.as_str().strip_suffix('/');
            forbidden("prefix", prefix.as_str(), &or_room(grant, "`watch`", room))
        }),
        Filter::Room(room) => may_read_room(service, grant, room, presence),
        Filter::User(user) => may_read_user(grant, user),
        Filter::Rooms(set) => {
            for (index, room) in set.rooms.iter().enumerate() {
                may_read_room(service, grant, room, presence)
                    .map_err(|it| error_texts::in_rooms(index, it))?;
            }
            set.user.iter().try_for_each(|user| may_read_user(grant, user))
        }
        Filter::All => require(watches(grant, ""), || forbidden("all", "*", "`watch`")),
        _ => Err(error_texts::unsupported()),
    }
}

pub(super) fn may_register(grant: &Grant, field: &str, name: &Username) -> Result<(), Error> {
    let name = name.as_str();
    let room = name.rsplit_once('/').filter(|(_, member)| *member == grant.name()).map(|it| it.0);
    let is_member = room.is_some_and(|room| grant.rights.room(room).is_some());
    require(is_member || matches_any(&grant.rights.register, grant.name(), name), || {
        let mut needed = or_room(grant, "`register`", room);
        if room.is_none() && grant.rights.rooms.is_some() {
            needed = format!("{needed}; `rooms` allows joining only as {:?}", grant.name());
        }
        forbidden(field, name, &needed)
    })
}

/// Replaces the error of a failed `DisconnectUser` with a permission error if the caller may not
/// register the name. The original error would reveal whether the name is registered.
pub(super) fn hide_holder(service: &Service, link: &Link, name: &Username, error: Error) -> Error {
    let grant = link.state().grant.clone();
    let refusal = grant.as_ref().and_then(|it| may_register(it, "username", name).err());
    let refusal =
        refusal.or_else(|| service.isolation(grant.as_ref()).register("username", name).err());
    let request = RequestKind::DisconnectUser.as_str();
    refusal.map_or(error, |it| denied(service, link, request, RoomName::of(name).as_ref(), it))
}

/// Whether the `watch` permission covers every name with this prefix.
pub(super) fn watches(grant: &Grant, prefix: &str) -> bool {
    may_watch(&grant.rights.watch, grant.name(), prefix)
}

fn is_publisher(grant: &Grant, room: &RoomName) -> bool {
    matches_any(&grant.rights.publish, grant.name(), room.as_str())
}

pub(super) fn may_read_room(
    service: &Service,
    grant: &Grant,
    room: &RoomName,
    presence: bool,
) -> Result<(), Error> {
    if grant.rights.room(room.as_str()).is_some() || watches(grant, room.prefix().as_str()) {
        return Ok(());
    }
    let is_public = service.context.access().auth.as_ref().is_some_and(|it| it.is_public(room));
    require(is_public && !presence, || {
        let needed = or_room(grant, "`watch`", Some(room.as_str()));
        let hint = if is_public { "; this room is public with `presence: false`" } else { "" };
        forbidden("room", room.as_str(), &format!("{needed}{hint}"))
    })
}

/// Whether a request for room counts needs the permission to read who is online in its rooms. It
/// does if it asks for the number of `listeners`, unless the setting `public_counts` is on.
pub(super) fn counts_need_presence(service: &Service, page: &GetRooms) -> bool {
    let are_public = || service.context.access().auth.as_ref().is_some_and(|it| it.public_counts);
    page.listeners == Some(true) && !are_public()
}

fn may_count(
    service: &Service,
    grant: &Grant,
    room: &RoomName,
    presence: bool,
) -> Result<(), Error> {
    may_read_room(service, grant, room, false)?;

    require(!presence || may_read_room(service, grant, room, true).is_ok(), || {
        let needed = or_room(grant, "`watch`", Some(room.as_str()));
        let others = "omit `listeners`, or set `public_counts = true` in [auth]";
        forbidden("room", room.as_str(), &format!("{needed}; or {others}"))
    })
}

fn may_read_user(grant: &Grant, user: &Subject) -> Result<(), Error> {
    require(grant.subject.as_ref() == Some(user), || {
        forbidden("user", user.as_str(), "this subject (`sub`)")
    })
}

fn may_look_up(grant: &Grant, field: &str, name: &Username) -> Result<(), Error> {
    may_reach(grant, &grant.rights.look_up, "`look_up`", field, name)
}

/// Checks that a token gives access to the username `name`. The name must match one of `patterns`,
/// which the token has for the permission named `right`, or be in a room that the token's `rooms`
/// permission lists.
fn may_reach(
    grant: &Grant,
    patterns: &[String],
    right: &str,
    field: &str,
    name: &Username,
) -> Result<(), Error> {
    let room = name.as_str().rsplit_once('/').map(|(room, _)| room);
    let is_member = room.is_some_and(|room| grant.rights.room(room).is_some());
    require(is_member || matches_any(patterns, grant.name(), name.as_str()), || {
        forbidden(field, name.as_str(), &or_room(grant, right, room))
    })
}

fn require(is_allowed: bool, refusal: impl FnOnce() -> Error) -> Result<(), Error> {
    if is_allowed { Ok(()) } else { Err(refusal()) }
}

fn or_room(grant: &Grant, right: &str, room: Option<&str>) -> String {
    let Some(room) = room else { return right.to_owned() };
    let warning = grant.rights.pattern_warning.as_ref().map(|it| format!(" ({it})"));
    format!("{right}, or `rooms` with {room:?}{}", warning.unwrap_or_default())
}

/// The error for a room member's write that only the `publish` permission would allow.
///
/// The message first gives `advice` on a narrower permission, because a member with `publish` could
/// pose as any other member.
fn forbidden_to_member(room: &str, advice: &str) -> Error {
    let message = format!(
        "permission denied for {room:?}; {advice}; grant `publish` only to back ends and moderators"
    );
    Error::in_field("room", message).code(ErrorCode::Forbidden)
}

fn not_admin() -> Error {
    forbidden("type", "EndSession", "`admin`")
}

fn forbidden(field: &str, name: &str, needed: &str) -> Error {
    let message = format!("permission denied for {name:?}; use a token that grants {needed}");
    Error::in_field(field, message).code(ErrorCode::Forbidden)
}
