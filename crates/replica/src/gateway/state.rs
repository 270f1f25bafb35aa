//! What all gateways of a directory agree on: the same after the same entries.

use std::collections::BTreeMap;

use rollcall_shared::id::{ClientId, NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::entry::{About, Batch, Entry, Head, Step, Unreadable};
use crate::Format;
use crate::command::{Command, Generation, Opened};
use crate::consensus::ids::{Index, Position};
use crate::directory::{Bounds, Directory, Effect, Outcome};
use crate::fault::{Fault, planted};
use crate::sessions::Identity;

/// The directory, and who serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The last entry of which all is in it.
    pub position: Position,
    /// The gateways that are there.
    pub gateways: BTreeMap<NodeId, Member>,
    /// The directory itself.
    pub directory: Directory,
}

/// A gateway that is there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Where in the log it joined.
    pub joined: Position,
    /// What it said of itself then.
    pub about: About,
    /// The number of its last batch.
    pub batch: u64,
    /// Up to there it finds the state again after a restart: the log must not lose what comes later.
    pub kept: Position,
}

impl State {
    /// The state of a directory whose log begins at this place.
    #[must_use]
    pub fn new(begins_at: Position, first: Revision, format: Format) -> Self {
        let directory = Directory::new(first, Bounds::default()).in_format(format);
        Self { position: begins_at, gateways: BTreeMap::new(), directory }
    }

    /// Whether the gateway is there that joined at this place.
    #[must_use]
    pub fn is_there(&self, gateway: Position) -> bool {
        self.gateways.values().any(|member| member.joined == gateway)
    }

    /// The gateway that sees to what one has to do for all: of those that are there, the one that joined first.
    #[must_use]
    pub fn keeper(&self) -> Option<(NodeId, &Member)> {
        let first = self.gateways.iter().min_by_key(|(_, member)| member.joined);
        first.map(|(node, member)| (*node, member))
    }

    /// The save point of a gateway that starts from this state, which may include a marker (G17).
    pub(super) fn save_point(&self) -> Position {
        if self.directory.applied() > Index(0) { self.position } else { Position(0) }
    }

    /// Whether any gateway that is there has a link of this client.
    pub(crate) fn is_attached(&self, client: &ClientId) -> bool {
        self.directory.attached(client).iter().any(|gateway| self.is_there(*gateway))
    }

    /// Whether this entry was taken in before. Of those that share a position it does no harm to take one in twice.
    pub(crate) fn has(&self, at: Position, entry: &Entry) -> bool {
        let is_alone = matches!(entry, Entry::Joined { .. } | Entry::Batch(_));
        at < self.position || at == self.position && is_alone
    }

    /// Takes in the next entry. Gives back the batch whose steps are to be applied now, if it counts.
    pub(crate) fn begin(
        &mut self,
        at: Position,
        entry: Entry,
    ) -> Result<Option<Batch>, Unreadable> {
        match entry {
            Entry::Joined { node, about } => {
                // What it has kept it says with its first batch.
                let member = Member { joined: at, about, batch: 0, kept: Position(0) };
                self.gateways.insert(node, member);
            }
            Entry::Gone { node } => _ = self.gateways.remove(&node),
            Entry::There(there) => {
                let is_same = |node, at| there.iter().any(|it| (it.0, it.1) == (node, at));
                self.gateways.retain(|node, member| is_same(*node, member.joined));
                for (node, joined, about) in there {
                    let member = Member { joined, about, batch: 0, kept: Position(0) };
                    self.gateways.entry(node).or_insert(member);
                }
            }
            Entry::Batch(bytes) => {
                let batch = Batch::decode(&bytes)?;
                if self.heeds(&batch.head) {
                    return Ok(Some(batch));
                }
            }
        }
        self.position = at;
        Ok(None)
    }

    /// Applies a whole entry, for a reader that serves no clients.
    ///
    /// # Errors
    /// The entry is from a newer version.
    pub fn replay(&mut self, at: Position, entry: Entry) -> Result<(), Unreadable> {
        if self.has(at, &entry) {
            return Ok(());
        }
        let Some(Batch { head, steps }) = self.begin(at, entry)? else { return Ok(()) };
        let effects = &mut Vec::new();
        for step in steps {
            match step {
                Step::Command(command) => _ = self.apply(command, effects),
                Step::Attach { client, principal } => {
                    _ = self.attach(head.gateway, (client, principal))
                }
                Step::Detach { client, principal } => {
                    self.detach(head.gateway, &(client, principal))
                }
                Step::Expire { client, generation, attached_at } => {
                    self.expire(client, generation, attached_at, effects);
                }
                Step::Sum(..) | Step::Suspect(_) => {}
            }
        }
        self.finish(at);
        Ok(())
    }

    /// Whether a batch counts: its gateway is there, and it did not come before.
    fn heeds(&mut self, head: &Head) -> bool {
        let Head { gateway, number, kept } = *head;
        let sender = self.gateways.values_mut().find(|member| member.joined == gateway);
        let Some(member) = sender else { return planted(Fault::GoneIsHeard) };
        let is_new = number > member.batch || planted(Fault::BatchTwice);
        member.batch = member.batch.max(number);
        member.kept = member.kept.max(kept);
        is_new
    }

    /// All of the entry that began is applied.
    pub(crate) const fn finish(&mut self, at: Position) {
        self.position = at;
    }

    /// A number that is another one where states went apart: each change has a revision, and what is refused has none.
    pub(crate) fn sum(&self) -> u64 {
        let Self { directory, gateways, .. } = self;
        let numbers = [
            directory.revision().0,
            directory.next_number(),
            directory.live_sessions() as u64,
            directory.users().registrations() as u64,
            directory.users().messages().said(),
            gateways.len() as u64,
        ];
        numbers.iter().fold(0, |sum: u64, number| sum.wrapping_mul(0x0100_0000_01b3) ^ number)
    }

    /// Applies a command.
    pub(crate) fn apply(&mut self, command: Command, effects: &mut Vec<Effect>) -> Outcome {
        let next = self.directory.applied().next();
        self.directory.apply(next, command, effects)
    }

    /// Ends a session, unless a link came of which the keeper did not know yet.
    pub(crate) fn expire(
        &mut self,
        client: ClientId,
        generation: Generation,
        attached_at: Index,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_attached(&client) && self.directory.attached_at(&client) == attached_at {
            self.apply(Command::Expire { client, generation }, effects);
        }
    }

    /// A gateway has a link of a client.
    pub(crate) fn attach(&mut self, gateway: Position, (client, principal): Identity) -> Opened {
        let open = Command::Open { client: client.clone(), principal };
        let Outcome::Opened(opened) = self.apply(open, &mut Vec::new()) else {
            unreachable!("it is a session that is opened")
        };
        if matches!(opened, Opened::Live { .. }) {
            self.set_attached(&client, gateway, true);
        }
        opened
    }

    /// A gateway has no link of a client any more.
    pub(crate) fn detach(&mut self, gateway: Position, (client, principal): &Identity) {
        if self.directory.live_session(client).is_some_and(|(_, owner)| owner == principal) {
            self.set_attached(client, gateway, false);
        }
    }

    fn set_attached(&mut self, client: &ClientId, gateway: Position, is_attached: bool) {
        let Self { gateways, directory, .. } = self;
        let is_there = |other| gateways.values().any(|member| member.joined == other);
        directory.set_attached(client, gateway, is_attached, is_there);
    }
}
