//! Who has a vote: the beginning of a cluster, and servers that lost their disk (R26–R28).

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_shared::id::{NodeId, Revision};

use super::entry::{Entry, Init, Op};
use super::ids::{Epoch, Index};
use super::journal::Record;
use super::message::{Message, Part, Position};
use super::peer::Violation;
use super::{Consensus, Role, StopReason};
use crate::command::Command;
use crate::directory::Directory;
use crate::fault::{Fault, planted};

impl Consensus {
    /// Begins a cluster where it can only be the first start: the first leader is empty, and on the
    /// links of now all say that they are (R26). An empty disk alone is never proof.
    pub(super) fn try_first_start(&mut self) {
        let me = self.config.me;
        let Some(boot) = self.stored.boot.filter(|_| self.boot_is_durable()) else { return };
        let empty = self.stored.log.cluster().is_none();
        if self.stored.readmitted
            || !empty
            || self.config.members.leader(Epoch(0)) != me
            || self.stored.promised > Epoch(0)
        {
            return;
        }
        let mut boots = vec![(me, boot)];
        for node in self.config.members.ids().filter(|node| *node != me) {
            let hello = self.peers.get(&node).and_then(|peer| peer.hello.as_ref());
            let Some(hello) = hello.filter(|hello| hello.cluster.is_none()) else { return };
            boots.push((node, hello.boot));
        }
        // Of servers that do not know what a backup says, none could begin with it.
        let Some(format) = self.common_format() else { return };
        if self.stored.restored.as_ref().is_some_and(|restored| restored.format() > format) {
            return;
        }
        let genesis = self.config.genesis;
        let (cluster, mut first_revision) = (genesis.cluster, genesis.first_revision);
        let restored = self.stored.restored.take().map(|state| state.limited_to(format));
        if let Some(directory) = &restored {
            // The clock may be behind that of the machine that the backup was taken from.
            let ahead = Revision(directory.revision().0.saturating_add(REVISIONS_AHEAD));
            first_revision = first_revision.max(ahead);
        }
        let (restored_too, bounds) = (restored.is_some(), self.config.bounds);
        let init = Init { cluster, boots, first_revision, restored: restored_too, bounds, format };
        let loads = restored.iter().flat_map(Directory::pieces).map(Command::Load);
        let ops = std::iter::once(Op::Init(init)).chain(loads.map(Op::Command));
        let entries = ops.map(|op| Arc::new(Entry { epoch: Epoch(0), op })).collect();
        self.store_beginning(entries);
        self.begins = true;
    }

    /// The first entry is stored: whoever made it leads epoch 0, in this very start of the process
    /// (R0).
    pub(super) fn begin_if_first(&mut self) {
        if std::mem::take(&mut self.begins) && self.stored.promised == Epoch(0) {
            let all: BTreeSet<_> = self.config.members.ids().collect();
            self.lead(Epoch(0), Index(0), self.now, all);
        }
    }

    /// INIT, if this server's log still has it and it names the server that is linked as `node`.
    fn init_naming(&self, node: NodeId) -> Option<&Arc<Entry>> {
        let boot = self.peers.get(&node)?.hello.as_ref()?.boot;
        let entry = self.stored.log.entry(Index(1))?;
        let Op::Init(init) = &entry.op else { return None };
        let withheld = init.restored && planted(Fault::RestoredByLeaderOnly);
        (init.boots.contains(&(node, boot)) && !withheld).then_some(entry)
    }

    /// An empty server that INIT names gets what the cluster began with, whoever leads (R26): by this
    /// alone, or, where something is loaded behind INIT, by asking for it then. A leader has told it
    /// to copy the log already.
    pub(super) fn offer_beginning(&mut self, node: NodeId) {
        let Some(entry) = self.init_naming(node).cloned() else { return };
        let copies = matches!(&entry.op, Op::Init(init) if init.restored);
        if !(copies && matches!(self.role, Role::Leader(_))) {
            self.send(node, Message::Init { entry });
        }
    }

    /// The first entry, from a server that has it: it makes this one a voter if it names its boot.
    pub(super) fn handle_init(&mut self, from: NodeId, entry: Arc<Entry>) -> Result<(), Violation> {
        let Op::Init(init) = &entry.op else { return Err(Violation::Log) };
        let empty = self.stored.log.cluster().is_none() && self.stored.promised == Epoch(0);
        let named =
            |&(node, boot): &(NodeId, _)| node == self.config.me && Some(boot) == self.stored.boot;
        if !empty || !init.boots.iter().any(named) {
            return Ok(());
        }
        if !init.restored {
            self.copies.copying = None;
            self.copies.aside.clear();
            self.store_beginning(vec![entry]);
        } else if self.copies.copying.is_none() && self.obliged() == Epoch(0) {
            // What is loaded behind INIT belongs to it: that is copied as a whole, or not at all.
            self.copy_from(from, Epoch(0), Index(1));
        }
        Ok(())
    }

    /// A part of what the cluster began with, for a server that INIT names: INIT and what is loaded
    /// behind it, which is the initial log of epoch 0 whoever has it (R26).
    pub(super) fn beginning_part(&self, node: NodeId, from: &Position) -> Option<Part> {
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

    /// Stores the first entries, in one record: of what is loaded behind INIT all is there, or none.
    fn store_beginning(&mut self, entries: Vec<Arc<Entry>>) {
        if let Some(init) = entries.first() {
            self.admissions.apply(Index(1), init);
        }
        self.store(Record::Append { first: Index(1), entries });
    }

    /// Appends the admission of a server without a vote that has copied the initial log (R27).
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

    /// Looks at what the committed log says of this server: whether it has a vote, and whether
    /// another one was admitted in its place.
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

    /// Whether this server has stored that it is a voter.
    pub(super) fn is_voter(&self) -> bool {
        (self.has_vote() && self.is_durable(self.marks.voter)) || planted(Fault::BlankVotes)
    }
}

/// More changes than a cluster made between a backup and its end.
const REVISIONS_AHEAD: u64 = 1 << 32;
