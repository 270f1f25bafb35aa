//! Explains why the replicated state refused a commit.

use rollcall_replica::command::{Cause, Commit, EntryId, Uncommitted};
use rollcall_shared::limits::{EPHEMERAL_ENTRIES, STATE_VALUE_BYTES};
use rollcall_shared::wire::{Error, ErrorCode, error_reason};

use crate::service::{Service, error_texts};

/// Builds the error response for a commit that was refused and changed nothing.
pub(in crate::service::ops) fn uncommitted(
    service: &Service,
    commit: &Commit,
    why: Uncommitted,
) -> Error {
    let index = why.index as usize;
    let error = match (why.cause, commit.conditions.get(index), commit.changes.get(index)) {
        (Cause::Condition(found), Some((id, required)), _) => {
            let found = match found.0 {
                0 => "is absent".to_owned(),
                revision => format!("has revision {revision}"),
            };
            let message = format!(
                "{} {found}, but the condition requires revision {required}; read it again",
                entry(id)
            );
            Error::new(ErrorCode::Conflict, message).in_item("conditions", index)
        }
        (Cause::NotMember, _, Some((id, _))) => {
            let by = commit.by.as_ref().map_or("", |by| by.as_str());
            let message =
                format!("{}/{by} is not held by this session; join the room first", id.room);
            Error::in_field("by", message).code(ErrorCode::NotOwner)
        }
        (cause, _, Some((id, _))) => refused_change(service, cause, id).in_item("changes", index),
        _ => return error_texts::unexpected(),
    };
    let message = format!("{} (commit not applied)", error.message);
    error.message(message)
}

fn refused_change(service: &Service, cause: Cause, id: &EntryId) -> Error {
    let state = service.backend.state();
    let (rules, room) = (state.database.rules(), &id.room);
    let rule = rules.of_room(room);
    let in_field = |code, field, problem: String| {
        Error::in_field(field, format!("{} {problem}", entry(id))).code(code)
    };
    let too_large = |limit, message: String| {
        service.context.metrics.limited(limit);
        storage_full(message)
    };
    let room_limit =
        || format!("{} ({} bytes)", rule.setting("room_state_bytes"), rule.room_state_bytes);
    match cause {
        Cause::Offset(length) => {
            let problem = format!("has {length} bytes, which differs from offset; read it again");
            in_field(ErrorCode::Conflict, "offset", problem)
        }
        Cause::NotText => {
            in_field(ErrorCode::Conflict, "append", "is not text; use set".to_owned())
        }
        Cause::NotInteger => {
            in_field(ErrorCode::Conflict, "increment", "is not a safe integer; use set".to_owned())
        }
        Cause::Overflow(value) => {
            let problem = format!("is {value}, so the sum would be outside ±(2^53-1); use set");
            in_field(ErrorCode::Conflict, "increment", problem)
        }
        Cause::ValueBytes => {
            let problem =
                format!("would exceed {STATE_VALUE_BYTES} bytes as JSON; continue in another key");
            in_field(ErrorCode::TooLarge, "append", problem)
        }
        Cause::RoomBytes => too_large(
            "room_state_bytes",
            format!(
                "the state of {room} would exceed {}; delete entries or raise it",
                room_limit()
            ),
        ),
        Cause::MemberBytes => too_large(
            "room_state_bytes",
            format!(
                "this member's keys in {room} would exceed an eighth of {}; delete some",
                room_limit()
            ),
        ),
        Cause::BudgetBytes => {
            let (owner, bytes) = rules.state_budget(rule);
            let setting = owner.setting("state_bytes");
            let message =
                format!("state would exceed {setting} ({bytes} bytes); delete entries or raise it");
            too_large("state_bytes", message)
        }
        Cause::ShareBytes => {
            let (owner, bytes) = rules.state_budget(rule);
            let message = format!(
                "this user's entries would take more of {} ({bytes} bytes) than is still free; \
                 delete some or raise it",
                owner.setting("state_bytes")
            );
            too_large("state_share", message)
        }
        Cause::Ephemeral => storage_full(format!(
            "a session may own at most {EPHEMERAL_ENTRIES} ephemeral entries; delete some"
        ))
        .field("ephemeral".to_owned()),
        Cause::NotMember | Cause::Condition(_) => error_texts::unexpected(),
    }
}

fn storage_full(message: String) -> Error {
    error_texts::because(ErrorCode::TooLarge, error_reason::STORAGE_FULL, message)
}

fn entry(id: &EntryId) -> String {
    format!("key {:?} in {}", id.key.as_str(), id.room)
}
