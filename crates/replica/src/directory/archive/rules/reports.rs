//! The replicated record of each server's configured rules, and the log steps that change it and
//! the rules.
//!
//! The order of variants and fields is part of the stored format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_shared::id::NodeId;
use rollcall_shared::limits::RESERVED_PREFIX;
use serde::{Deserialize, Serialize};

use super::{ConfiguredRules, Reduction};
use crate::Since;
use crate::clock::Date;
use crate::consensus::ids::Position;
use crate::directory::{Database, Directory, Rules};

/// The room rules that each server has reported from its configuration. A limit of archived rooms
/// is lowered only if all of them agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reports {
    /// Increases with every change to the reported configurations, the logged rules or the
    /// announced reductions. It shows whether rules that a leader has computed are outdated.
    pub(crate) version: u64,
    /// `None` for a server that has not reported.
    pub(crate) by_server: BTreeMap<Reporter, Option<ConfiguredRules>>,
    pub(crate) reductions: Vec<Reduction>,
}

/// A member of a cluster, or a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServerId {
    /// The server's node id.
    pub node: NodeId,
    /// The log position at which a gateway joined, because gateways reuse node ids. 0 in a cluster.
    pub joined: Position,
}

/// A server whose configuration must agree before a limit of archived rooms is lowered. A server
/// that has left the cluster still counts for an hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reporter {
    /// The server's identity.
    pub server: ServerId,
    /// When the server departed, in Unix milliseconds.
    pub left_at_ms: Option<u64>,
}

/// The content of [`Command::Configure`](crate::command::Command::Configure).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RuleStep {
    /// Records a server's configuration.
    Report(ServerId, ConfiguredRules),
    /// Records the current servers. A server that has reported its room rules, but is no longer
    /// listed, gets a time of departure. Its report is dropped an hour later.
    Servers {
        /// The current servers.
        servers: Vec<ServerId>,
        /// The departure time to record for the servers that are newly missing from `servers`, in
        /// Unix milliseconds.
        stamp_ms: u64,
        /// The current time in Unix milliseconds, if the servers have agreed on one. The reports of
        /// servers that departed an hour before it are dropped.
        expiry_ms: Option<u64>,
    },
    /// Sets the room rules. If they lower a limit of archived rooms, they apply only if the servers
    /// and their configurations have not changed, and the rooms that were found empty still are.
    Rules(Derived),
}

/// The room rules that a leader has computed from all servers' configurations, and the facts that
/// it relied on. Those are checked again when the log entry is applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Derived {
    /// The rules to apply.
    pub rules: Rules,
    /// The version of the reported configurations from which the rules were computed, or `None` if
    /// a server has joined or left since.
    pub(super) version: Option<u64>,
    pub(super) servers: Vec<ServerId>,
    /// The prefixes whose rules were changed without the agreement of all servers, because their
    /// rooms had no data to lose.
    pub(super) empty: Vec<String>,
    /// The reductions of archived rooms' limits that still wait for `retention_delay_s` to pass.
    ///
    /// Each reduction carries the total time that it has waited so far. If it carried only the time
    /// since the previous log entry, a duplicate of this entry would count that time twice and
    /// shorten the delay.
    #[serde(with = "Since::<9>")]
    #[serde(rename = "falls")]
    pub(super) reductions: Vec<Reduction>,
}

impl ServerId {
    /// A member of a cluster.
    #[must_use]
    pub const fn member(node: NodeId) -> Self {
        Self { node, joined: Position(0) }
    }
}

impl From<ServerId> for Reporter {
    fn from(server: ServerId) -> Self {
        Self { server, left_at_ms: None }
    }
}

impl RuleStep {
    /// Updates a log entry that a coordinator has prepared, in case gateways have joined or
    /// departed since. `current` lists the present servers. If the entry has room rules that were
    /// computed for a different list, they are marked as outdated.
    pub(crate) fn correct(&mut self, current: Vec<ServerId>) {
        match self {
            Self::Servers { servers, .. } => *servers = current,
            Self::Rules(derived) if derived.servers != current => derived.version = None,
            Self::Report(..) | Self::Rules(_) => {}
        }
    }
}

impl Reports {
    /// The last report of a current server.
    pub(crate) fn of(&self, server: ServerId) -> Option<&ConfiguredRules> {
        self.by_server.get(&server.into())?.as_ref()
    }

    pub(crate) fn has_departed(&self) -> bool {
        self.by_server.keys().any(|reporter| reporter.left_at_ms.is_some())
    }

    /// Whether the stored reports of the servers' configurations need a [`RuleStep::Servers`] step,
    /// for example because a server has departed, or departed so long ago that its report expires.
    fn has_outdated(&self, servers: &[ServerId], date: Date) -> bool {
        self.by_server.keys().any(|reporter| reporter.at(servers, date) != Some(*reporter))
    }

    fn set_servers(&mut self, servers: &[ServerId], date: Date) {
        let reports = std::mem::take(&mut self.by_server).into_iter();
        let mut reports: Vec<_> = reports
            .filter_map(|(reporter, rules)| Some((reporter.at(servers, date)?, rules)))
            .collect();
        reports.sort_by_key(|(reporter, _)| reporter.left_at_ms);
        for (reporter, rules) in reports {
            // Of the departed servers with equal reports, only the latest is kept. Otherwise every
            // restart of a gateway would add a report.
            if reporter.left_at_ms.is_some() {
                self.by_server
                    .retain(|earlier, other| earlier.left_at_ms.is_none() || *other != rules);
            }
            self.by_server.insert(reporter, rules);
        }
        for server in servers {
            self.by_server.entry((*server).into()).or_default();
        }
    }
}

impl Reporter {
    /// How long the configuration of a server that has left can still keep a limit from being
    /// lowered, in milliseconds. Changing it requires a new log format.
    pub const DEPARTED_MS: u64 = 3_600_000;

    /// This reporter as of `date`, with a time of departure if it is not among `servers`. Returns
    /// `None` if it departed so long ago that it no longer counts.
    fn at(self, servers: &[ServerId], date: Date) -> Option<Self> {
        let expiry_ms = date.expiry_ms.unwrap_or(0);
        match self.left_at_ms {
            None if servers.contains(&self.server) => Some(self),
            Some(at_ms) if expiry_ms.saturating_sub(at_ms) >= Self::DEPARTED_MS => None,
            Some(at_ms) if at_ms.saturating_sub(date.stamp_ms) < Self::DEPARTED_MS => Some(self),
            // The server has just departed, or its departure is dated far in the future. Such a
            // date came from a wrong clock and would never expire, so it is replaced.
            None | Some(_) => Some(Self { left_at_ms: Some(date.stamp_ms), ..self }),
        }
    }
}

impl Database {
    /// The last reported configuration of each current or recently departed server, or `None` for a
    /// server that has not reported one.
    pub fn configurations(&self) -> impl Iterator<Item = (Reporter, Option<&ConfiguredRules>)> {
        self.reports.by_server.iter().map(|(reporter, rules)| (*reporter, rules.as_ref()))
    }

    /// The log step that records which servers currently exist, so that the right configurations
    /// must agree before a limit is lowered. `None` if the log needs no update.
    pub(crate) fn servers_step(&self, servers: &[ServerId], date: Date) -> Option<RuleStep> {
        let is_new = |server: &ServerId| !self.reports.by_server.contains_key(&(*server).into());
        let is_needed = self.reports.has_outdated(servers, date)
            || self.uses_archive() && servers.iter().any(is_new);
        let Date { stamp_ms, expiry_ms } = date;
        is_needed.then(|| RuleStep::Servers { servers: servers.to_vec(), stamp_ms, expiry_ms })
    }

    /// The prefixes of all room rules in the replicated log, in the servers' reported
    /// configurations and in `more`. If two rooms have the same longest match among these prefixes,
    /// no configuration gives them different rules.
    pub(super) fn prefixes<'a>(&'a self, more: &'a Rules) -> BTreeSet<&'a str> {
        let reported = self.reports.by_server.values().flatten().map(|report| &report.rules);
        let rules = reported.chain([self.rules(), more]).flat_map(Rules::iter);
        rules.filter_map(|rule| rule.prefix.as_deref()).collect()
    }

    /// Whether a room whose longest match among `prefixes` is `prefix` has messages or state.
    pub(super) fn has_data(&self, prefix: &str, prefixes: &BTreeSet<&str>) -> bool {
        let longer =
            prefixes.iter().filter(|other| other.len() > prefix.len() && other.starts_with(prefix));
        let excluded: Vec<_> = longer.copied().chain([RESERVED_PREFIX]).collect();
        self.messages().has_data_below(prefix, &excluded)
    }

    fn accepts(&self, derived: &Derived) -> bool {
        let keeps_delay = derived.rules.delay_ms() >= self.rules().delay_ms();
        if !self.is_recounting() && keeps_delay && self.lowered_by(&derived.rules).is_empty() {
            return true;
        }
        let prefixes = self.prefixes(&derived.rules);
        derived.version == Some(self.reports.version)
            && !derived.empty.iter().any(|prefix| self.has_data(prefix, &prefixes))
    }

    /// Returns the reported configurations for modification, and increases their version. Rules
    /// that a leader computed from the earlier version can then no longer lower a limit.
    pub(super) fn change_reports(&mut self) -> &mut Reports {
        let reports = Arc::make_mut(&mut self.reports);
        reports.version = reports.version.wrapping_add(1);
        reports
    }
}

impl Directory {
    /// Applies [`Command::Configure`](crate::command::Command::Configure).
    pub(in crate::directory) fn configure(&mut self, step: RuleStep) {
        let database = &mut self.database;
        match step {
            RuleStep::Report(server, rules) if database.reports.of(server) != Some(&rules) => {
                database.change_reports().by_server.insert(server.into(), Some(rules));
            }
            RuleStep::Servers { servers, stamp_ms, expiry_ms } => {
                database.change_reports().set_servers(&servers, Date { stamp_ms, expiry_ms });
            }
            RuleStep::Rules(derived) if database.accepts(&derived) => {
                let is_current = derived.version == Some(database.reports.version);
                let is_in_force = database.has_rules() && derived.rules == *database.rules();
                let sets_rules = !is_in_force || database.format() < Reduction::SINCE;
                let is_kept = |reduction: &Reduction| reduction.is_among(&derived.reductions);
                if is_current {
                    database.change_reports().reductions = derived.reductions;
                } else if sets_rules || !database.reductions().iter().all(is_kept) {
                    // The leader computed these rules from outdated configurations. They may cancel
                    // a pending reduction (a lower limit that waits for its delay), but must not
                    // bring a canceled one back. `change_reports` increases the version by which
                    // rules count as outdated, so it is called only if something changes. Otherwise
                    // each such log entry in flight would outdate the next one, forever.
                    database.change_reports().reductions.retain(is_kept);
                }
                if sets_rules {
                    self.set_rules(derived.rules);
                }
            }
            RuleStep::Report(..) | RuleStep::Rules(_) => {}
        }
    }
}
