//! Scripted scenarios that run after the random faults have healed, on a fast network and fast
//! disks. Each is an even split of the cluster, a one-way partition of one server, or clients that
//! disconnect permanently. The cluster must follow the replication rules regardless of the earlier
//! faults.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_replica::command::{Principal, Write};
use rollcall_replica::consensus::RoleKind;
use rollcall_replica::consensus::ids::{Epoch, ReadId};
use rollcall_replica::{ClientInput, Input, LinkId};
use rollcall_shared::id::RequestId;

use super::crowd::READERS;
use super::storing::DiskOutcome;
use super::{Count, Outcome, Sim};
use crate::invariants::Event;

/// A partition trial: a scripted partition of a healthy cluster, to check which servers stay
/// available.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The leader's epoch when the scripted partition started.
    pub epoch: Epoch,
    /// The servers that must be serving clients by the end of the scripted partition.
    pub working: BTreeSet<u32>,
    /// How the servers outside `working` are partitioned from those in it.
    pub cut: Cut,
}

/// The shape of a scripted network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// An even split. The half with the leader must stay available.
    Half,
    /// A follower is cut off in one direction, from all servers or only from the leader.
    Follower(u32),
    /// The leader is cut off in one direction.
    Leader(u32),
}

impl Sim {
    /// Runs the scripted scenario (a partition, absent or returning clients) that the run's
    /// parameters select, if any.
    pub(super) fn run_trial(&mut self) -> Outcome {
        self.plan.delay = self.plan.delay.min(QUICK);
        self.plan.fsync = self.plan.fsync.min(QUICK);
        match self.plan.trial % 10 {
            0 => self.try_cut(),
            1 if self.plan.members.is_multiple_of(2) => self.try_cut(),
            2 => self.try_absence(),
            3 if self.leader_of_all().is_some() => {
                self.try_returning_crowd(|sim, node| sim.crash(node, DiskOutcome::Intact))
            }
            _ => Ok(()),
        }
    }

    /// The leader and its epoch, if all servers follow it, none has voted in a later epoch, and it
    /// holds its lease.
    fn leader_of_all(&self) -> Option<(u32, Epoch)> {
        let mut replicas = self.world.servers.values().map(|server| server.replica.as_ref());
        let first = replicas.next()??;
        let leader = first.consensus().leader()?;
        let epoch = first.consensus().epoch();
        let same = |replica: &rollcall_replica::Replica| {
            let stored = replica.consensus().stored();
            stored.voter
                && replica.consensus().leader() == Some(leader)
                && (stored.promised, stored.established) == (epoch, epoch)
        };
        let all = same(first) && replicas.all(|replica| replica.is_some_and(same));
        let server = self.world.servers.get(&leader.0)?;
        let consensus = server.replica.as_ref()?.consensus();
        let leads = consensus.role() == RoleKind::Leader
            && consensus.is_settled()
            && consensus.holds_lease(server.clock.local(self.now));
        (all && leads).then_some((leader.0, epoch))
    }

    fn try_cut(&mut self) -> Outcome {
        // Let messages in flight and imminent elections finish.
        let now = self.now;
        self.run_until(now + 1_000_000)?;
        // Skip the partition if the cluster has not served a client yet, because it may still need
        // all its servers to bootstrap (R26).
        let may = self.plan.members > 1 && self.world.incarnations.served.is_some();
        let leader = self.leader_of_all().filter(|_| may);
        let Some((leader, epoch)) = leader else {
            self.counts.add(Count::NoTrial);
            return Ok(());
        };
        let Some(trial) = self.draw_cut(leader, epoch) else { return Ok(()) };
        self.note(|| format!("trial: {trial:?}"));
        self.observe(&Event::TrialBegins { trial: &trial })?;
        let long = matches!(trial.cut, Cut::Leader(_));
        self.probe_for(if long { 3_000_000 } else { 1_000_000 })?;
        self.observe(&Event::TrialSettled)?;
        self.probe_for(1_500_000)?;
        self.observe(&Event::TrialEnds)?;
        self.end_probes()?;
        self.heal();
        self.settle()
    }

    /// Picks a random partition and applies it.
    fn draw_cut(&mut self, leader: u32, epoch: Epoch) -> Option<Trial> {
        let all: BTreeSet<u32> = (1..=self.plan.members).collect();
        let mut working = all.clone();
        let halves = self.plan.trial % 10 == 1;
        let cut = if halves {
            while working.len() * 2 > all.len() {
                let any = u32::try_from(self.random.between(1, self.plan.members.into()));
                working.remove(&any.ok().filter(|any| *any != leader).unwrap_or(0));
            }
            Cut::Half
        } else {
            let node = u32::try_from(self.random.between(1, self.plan.members.into())).ok()?;
            working.remove(&node);
            if node == leader { Cut::Leader(node) } else { Cut::Follower(node) }
        };
        // Skip cutting off the leader of a two-server cluster, because the follower alone can never
        // form a quorum.
        if matches!(cut, Cut::Leader(_)) && self.plan.members == 2 {
            return None;
        }
        self.counts.add(match cut {
            Cut::Half => Count::Halves,
            Cut::Follower(_) => Count::OneWay,
            Cut::Leader(_) => Count::LeaderOneWay,
        });
        let inwards = halves || self.random.one_in(2);
        let outwards = halves || !inwards;
        // Sometimes cut a follower off from the leader only. It can then still send PROPOSE (a
        // pre-vote) to the other servers (R4).
        let partial = matches!(cut, Cut::Follower(_)) && self.random.one_in(2);
        for cut_off in all.difference(&working) {
            for other in working.iter().filter(|other| !partial || **other == leader) {
                if inwards {
                    self.world.network.cut(*other, *cut_off);
                }
                if outwards {
                    self.world.network.cut(*cut_off, *other);
                }
            }
        }
        Some(Trial { epoch, working, cut })
    }

    /// Sends a read and a write to every server every 100 ms for `time` microseconds, from one
    /// probe client per server.
    fn probe_for(&mut self, time: u64) -> Outcome {
        let end = self.now + time;
        while self.now < end {
            for node in 1..=self.plan.members {
                self.probe(node)?;
            }
            let now = self.now;
            self.run_until(now + 100_000)?;
        }
        Ok(())
    }

    fn probe(&mut self, node: u32) -> Outcome {
        if self.world.servers.get(&node).is_none_or(|server| server.replica.is_none()) {
            return Ok(());
        }
        self.last_read += 1;
        let number = self.last_read;
        self.submit(
            node,
            Input::Client(ClientInput::Read { read: ReadId(number * READERS + PROBES) }),
        )?;
        let link = LinkId(PROBE_LINKS + u64::from(node));
        if self.world.probed.insert(node) {
            let client: rollcall_shared::id::ClientId =
                format!("probe-{node}").parse().expect("a client id");
            let principal = Principal::Client(client.clone());
            self.submit(node, Input::Client(ClientInput::Linked { link, client, principal }))?;
        }
        let (request, write) = (RequestId(number), Write::Sequence { count: 1 });
        self.submit(
            node,
            Input::Client(ClientInput::Write { link, request, write, issued_at_s: None }),
        )
    }

    fn end_probes(&mut self) -> Outcome {
        for node in std::mem::take(&mut self.world.probed) {
            self.submit(
                node,
                Input::Client(ClientInput::Unlinked {
                    link: LinkId(PROBE_LINKS + u64::from(node)),
                }),
            )?;
        }
        Ok(())
    }

    /// Disconnects some clients permanently and sometimes crashes a server. Checks that the
    /// sessions of those clients expire in time, and that no other session expires.
    fn try_absence(&mut self) -> Outcome {
        self.counts.add(Count::Absence);
        let leader = self.leader_of_all().map(|(leader, _)| leader);
        let goes = match self.random.below(4) {
            0 => leader,
            1 => self.any_running(),
            _ => None,
        };
        let all = self.random.one_in(2);
        for client in 0..self.clients.len() {
            if all || self.random.one_in(2) {
                self.disconnect_permanently(client, goes)?;
            }
        }
        if let Some(node) = goes {
            self.note(|| format!("{node} crashes while clients are away"));
            self.crash(node, DiskOutcome::Intact)?;
        }
        self.await_expiries()?;
        self.settle()
    }

    /// Runs until the sessions of all absent clients must have expired. Each other client's first
    /// return postpones that, and so may a return just before this call (R31b).
    fn await_expiries(&mut self) -> Outcome {
        let start = self.now;
        let mut first_returns = BTreeMap::new();
        loop {
            self.run_until(self.now + 100_000)?;

            for (index, client) in self.clients.iter().enumerate() {
                if let Some(at) = client.link.and_then(|link| link.answered)
                    && at > start
                {
                    first_returns.entry(index).or_insert(at);
                }
            }
            let last_return = first_returns.values().copied().fold(start, u64::max);
            if self.now < last_return + self.max_crowd_hold() {
                continue;
            }

            self.check_live()?;
            if self.now > self.last_leader_since(start) + self.max_session_linger() {
                return Ok(());
            }
        }
    }

    /// Disconnects a client permanently. If its server is about to be crashed, leaves the
    /// disconnect to that crash and only prevents the client from reconnecting.
    fn disconnect_permanently(&mut self, client: usize, goes: Option<u32>) -> Outcome {
        let Some(known) = self.clients.get_mut(client) else { return Ok(()) };
        if known.link.is_some_and(|link| Some(link.node) == goes) {
            known.away_until = u64::MAX;
            return Ok(());
        }
        self.leave(client, u64::MAX)
    }
}

/// Maximum network delay and fsync duration during the scripted final scenarios, in microseconds.
const QUICK: u64 = 2_000;
/// The index that marks a read id as a probe client's. No regular client or subscriber has this
/// index.
pub(super) const PROBES: u64 = READERS / 2 - 1;
/// The first connection id of the probe clients that check availability, above those of regular
/// clients.
const PROBE_LINKS: u64 = 1 << 40;
