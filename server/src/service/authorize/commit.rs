//! Checks the permissions of a commit's conditions, changes and messages.

use rollcall_replica::{MembersWrite, Rule};
use rollcall_shared::id::{RoomName, Subject, Username};
use rollcall_shared::wire::{Commit, Error, ErrorCode, Request, StateChange};

use super::{forbidden, may, may_read_room, may_register};
use crate::auth::{Grant, matches_any};
use crate::service::Service;

pub(super) fn may_commit(service: &Service, grant: &Grant, commit: &Commit) -> Result<(), Error> {
    for (index, condition) in commit.conditions.iter().flatten().enumerate() {
        may_read_room(service, grant, &condition.room, false)
            .map_err(|error| error.in_item("conditions", index))?;
    }
    let rules = service.rules();
    for (index, change) in commit.changes.iter().flatten().enumerate() {
        if let Some(by) = &commit.by {
            may_register(grant, "by", &member_name(&change.room, by)?)?;
        }
        let (room, key) = (change.room.as_str(), change.key.as_str());
        let is_granted = commit.by.is_some() && grant.rights.may_write(grant.name(), room, key);
        if !is_granted && !is_publisher(grant, change) {
            let rule = rules.of_room(&change.room);
            may_write_as_member(rule, change, commit.by.as_ref())
                .map_err(|error| error.in_item("changes", index))?;
        }
    }
    commit.messages.iter().flatten().enumerate().try_for_each(|(index, message)| {
        may(service, grant, &Request::Publish(message.clone()))
            .map_err(|error| error.in_item("messages", index))
    })
}

/// The subject whose share of the state budget an authorized commit uses. A publisher has none.
pub(in crate::service) fn share_holder(grant: &Grant, commit: &Commit) -> Option<Subject> {
    let is_member = commit.changes.iter().flatten().any(|change| !is_publisher(grant, change));
    grant.subject.as_ref().filter(|_| is_member).cloned()
}

fn is_publisher(grant: &Grant, change: &StateChange) -> bool {
    matches_any(&grant.rights.publish, grant.name(), change.room.as_str())
}

/// Builds the full username, `room/by`, of the member that makes a commit's changes in `room`.
pub(in crate::service) fn member_name(room: &RoomName, by: &Username) -> Result<Username, Error> {
    Username::new(&[room.as_str(), "/", by.as_str()].concat())
        .map_err(|why| Error::in_field("by", format!("{room}/{by} {why}; shorten the room or by")))
}

/// Checks whether a caller without the permissions `publish` and `write` may make this state change as a room member.
fn may_write_as_member(
    rule: &Rule,
    change: &StateChange,
    by: Option<&Username>,
) -> Result<(), Error> {
    let Some(by) = by else {
        return Err(forbidden(
            "room",
            change.room.as_str(),
            "`publish`, or write as a member with `by`",
        ));
    };
    let is_own = change.key.as_str().split_once('/').is_some_and(|(it, _)| it == by.as_str());
    let permission = || {
        let (room, key) = (change.room.as_str(), change.key.as_str());
        format!("use a token that grants `write` for {key:?} in {room:?}, or `publish`")
    };
    let (field, allowed) = match rule.members_write {
        MembersWrite::All => return Ok(()),
        MembersWrite::Own if is_own => return Ok(()),
        MembersWrite::Own => ("key", format!("only keys that start with \"{by}/\"")),
        MembersWrite::None if rule.prefix.is_none() => {
            let message = format!(
                "members may write no keys, because no [[rooms]] rule matches {:?}; add one with \
                 members_write, or {}",
                change.room.as_str(),
                permission()
            );
            return Err(Error::in_field("room", message).code(ErrorCode::Forbidden));
        }
        MembersWrite::None => ("room", "no keys".to_owned()),
    };
    let message = format!(
        "{} lets this member write {allowed}; change that, or {}",
        rule.setting("members_write"),
        permission()
    );
    Err(Error::in_field(field, message).code(ErrorCode::Forbidden))
}
