//! Permissions from a token's rights claim or its entry in `[auth.tokens]`, and matching of name
//! patterns.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use rollcall_shared::id::RoomName;
use rollcall_shared::wire;
use serde::Deserialize;
use serde_json::{Value, json};

use super::nulls::null_as_empty;
use super::quoted;
use super::room_groups::{GROUPS_FORMAT, RoomGroup};

/// Permissions as written in a token or the configuration, before defaults apply. An unknown
/// permission is an error, because a typo could leave a permissive default in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object of permissions")]
pub(super) struct Claimed {
    #[serde(deserialize_with = "null_as_empty")]
    register: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    look_up: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    watch: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    numbers: Option<bool>,
    #[serde(deserialize_with = "null_as_empty")]
    admin: Option<bool>,
    #[serde(deserialize_with = "null_as_empty")]
    publish: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    publish_users: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    rooms: Option<BTreeSet<RoomName>>,
    #[serde(deserialize_with = "null_as_empty")]
    room_groups: Option<Vec<RoomGroup>>,
    #[serde(deserialize_with = "null_as_empty")]
    revoke: Option<bool>,
    #[serde(deserialize_with = "null_as_empty")]
    revoke_users: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    metrics: Option<bool>,
    #[serde(deserialize_with = "null_as_empty")]
    send: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    edit: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    react: Option<Vec<String>>,
    #[serde(deserialize_with = "null_as_empty")]
    write: Option<BTreeMap<String, Option<Vec<String>>>>,
    /// Describes the first list entry that was invalid and therefore left out.
    #[serde(skip)]
    pub(super) ignored: Option<String>,
}

impl Claimed {
    /// Parses the permissions in a token's claim. An integer in a permission's list is read as a
    /// string, so `42` means `"42"`. An invalid list entry is left out, and grants nothing.
    pub(super) fn from_json(claim: &Value) -> Result<Self, String> {
        let (mut claim, mut ignored) = (claim.clone(), None);
        for (permission, value) in claim.as_object_mut().into_iter().flatten() {
            match (permission.as_str(), value) {
                // PHP encodes an empty map as `[]`.
                ("write", value) if value.as_array().is_some_and(Vec::is_empty) => {
                    *value = Value::Null
                }
                ("write", value) => {
                    let lists = value.as_object_mut().into_iter().flatten();
                    lists.for_each(|(_, keys)| normalize_list(permission, keys, &mut ignored));
                }
                ("room_groups", value) => normalize_groups(value, &mut ignored)?,
                (_, value) => normalize_list(permission, value, &mut ignored),
            }
        }
        Self::parse(&claim).map(|claimed| Self { ignored, ..claimed })
    }

    /// Adds the rooms listed in a separate JWT claim to the token's `rooms` permission.
    pub(super) fn add_rooms(&mut self, rooms: &Value) -> Result<(), String> {
        // Accept a single value in place of a list, because identity providers encode a one-element
        // list that way.
        let list =
            if rooms.is_string() || rooms.is_number() { json!([rooms]) } else { rooms.clone() };
        let Self { rooms, ignored, .. } = Self::from_json(&json!({ "rooms": list }))?;
        self.rooms.get_or_insert_default().extend(rooms.into_iter().flatten());
        self.ignored = self.ignored.take().or(ignored);
        Ok(())
    }

    /// A warning if a name in `rooms` looks like a pattern. Such a name is valid, and stands only
    /// for itself.
    pub(super) fn pattern_warning(&self) -> Option<String> {
        let grouped = self.room_groups.iter().flatten().flat_map(RoomGroup::rooms);
        let mut names = self.rooms.iter().flatten().chain(grouped).map(RoomName::as_str);
        let name = names.find(|name| name.contains('*') || name.contains(SUBJECT))?;
        Some(format!(
            "{name:?} in `rooms` is a literal name, not a pattern; list each room, or use patterns in \
             `register` and `watch`"
        ))
    }

    fn parse(claim: &Value) -> Result<Self, String> {
        // Reject non-empty arrays, because serde would assign their elements to the struct's fields
        // in order. Allow `[]`, which is how PHP encodes an empty map.
        let is_list = claim.as_array().is_some_and(|it| !it.is_empty());
        Self::deserialize(claim).ok().filter(|_| !is_list).ok_or_else(|| {
            // serde's error does not name the field with the invalid value, so parse each field
            // alone to find it.
            let mut fields = claim.as_object().into_iter().flatten();
            let invalid = fields.find_map(|(name, value)| {
                let error = Self::deserialize(json!({ name: value })).err()?;
                let error = match name.as_str() {
                    "write" => WRITE_FORMAT.to_owned(),
                    "room_groups" => GROUPS_FORMAT.to_owned(),
                    _ => error.to_string(),
                };
                let error: String = error.chars().take(300).collect();
                let (name, value) = (quoted(Some(&json!(name))), quoted(Some(value)));
                Some(format!("{name} is {value}: {}", error.replace(char::is_control, " ")))
            });
            let example = r#"an object such as {"rooms": ["team-1"]}"#;
            invalid.unwrap_or_else(|| format!("found {}; expected {example}", quoted(Some(claim))))
        })
    }
}

/// Converts the entries of the permission lists in `room_groups` to strings, and removes the
/// invalid ones. Each element of `room_groups` grants permissions for a list of rooms.
///
/// An element that is not a JSON object is refused, because serde would assign an array's values to
/// the struct's fields in order.
fn normalize_groups(groups: &mut Value, ignored: &mut Option<String>) -> Result<(), String> {
    for group in groups.as_array_mut().into_iter().flatten() {
        let Value::Object(fields) = group else {
            return Err(format!("\"room_groups\" has {}: {GROUPS_FORMAT}", quoted(Some(group))));
        };
        fields.iter_mut().for_each(|(name, list)| normalize_list(name, list, ignored));
    }
    Ok(())
}

/// Removes the invalid entries from a permission's list. The first one is described in `ignored`,
/// unless `ignored` already describes an entry from another of the token's lists.
fn normalize_list(permission: &str, list: &mut Value, ignored: &mut Option<String>) {
    let Value::Array(entries) = list else { return };
    entries.retain_mut(|entry| {
        let Err(cause) = normalize(permission, entry) else { return true };
        let describe =
            || format!("{} in `{permission}` is ignored: it {cause}", quoted(Some(entry)));
        ignored.get_or_insert_with(describe);
        false
    });
}

/// Converts an entry of a permission's list to a string and validates it. The error is a phrase
/// without a subject, such as "is neither a string nor a 64-bit integer".
fn normalize(permission: &str, entry: &mut Value) -> Result<(), String> {
    // Accept only numbers that fit into a 64-bit integer. Larger ones are parsed as floats and
    // rounded, which could name another room.
    if entry.is_i64() || entry.is_u64() {
        *entry = entry.to_string().into();
    }
    match entry.as_str() {
        None => Err("is neither a string nor a 64-bit integer".to_owned()),
        Some(name) if permission == "rooms" => {
            RoomName::new(name).map(drop).map_err(|why| why.to_string())
        }
        Some(_) => Ok(()),
    }
}

/// The setting `default_rights`, which applies to permissions that a token omits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Defaults {
    #[default]
    None,
    /// A token may join and read every room, look up every user and request sequence numbers.
    Permissive,
}

/// The permissions in force for a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Permissions {
    pub(crate) register: Vec<String>,
    pub(crate) look_up: Vec<String>,
    pub(crate) watch: Vec<String>,
    pub(crate) numbers: bool,
    pub(crate) admin: bool,
    /// Patterns for the rooms that the token's holder may publish to.
    pub(crate) publish: Vec<String>,
    /// Patterns for the token subjects that this token may send notifications to.
    pub(crate) publish_users: Vec<String>,
    /// Rooms that the token's holder may join and read, including the rooms in the token's
    /// `room_groups` (the field `groups`). Listing a room does not grant its nested rooms.
    pub(crate) rooms: Option<BTreeSet<RoomName>>,
    groups: Vec<RoomGroup>,
    revoke: bool,
    /// Patterns for the token subjects that this token may revoke and block, even if it lacks the
    /// general `revoke` permission.
    revoke_users: Vec<String>,
    pub(crate) metrics: bool,
    /// Patterns for the rooms in which the token's holder, as a member, may send any message. This
    /// overrides `members_send`, the room rule's setting that limits what members may send.
    send: Vec<String>,
    /// Patterns for the rooms in which the token's holder, as a member, may edit and delete its own
    /// messages. This overrides `members_edit`, the room rule's setting for whether authors may.
    edit: Vec<String>,
    /// Patterns for the rooms in which a member may react. If the token omits this, a member may
    /// react wherever it may send stored messages.
    react: Option<Vec<String>>,
    /// Room patterns, each with patterns for the state keys that the token's holder may write as a
    /// member. This overrides `members_write`, the room rule's setting that limits which keys
    /// members may write.
    write: Vec<(String, Vec<String>)>,
    /// Describes the first list entry of the token that was invalid and therefore left out.
    pub(super) ignored: Option<String>,
    /// Describes the first name in `rooms` that looks like a pattern.
    pub(crate) pattern_warning: Option<String>,
    /// For each of the permissions `register`, `look_up`, `watch` and `numbers`: whether the token
    /// omitted it, so that the setting `default_rights` applies.
    defaulted: [bool; 4],
}

impl Permissions {
    pub(super) fn new(claimed: Claimed, defaults: Defaults) -> Self {
        let pattern_warning = claimed.pattern_warning();
        let Claimed { register, look_up, watch, numbers, mut rooms, .. } = claimed;
        if let Some(groups) = &claimed.room_groups {
            rooms.get_or_insert_default().extend(groups.iter().flat_map(RoomGroup::rooms).cloned());
        }
        let omitted = [register.is_none(), look_up.is_none(), watch.is_none(), numbers.is_none()];
        let metrics = claimed.metrics.unwrap_or_default();
        // A token that lists `rooms` or has `metrics` gets no default permissions. With permissive
        // defaults, a metrics scraper's token would otherwise open every room.
        let has_defaults = rooms.is_none() && !metrics;
        let write = claimed.write.into_iter().flatten();
        let stated = Self {
            register: register.unwrap_or_default(),
            look_up: look_up.unwrap_or_default(),
            watch: watch.unwrap_or_default(),
            numbers: numbers.unwrap_or_default(),
            admin: claimed.admin.unwrap_or_default(),
            publish: claimed.publish.unwrap_or_default(),
            publish_users: claimed.publish_users.unwrap_or_default(),
            revoke: claimed.revoke.unwrap_or_default(),
            revoke_users: claimed.revoke_users.unwrap_or_default(),
            metrics,
            send: claimed.send.unwrap_or_default(),
            edit: claimed.edit.unwrap_or_default(),
            react: claimed.react,
            groups: claimed.room_groups.unwrap_or_default(),
            write: write.map(|(room, keys)| (room, keys.unwrap_or_default())).collect(),
            ignored: claimed.ignored,
            pattern_warning,
            defaulted: omitted.map(|is_omitted| is_omitted && has_defaults),
            rooms,
        };
        stated.with_defaults(defaults)
    }

    /// All client permissions, plus operator permissions if `admin` is set.
    pub(crate) fn unrestricted(admin: bool) -> Self {
        let all = || vec!["*".to_owned()];
        Self {
            admin,
            register: all(),
            look_up: all(),
            watch: all(),
            numbers: true,
            publish: all(),
            publish_users: all(),
            ..Self::default()
        }
    }

    /// Fills in the permissions that the token omits.
    pub(super) fn with_defaults(mut self, defaults: Defaults) -> Self {
        let is_permissive = defaults == Defaults::Permissive;
        let [register, look_up, watch, numbers] = self.defaulted;
        for (is_defaulted, patterns, permissive) in [
            (register, &mut self.register, &["{sub}", "*/{sub}"][..]),
            (look_up, &mut self.look_up, &["*"]),
            (watch, &mut self.watch, &["*/*"]),
        ] {
            if is_defaulted {
                let granted = if is_permissive { permissive } else { &[] };
                *patterns = granted.iter().map(ToString::to_string).collect();
            }
        }
        if numbers {
            self.numbers = is_permissive;
        }
        self
    }

    /// Whether the token may register arbitrary usernames in a room, not only its own. Such a token
    /// is treated as belonging to an application back end, which registers many users.
    pub(crate) fn registers_others(&self) -> bool {
        let mut members = self.register.iter().filter_map(|pattern| pattern.rsplit('/').next());
        members.any(|member| member.contains('*') && !member.contains(SUBJECT))
    }

    /// The room with this name, if the token's `rooms` permission lists it.
    pub(crate) fn room(&self, name: &str) -> Option<&RoomName> {
        self.rooms.as_ref()?.get(name)
    }

    /// Whether the token may revoke, block and unblock the subject `user`.
    pub(crate) fn may_revoke(&self, subject: &str, user: &str) -> bool {
        self.admin || self.revoke || matches_any(&self.revoke_users, subject, user)
    }

    /// Whether the `send` permission covers a room.
    pub(crate) fn may_send(&self, subject: &str, room: &str) -> bool {
        matches_any(&self.send, subject, room)
            || self.groups_of(room).any(|it| it.send == Some(true))
    }

    /// Whether the `edit` permission covers a room.
    pub(crate) fn may_edit(&self, subject: &str, room: &str) -> bool {
        matches_any(&self.edit, subject, room)
            || self.groups_of(room).any(|it| it.edit == Some(true))
    }

    /// Whether the token's `react` permission covers a room. `None` if `react` is set neither at
    /// the token's top level nor in an element of its `room_groups` that lists the room.
    pub(crate) fn may_react(&self, subject: &str, room: &str) -> Option<bool> {
        let by_pattern = self.react.as_ref().map(|patterns| matches_any(patterns, subject, room));
        self.groups_of(room).filter_map(|it| it.react).chain(by_pattern).reduce(|a, b| a || b)
    }

    /// Whether the `write` permission covers a state key.
    pub(crate) fn may_write(&self, subject: &str, room: &str, key: &str) -> bool {
        let by_pattern =
            self.write.iter().filter(|(rooms, _)| matches_pattern(rooms, subject, room));
        let by_group = self.groups_of(room).filter_map(|it| it.write.as_ref());
        by_pattern.map(|(_, keys)| keys).chain(by_group).any(|keys| matches_any(keys, subject, key))
    }

    fn groups_of(&self, room: &str) -> impl Iterator<Item = &RoomGroup> {
        self.groups.iter().filter(move |group| group.contains(room))
    }

    /// The permissions in the form sent to clients in the `Welcome` message. A room that is listed
    /// in `room_groups` is not repeated in `rooms`.
    pub(crate) fn to_wire(&self) -> wire::Rights {
        let grouped: BTreeSet<_> = self.groups.iter().flat_map(RoomGroup::rooms).collect();
        let ungrouped = |rooms: &BTreeSet<RoomName>| -> Vec<String> {
            rooms.iter().filter(|room| !grouped.contains(room)).map(ToString::to_string).collect()
        };
        let groups: Vec<_> = self.groups.iter().map(RoomGroup::to_wire).collect();
        let if_any = |patterns: &[String]| (!patterns.is_empty()).then(|| patterns.to_vec());
        wire::Rights::new(
            self.register.clone(),
            self.look_up.clone(),
            self.watch.clone(),
            self.numbers,
            self.admin,
        )
        .publish(if_any(&self.publish))
        .publish_users(if_any(&self.publish_users))
        .rooms(self.rooms.as_ref().map(ungrouped))
        .room_groups((!groups.is_empty()).then_some(groups))
        .revoke(self.revoke.then_some(true))
        .revoke_users(if_any(&self.revoke_users))
        .metrics(self.metrics.then_some(true))
        .send(if_any(&self.send))
        .edit(if_any(&self.edit))
        .react(self.react.clone())
        .write((!self.write.is_empty()).then(|| wire::KeyPatterns::from(self.write.clone())))
    }
}

/// Whether any pattern matches `name`, with `{sub}` standing for `subject`.
pub(crate) fn matches_any(patterns: &[String], subject: &str, name: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, subject, name))
}

/// Whether the patterns match every name that starts with `prefix`. An empty prefix means all
/// names.
pub(crate) fn may_watch(patterns: &[String], subject: &str, prefix: &str) -> bool {
    patterns.iter().any(|it| it.ends_with('*') && matches_pattern(it, subject, prefix))
}

/// Matches `name` against a pattern in which `*` is a wildcard and `{sub}` stands for the token
/// subject. A subject that contains `/` never matches `{sub}`, because it could pose as a room
/// member, whose name has the form `room/member`.
fn matches_pattern(pattern: &str, subject: &str, name: &str) -> bool {
    let has_subject = pattern.contains(SUBJECT);
    if has_subject && subject.contains('/') {
        return false;
    }
    // A commit tries every pattern on each of its changes, so this avoids allocating unless the
    // pattern contains `{sub}`.
    let mut parts = pattern.split('*').map(|part| {
        if has_subject { Cow::Owned(part.replace(SUBJECT, subject)) } else { Cow::Borrowed(part) }
    });
    let Some(rest) = parts.next().and_then(|first| name.strip_prefix(&*first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let Some(mut rest) = rest.strip_suffix(&*last) else { return false };
    parts.all(|part| match rest.split_once(&*part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

/// The placeholder that stands for the token subject in a permission's name pattern.
const SUBJECT: &str = "{sub}";

const WRITE_FORMAT: &str =
    r#"expected a list of key patterns for each room pattern, such as {"docs/7": ["yjs/*"]}"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_write_permission_is_refused_with_its_format() {
        for write in [json!(true), json!(["docs/7"]), json!({ "docs/7": "*" })] {
            let error = Claimed::from_json(&json!({ "rooms": ["a"], "write": write })).unwrap_err();
            assert!(
                error.starts_with(r#""write" is "#) && error.ends_with(WRITE_FORMAT),
                "{error}"
            );
        }
    }

    #[test]
    fn null_grants_nothing() {
        let granted = |claim: Value| {
            Permissions::new(Claimed::from_json(&claim).unwrap(), Defaults::Permissive).to_wire()
        };
        let lists = [
            "register",
            "look_up",
            "watch",
            "publish",
            "publish_users",
            "revoke_users",
            "rooms",
            "send",
            "edit",
            "react",
            "write",
        ];
        let flags = ["numbers", "admin", "revoke", "metrics"];
        let empty =
            lists.map(|it| (it, json!([]))).into_iter().chain(flags.map(|it| (it, json!(false))));
        for (name, nothing) in empty {
            assert_eq!(granted(json!({ name: null })), granted(json!({ name: nothing })), "{name}");
        }
        assert!(Claimed::from_json(&Value::Null).is_err());
    }

    #[test]
    fn only_an_empty_array_stands_for_an_object() {
        assert_eq!(Claimed::from_json(&json!([])), Ok(Claimed::default()));
        for claim in [json!([null]), json!([["*"]]), json!([[], [], [], true, true])] {
            let error = Claimed::from_json(&claim).unwrap_err();
            assert!(error.contains("expected an object"), "{error}");
        }
    }

    #[test]
    fn patterns_match_wildcards_and_the_literal_subject() {
        let check = |pattern: &str, name: &str| matches_pattern(pattern, "a*n", name);
        for (pattern, yes, no) in [
            ("ann", "ann", "anna"),
            ("*", "", "\u{0}never"),
            ("*/*", "room/ann", "room"),
            ("team-*", "team-", "tea"),
            ("*-bot", "a-bot", "a-bot2"),
            ("a*b*c", "a-b-c", "ac"),
            ("ab*ba", "abba", "aba"),
            // A `*` in the token subject is not a wildcard.
            ("{sub}", "a*n", "aXn"),
            ("*/{sub}", "room/a*n", "room/aXn"),
        ] {
            assert!(check(pattern, yes), "{pattern} {yes}");
            assert!(pattern == "*" || !check(pattern, no), "{pattern} {no}");
        }
    }

    #[test]
    fn only_an_open_member_name_marks_a_back_end() {
        let check = |pattern: &str| {
            Permissions { register: vec![pattern.to_owned()], ..Permissions::default() }
                .registers_others()
        };
        assert_eq!(["*", "team/*", "bot-*", "{sub}/*"].map(check), [true; 4]);
        assert_eq!(["{sub}", "*/{sub}", "*/ann", "*/{sub}-*"].map(check), [false; 4]);
    }

    #[test]
    fn a_subject_with_a_slash_never_matches_the_placeholder() {
        assert!(!matches_pattern("{sub}", "room/ann", "room/ann"));
        assert!(matches_pattern("*", "room/ann", "room/ann"));
    }

    #[test]
    fn a_prefix_watch_needs_a_pattern_that_covers_the_prefix() {
        let watch = |pattern: &str, prefix: &str| may_watch(&[pattern.to_owned()], "ann", prefix);
        assert!(watch("*", "") && watch("*/*", "general/") && watch("team-*", "team-blue"));
        assert!(!watch("*/*", "") && !watch("*/*", "gen") && !watch("team-*", "tea"));
        assert!(!watch("ann", "ann"), "the prefix ann would also match anna");
    }
}
