//! The limits and permissions of rooms, by prefix. They are replicated, so every server applies the
//! leader's rules.

use std::sync::Arc;

use rollcall_shared::id::{ReactionKey, RoomName};
use rollcall_shared::limits::{DATA_BYTES, RESERVED_PREFIX};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::messages::{is_subject_key, room_of};
use super::{Database, Directory, MessageBounds};
use crate::{Since, archive};

/// The top-level settings and the `[[rooms]]` rules. Cloning copies one pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rules(Arc<Content>);

/// The data behind `Rules`. The field order is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Content {
    top: Rule,
    rules: Vec<Rule>,
    #[serde(with = "Since::<9>")]
    delay_ms: u64,
}

/// A room rule: the settings of the rooms with one prefix. Settings that the configuration omits
/// are already filled in. The field order is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// The prefix that selects this rule's rooms, matched against `<room>/`, or `None` for the
    /// top-level settings.
    pub prefix: Option<String>,
    /// How long a message is retained, in milliseconds.
    pub message_age_ms: u64,
    /// The byte limit for a room's history, and separately for its direct messages.
    pub room_message_bytes: usize,
    /// The byte limit that all rooms under this rule share for messages, or `None` if they count
    /// against the top-level limit.
    pub message_bytes: Option<usize>,
    /// The largest message or state value, in bytes.
    pub data_bytes: usize,
    /// The messages that members may send.
    pub members_send: MembersSend,
    /// Whether authors may edit and delete their messages.
    pub members_edit: bool,
    /// The state keys that members may write.
    pub members_write: MembersWrite,
    /// The byte limit for a room's state.
    pub room_state_bytes: usize,
    /// The byte limit that all rooms under this rule share for state, or `None` if they count
    /// against the top-level limit.
    pub state_bytes: Option<usize>,
    /// How long a room's state outlives its last change, in milliseconds, or `None` for no limit.
    pub state_age_ms: Option<u64>,
    /// Whether messages with `store: false` bypass the log.
    pub unordered_transient: bool,
    /// The byte limit for the archived data of all rooms under this rule, or `None` if they are not
    /// archived. The top-level settings have none.
    #[serde(with = "Since::<6>")]
    pub archive_bytes: Option<usize>,
    /// The reactions, usually emoji, that members may add to messages.
    #[serde(with = "Since::<7>")]
    pub members_react: Vec<ReactionKey>,
    /// For a rule with an archive, the retention limits that it takes from the top-level settings
    /// instead of setting them itself.
    ///
    /// The list is filled only in the rules that the replicated log stores. It is empty in rules
    /// read from a server's configuration.
    #[serde(with = "Since::<8>")]
    pub inherited: Vec<archive::Limit>,
    /// Whether this rule has an archive only because a rule with a shorter prefix sets
    /// `archive_bytes`. This applies to the rules that the replicated log stores.
    #[serde(with = "Since::<8>")]
    pub inherits_archive: bool,
    /// If set, members may react with any emoji, besides those in the rule's list of allowed
    /// reactions (`members_react`). The value is a limit: members may not add a new emoji to a
    /// message that already has this many different reactions.
    #[serde(with = "Since::<8>")]
    pub members_react_emoji: Option<u8>,
}

/// The messages that a room's members may send with `SendMessage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MembersSend {
    /// Members may send any message.
    All,
    /// Members may send only transient messages (`store: false`).
    Transient,
    /// Members may not send messages.
    None,
}

/// The state keys that a room's members may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MembersWrite {
    /// Members may not write room state.
    None,
    /// Each member may write the state keys that start with `<member>/`.
    Own,
    /// Members may write any state key.
    All,
}

impl Rules {
    /// The maximum number of `[[rooms]]` rules.
    pub const MAX: usize = 64;

    /// Combines the top-level settings with room rules, which must have different prefixes.
    ///
    /// A rule with an archive (`archive_bytes`) gets memory budgets of its own for messages and
    /// state, by default as large as the top-level ones.
    #[must_use]
    pub fn new(top: Rule, mut rules: Vec<Rule>) -> Self {
        for rule in rules.iter_mut().filter(|rule| rule.is_archived()) {
            rule.message_bytes.get_or_insert_with(|| top.message_bounds().bytes);
            rule.state_bytes.get_or_insert_with(|| top.state_bytes.unwrap_or(Rule::STATE_BYTES));
        }
        rules.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        Self(Arc::new(Content { top, rules, delay_ms: 0 }))
    }

    /// Sets the delay in milliseconds between announcing that a limit of rooms with an archive will
    /// be lowered, and applying the lower limit.
    #[must_use]
    pub fn with_delay_ms(mut self, delay_ms: u64) -> Self {
        if delay_ms != self.delay_ms() {
            Arc::make_mut(&mut self.0).delay_ms = delay_ms;
        }
        self
    }

    /// The delay in milliseconds between announcing that a limit of rooms with an archive will be
    /// lowered, and applying the lower limit.
    #[must_use]
    pub fn delay_ms(&self) -> u64 {
        self.0.delay_ms
    }

    /// The top-level settings. They apply to unmatched rooms, Pusher channels and messages to a
    /// user.
    #[must_use]
    pub fn top(&self) -> &Rule {
        &self.0.top
    }

    /// The `[[rooms]]` rules, sorted by prefix.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Rule> {
        self.0.rules.iter()
    }

    /// The rule with exactly this prefix.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> Option<&Rule> {
        self.iter().find(|rule| rule.prefix.as_deref() == Some(prefix))
    }

    /// Whether any rule, or the top-level settings, lets transient messages be delivered without
    /// going through the replicated log (`unordered_transient`).
    #[must_use]
    pub fn has_unordered(&self) -> bool {
        self.top().unordered_transient || self.iter().any(|rule| rule.unordered_transient)
    }

    /// Whether any rule has `archive_bytes`.
    #[must_use]
    pub fn has_archive(&self) -> bool {
        self.iter().any(Rule::is_archived)
    }

    /// The rule that applies to a room: the one with the longest prefix that matches `<room>/`, or
    /// else the top-level settings.
    #[must_use]
    pub fn of_room(&self, room: &RoomName) -> &Rule {
        // Compare as if the name ended with a slash. Appending one would allocate, and a commit
        // calls this several times.
        let room = room.as_str();
        self.longest(|prefix| room.starts_with(prefix) || prefix.strip_suffix('/') == Some(room))
    }

    /// The rule (limits and permissions) of the room that a username belongs to.
    #[must_use]
    pub fn of_name(&self, name: &str) -> &Rule {
        self.of_history(room_of(name))
    }

    /// The shared byte limit for room state that applies under `rule`, with the rule that sets it:
    /// `rule` itself or the top-level settings.
    #[must_use]
    pub fn state_budget<'a>(&'a self, rule: &'a Rule) -> (&'a Rule, usize) {
        let owner = if rule.state_bytes.is_some() { rule } else { self.top() };
        (owner, owner.state_bytes.unwrap_or(Rule::STATE_BYTES))
    }

    /// The size in bytes of the largest message that a room under `rule` can retain, and the rule
    /// and configuration key that set this limit.
    #[must_use]
    pub fn largest_retained<'a>(&'a self, rule: &'a Rule) -> (usize, &'a Rule, &'static str) {
        let owner = if rule.message_bytes.is_some() { rule } else { self.top() };
        match owner.message_bounds().bytes {
            budget if budget < rule.room_message_bytes => (budget, owner, "message_bytes"),
            _ => (rule.room_message_bytes, rule, "room_message_bytes"),
        }
    }

    /// The room rule that applies to the message history with this key.
    pub(super) fn of_history(&self, key: &str) -> &Rule {
        if is_subject_key(key) {
            return self.top();
        }
        self.longest(|prefix| key.starts_with(prefix))
    }

    /// The rule with the longest prefix that matches a room, or else the top-level settings.
    /// `starts_with` returns whether the room's name, followed by a slash, starts with a given
    /// prefix.
    fn longest(&self, starts_with: impl Fn(&str) -> bool) -> &Rule {
        if starts_with(RESERVED_PREFIX) {
            return self.top();
        }
        // The rules are sorted by prefix, and a prefix sorts before longer strings that start with
        // it. The last match is therefore the longest.
        let matches = |rule: &&Rule| rule.prefix.as_deref().is_some_and(&starts_with);
        self.iter().rfind(matches).unwrap_or_else(|| self.top())
    }

    /// Whether both sets of room rules retain the same messages.
    pub(super) fn retains_like(&self, other: &Self) -> bool {
        fn limits(
            rules: &Rules,
        ) -> impl Iterator<Item = (&Option<String>, MessageBounds, [bool; 2])> {
            let all = std::iter::once(rules.top()).chain(rules.iter());
            all.map(|rule| {
                (
                    &rule.prefix,
                    rule.message_bounds(),
                    [rule.message_bytes.is_some(), rule.is_archived()],
                )
            })
        }
        limits(self).eq(limits(other))
    }

    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Serialize for Rules {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (*self.0).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Rules {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Content { top, rules, delay_ms } = Content::deserialize(from)?;
        Ok(Self::new(top, rules).with_delay_ms(delay_ms))
    }
}

impl Rule {
    /// The maximum number of reactions that a room rule may list as allowed (`members_react`).
    pub const REACTION_KEYS: usize = 64;
    /// The default byte limit for one room's state.
    pub const ROOM_STATE_BYTES: usize = 8 << 20;
    /// The default budget for the state of all rooms, in bytes.
    pub const STATE_BYTES: usize = 256 << 20;
    /// The minimum number of bytes that a room with archived data counts against the limit
    /// `archive_bytes`. Every such room keeps a record in memory, and this minimum limits the
    /// number of those records.
    pub const ARCHIVED_ROOM_BYTES: usize = 64 << 10;

    /// Whether the rule has an archive. Data beyond its budgets then moves there, and is not
    /// evicted.
    #[must_use]
    pub const fn is_archived(&self) -> bool {
        self.archive_limit().is_some()
    }

    pub(super) const fn archive_limit(&self) -> Option<usize> {
        if self.prefix.is_some() { self.archive_bytes } else { None }
    }

    /// Formats the name of one of this room rule's configuration keys for an error message.
    #[must_use]
    pub fn setting(&self, key: &str) -> String {
        match &self.prefix {
            Some(prefix) => format!("{key} of the [[rooms]] rule with prefix \"{prefix}\""),
            None => format!("the top-level setting {key}"),
        }
    }

    /// The rule's message retention limits as `MessageBounds`, the form in which the replicated log
    /// stores them until it has room rules.
    #[must_use]
    pub fn message_bounds(&self) -> MessageBounds {
        MessageBounds {
            bytes: self.message_bytes.unwrap_or_else(|| MessageBounds::default().bytes),
            age_ms: self.message_age_ms,
            room_bytes: Some(self.room_message_bytes),
        }
    }
}

/// The top-level settings with these retention limits, and defaults for the other keys.
impl From<MessageBounds> for Rule {
    fn from(bounds: MessageBounds) -> Self {
        Self {
            prefix: None,
            message_age_ms: bounds.age_ms,
            room_message_bytes: bounds.room_limit(),
            message_bytes: Some(bounds.bytes),
            data_bytes: DATA_BYTES,
            members_send: MembersSend::All,
            members_edit: false,
            members_write: MembersWrite::None,
            room_state_bytes: Self::ROOM_STATE_BYTES,
            state_bytes: Some(Self::STATE_BYTES),
            state_age_ms: None,
            unordered_transient: false,
            archive_bytes: None,
            members_react: Vec::new(),
            inherited: Vec::new(),
            inherits_archive: false,
            members_react_emoji: None,
        }
    }
}

impl Default for Rule {
    fn default() -> Self {
        MessageBounds::default().into()
    }
}

impl Database {
    /// The replicated room rules, or the defaults until a leader has replicated its own.
    #[must_use]
    pub const fn rules(&self) -> &Rules {
        self.messages().rules()
    }

    /// Whether a leader has replicated its room rules.
    #[must_use]
    pub const fn has_rules(&self) -> bool {
        self.messages().is_fair()
    }

    /// Whether applying the room rules to messages or room state has a backlog at `now_ms`, so that
    /// [`Command::Trim`](crate::command::Command::Trim) steps should follow each other quickly.
    pub(crate) fn is_trim_behind(&self, now_ms: u64) -> bool {
        self.messages().is_trim_behind(now_ms)
            || self.state().is_trim_behind()
            || self.is_recounting()
    }
}

impl Directory {
    /// Applies [`Command::Rules`](crate::command::Command::Rules).
    pub(super) fn set_rules(&mut self, rules: Rules) {
        if !self.database.has_rules() {
            let occupied: Vec<_> =
                self.database.rooms("", None).map(|(room, _)| room.prefix()).collect();
            let revision = self.revision();
            self.database.change_messages(|messages| messages.start_records(revision, &occupied));
        }
        let (state, old) = self.database.state_mut();
        state.apply_rules(old, &rules);
        self.database.recount(&rules);
        self.database.change_messages(|messages| messages.set_rules(rules));
    }

    /// Applies [`Command::Trim`](crate::command::Command::Trim).
    pub(super) fn trim(&mut self, now_ms: u64) {
        let (state, rules) = self.database.state_mut();
        state.continue_transition(rules);
        if let Some(room) = state.next_leaving().cloned() {
            state.remove_hidden(&room);
        }
        self.database.continue_recount(&self.database.rules().clone());
        let format = self.format();
        self.database.change_messages(|messages| messages.trim(now_ms, format));
    }
}
