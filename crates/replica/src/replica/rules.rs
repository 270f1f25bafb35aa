//! Reports the room rules in this server's configuration to the leader. On the leader, appends
//! those reports to the log, and the commands that set the cluster's room rules from them.

use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::Replica;
use crate::archive::{ConfiguredRules, Lowered, RuleStep, ServerId};
use crate::consensus::ids::Index;
use crate::sessions::message::SessionBody;

impl Replica {
    /// Sets the room rules from this server's configuration. The message retention limits of the
    /// top-level rule replace those in [`super::Config::messages`].
    pub fn set_rules(&mut self, rules: impl Into<ConfiguredRules>) {
        let rules = rules.into();
        self.messages = rules.top().message_bounds();
        self.rules.set(rules);
        self.next_maintenance = self.now;
    }

    /// Takes the retention limits of archived rooms that this server, as leader, has lowered since
    /// this method was last called. The caller writes them to the server logs.
    pub fn take_lowered(&mut self) -> Vec<Lowered> {
        self.rules.take_lowered(self.directory.database())
    }

    /// When [`Self::sync_rules`] is due.
    pub(super) fn next_rule_sync(&self) -> Option<Instant> {
        if self.consensus.has_stopped() {
            return None;
        }
        let check = self.leading.as_ref().and_then(|_| self.rules.next_check(self.database()));
        let check = check.map(|at| if self.may_derive() { at } else { at.max(self.now + RETRY) });
        let report = self.rules.next_report(self.database(), self.server_id());
        let next = check.into_iter().chain(report.filter(|_| self.may_report())).min()?;
        Some(next.max(self.now))
    }

    pub(super) fn sync_rules(&mut self) {
        let is_due = self.rules.next_check(self.database()).is_some_and(|at| at <= self.now);
        if is_due && self.may_derive() {
            self.propose_rules();
        }
        if self.may_report() {
            self.report_rules();
        }
    }

    pub(super) fn propose_rules(&mut self) {
        let servers: Vec<_> = self.consensus.config().members.ids().map(ServerId::member).collect();
        let me = self.server_id();
        let database = self.directory.database();
        let date = self.clock().record_date();
        for command in self.rules.lead(self.now, date, database, me, &servers) {
            let _ = self.consensus.propose(self.now, command);
        }
    }

    /// Appends the room rules that member `node` is configured with to the replicated log. A
    /// failure is ignored, because the member repeats its report until the log has it.
    pub(super) fn propose_report(&mut self, node: NodeId, rules: ConfiguredRules) {
        if self.database().is_served() && self.consensus.is_member(node) {
            let report = RuleStep::Report(ServerId::member(node), rules);
            let _ = self.consensus.propose(self.now, report.into());
        }
    }

    fn report_rules(&mut self) {
        let me = self.server_id();
        let database = self.directory.database();
        let Some(rules) = self.rules.poll_report(self.now, database, me) else { return };
        if self.following.is_some() {
            self.send_to_leader(SessionBody::Configured(rules));
        } else {
            self.propose_report(me.node, rules);
        }
    }

    fn may_derive(&self) -> bool {
        self.may_decide() && !self.is_behind()
    }

    /// Whether this server may report its configured room rules to the leader now. In a new cluster
    /// it waits until a first command is applied, because the commands with the leader's settings
    /// must precede all others in the log (R26).
    fn may_report(&self) -> bool {
        (self.following.is_some() || self.may_decide())
            && self.directory.applied() > Index(0)
            && self.database().is_served()
            && !self.is_behind()
    }

    fn server_id(&self) -> ServerId {
        ServerId::member(self.consensus.me())
    }
}

/// How soon a new leader checks the room rules again if it could not yet, because it is still
/// catching up with the log.
const RETRY: Duration = Duration::from_millis(20);
