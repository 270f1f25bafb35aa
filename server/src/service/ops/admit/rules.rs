//! Checks writes against the rule of their room.

use std::sync::Arc;

use rollcall_replica::command::{Commit, Edit, Mutation, Publication, Write};
use rollcall_replica::{MembersSend, Rule, Rules, StoredMessage};
use rollcall_shared::id::{Revision, Username};
use rollcall_shared::limits::RESERVED_PREFIX;
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{Error, ErrorCode};

use crate::auth::Grant;
use crate::checks::check_size;
use crate::service::Service;

impl Service {
    /// The rules that writes are checked against: the replicated ones, or this server's own until a
    /// leader has replicated any.
    pub(crate) fn rules(&self) -> Rules {
        let state = self.backend.state();
        let database = &state.database;
        if database.has_rules() {
            return database.rules().clone();
        }
        Rules::clone(&self.context.access().rooms)
    }
}

/// Checks the size of a write's messages and values against the room's rule. If a member sends a
/// message, either the rule's setting `members_send` or the token's permission `send` must also
/// allow that.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
pub(in crate::service::ops) fn check(
    service: &Service,
    rules: &Rules,
    grant: Option<&Grant>,
    write: &Write,
) -> Result<(), Error> {
    match write {
        Write::SendMessage { username, device, to, data, options, .. } => {
            let rule = rules.of_name(username.as_str());
            if !rule_allows(rule, options.transient) {
                // A direct message needs the permission for both the sender's and the recipient's
                // room. Otherwise `send` for one room could reach the members of a room in which
                // the sender is muted.
                for name in [username].into_iter().chain(to) {
                    check_sender(rules, grant, name, options.transient)?;
                }
            }
            check_data(rule, "data", data)?;
            // A direct message is retained in the recipient's room.
            let rule = to.as_ref().map_or(rule, |to| rules.of_name(to.as_str()));
            check_data(rule, "data", data)?;
            check_new_message(rules, rule, options.transient, || {
                let (username, data, options) = (username.clone(), data.clone(), options.clone());
                let recipient =
                    to.as_ref().map_or(0, |to| to.as_str().len() + StoredMessage::RECIPIENT_BYTES);
                stored_bytes(Publication { username, user: None, data, options })
                    + device.as_str().len()
                    + recipient
            })
        }
        Write::Publish { publication, .. } => check_publication(rules, publication),
        Write::Commit { commit, .. } => check_commit(rules, commit),
        Write::Edit { edit, .. } => check_edit(service, rules, edit),
        Write::Connect { .. }
        | Write::Disconnect { .. }
        | Write::Sequence { .. }
        | Write::EndSession { .. }
        | Write::Delete { .. }
        | Write::Close
        | Write::DeleteOwn { .. }
        | Write::DeleteForUser { .. }
        | Write::React { .. } => Ok(()),
    }
}

/// Checks the values that a commit sets, and its messages, against the room rules. Appends are not
/// checked, because appended text may exceed the `data_bytes` limit.
fn check_commit(rules: &Rules, commit: &Commit) -> Result<(), Error> {
    for (index, (id, operation)) in commit.changes.iter().enumerate() {
        if let Mutation::Set { value, .. } = operation {
            check_data(rules.of_room(&id.room), "set", value)
                .map_err(|it| it.in_item("changes", index))?;
        }
    }
    commit.messages.iter().enumerate().try_for_each(|(index, message)| {
        check_publication(rules, message).map_err(|it| it.in_item("messages", index))
    })
}

fn check_publication(rules: &Rules, it: &Publication) -> Result<(), Error> {
    check_data(rule_of(rules, it), "data", &it.data)?;
    check_history(rules, it)
}

/// Checks that a published message is small enough for its room's history to retain it. It does not
/// check the limit `data_bytes`.
pub(in crate::service::ops) fn check_history(rules: &Rules, it: &Publication) -> Result<(), Error> {
    check_new_message(rules, rule_of(rules, it), it.options.transient, || stored_bytes(it.clone()))
}

fn rule_of<'a>(rules: &'a Rules, it: &Publication) -> &'a Rule {
    if it.user.is_some() { rules.top() } else { rules.of_name(it.username.as_str()) }
}

fn check_edit(service: &Service, rules: &Rules, edit: &Edit) -> Result<(), Error> {
    let rule = rules.of_room(&edit.room);
    check_data(rule, "data", &edit.data)?;
    let state = service.backend.state();
    // If this server has not applied the edited message yet, it does not know the sender's name.
    // Estimate the message's overhead from the room name alone.
    let overhead = match state.database.messages().find(&edit.room, edit.revision) {
        Some(stored) => stored.bytes() - stored.message.data.as_str().len(),
        None => StoredMessage::FIXED_BYTES + edit.room.as_str().len(),
    };
    check_retainable(rules, rule, overhead + edit.data.as_str().len())
}

/// Refuses a stored message that is too large for the history of its `[[rooms]]` rule.
///
/// In a room that no rule matches, such a message is instead delivered and then evicted at once.
/// That keeps the behavior of releases without room rules, which accept the message.
fn check_new_message(
    rules: &Rules,
    rule: &Rule,
    is_transient: bool,
    bytes: impl FnOnce() -> usize,
) -> Result<(), Error> {
    if is_transient || rule.prefix.is_none() {
        return Ok(());
    }
    check_retainable(rules, rule, bytes())
}

fn stored_bytes(publication: Publication) -> usize {
    StoredMessage::new(publication, Revision(0), 0).bytes()
}

/// Checks that a message is small enough to be retained in the room's history. A limit of 0 turns
/// history off, and then no message is refused.
fn check_retainable(rules: &Rules, rule: &Rule, bytes: usize) -> Result<(), Error> {
    let (max, owner, key) = rules.largest_retained(rule);
    if bytes <= max || max == 0 {
        return Ok(());
    }
    let message = format!(
        "the message needs {bytes} bytes of history, including its names and overhead, but {} is {max}; \
         shorten data or raise the limit",
        owner.setting(key)
    );
    Err(Error::in_field("data", message).code(ErrorCode::TooLarge))
}

/// Checks the size of a message or state value against `data_bytes`.
fn check_data(rule: &Rule, field: &'static str, data: &Data) -> Result<(), Error> {
    check_size(rule, field, data.as_str().len())
}

/// Marks each event that is published to a Pusher cache channel so that it replaces the channel's
/// earlier events, unless the Pusher app keeps a history (its setting `history`).
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
pub(in crate::service::ops) fn mark_cache_event(service: &Service, write: &mut Write) {
    let publications = match write {
        Write::Publish { publication, .. } => std::slice::from_mut(publication),
        Write::Commit { commit, .. } => &mut Arc::make_mut(commit).messages,
        Write::Connect { .. }
        | Write::Disconnect { .. }
        | Write::Sequence { .. }
        | Write::EndSession { .. }
        | Write::SendMessage { .. }
        | Write::Delete { .. }
        | Write::Close
        | Write::Edit { .. }
        | Write::DeleteOwn { .. }
        | Write::DeleteForUser { .. }
        | Write::React { .. } => return,
    };
    for it in publications.iter_mut().filter(|it| it.username.as_str().starts_with(RESERVED_PREFIX))
    {
        it.options.last_only = service.context.access().pusher.keeps_last_only(&it.username);
    }
}

fn rule_allows(rule: &Rule, is_transient: bool) -> bool {
    rule.members_send == MembersSend::All
        || rule.members_send == MembersSend::Transient && is_transient
}

/// Checks that a member may send a message in the room of the username `name`. Either the room's
/// rule (`members_send`) or the token's `send` permission must allow it.
fn check_sender(
    rules: &Rules,
    grant: Option<&Grant>,
    name: &Username,
    is_transient: bool,
) -> Result<(), Error> {
    let rule = rules.of_name(name.as_str());
    let room = name.as_str().rsplit_once('/').map(|(room, _)| room);
    let is_granted = grant.zip(room).is_some_and(|(it, room)| it.rights.may_send(it.name(), room));
    if is_granted || rule_allows(rule, is_transient) {
        return Ok(());
    }
    let (field, value, transient) = match rule.members_send {
        MembersSend::Transient => ("store", "transient", "send with store: false, or "),
        _ => ("username", "none", ""),
    };
    let permission = room.map(|it| format!("use a token that grants `send` for {it:?}, or "));
    let (setting, permission) = (rule.setting("members_send"), permission.unwrap_or_default());
    let message = format!(
        "{setting} is \"{value}\"; {transient}{permission}publish the message from a back end"
    );
    Err(Error::in_field(field, message).code(ErrorCode::Forbidden))
}
