//! Appends two things to the log: each gateway's report of the room rules in its configuration, and
//! the coordinator's commands that set the cluster's room rules from those reports.

use super::Gateway;
use crate::archive::{ConfiguredRules, Lowered, RuleStep, ServerId};

impl Gateway {
    /// Sets the room rules from this gateway's configuration. The message retention limits of the
    /// top-level rule replace those in [`super::Config::messages`].
    pub fn set_rules(&mut self, rules: impl Into<ConfiguredRules>) {
        let rules = rules.into();
        self.config.messages = rules.top().message_bounds();
        self.rules.set(rules);
    }

    /// Takes the retention limits of archived rooms that this gateway, as coordinator, has lowered
    /// since this method was last called. The caller writes them to the server logs.
    pub fn take_lowered(&mut self) -> Vec<Lowered> {
        self.rules.take_lowered(self.state.directory.database())
    }

    pub(super) fn sync_rules(&mut self) {
        if !self.is_served() || self.queue.is_full() {
            return;
        }

        let Some(me) = self.server_id() else { return };
        let check = self.rules.next_check(self.state.directory.database());
        if self.coordinator.is_active() && check.is_some_and(|at| at <= self.now) {
            self.queue_rules();
        }
        if let Some(rules) = self.rules.poll_report(self.now, self.state.directory.database(), me) {
            self.queue_command(RuleStep::Report(me, rules).into());
        }
    }

    pub(super) fn queue_rules(&mut self) {
        let Some(me) = self.server_id() else { return };
        let servers: Vec<_> = self.state.servers().collect();
        let database = self.state.directory.database();
        let date = self.clock().record_date();
        for command in self.rules.lead(self.now, date, database, me, &servers) {
            self.queue_command(command);
        }
    }

    /// This gateway's identity, once it has read its own join.
    fn server_id(&self) -> Option<ServerId> {
        self.state.servers().find(|server| Some(server.joined) == self.me)
    }
}
