//! The list of the servers of a cluster, which of its epochs each of them leads, and what list comes next (R40, R41).
//!
//! Owns the list alone; how servers go from one to the next is in `members`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use rollcall_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::ids::{Boot, Epoch};

/// The most servers of a cluster.
pub const MAX_MEMBERS: usize = 7;

/// The servers of a cluster, the same on every one of them. A change of them is another list (R40).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Said")]
pub struct Members {
    /// How many changes led to it.
    number: u32,
    /// All of them, the highest id first, and where the others reach it; nothing where that is not known here.
    servers: Vec<(NodeId, String)>,
    /// Who leads its first epoch: whoever named it.
    first: NodeId,
    /// In which epoch. So no two entries name the same, for nothing comes after one in its epoch.
    named_in: Epoch,
    /// The new one, by the state that it has copied: it votes from here on.
    pub(super) joins: Option<(NodeId, Boot)>,
}

/// [`Members`] as somebody says them.
#[derive(Deserialize)]
struct Said {
    number: u32,
    servers: Vec<(NodeId, String)>,
    first: NodeId,
    named_in: Epoch,
    joins: Option<(NodeId, Boot)>,
}

impl TryFrom<Said> for Members {
    type Error = InvalidMembers;

    fn try_from(said: Said) -> Result<Self, InvalidMembers> {
        let Said { number, servers, first, named_in, joins } = said;
        let members = Self { number, named_in, joins, ..Self::of(servers)? };
        if !members.contains(first) {
            return Err(InvalidMembers::NotOne(first));
        }
        Ok(Self { first, ..members })
    }
}

/// Why a list of members is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidMembers {
    /// There is none.
    Empty,
    /// There are more than [`MAX_MEMBERS`].
    TooMany,
    /// One id is there twice.
    Twice(NodeId),
    /// An id is 0.
    Zero,
    /// It is said to lead, and is not there.
    NotOne(NodeId),
}

impl fmt::Display for InvalidMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("a cluster needs at least one server"),
            Self::TooMany => write!(f, "a cluster has at most {MAX_MEMBERS} servers"),
            Self::Twice(id) => write!(f, "server {id} is listed twice"),
            Self::Zero => f.write_str("server ids must be 1 or more"),
            Self::NotOne(id) => write!(f, "server {id} is not a member"),
        }
    }
}

impl std::error::Error for InvalidMembers {}

impl Members {
    /// Checks a list of ids, in any order.
    ///
    /// # Errors
    /// [`InvalidMembers`] says what is wrong with it.
    pub fn new(ids: impl IntoIterator<Item = NodeId>) -> Result<Self, InvalidMembers> {
        Self::of(ids.into_iter().map(|id| (id, String::new())).collect())
    }

    /// The same, with where each is reached.
    ///
    /// # Errors
    /// [`InvalidMembers`] says what is wrong with it.
    pub fn of(mut servers: Vec<(NodeId, String)>) -> Result<Self, InvalidMembers> {
        servers.sort_by_key(|(id, _)| Reverse(*id));
        if let Some(pair) = servers.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(InvalidMembers::Twice(pair[0].0));
        }
        match (servers.first(), servers.last()) {
            _ if servers.len() > MAX_MEMBERS => Err(InvalidMembers::TooMany),
            (_, Some((NodeId(0), _))) => Err(InvalidMembers::Zero),
            (Some(&(first, _)), _) => {
                Ok(Self { number: 0, servers, first, named_in: Epoch(0), joins: None })
            }
            _ => Err(InvalidMembers::Empty),
        }
    }

    /// The list that comes after this one, as `first` names it, who leads `named_in`.
    pub(super) fn followed_by(
        &self,
        servers: Vec<(NodeId, String)>,
        (first, named_in): (NodeId, Epoch),
        joins: Option<(NodeId, Boot)>,
    ) -> Result<Self, InvalidMembers> {
        let number = self.number.saturating_add(1);
        Said { number, servers, first, named_in, joins }.try_into()
    }

    /// Takes over where servers are reached, of whom that is not known here.
    pub fn learn(&mut self, from: &Self) {
        for (id, url) in self.servers.iter_mut().filter(|(_, url)| url.is_empty()) {
            if let Some((_, known)) = from.servers.iter().find(|(it, _)| it == id) {
                url.clone_from(known);
            }
        }
    }

    /// How many changes led to it.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// How many there are.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.servers.len()
    }

    /// All ids, the highest first.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = NodeId> + DoubleEndedIterator + '_ {
        self.servers.iter().map(|(id, _)| *id)
    }

    /// All of them, the highest id first, and where others reach each; nothing where that is not known here.
    #[must_use]
    pub fn servers(&self) -> &[(NodeId, String)] {
        &self.servers
    }

    /// Whether `id` is one of them.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.ids().any(|it| it == id)
    }

    /// The epoch from which on they count (R41): what was promised and decided by others is below.
    #[must_use]
    pub const fn first_epoch(&self) -> Epoch {
        Epoch(self.number as u64 * Epoch::OF_MEMBERS)
    }

    /// Who leads `epoch`: the highest id leads epoch 0, the next one downward the next, round
    /// robin.
    #[must_use]
    pub fn leader(&self, epoch: Epoch) -> NodeId {
        let first = self.ids().position(|id| id == self.first).unwrap_or_default();
        let position = (epoch.0 % Epoch::OF_MEMBERS + first as u64) % self.servers.len() as u64;
        self.servers[usize::try_from(position).unwrap_or_default()].0
    }

    /// The first epoch above `epoch` that one of `candidates` leads, if there is a candidate.
    #[must_use]
    pub fn next_epoch(&self, epoch: Epoch, candidates: &BTreeSet<NodeId>) -> Option<Epoch> {
        let mut next = epoch;
        for _ in 0..self.servers.len() {
            next = next.next();
            if candidates.contains(&self.leader(next)) {
                return Some(next);
            }
        }
        None
    }
}
