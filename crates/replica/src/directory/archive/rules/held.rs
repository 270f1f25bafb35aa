//! Lists the limits of archived rooms that stay higher than a server's configuration asks, and
//! those that new rules would lower.

use std::collections::BTreeSet;

use rollcall_shared::id::NodeId;

use super::{ConfiguredRules, Reporter, ServerId, Setting, Statement};
use crate::directory::{Database, Rule, Rules};

/// A room rule in the replicated log that keeps higher retention limits, or an archive, although
/// some server's configuration asks for less.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldRule {
    /// The rule's prefix.
    pub prefix: String,
    /// Why the logged rule keeps higher limits than a server's configuration asks for.
    pub cause: HoldCause,
    /// The settings that stay higher than configured, each with its configuration key and its value
    /// in that key's unit. `None` means no limit.
    pub values: Vec<(&'static str, Option<u64>)>,
    /// The servers that keep a limit from being lowered: another server's configuration has a lower
    /// value, but theirs do not have it.
    pub waiting_for: BTreeSet<Reporter>,
}

/// Why a room rule in the replicated log keeps higher retention limits than a server's
/// configuration file asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldCause {
    /// A server omits the rule, or some of its keys.
    Omitted,
    /// No server has the rule.
    Removed,
    /// Only some servers' configuration files have the lower limit, and lowering it needs the
    /// agreement of all servers.
    Disputed,
    /// Every server's configuration turns the archive off, but it stays on because the rooms'
    /// messages do not fit into memory.
    TooLarge,
}

/// A setting of archived rooms that has been lowered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// The prefix of the affected rooms.
    pub prefix: String,
    /// The configuration key.
    pub key: &'static str,
    /// The previous value in the unit of the key, or `None` if there was no limit.
    pub from: Option<u64>,
    /// The new value, or `None` if the archive is turned off.
    pub to: Option<u64>,
}

impl Database {
    /// The logged rules that retain more than some server's configuration asks for.
    ///
    /// `own` is the configuration of the calling server `node`. It may be newer than the one that
    /// this server has reported to the log.
    #[must_use]
    pub fn held_rules(&self, node: NodeId, own: &ConfiguredRules) -> Vec<HeldRule> {
        let is_other =
            |reporter: &Reporter| reporter.server.node != node || reporter.left_at_ms.is_some();
        let mut servers: Vec<_> =
            self.configurations().filter(|(reporter, _)| is_other(reporter)).collect();
        servers.push((ServerId::member(node).into(), Some(own)));
        let protected = self.rules().iter().filter(|rule| self.protects(rule));
        protected.filter_map(|rule| self.held_rule(rule, &servers)).collect()
    }

    fn held_rule(
        &self,
        rule: &Rule,
        servers: &[(Reporter, Option<&ConfiguredRules>)],
    ) -> Option<HeldRule> {
        let prefix = rule.prefix.as_deref()?;
        let current = servers.iter().filter(|(reporter, _)| reporter.left_at_ms.is_none());
        let current: Vec<_> =
            current.filter_map(|(_, rules)| Some((*rules)?.statement(prefix, rule))).collect();
        let mut values = Vec::new();
        let mut waiting_for = BTreeSet::new();
        for setting in Setting::all() {
            let value = setting.of(rule);
            let is_lower = |statement: Statement<'_>| setting.is_lower(statement.rule, rule);
            let lowers = |statement: Statement<'_>| {
                is_lower(statement) && setting.is_stated(statement, rule)
            };
            let is_requested = current.iter().flatten().copied().any(lowers);
            let objects = |rules: Option<&ConfiguredRules>| {
                !rules.and_then(|rules| rules.statement(prefix, rule)).is_some_and(lowers)
            };
            let objectors = servers.iter().filter(|(_, rules)| is_requested && objects(*rules));
            let objectors: Vec<_> = objectors.map(|(reporter, _)| *reporter).collect();
            if objectors.is_empty() && self.announced(rule, setting).is_some() {
                continue;
            }
            if current.iter().any(|statement| statement.map_or(value.is_some(), is_lower)) {
                values.push((setting.key(), value));
            }
            waiting_for.extend(objectors);
        }
        let is_off = current
            .iter()
            .all(|statement| statement.is_some_and(|statement| statement.ends_archive(rule)));
        let cause = if !waiting_for.is_empty() {
            HoldCause::Disputed
        } else if is_off && rule.is_archived() {
            HoldCause::TooLarge
        } else if current.iter().all(Option::is_none) {
            HoldCause::Removed
        } else {
            HoldCause::Omitted
        };
        // If no server's configuration has the rule any more, a lower limit can be pending for it
        // only if its rooms are empty. The whole rule is then about to be dropped from the
        // replicated log, so do not report that it is being kept against the configuration.
        let is_leaving = cause == HoldCause::Removed
            && self.reductions().iter().any(|reduction| reduction.prefix() == Some(prefix));
        (!values.is_empty() && !is_leaving).then(|| HeldRule {
            prefix: prefix.to_owned(),
            cause,
            values,
            waiting_for,
        })
    }

    /// The settings of archived rooms that the room rules `new` would lower.
    ///
    /// Every server uses the result to decide whether a [`RuleStep::Rules`] log entry takes effect,
    /// so changing this function's behavior requires a new log format.
    pub(crate) fn lowered_by(&self, new: &Rules) -> Vec<Lowered> {
        let rules = self.rules().iter().chain(new.iter());
        let prefixes: BTreeSet<_> = rules.filter_map(|rule| rule.prefix.as_deref()).collect();
        let mut lowered = Vec::new();
        for prefix in prefixes {
            let before = self.rules().of_history(prefix);
            let after = new.of_history(prefix);
            let lower = Setting::lowered(after, before).filter(|_| self.protects(before));
            lowered.extend(lower.map(|setting| Lowered {
                prefix: prefix.to_owned(),
                key: setting.key(),
                from: setting.of(before),
                to: setting.of(after),
            }));
        }
        lowered
    }
}
