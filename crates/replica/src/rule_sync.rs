//! Decides when a server reports the room rules in its configuration, and which commands a leader
//! appends to the replicated log to set the cluster's rules from those reports.
//!
//! The `Replica` or `Gateway` that owns this state submits the reports and commands. Section A9 of
//! docs/internals/archive.md specifies them.

use std::time::Duration;

use rollcall_shared::time::Instant;

use crate::archive::{ConfiguredRules, Lowered, Reduction, RuleStep, ServerId};
use crate::clock::Date;
use crate::command::Command;
use crate::{Database, Rules};

#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSync {
    configured: Option<ConfiguredRules>,
    stopwatch: Stopwatch,
    /// The earliest time of the next report.
    report_at: Instant,
    checked: Option<Check>,
    proposed: Option<Proposal>,
    /// The retention limits of archived rooms that were lowered by the last applied change of the
    /// room rules that this server proposed. They stay here until `take_lowered` returns them for
    /// the server logs.
    lowered: Vec<Lowered>,
}

/// The leader's last computation of the cluster's room rules from the servers' reported
/// configurations. `version` tells whether those inputs have changed since.
#[derive(Clone, Copy, Debug)]
struct Check {
    version: u64,
    /// When the leader must compute the cluster's room rules again even if no server reports a new
    /// configuration. It is set if the result can also change with the rooms' data or with time.
    again_at: Option<Instant>,
}

/// Measures how long this server has led since the list of pending *reductions* in the replicated
/// state last changed. A reduction is a lowered limit of archived rooms, which applies only after a
/// delay. The measured time counts toward that delay.
#[derive(Clone, Debug, Default)]
struct Stopwatch {
    reductions: Vec<Reduction>,
    ran: Duration,
    read_at: Instant,
}

/// Room rules that this server has proposed as leader, and the limits that they lower. The log may
/// still refuse the rules, so the limits are reported only once the rules apply.
#[derive(Clone, Debug)]
struct Proposal {
    rules: Rules,
    lowered: Vec<Lowered>,
}

impl RuleSync {
    pub(crate) fn set(&mut self, rules: ConfiguredRules) {
        if self.configured.as_ref() != Some(&rules) {
            self.configured = Some(rules);
            self.report_at = Instant::default();
            self.checked = None;
        }
    }

    /// When [`Self::poll_report`] is due.
    pub(crate) fn next_report(&self, database: &Database, me: ServerId) -> Option<Instant> {
        let configured = self.configured.as_ref()?;
        let is_logged = database
            .reports
            .of(me)
            .is_some_and(|logged| logged.is_clone_of(configured) || logged == configured);
        (!is_logged).then_some(self.report_at)
    }

    /// This server's configured room rules, if a report of them is due. The report is repeated
    /// until the replicated log has it.
    pub(crate) fn poll_report(
        &mut self,
        now: Instant,
        database: &Database,
        me: ServerId,
    ) -> Option<ConfiguredRules> {
        let logged = database.reports.of(me);
        if logged == self.configured.as_ref() {
            // The replicated state has the same rules, so keep a pointer to its copy. `next_report`
            // runs several times per event loop iteration, and can then compare two pointers
            // instead of every rule.
            self.configured = logged.cloned();
        }
        self.next_report(database, me).filter(|at| *at <= now)?;
        self.report_at = now + INTERVAL;
        self.configured.clone()
    }

    /// When the leader must next call [`Self::lead`] to bring the cluster's room rules up to date.
    /// This time does not allow for a change in the cluster's list of servers.
    pub(crate) fn next_check(&self, database: &Database) -> Option<Instant> {
        self.configured.as_ref()?;
        match self.checked {
            Some(check) if check.version == database.reports.version => check.again_at,
            _ => Some(Instant::default()),
        }
    }

    /// The commands that the leader `me` must append now, to bring the replicated room rules and
    /// the list of reporting servers up to date. `servers` are the cluster's current servers.
    pub(crate) fn lead(
        &mut self,
        now: Instant,
        date: Option<Date>,
        database: &Database,
        me: ServerId,
        servers: &[ServerId],
    ) -> Vec<Command> {
        self.confirm(database);
        let Some(configured) = &self.configured else { return Vec::new() };
        let mut commands = Vec::new();
        let ran_ms = self.stopwatch.read_ms(now, database.reductions());
        if let Some(derived) = database.derive_rules(configured, me, servers, ran_ms) {
            let rules = derived.rules.clone();
            self.proposed = Some(Proposal { lowered: database.lowered_by(&rules), rules });
            commands.push(RuleStep::Rules(derived).into());
        }
        let step = date.and_then(|date| database.servers_step(servers, date));
        commands.extend(step.map(Command::from));
        let may_change = !commands.is_empty()
            || database.uses_archive()
            || database.is_trim_behind(0)
            || database.reports.has_departed();
        let again_at = may_change.then_some(now + INTERVAL);
        self.checked = Some(Check { version: database.reports.version, again_at });
        commands
    }

    pub(crate) fn take_lowered(&mut self, database: &Database) -> Vec<Lowered> {
        self.confirm(database);
        std::mem::take(&mut self.lowered)
    }

    fn confirm(&mut self, database: &Database) {
        let applied = self.proposed.take_if(|proposal| proposal.rules == *database.rules());
        if let Some(proposal) = applied.filter(|proposal| !proposal.lowered.is_empty()) {
            self.lowered = proposal.lowered;
        }
    }
}

impl Stopwatch {
    fn read_ms(&mut self, now: Instant, reductions: &[Reduction]) -> u64 {
        if self.reductions == reductions {
            // Count at most `MAX_GAP` of the time since this stopwatch was last read. A longer
            // pause means that this server was suspended or did not lead.
            self.ran += now.since(self.read_at).min(MAX_GAP);
        } else {
            self.reductions = reductions.to_vec();
            self.ran = Duration::ZERO;
        }
        self.read_at = now;
        // The leader records the measured time in the log, at least every `Reduction::STEP_MS`, so
        // cap the result near that. More accumulates only while the log accepts no entries. No
        // other server can cancel the pending reduction of a limit during that time, so it must not
        // count toward the reduction's delay.
        self.ran.min(Duration::from_millis(Reduction::STEP_MS) + MAX_GAP).as_millis() as u64
    }
}

impl From<RuleStep> for Command {
    fn from(step: RuleStep) -> Self {
        Self::Configure(Box::new(step))
    }
}

/// The pause before a server repeats the report of its configured rules, and before the leader
/// computes the rules again from unchanged reports.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest gap between two of the leader's checks that counts in full toward the delay before a
/// limit is lowered.
const MAX_GAP: Duration = Duration::from_secs(2);
