//! The waiting time of *reductions*: lower retention limits of archived rooms, which are recorded
//! in the replicated log some time before they apply.
//!
//! The module `derive` decides what is lowered, and the module `rule_sync` measures the time.
//!
//! The order of variants and fields is part of the stored format.

use serde::{Deserialize, Serialize};

use super::Setting;
use crate::Format;
use crate::archive::Op;
use crate::command::Call;
use crate::directory::{Database, Rule};

/// A *reduction*: a lower value of a setting that all servers agree on. It is announced first, and
/// applies only after the delay, so that an operator can notice a mistake before it deletes data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Fall")]
pub struct Reduction {
    /// The setting that is lowered.
    pub target: Target,
    /// The new value in the unit of the key, or `None` if the archive is turned off.
    pub to: Option<u64>,
    /// The version of the servers' reported configurations at which this reduction was announced.
    /// If it is canceled and announced again, the new announcement has a later version.
    basis: u64,
    /// How long this reduction has waited since its announcement, counting only time in which a
    /// leader was running. It is `u64::MAX` once an operator has ended the delay.
    pub(super) waited_ms: u64,
}

/// A setting for which a lower value is announced first, and applies only after a delay.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Target {
    /// A setting of the room rule that the replicated log has for this prefix.
    Rule(String, Setting),
    /// The setting `retention_delay_s`. Shortening the delay has to wait like any other reduction.
    Delay,
}

/// Adds the elapsed time to the announced reductions (lower limits that wait for their delay),
/// while the leader computes the rules to log.
#[derive(Clone, Copy)]
pub(super) struct Timer<'a> {
    pub(super) database: &'a Database,
    pub(super) delay_ms: u64,
    /// How long this leader has run since the list of announced reductions in the log last changed.
    /// This time is not yet part of their `waited_ms`.
    pub(super) ran_ms: u64,
}

impl Reduction {
    /// The first log format in which a lower limit of archived rooms is announced, and applies only
    /// after a delay.
    pub(super) const SINCE: Format = Format(9);
    /// The longest interval at which a leader logs how long the announced reductions have waited,
    /// in milliseconds.
    pub(crate) const STEP_MS: u64 = 10_000;
    /// The configuration key of the delay.
    pub const DELAY_KEY: &str = "retention_delay_s";

    /// The configuration key.
    #[must_use]
    pub const fn key(&self) -> &'static str {
        match self.target {
            Target::Rule(_, setting) => setting.key(),
            Target::Delay => Self::DELAY_KEY,
        }
    }

    /// The prefix of the affected rule.
    #[must_use]
    pub fn prefix(&self) -> Option<&str> {
        match &self.target {
            Target::Rule(prefix, _) => Some(prefix),
            Target::Delay => None,
        }
    }

    /// Whether both are the same announcement, however long each has waited.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.target == other.target && self.to == other.to && self.basis == other.basis
    }

    /// Whether `reductions` has this announcement.
    #[must_use]
    pub fn is_among(&self, reductions: &[Self]) -> bool {
        reductions.iter().any(|other| self.is_same(other))
    }
}

impl Timer<'_> {
    /// One reduction, with its waiting time, for each setting that is lower in `agreed` (the rule
    /// that all servers agree on) than in `current` (the logged rule of the rooms at `prefix`).
    pub(super) fn of_rule(self, prefix: &str, current: &Rule, agreed: &Rule) -> Vec<Reduction> {
        let mut reductions: Vec<Reduction> = Vec::new();
        for setting in Setting::lowered(agreed, current) {
            let target = Target::Rule(prefix.to_owned(), setting);
            let announced = self.database.announced(current, setting);
            let mut reduction = self.advance(announced, target, setting.of(agreed));
            if setting == Setting::Archive {
                // A lower retention limit waits out its delay only while its room rule has an
                // archive, so turning the archive off first would apply that limit early. Turning
                // it off therefore waits until the rule's other lowered settings are due too.
                reduction.waited_ms = reductions
                    .iter()
                    .map(|limit| limit.waited_ms)
                    .fold(reduction.waited_ms, u64::min);
            }
            reductions.push(reduction);
        }
        reductions
    }

    /// The pending reduction of `retention_delay_s` itself, if the servers agree on a shorter
    /// `agreed_ms`. Returns `None` if no room uses the archive, because the change then needs no
    /// wait.
    pub(super) fn of_delay(self, agreed_ms: u64) -> Option<Reduction> {
        (agreed_ms < self.delay_ms && self.database.uses_archive()).then(|| {
            self.advance(self.database.announced_delay(), Target::Delay, Some(agreed_ms / 1000))
        })
    }

    pub(super) const fn is_due(self, reduction: &Reduction) -> bool {
        reduction.waited_ms >= self.delay_ms
    }

    /// Whether the leader should write `reductions` (lower limits that wait for their delay) to the
    /// replicated log: one was added or removed, or their waiting times have grown enough since
    /// they were last written.
    pub(super) fn must_log(self, reductions: &[Reduction]) -> bool {
        let logged = self.database.reductions();
        let step_ms = (self.delay_ms / 100).clamp(MIN_STEP_MS, Reduction::STEP_MS);
        reductions.len() != logged.len()
            || !reductions.iter().all(|reduction| reduction.is_among(logged))
            || self.ran_ms >= step_ms && reductions != logged
    }

    /// Returns the pending reduction of the setting `target` to the lower value `to`. If that value
    /// was already `announced`, the time for which this leader has run since is added to its
    /// waiting time. Otherwise the wait starts from zero.
    fn advance(self, announced: Option<&Reduction>, target: Target, to: Option<u64>) -> Reduction {
        match announced.filter(|reduction| reduction.to == to) {
            Some(reduction) => Reduction {
                target,
                waited_ms: reduction.waited_ms.saturating_add(self.ran_ms),
                ..*reduction
            },
            None => Reduction { target, to, basis: self.database.reports.version, waited_ms: 0 },
        }
    }
}

impl Database {
    /// The announced reductions: lower limits of archived rooms that all servers agree on, and that
    /// are waiting for `retention_delay_s` to pass.
    #[must_use]
    pub fn reductions(&self) -> &[Reduction] {
        &self.reports.reductions
    }

    /// A version number that identifies the limit reductions announced so far. An operator who ends
    /// their delay passes it back, so that a reduction announced later is not applied unseen.
    #[must_use]
    pub fn reductions_version(&self) -> u64 {
        self.reports.version
    }

    /// The pending reductions (lower limits that wait for their delay) that had already been
    /// announced when [`Self::reductions_version`] returned `version`.
    pub fn reductions_as_of(&self, version: u64) -> impl Iterator<Item = &Reduction> {
        self.reductions()
            .iter()
            .filter(move |reduction| reduction.basis < version && version <= self.reports.version)
    }

    /// The call by which an operator ends the delay of the reductions in
    /// [`Self::reductions_as_of`], or `None` if there are none. The leader then applies the lower
    /// limits.
    #[must_use]
    pub fn end_delay_call(&self, version: u64) -> Option<Call> {
        self.reductions_as_of(version).next().map(|_| Op::EndDelay(version).into())
    }

    /// The value that is in force for the target of `reduction`, in the unit of its key. `None` is
    /// no limit or no archive.
    #[must_use]
    pub fn in_force(&self, reduction: &Reduction) -> Option<u64> {
        match &reduction.target {
            Target::Rule(prefix, setting) => setting.of(self.rules().of_history(prefix)),
            Target::Delay => Some(self.rules().delay_ms() / 1000),
        }
    }

    /// How much longer leaders must run until `reduction` applies. If the delay itself is about to
    /// be shortened, the result takes that into account.
    #[must_use]
    pub fn remaining_ms(&self, reduction: &Reduction) -> u64 {
        let remaining_ms =
            |reduction: &Reduction| self.rules().delay_ms().saturating_sub(reduction.waited_ms);
        let shortened_ms = self.announced_delay().map_or(u64::MAX, |delay| {
            let next_delay_ms = delay.to.unwrap_or(0).saturating_mul(1000);
            remaining_ms(delay).max(next_delay_ms.saturating_sub(reduction.waited_ms))
        });
        remaining_ms(reduction).min(shortened_ms)
    }

    /// Applies [`Op::EndDelay`], which ends the wait of the reductions that were already announced
    /// at `version`. Returns `None` if none of them is still announced.
    pub(in crate::directory) fn end_delay(&mut self, version: u64) -> Option<()> {
        self.reductions_as_of(version).next()?;
        for reduction in self
            .change_reports()
            .reductions
            .iter_mut()
            .filter(|reduction| reduction.basis < version)
        {
            reduction.waited_ms = u64::MAX;
        }
        Some(())
    }

    /// The announced lower value for this setting of a rule in the replicated log, if one is
    /// waiting for its delay to pass.
    pub(super) fn announced(&self, rule: &Rule, setting: Setting) -> Option<&Reduction> {
        let prefix = rule.prefix.as_deref();
        self.reductions()
            .iter()
            .find(|reduction| reduction.prefix() == prefix && reduction.key() == setting.key())
    }

    fn announced_delay(&self) -> Option<&Reduction> {
        self.reductions().iter().find(|reduction| reduction.target == Target::Delay)
    }
}

/// The shortest interval at which a leader writes to the replicated log how long the pending lower
/// limits have waited. The leader checks the room rules less often than this, so if
/// `retention_delay_s` is short, every check records the waiting time.
const MIN_STEP_MS: u64 = 500;
