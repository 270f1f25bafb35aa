//! How servers become voters: cluster bootstrap, and readmission after disk loss (R26–R28).

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_shared::id::{NodeId, Revision};

use super::entry::{Entry, Init, Op};
use super::ids::{Boot, Epoch, Index};
use super::journal::Record;
use super::message::{Message, Part, Position};
use super::peer::Violation;
use super::{Consensus, Role, StopReason};
use crate::command::Command;
use crate::directory::Directory;
use crate::fault::{Fault, planted};

impl Consensus {
    /// Whether this server would bootstrap a cluster now, if the driver permitted it.
    #[must_use]
    pub fn awaits_bootstrap(&self) -> bool {
        self.stored.is_bootstrap_held && !self.stopped && self.founders().is_some()
    }

    pub(super) fn permit_bootstrap(&mut self) {
        self.stored.is_bootstrap_held = false;
        self.try_bootstrap();
    }

    /// Each member's boot id (the random id of its disk), if this can only be the cluster's first
    /// start.
    ///
    /// That is so if this server is the designated leader of epoch 0 and has no data, and all other
    /// members report on their current connections that they have none either (R26). One empty disk
    /// proves nothing, because it may replace a lost one.
    fn founders(&self) -> Option<Vec<(NodeId, Boot)>> {
        let me = self.config.me;
        let boot = self.stored.boot.filter(|_| self.boot_is_durable())?;
        let empty = self.stored.log.cluster().is_none();
        if self.stored.readmitted
            || !empty
            || self.config.members.leader(Epoch(0)) != me
            || self.stored.promised > Epoch(0)
        {
            return None;
        }

        let mut boots = vec![(me, boot)];
        for node in self.config.members.ids().filter(|node| *node != me) {
            let hello = self.peers.get(&node).and_then(|peer| peer.hello.as_ref());
            boots.push((node, hello.filter(|hello| hello.cluster.is_none())?.boot));
        }
        Some(boots)
    }

    /// Bootstraps a cluster at its first start.
    pub(super) fn try_bootstrap(&mut self) {
        if self.stored.is_bootstrap_held {
            return;
        }
        let Some(boots) = self.founders() else { return };
        // A restored backup can be used only if all servers support its format.
        let Some(format) = self.common_format() else { return };
        if self.stored.restored.as_ref().is_some_and(|restored| restored.format() > format) {
            return;
        }
        let genesis = self.config.genesis;
        let (cluster, mut first_revision) = (genesis.cluster, genesis.first_revision);
        let restored = self.stored.restored.take();
        if let Some(directory) = &restored {
            // The first revision is derived from the clock, which may be behind that of the machine
            // where the backup was taken. Make sure that it is still far above the backup's
            // revision.
            let ahead = Revision(directory.revision().0.saturating_add(REVISIONS_AHEAD));
            first_revision = first_revision.max(ahead);
        }
        let restored = restored.map(|state| state.with_webhook_gaps(first_revision));
        let (restored_too, bounds) = (restored.is_some(), self.config.bounds);
        let init = Init { cluster, boots, first_revision, restored: restored_too, bounds, format };
        let loads = restored.iter().flat_map(Directory::pieces).map(Command::Load);
        let ops = std::iter::once(Op::Init(init)).chain(loads.map(Op::Command));
        let entries = ops.map(|op| Arc::new(Entry { epoch: Epoch(0), op })).collect();
        self.store_bootstrap(entries);
        self.is_bootstrapping = true;
    }

    /// Makes this server the leader of epoch 0 without an election, if this process created the
    /// cluster's first log entry. Call it once that entry is durable (rule R0 of
    /// docs/internals/replication.md).
    pub(super) fn lead_if_bootstrapping(&mut self) {
        if std::mem::take(&mut self.is_bootstrapping) && self.stored.promised == Epoch(0) {
            let all: BTreeSet<_> = self.config.members.ids().collect();
            self.lead(Epoch(0), Index(0), self.now, all);
        }
    }

    /// The log's first entry (INIT), which created the cluster. `None` if it was compacted away, or
    /// does not list the current disk (boot id) of the connected server `node`.
    fn init_naming(&self, node: NodeId) -> Option<&Arc<Entry>> {
        let boot = self.peers.get(&node)?.hello.as_ref()?.boot;
        let entry = self.stored.log.entry(Index(1))?;
        let Op::Init(init) = &entry.op else { return None };
        let withheld = init.restored && planted(Fault::RestoredByLeaderOnly);
        (init.boots.contains(&(node, boot)) && !withheld).then_some(entry)
    }

    /// Sends the log's first entry (INIT), which created the cluster, to an empty server that it
    /// lists as a member. Any server may do so, not just the leader (R26).
    ///
    /// If the cluster starts from a backup, the receiver then fetches the backup. In that case a
    /// leader sends nothing, because the announcement of its epoch (NEWEPOCH) already makes the
    /// receiver start that transfer.
    pub(super) fn offer_init(&mut self, node: NodeId) {
        let Some(entry) = self.init_naming(node).cloned() else { return };
        let copies = matches!(&entry.op, Op::Init(init) if init.restored);
        if !(copies && matches!(self.role, Role::Leader(_))) {
            self.send(node, Message::Init { entry });
        }
    }

    /// Handles the cluster's bootstrap entry (INIT) from another server. This server becomes a
    /// voter if the entry lists its disk's id (boot id).
    pub(super) fn handle_init(&mut self, from: NodeId, entry: Arc<Entry>) -> Result<(), Violation> {
        let Op::Init(init) = &entry.op else { return Err(Violation::Log) };
        let empty = self.stored.log.cluster().is_none() && self.stored.promised == Epoch(0);
        let named =
            |&(node, boot): &(NodeId, _)| node == self.config.me && Some(boot) == self.stored.boot;
        if !empty || !init.boots.iter().any(named) {
            return Ok(());
        }
        if !init.restored {
            self.transfers.active = None;
            self.transfers.interrupted.clear();
            self.store_bootstrap(vec![entry]);
        } else if self.transfers.active.is_none() && self.min_epoch() == Epoch(0) {
            // The commands that load a backup must be stored atomically with the cluster's
            // bootstrap entry (INIT), so fetch them together.
            self.start_transfer(from, Epoch(0), Index(1));
        }
        Ok(())
    }

    /// Returns a chunk of the bootstrap entries for `node`, if the log's first entry (INIT) lists
    /// it. The bootstrap entries are INIT and any commands that load a backup. They form the
    /// starting log of epoch 0, so any server that has them can serve them (R26).
    pub(super) fn bootstrap_part(&self, node: NodeId, from: &Position) -> Option<Part> {
        self.init_naming(node)?;
        let first = match from {
            Position::Outline(_) => Index(1),
            Position::Entry(first) => *first,
            Position::Snapshot(..) => return None,
        };
        let log = &self.stored.log;
        let begins =
            |entry: &&Arc<Entry>| matches!(entry.op, Op::Init(_) | Op::Command(Command::Load(_)));
        let last = log.entries(Index(1), usize::MAX).take_while(begins).count();
        let left = (last + 1).saturating_sub(usize::try_from(first.0).unwrap_or(usize::MAX));
        let entries = self.stored.log.part(first, left);
        Some(Part::Entries { first, entries, last: Index(last as u64) })
    }

    /// Stores the log's first entry (INIT) and any backup-loading commands atomically, in one
    /// journal record.
    fn store_bootstrap(&mut self, entries: Vec<Arc<Entry>>) {
        if let Some(init) = entries.first() {
            self.admissions.apply(Index(1), init);
        }
        self.store(Record::Append { first: Index(1), entries });
    }

    /// Appends an entry that makes `node` a voter, once that server has persisted the log with
    /// which this leader began its epoch (R27).
    pub(super) fn admit(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get(&node) else { return };
        let Some(boot) = peer.hello.as_ref().map(|hello| hello.boot) else { return };
        let Role::Leader(leader) = &self.role else { return };
        let acked = leader.followers.get(&node).and_then(|follower| follower.acked);
        let has_log = acked.is_some_and(|(_, durable)| durable >= leader.init);
        let is_member = self.config.members.contains(node);
        if is_member
            && !peer.voter
            && has_log
            && !self.admissions.contains(node, boot)
            && !self.is_closed()
        {
            self.append(Op::Admit { node, boot });
        }
    }

    /// Acts on the committed entries that admit this server id as a voter: becomes a voter if they
    /// name this disk (its boot id), or stops if another disk has replaced it.
    pub(super) fn take_admission(&mut self) {
        let Some(boot) = self.stored.boot else { return };
        let Some((index, newest)) = self.admissions.at(self.config.me, self.commit) else { return };
        debug_assert!(index <= self.commit, "the table was asked up to the commit index");
        if newest != boot && self.admissions.replaced(self.config.me, boot, self.commit) {
            self.stop(StopReason::Superseded);
        } else if newest == boot && !self.stored.voter {
            self.store(Record::Voter);
        }
    }

    pub(super) fn boot_is_durable(&self) -> bool {
        self.stored.boot.is_some() && self.is_durable(self.marks.boot)
    }

    /// Whether this server has a vote and that fact is durable.
    pub(super) fn is_voter(&self) -> bool {
        (self.has_vote() && self.is_durable(self.marks.voter)) || planted(Fault::BlankVotes)
    }
}

/// How far a restored cluster's first revision must be ahead of the backup's. It exceeds the number
/// of revisions that the old cluster can have used after the backup was taken.
const REVISIONS_AHEAD: u64 = 1 << 32;
