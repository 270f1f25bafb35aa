//! Decides who may react to a message, and which spelling of the reaction's key is stored. The
//! replicated state checks that the session holds the name under which a member reacts.

use rollcall_replica::command::Reaction;
use rollcall_replica::directory::Reactions;
use rollcall_replica::{Format, MembersSend, Rule};
use rollcall_shared::id::{ReactionKey, Username};
use rollcall_shared::wire::{Error, ErrorCode, React};

use super::emoji::is_emoji;
use super::{
    forbidden, forbidden_to_member, is_publisher, may_read_room, may_register, member_name,
};
use crate::auth::Grant;
use crate::service::Service;
use crate::service::link::Link;

/// Checks whether the token and the room's rule allow a reaction by a caller who lacks the
/// `publish` permission.
pub(super) fn allow(
    service: &Service,
    link: &Link,
    grant: &Grant,
    react: &React,
) -> Result<(), Error> {
    let room = react.room.as_str();
    if !link.sink.is_connection() {
        return Err(forbidden_to_member(room, "react as a member by WebSocket"));
    }
    may_register(grant, "by", &member_name(&react.room, &react.by)?)?;
    // Reacting needs the permission to read the room, because the result reveals whether a message
    // exists.
    may_read_room(service, grant, &react.room, false)?;
    let rules = service.rules();
    let (rule, rights) = (rules.of_room(&react.room), &grant.rights);
    match rights.may_react(grant.name(), room) {
        Some(false) => return Err(forbidden("room", room, "`react`")),
        None if rule.members_send != MembersSend::All && !rights.may_send(grant.name(), room) => {
            return Err(forbidden("room", room, "`react` or `send`"));
        }
        _ => {}
    }
    allow_key(rule, react)
}

fn allow_key(rule: &Rule, react: &React) -> Result<(), Error> {
    let key = react.key.as_str();
    let is_listed = listed_key(rule, &react.key).is_some();
    let allows_emoji = rule.members_react_emoji.is_some();
    // A member may remove a reaction even if the room's rule no longer allows that reaction's key
    // (such as an emoji), as long as the rule allows some reactions.
    let is_removal = react.on == Some(false) && (allows_emoji || !rule.members_react.is_empty());
    if is_removal || is_listed || allows_emoji && is_emoji(key) {
        return Ok(());
    }
    let cause = match rule.prefix {
        Some(_) if allows_emoji => {
            format!("it is not one emoji, and {} does not list it", rule.setting("members_react"))
        }
        Some(_) => format!("{} does not list it", rule.setting("members_react")),
        None => "no [[rooms]] rule matches the room to set members_react".to_owned(),
    };
    let other_fix = if is_emoji(key) { "set members_react_emoji, " } else { "" };
    let message = format!(
        "members may not react with \"{key}\": {cause}; add the key there, {other_fix}or use a token that grants `publish`"
    );
    Err(Error::in_field("key", message).code(ErrorCode::Forbidden))
}

/// Looks up the reaction `key` in the room rule's list of the reactions that members may use
/// (`members_react`). Several spellings can count as the same reaction, so this returns the first
/// listed spelling that is equivalent to `key`.
fn listed_key<'a>(rule: &'a Rule, key: &ReactionKey) -> Option<&'a ReactionKey> {
    let identity = Reactions::identity(key.as_str(), Format::OLDEST_SERVED);
    rule.members_react
        .iter()
        .find(|listed| Reactions::identity(listed.as_str(), Format::OLDEST_SERVED) == identity)
}

/// Converts a request to the reaction that the log stores.
///
/// Several spellings of a key can count as the same reaction, and a message keeps the spelling that
/// it stores first. So a key that the rule's `members_react` lists is replaced by the spelling in
/// that list.
pub(in crate::service) fn to_reaction(rule: &Rule, react: React) -> Reaction {
    let React { room, revision, by, key, on, .. } = react;
    let on = on != Some(false);
    // When a reaction is removed, its key is left as the client spelled it, because a removal
    // stores no spelling. The replicated log recognizes a retry by a digest of the write (rule R23
    // of docs/internals/replication.md). Leaving the key alone keeps that digest the same even if
    // the room's rule changes its spelling between attempts.
    let listed = listed_key(rule, &key).filter(|_| on);
    Reaction { room, revision, by, key: listed.cloned().unwrap_or(key), on }
}

/// The username that the session of an authorized reaction must hold, or `None` if the caller may
/// act for anyone.
pub(in crate::service) fn member(link: &Link, react: &React) -> Result<Option<Username>, Error> {
    let name = member_name(&react.room, &react.by)?;
    Ok(link.state().grant.as_ref().filter(|it| !is_publisher(it, &react.room)).map(|_| name))
}

#[cfg(test)]
mod tests {
    use rollcall_shared::id::Revision;

    use super::*;

    #[test]
    fn other_spellings_and_unlisted_emoji_need_a_rule_that_allows_them() {
        let listed = Rule { members_react: vec!["👍".parse().unwrap()], ..Rule::default() };
        let any = Rule { members_react_emoji: Some(1), ..Rule::default() };
        let key = "👍\u{FE0F}".parse().unwrap();
        let react = React::new("a".parse().unwrap(), Revision(1), "ann".parse().unwrap(), key);
        let allowed = [Rule::default(), listed, any].map(|rule| allow_key(&rule, &react).is_ok());
        assert_eq!(allowed, [false, true, true]);
    }

    #[test]
    fn a_key_gets_the_first_listed_spelling() {
        let listed = ["❤\u{FE0F}", "❤"].map(|key| key.parse().unwrap());
        let rule = Rule { members_react: listed.into(), ..Rule::default() };
        let proposed = |key: &str| {
            let by = "ann".parse().unwrap();
            let react = React::new("a".parse().unwrap(), Revision(1), by, key.parse().unwrap());
            to_reaction(&rule, react).key.to_string()
        };
        for key in ["❤", "❤\u{FE0F}", "\u{FE0F}❤"] {
            assert_eq!(proposed(key), "❤\u{FE0F}");
        }
        assert_eq!(proposed("👍\u{FE0F}"), "👍\u{FE0F}");
    }
}
