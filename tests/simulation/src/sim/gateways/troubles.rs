//! Injects faults into gateways and their log store, and heals them.

use rollcall_replica::consensus::ids::Position;

use super::{Count, Gateways, Next, Outcome, Sim};

/// A kind of fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trouble {
    /// A gateway crashes without releasing its lease.
    Crash,
    /// A gateway exits and releases its lease.
    Leave,
    /// A gateway is paused, possibly for longer than its lease.
    Pause,
    /// A gateway cannot reach the log store.
    Cut,
    /// A gateway stops receiving log entries.
    Lag,
    /// The log store is unavailable to all gateways.
    Away,
    /// An operator trims the log, at most up to a gateway's snapshot.
    Forget,
    /// All gateways are replaced with empty ones.
    Replace,
}

const TROUBLES: [Trouble; 8] = [
    Trouble::Crash,
    Trouble::Leave,
    Trouble::Pause,
    Trouble::Cut,
    Trouble::Lag,
    Trouble::Away,
    Trouble::Forget,
    Trouble::Replace,
];

impl Sim<Gateways> {
    pub(super) fn plan_troubles(&mut self) {
        for trouble in TROUBLES {
            self.again(trouble);
        }
    }

    fn again(&mut self, trouble: Trouble) {
        let (troubles, settings) = (&self.plan.troubles, &self.world.settings);
        let mean = match trouble {
            Trouble::Crash => troubles.crash,
            Trouble::Leave => troubles.shutdown,
            Trouble::Pause => troubles.pause,
            Trouble::Cut => troubles.cut,
            Trouble::Lag => settings.lag,
            Trouble::Away => settings.away,
            Trouble::Forget => settings.forget,
            Trouble::Replace => troubles.crash * 8,
        };
        self.some_time(mean, Next::Trouble(trouble));
    }

    pub(super) fn trouble(&mut self, trouble: Trouble) -> Outcome {
        if !self.breaking {
            return Ok(());
        }
        self.again(trouble);
        let node = u32::try_from(self.random.between(1, self.plan.members.into())).unwrap_or(1);
        let most = if self.random.one_in(3) { 8_000_000 } else { 900_000 };
        let until = self.now + self.random.between(1_000, most);
        self.note(|| format!("{trouble:?} of {node} until {until}"));
        let Some(machine) = self.world.machines.get_mut(&node) else { return Ok(()) };
        let machine = match trouble {
            Trouble::Crash => {
                self.crash(node);
                return Ok(());
            }
            Trouble::Leave => {
                self.counts.add(Count::Shutdown);
                let process = machine.process;
                self.crash(node);
                return self.give_back(process).map(|_| ());
            }
            Trouble::Forget => {
                let kept =
                    self.world.machines.values().map(|machine| machine.kept_position()).max();
                let kept = kept.map_or(0, |kept| kept.0);
                let before = self.world.log.forgotten.0;
                let through = before + self.random.below(kept.saturating_sub(before) + 1);
                return self.forget(Position(through));
            }
            Trouble::Replace => {
                self.replace_all();
                return Ok(());
            }
            Trouble::Away => {
                self.counts.add(Count::LogAway);
                self.world.log.away_until = until;
                return Ok(());
            }
            Trouble::Pause | Trouble::Cut | Trouble::Lag => machine,
        };
        match trouble {
            Trouble::Pause if machine.gateway.is_none() || machine.paused_until.is_some() => {}
            Trouble::Pause => {
                self.counts.add(Count::Pause);
                machine.paused_until = Some(until);
                self.at(until, Next::Wake { node });
            }
            Trouble::Cut => {
                self.counts.add(Count::Cut);
                machine.cut_until = until;
            }
            _ => machine.lags_until = until,
        }
        Ok(())
    }

    /// Stops injecting faults, heals the current ones, and restarts stopped gateways.
    pub(super) fn heal_all(&mut self) {
        self.note(|| "all heals".to_owned());
        self.breaking = false;
        self.world.log.away_until = self.now;
        for client in &mut self.clients {
            // Some absent clients never return, so the current coordinator must expire their sessions.
            if client.away_until > self.now && self.random.one_in(2) {
                (client.away_until, client.open) = (u64::MAX, None);
            }
        }
        for node in 1..=self.plan.members {
            if let Some(machine) = self.world.machines.get_mut(&node) {
                (machine.cut_until, machine.lags_until) = (0, 0);
                machine.paused_until = machine.paused_until.map(|until| until.min(self.now));
            }
            self.at(self.now, Next::Wake { node });
            self.at(self.now + 50_000, Next::Start { node });
        }
    }
}
