//! A limit of archived rooms is lowered only after every server's configuration file has had the
//! lower value for some time (A9 of docs/internals/archive.md).
//!
//! This module defines which limits a configuration file sets and which it omits. Of its
//! submodules, `reports` replicates each server's configuration, `derive` computes from those the
//! room rules to write to the log, and `delay` makes lower limits wait. `held` and `loss` explain
//! the result to operators.

mod delay;
mod derive;
mod held;
mod loss;
mod reports;

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::directory::{Database, Rule, Rules};
pub use delay::{Reduction, Target};
pub use held::{HeldRule, HoldCause, Lowered};
pub use loss::Loss;
pub(crate) use reports::Reports;
pub use reports::{Derived, Reporter, RuleStep, ServerId};

/// The room rules in one server's configuration file, and the retention limits that the file leaves
/// out. The field order is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfiguredRules {
    rules: Rules,
    omitted: Arc<[(Option<String>, Limit)]>,
}

/// A retention limit. The variant order is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Limit {
    /// `message_age_s`
    MessageAge,
    /// `room_message_bytes`
    RoomMessageBytes,
    /// The setting `state_age_s`, after which a room's unchanged state expires.
    ///
    /// A room rule in a configuration file that omits this key asks for no limit. The other two
    /// limits differ: a rule that omits `message_age_s` or `room_message_bytes` asks for no
    /// particular value. The exception is a limit that the rule in the replicated log also took
    /// from the top-level settings. The configuration file's top-level value then counts, if it has
    /// one.
    StateAge,
}

/// A setting of a room rule whose lowering can delete archived data, so that all servers must agree
/// on it first. The variant order is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Setting {
    /// A retention limit.
    Limit(Limit),
    /// Whether the rule has an archive at all. Turning it off needs the agreement of all servers.
    /// Lowering `archive_bytes` does not, because that deletes nothing.
    Archive,
}

impl ConfiguredRules {
    /// Whether `self` and `other` are clones of the same value. Unlike a comparison of their rules,
    /// this takes constant time.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        std::ptr::eq(self.rules.top(), other.rules.top())
            && Arc::ptr_eq(&self.omitted, &other.omitted)
    }

    /// Combines rules with the limits that their file omits. `omitted` names each rule by its
    /// prefix, and the top-level settings by `None`.
    #[must_use]
    pub fn new(rules: Rules, omitted: Vec<(Option<String>, Limit)>) -> Self {
        Self { rules, omitted: omitted.into() }
    }

    /// Whether the configuration file leaves out this limit of `rule`. A `[[rooms]]` rule then
    /// takes the limit from the top-level settings, and those take it from the built-in default.
    #[must_use]
    pub fn omits(&self, rule: &Rule, limit: Limit) -> bool {
        self.omitted.iter().any(|(prefix, omitted)| *prefix == rule.prefix && *omitted == limit)
    }

    /// This configuration's rule for the rooms at `prefix`, whose rule in the replicated log is
    /// `current`.
    ///
    /// Returns `None` if the configuration matches these rooms only with a shorter prefix than that
    /// of `current`. For example, the log has a rule for `chat/vip/`, and the file has one only for
    /// `chat/`. The file then lacks the rule, and says nothing about these rooms' limits.
    fn statement(&self, prefix: &str, current: &Rule) -> Option<Statement<'_>> {
        let rule = self.of_history(prefix);
        // Both prefixes match these rooms, so the longer one sorts later, and this comparison of
        // the strings compares their lengths.
        (rule.prefix >= current.prefix).then_some(Statement { configured: self, rule })
    }
}

/// Treats the rules as a configuration in which every limit is written out.
impl From<Rules> for ConfiguredRules {
    fn from(rules: Rules) -> Self {
        Self::new(rules, Vec::new())
    }
}

impl Deref for ConfiguredRules {
    type Target = Rules;

    fn deref(&self) -> &Rules {
        &self.rules
    }
}

/// The rule that one server's configuration file has for some rooms. It can tell the limits that
/// the file states from those that it omits.
#[derive(Clone, Copy)]
struct Statement<'a> {
    configured: &'a ConfiguredRules,
    rule: &'a Rule,
}

impl Statement<'_> {
    /// The value of `limit` if the configuration file has it in this very rule, or `None` if the
    /// rule omits it.
    fn written(self, limit: Limit) -> Option<u64> {
        (!self.configured.omits(self.rule, limit)).then(|| limit.of(self.rule))
    }

    /// The value that the configuration file explicitly gives `limit` for these rooms.
    ///
    /// If the rule omits the limit, the file's top-level value counts, but only if the rule in the
    /// replicated log (`current`) also took this limit from the top level.
    fn stated(self, limit: Limit, current: &Rule) -> Option<u64> {
        let top = Self { rule: self.configured.top(), ..self };
        self.written(limit)
            .or_else(|| top.written(limit).filter(|_| current.inherited.contains(&limit)))
    }

    /// The rule's `message_bytes`, if it has that key but no `archive_bytes`. Such a rule asks to
    /// turn the archive off, and to evict the messages beyond this budget instead.
    fn evicting_budget(self) -> Option<usize> {
        self.rule.message_bytes.filter(|_| !self.rule.is_archived())
    }

    /// Whether this rule from a configuration file deliberately turns off the archive of `current`,
    /// the rule that is in force in the replicated log.
    ///
    /// A truncated file lacks `archive_bytes` too, so the absence of that key is not enough. This
    /// rule must also set every retention limit that `current` set itself. A limit that `current`
    /// took from the top-level settings may be omitted, unless a built-in default would then lower
    /// it.
    ///
    /// If `current` inherited its archive from a rule with a shorter prefix, the file never had
    /// `archive_bytes` here, so this rule must set all limits.
    fn ends_archive(self, current: &Rule) -> bool {
        let may_omit = |limit: Limit| {
            let is_kept = limit.of(self.rule) >= limit.of(current);
            !current.inherits_archive
                && current.inherited.contains(&limit)
                && (is_kept || self.stated(limit, current).is_some())
        };
        self.evicting_budget().is_some()
            && Limit::ALL.into_iter().all(|limit| self.written(limit).is_some() || may_omit(limit))
    }
}

impl Limit {
    /// Every limit.
    pub const ALL: [Self; 3] = [Self::MessageAge, Self::RoomMessageBytes, Self::StateAge];
    /// The limits that a rule can leave to the top-level settings.
    pub const INHERITABLE: [Self; 2] = [Self::MessageAge, Self::RoomMessageBytes];

    /// The configuration key.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::MessageAge => "message_age_s",
            Self::RoomMessageBytes => "room_message_bytes",
            Self::StateAge => "state_age_s",
        }
    }

    /// The rule's value in the unit of the key, or `None` if there is no limit.
    #[must_use]
    pub fn setting(self, rule: &Rule) -> Option<u64> {
        let scale = if self == Self::RoomMessageBytes { 1 } else { 1000 };
        Some(self.of(rule)).filter(|value| *value != FOREVER).map(|value| value / scale)
    }

    fn of(self, rule: &Rule) -> u64 {
        match self {
            Self::MessageAge => rule.message_age_ms,
            Self::RoomMessageBytes => rule.room_message_bytes as u64,
            Self::StateAge => rule.state_age_ms.unwrap_or(FOREVER),
        }
    }

    fn set(self, rule: &mut Rule, value: u64) {
        match self {
            Self::MessageAge => rule.message_age_ms = value,
            Self::RoomMessageBytes => rule.room_message_bytes = value as usize,
            Self::StateAge => rule.state_age_ms = (value != FOREVER).then_some(value),
        }
    }
}

impl Setting {
    /// Every setting. The archive is last.
    fn all() -> impl Iterator<Item = Self> {
        Limit::ALL.into_iter().map(Self::Limit).chain([Self::Archive])
    }

    /// The settings that are lower in `rule` than in `current`.
    fn lowered(rule: &Rule, current: &Rule) -> impl Iterator<Item = Self> {
        Self::all().filter(|setting| setting.is_lower(rule, current))
    }

    const fn key(self) -> &'static str {
        match self {
            Self::Limit(limit) => limit.key(),
            Self::Archive => "archive_bytes",
        }
    }

    fn of(self, rule: &Rule) -> Option<u64> {
        match self {
            Self::Limit(limit) => limit.setting(rule),
            Self::Archive => rule.archive_limit().map(|bytes| bytes as u64),
        }
    }

    fn is_lower(self, rule: &Rule, current: &Rule) -> bool {
        match self {
            Self::Limit(limit) => limit.of(rule) < limit.of(current),
            Self::Archive => current.is_archived() && !rule.is_archived(),
        }
    }

    fn is_stated(self, statement: Statement<'_>, current: &Rule) -> bool {
        match self {
            Self::Limit(limit) => statement.stated(limit, current).is_some(),
            Self::Archive => statement.ends_archive(current),
        }
    }
}

impl Database {
    /// Whether lowering the limits of this rule needs the agreement of all servers, because it has
    /// an archive. An archive that is being turned off counts until its last object is loaded into
    /// memory.
    fn protects(&self, rule: &Rule) -> bool {
        rule.is_archived() || self.archive_used(rule) > 0
    }
}

const FOREVER: u64 = u64::MAX;
