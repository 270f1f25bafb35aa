//! Computes the room rules that the leader writes to the log, from the rules already there, its own
//! configuration, and the configurations that the other servers have reported.
//!
//! A lower limit of archived rooms deletes data for good, so no single configuration file may lower
//! one (A9).
//!
//! # Example
//!
//! The archived rooms under `chat/` keep their messages for 90 days. An operator wants 30.
//!
//! 1. She edits the file of server 1, the leader, and mistypes 3 days. Servers 2 and 3 still report
//!    90. The highest value applies, so nothing changes. Had the leader's file decided, 87 days of
//!    history would be gone.
//! 2. She sets 30 days on servers 1 and 2, but the file of server 3 loses the whole rule. A server
//!    that states no value counts as stating the logged one, so the limit stays at 90.
//! 3. All three state 30 days. That is now the *agreed* limit, and the leader announces it as a
//!    [`Reduction`]. The logged rule still has 90 days.
//! 4. Once leaders have run for `retention_delay_s`, by default a day, the leader logs 30 days. Any
//!    server that returns to 90 before then cancels the reduction.
//!
//! Only the result is logged, so this code can change without a new log format. Deriving the rules
//! again from its own result must end with no further change, or the leader would log rules
//! forever.

use std::collections::BTreeSet;

use super::delay::Timer;
use super::{ConfiguredRules, Derived, Limit, Reduction, ServerId, Setting, Statement, Target};
use crate::directory::{Database, Rule, Rules};
use crate::fault::{Fault, planted};

impl Database {
    /// The room rules that `leader` must write to the log, given its configuration `own`. Returns
    /// `None` if those rules are in force already, or cannot be computed yet.
    ///
    /// `ran_ms` is how long the leader has run since the announced reductions (lower limits that
    /// wait for their delay) last changed.
    #[must_use]
    pub fn derive_rules(
        &self,
        own: &ConfiguredRules,
        leader: ServerId,
        servers: &[ServerId],
        ran_ms: u64,
    ) -> Option<Derived> {
        if self.is_recounting() {
            return None;
        }
        let configurations = self.counted(own, leader, servers);
        let delays = configurations.iter().flatten().map(|rules| rules.delay_ms());
        let delay_ms = delays.fold(self.rules().delay_ms(), u64::max);
        let timer = Timer { database: self, delay_ms, ran_ms };
        let inputs = Inputs {
            database: self,
            own,
            configurations,
            prefixes: self.prefixes(own),
            are_sizes_known: !self.messages().is_applying_rules(),
            timer,
        };
        let Plan { rules, delay_ms, mut reductions, empty, .. } = inputs.plan();
        let paused = inputs.paused(&reductions);
        reductions.retain(|reduction| !timer.is_due(reduction));
        reductions.extend(paused);
        let rules = Rules::new(own.top().clone(), rules).with_delay_ms(delay_ms);
        let version = Some(self.reports.version);
        let is_needed = !self.has_rules() || rules != *self.rules() || timer.must_log(&reductions);
        is_needed.then(|| Derived { rules, version, servers: servers.to_vec(), empty, reductions })
    }

    /// The configurations that must agree before a limit is lowered: the leader's own and the other
    /// servers' reported ones. `None` stands for a server that has not reported.
    fn counted<'a>(
        &'a self,
        own: &'a ConfiguredRules,
        leader: ServerId,
        servers: &[ServerId],
    ) -> Vec<Option<&'a ConfiguredRules>> {
        let has_unknown =
            servers.iter().any(|server| *server != leader && self.reports.of(*server).is_none());
        let others = self.configurations().filter(|(reporter, _)| *reporter != leader.into());
        let others = others.map(|(_, rules)| rules).chain(has_unknown.then_some(None));
        others.filter(|_| !planted(Fault::LeaderLowersAlone)).chain([Some(own)]).collect()
    }

    /// Whether the messages of all rooms under `rule`, both in memory and archived, would fit into
    /// three quarters of a memory budget of `budget` bytes. `rule` must be in force in the log.
    fn messages_fit(&self, rule: &Rule, budget: usize) -> bool {
        let messages = self.messages();
        // The size of one rule's archived messages is not tracked, so take the smaller of two upper
        // bounds: the rule's archived messages and state together, and the archived messages of all
        // rules.
        let archived = self.archive_used(rule).min(messages.archived_totals().bytes);
        messages.fill(rule).used + archived <= budget - budget / 4
    }
}

/// The inputs from which the leader computes the room rules to log.
struct Inputs<'a> {
    database: &'a Database,
    own: &'a ConfiguredRules,
    /// The configuration of every server that must agree before a limit is lowered, or `None` for a
    /// server that has not reported one.
    configurations: Vec<Option<&'a ConfiguredRules>>,
    prefixes: BTreeSet<&'a str>,
    /// Whether the byte totals of the message budgets are complete. After a change of the rules,
    /// they are recounted in steps.
    are_sizes_known: bool,
    timer: Timer<'a>,
}

/// The room rules that the leader has computed from all servers' configurations, sorted by prefix.
#[derive(Default)]
struct Plan {
    /// The rules that all servers agree on. They will be in force once every lower limit has waited
    /// out its delay.
    agreed: Vec<Rule>,
    /// The rules to log now. Where a lower limit is still waiting out its delay, they keep the old
    /// value.
    rules: Vec<Rule>,
    delay_ms: u64,
    /// Every reduction (lowering of a setting) that the servers agree on, including those whose
    /// delay is over.
    reductions: Vec<Reduction>,
    /// The prefixes whose rules may change without the agreement of all servers, because their
    /// rooms have no data to lose.
    empty: Vec<String>,
}

impl Inputs<'_> {
    fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        // The prefixes are sorted, so the rule that encloses each one has already been decided.
        for prefix in &self.prefixes {
            self.add_rule(prefix, &mut plan);
        }
        let logged_ms = self.database.rules().delay_ms();
        let delays = self
            .configurations
            .iter()
            .map(|rules| rules.map_or(logged_ms, |rules| rules.delay_ms()));
        let agreed_ms = delays.max().unwrap_or(logged_ms);
        let reduction = self.timer.of_delay(agreed_ms);
        let is_due = reduction.as_ref().is_none_or(|reduction| self.timer.is_due(reduction));
        plan.delay_ms = if is_due { agreed_ms } else { logged_ms };
        plan.reductions.extend(reduction);
        plan
    }

    fn add_rule(&self, prefix: &str, plan: &mut Plan) {
        let current = self.database.rules().of_history(prefix);
        let statements =
            self.configurations.iter().map(|rules| (*rules)?.statement(prefix, current));
        let rooms = Rooms {
            database: self.database,
            prefix,
            current,
            own: self.own.with_prefix(prefix),
            enclosing: enclosing(&plan.agreed, prefix),
            parent_bytes: parent_bytes(plan.rules.iter(), prefix),
            statements: statements.collect(),
            are_sizes_known: self.are_sizes_known,
        };
        let mut agreed = rooms.as_configured();
        let mut delayed = None;
        if rooms.are_protected() {
            let protected = rooms.protected();
            let is_new = !rooms.has_prefix(current);
            // If the rooms have no data to lose, the configured rule applies without the agreement
            // of all servers. Searching for data is expensive, so that test comes last, and is
            // skipped if its result would change nothing.
            let is_empty = (protected != agreed || is_new && agreed.is_some())
                && !rooms.are_disputed()
                && !self.database.has_data(prefix, &self.prefixes);
            if is_empty {
                plan.empty.push(prefix.to_owned());
            } else {
                agreed = protected;
            }
            let keeps_all = |rule: &Rule| Setting::lowered(rule, current).next().is_none();
            let is_covered =
                agreed.is_none() && enclosing(&plan.rules, prefix).is_some_and(keeps_all);
            let needs_no_wait =
                is_new && (is_empty || is_covered) || planted(Fault::ReductionWithoutDelay);
            if !needs_no_wait {
                let next = agreed.as_ref().or(rooms.enclosing).unwrap_or_else(|| self.own.top());
                let reductions = self.timer.of_rule(prefix, current, next);
                delayed = rooms.delayed(next, &reductions, self.timer);
                plan.reductions.extend(reductions);
            }
        }
        plan.rules.extend(delayed.or_else(|| agreed.clone()));
        plan.agreed.extend(agreed);
    }

    /// The announced reductions (lower limits that wait for their delay) that are paused, and not
    /// canceled.
    ///
    /// They are missing from `running` only because a server has not reported its configuration
    /// yet, or a budget's total is still being recounted. They keep their waiting time. Otherwise
    /// every restart of a gateway would begin the delay again.
    fn paused(mut self, running: &[Reduction]) -> Vec<Reduction> {
        let mut reductions = self.database.reductions().to_vec();
        reductions.retain(|reduction| running.iter().all(|other| other.target != reduction.target));
        if !reductions.is_empty() {
            self.configurations.retain(Option::is_some);
            self.are_sizes_known = true;
            let unopposed = self.plan().reductions;
            reductions.retain(|reduction| reduction.is_among(&unopposed));
        }
        reductions
    }
}

/// A group of rooms that share one rule in every server's configuration: those whose longest
/// matching prefix, among the rules of all servers, is `prefix`.
struct Rooms<'a> {
    database: &'a Database,
    prefix: &'a str,
    /// The rule that currently applies to these rooms according to the replicated log. Its prefix
    /// may be shorter than `prefix`.
    current: &'a Rule,
    /// The rule in the leader's configuration that has exactly these rooms' prefix, if there is
    /// one.
    own: Option<&'a Rule>,
    /// The newly computed rule of the nearest shorter prefix. It applies to these rooms unless they
    /// get a rule of their own.
    enclosing: Option<&'a Rule>,
    /// The `archive_bytes` that these rooms can inherit from the newly computed rule of a shorter
    /// prefix.
    parent_bytes: Option<usize>,
    /// The rule that each server's configuration has for these rooms, or `None` if the server has
    /// no such rule or has not reported its configuration.
    statements: Vec<Option<Statement<'a>>>,
    are_sizes_known: bool,
}

impl Rooms<'_> {
    fn are_protected(&self) -> bool {
        let is_skipped = planted(Fault::LongerPrefixUnheld) && !self.has_prefix(self.current)
            || planted(Fault::YoungHistoryUnprotected)
                && self.database.archive_used(self.current) == 0;
        self.database.protects(self.current) && !is_skipped
    }

    /// Whether another server's configuration archives these rooms and the leader's does not.
    ///
    /// Lowering their limits then needs the agreement of all servers even while the rooms are
    /// empty. Otherwise it would depend on which server leads whether their first write is kept.
    fn are_disputed(&self) -> bool {
        !self.own.is_some_and(Rule::is_archived)
            && self.exact().any(|statement| statement.rule.is_archived())
    }

    /// The rule for rooms that have no data to lose. It is the leader's rule, and if that has an
    /// archive, each limit is the highest that any server states.
    fn as_configured(&self) -> Option<Rule> {
        let mut rule = self.own?.clone();
        if !rule.is_archived() {
            return Some(rule);
        }
        for limit in Limit::ALL {
            let written = self.exact().filter_map(|statement| statement.written(limit)).max();
            match written.filter(|value| *value >= limit.of(&rule)) {
                Some(value) => limit.set(&mut rule, value),
                None => rule.inherited.push(limit),
            }
        }
        Some(rule)
    }

    /// The rule for rooms that have data to lose, in which a limit is lowered only as far as all
    /// servers agree. Returns `None` if the rule of a shorter prefix retains as much, so that they
    /// need none.
    fn protected(&self) -> Option<Rule> {
        let mut rule = self.draft();
        let mut may_lower = true;
        if self.current.is_archived() && !rule.is_archived() {
            let budget = self.agreed_budget();
            let fits =
                |budget| self.are_sizes_known && self.database.messages_fit(self.current, budget);
            if !budget.is_some_and(fits) {
                self.keep_archive(&mut rule);
                // The archive can be turned off only once its messages fit into memory, and no
                // retention limit is lowered until then. The reason is that a configured rule
                // without an archive must have a small size limit per room. Applying that limit now
                // would make the messages fit by deleting them.
                let requested = if rule.inherits_archive { budget } else { self.evicting_budget() };
                may_lower = requested.is_none();
            } else if self.database.archive_used(self.current) == 0 {
                return self.own.cloned();
            }
        }
        self.set_limits(&mut rule, |limit| {
            let floor = if may_lower { 0 } else { limit.of(self.current) };
            self.agreed(limit).max(floor)
        });
        let retains_as_much =
            |next: &Rule| next.is_archived() && Setting::lowered(next, &rule).next().is_none();
        (self.own.is_some() || !self.enclosing.is_some_and(retains_as_much)).then_some(rule)
    }

    /// The interim rule that applies instead of `next` while some of its lower limits
    /// (`reductions`) are still waiting out their delay. Returns `None` if none is waiting.
    fn delayed(&self, next: &Rule, reductions: &[Reduction], timer: Timer<'_>) -> Option<Rule> {
        if reductions.iter().all(|reduction| timer.is_due(reduction)) {
            return None;
        }
        let is_due = |setting| {
            let target = Target::Rule(self.prefix.to_owned(), setting);
            reductions.iter().any(|reduction| reduction.target == target && timer.is_due(reduction))
        };
        let mut rule = self.draft();
        if self.current.is_archived() && !rule.is_archived() {
            self.keep_archive(&mut rule);
        }
        self.set_limits(&mut rule, |limit| {
            if is_due(Setting::Limit(limit)) {
                limit.of(next)
            } else {
                self.agreed(limit).max(limit.of(self.current))
            }
        });
        assert!(
            Setting::lowered(&rule, self.current).all(is_due),
            "a setting is lowered before its time"
        );
        Some(rule)
    }

    /// The starting point for these rooms' new rule: the leader's rule, or else the logged one. The
    /// caller then decides its archive and its retention limits.
    fn draft(&self) -> Rule {
        let mut rule = self.own.unwrap_or(self.current).clone();
        rule.prefix = Some(self.prefix.to_owned());
        rule.inherits_archive = self.inherits_archive();
        if !self.current.is_archived() && !rule.is_archived() && self.evicting_budget().is_none() {
            // The archive has been turned off, but its objects are still being loaded into memory.
            // The memory budget `message_bytes` must not shrink meanwhile. That could evict
            // messages from memory, and a room's first eviction also removes all its archived
            // messages.
            rule.message_bytes = rule.message_bytes.max(self.current.message_bytes);
        }
        rule
    }

    /// Sets each retention limit of `rule` to `value_of(limit)`, and records in `rule.inherited`
    /// which of them come from the top-level settings.
    fn set_limits(&self, rule: &mut Rule, value_of: impl Fn(Limit) -> u64) {
        rule.inherits_archive &= rule.is_archived();
        // If the leader's rule lacks `archive_bytes`, its configuration file may be truncated. A
        // limit that the rule in the log sets itself must then not be recorded as inherited from
        // the top-level settings. A file may turn the archive off only if its rule still sets every
        // limit that is not inherited, so that change would let the truncated file turn it off.
        let may_be_cut = rule.is_archived()
            && !rule.inherits_archive
            && !self.own.is_some_and(Rule::is_archived);
        rule.inherited.clear();
        for limit in Limit::ALL {
            let value = value_of(limit);
            limit.set(rule, value);
            let stays_stated = may_be_cut && !self.current.inherited.contains(&limit);
            rule.inherited.extend((self.inherits(limit, value) && !stays_stated).then_some(limit));
        }
    }

    /// The value of a retention limit that the servers agree on for these rooms: the highest in any
    /// server's configuration file. A server that states no value (see [`Limit::StateAge`] for
    /// omitted keys) counts as asking for the value that is in force in the replicated log.
    fn agreed(&self, limit: Limit) -> u64 {
        let current = limit.of(self.current);
        let stated =
            self.statements.iter().map(|statement| (*statement)?.stated(limit, self.current));
        let highest = stated.map(|value| value.unwrap_or(current)).max().unwrap_or(current);
        let enclosing = self.enclosing.filter(|rule| rule.is_archived());
        let leader = self.own.or(enclosing).map_or(0, |rule| limit.of(rule));
        // If neither the leader's configuration nor the replicated log has a rule with this prefix,
        // the other servers' rules cannot raise a limit. Otherwise a prefix that is mistyped on one
        // server would add a rule to the log, which would stay even after the typo was fixed.
        let may_rise = self.own.is_some() || self.has_prefix(self.current);
        leader.max(if may_rise { highest } else { highest.min(current) })
    }

    /// Whether `value` counts as inherited from the top-level settings when it is logged as these
    /// rooms' `limit`. If so, a later change of the top-level settings may lower it.
    fn inherits(&self, limit: Limit, value: u64) -> bool {
        if self.statements.iter().flatten().any(|statement| statement.written(limit) == Some(value))
        {
            return false;
        }
        if value != limit.of(self.current) {
            return self.own.is_some();
        }
        // If no server's configuration file has this limit any more, even at the top level, the
        // value in the replicated log stops counting as inherited from the top-level settings. It
        // then counts as set by the room rule itself.
        let omits = |statement: Statement<'_>| statement.stated(limit, self.current).is_none();
        let is_orphaned = self.statements.iter().all(|statement| statement.is_some_and(omits));
        self.current.inherited.contains(&limit) && !is_orphaned
            || self.statements.iter().all(|statement| {
                statement.is_some_and(|statement| limit.of(statement.rule) == value)
            })
    }

    /// Whether these rooms are archived only because a rule with a shorter prefix had an archive.
    /// That ends once every server configures `archive_bytes` for this very prefix.
    fn inherits_archive(&self) -> bool {
        // Rules that were logged in format 7 lack the flag `inherits_archive`. They mark an
        // inherited archive by an `archive_bytes` that is one byte larger than that of the rule it
        // came from.
        let marked = parent_bytes(self.database.rules().iter(), self.prefix);
        let marked = marked.map(|bytes| bytes.saturating_add(1));
        let was_inherited = self.current.inherits_archive
            || !self.has_prefix(self.current)
            || self.current.archive_bytes == marked;
        let stating = self.exact().filter(|statement| statement.rule.is_archived()).count();
        self.current.is_archived() && was_inherited && stating < self.statements.len()
    }

    /// The smallest `message_bytes` among the servers' rules, if all of them ask to turn the
    /// archive off by having that key without `archive_bytes`.
    fn evicting_budget(&self) -> Option<usize> {
        // `None` sorts first, so one server without such a budget makes the result `None`.
        self.statements.iter().map(|statement| (*statement)?.evicting_budget()).min().flatten()
    }

    /// The smallest memory budget for messages (`message_bytes`) among the servers' rules for these
    /// rooms, if every server turns the archive off deliberately. A rule that may lack
    /// `archive_bytes` only because its configuration file was truncated makes the result `None`.
    fn agreed_budget(&self) -> Option<usize> {
        let current = Rule { inherits_archive: self.inherits_archive(), ..self.current.clone() };
        let is_deliberate =
            self.statements.iter().flatten().all(|statement| statement.ends_archive(&current));
        self.evicting_budget().filter(|_| is_deliberate)
    }

    /// Keeps the archive on in the new `rule`, although the leader's configuration has no
    /// `archive_bytes` (the archive's size limit) for these rooms. If the rooms inherited their
    /// archive from a rule with a shorter prefix, `rule` gets that rule's size limit.
    fn keep_archive(&self, rule: &mut Rule) {
        let stated = self.exact().filter_map(|statement| statement.rule.archive_bytes).max();
        let kept = self.current.archive_bytes.max(stated);
        let inherited = self.parent_bytes.filter(|_| rule.inherits_archive);
        rule.archive_bytes = inherited.or(kept);
        rule.message_bytes = rule.message_bytes.max(self.current.message_bytes);
        rule.state_bytes = rule.state_bytes.max(self.current.state_bytes);
    }

    /// The servers' rules that have exactly this prefix.
    fn exact(&self) -> impl Iterator<Item = Statement<'_>> {
        self.statements
            .iter()
            .flatten()
            .copied()
            .filter(|statement| self.has_prefix(statement.rule))
    }

    fn has_prefix(&self, rule: &Rule) -> bool {
        rule.prefix.as_deref() == Some(self.prefix)
    }
}

/// The nearest of the sorted `rules` that encloses `prefix`.
fn enclosing<'a>(rules: &'a [Rule], prefix: &str) -> Option<&'a Rule> {
    rules.iter().rfind(|rule| rule.prefix.as_ref().is_some_and(|outer| prefix.starts_with(outer)))
}

/// The `archive_bytes` of the nearest of the sorted `rules` that has an archive and encloses
/// `prefix`.
fn parent_bytes<'a>(
    rules: impl DoubleEndedIterator<Item = &'a Rule>,
    prefix: &str,
) -> Option<usize> {
    let encloses = |outer: &str| outer != prefix && prefix.starts_with(outer);
    rules
        .rev()
        .filter(|rule| rule.prefix.as_deref().is_some_and(encloses))
        .find_map(|rule| rule.archive_bytes)
}
