//! Who may open a link between two servers, decided before it carries anything.
//!
//! Owns how two servers agree on a [`Format`] and what each says of itself when it dials;
//! that the two belong to the same cluster's life, and go by the same members and settings, is told by HELLO,
//! the first message on the link (R3, R26, R42 of docs/internals/replication.md).

use std::fmt;
use std::time::Duration;

use rollcall_shared::id::NodeId;

use crate::Format;
use crate::consensus::config::Members;
use crate::consensus::ids::ProcessId;

/// What a link that speaks this format is called in the HTTP upgrade.
#[must_use]
pub fn subprotocol(format: Format) -> String {
    format!("rollcall.peer.v{format}")
}

/// All that this server speaks, as it offers them.
#[must_use]
pub fn subprotocols() -> String {
    Format::known().map(subprotocol).collect::<Vec<_>>().join(", ")
}

/// The newest format among those offered that this server speaks too.
#[must_use]
pub fn choose<'a>(offered: impl Iterator<Item = &'a str>) -> Option<Format> {
    let known = |name| Format::known().find(|format| subprotocol(*format) == name);
    offered.filter_map(known).max()
}

/// What a server says of itself when it dials another one, or is dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Its id.
    pub node: NodeId,
    /// The identity of this start of its process.
    pub process: ProcessId,
    /// All servers of the cluster, as it knows them: the version before compares them here, this one in HELLO (R42).
    pub members: Vec<NodeId>,
}

/// A link to a server, as far as a second one to it depends on that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linked {
    /// Which start of its process it is to.
    pub process: ProcessId,
    /// How long nothing came on it.
    pub silence: Duration,
}

/// Why two servers do not link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It looks for another server than this one.
    Elsewhere {
        /// Who it looks for.
        wanted: NodeId,
        /// Who this is.
        found: NodeId,
    },
    /// It has this server's own id.
    SameId(NodeId),
    /// Of two servers the one with the higher id dials.
    Direction(NodeId),
    /// Another process with that id is linked, and alive.
    Twice(NodeId),
}

impl Refusal {
    /// One word for it, for counting.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Elsewhere { .. } => "elsewhere",
            Self::SameId(_) | Self::Twice(_) => "duplicate_id",
            Self::Direction(_) => "direction",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elsewhere { wanted, found } => write!(
                f,
                "expected server {wanted} but reached server {found}; check the --member \
                 addresses"
            ),
            Self::SameId(id) => {
                write!(f, "both servers have id {id}; give each server a unique --id")
            }
            Self::Direction(id) => {
                write!(
                    f,
                    "server {id} must not dial this server: the higher id opens the connection"
                )
            }
            Self::Twice(id) => write!(
                f,
                "another running process is already server {id}; give each server a unique --id, \
                 or stop that process"
            ),
        }
    }
}

impl std::error::Error for Refusal {}

/// A server of a cluster, as it meets others.
#[derive(Clone, Debug)]
pub struct LinkPolicy {
    me: NodeId,
    members: Members,
    suspect: Duration,
}

impl LinkPolicy {
    /// The one of server `me`, for which a link is dead that was silent for `suspect`.
    #[must_use]
    pub const fn new(me: NodeId, members: Members, suspect: Duration) -> Self {
        Self { me, members, suspect }
    }

    /// What this server says of itself.
    #[must_use]
    pub fn introduce(&self, process: ProcessId) -> Introduction {
        Introduction { node: self.me, process, members: self.members.ids().collect() }
    }

    /// Whether this server dials that one: a member those with a lower id, and who is none all of them.
    #[must_use]
    pub fn dials(&self, id: NodeId) -> bool {
        id < self.me || (id != self.me && !self.members.contains(self.me))
    }

    /// Whether a server that dialled and looks for `wanted` may open a link, beside the one there
    /// is. A new link of the same process replaces the old one; one of another process must wait
    /// until the old one is seen to be dead, so that of two processes with one id only one takes
    /// part.
    ///
    /// # Errors
    /// [`Refusal`] says why not.
    pub fn admit(
        &self,
        from: &Introduction,
        wanted: NodeId,
        linked: Option<Linked>,
    ) -> Result<(), Refusal> {
        if wanted != self.me {
            return Err(Refusal::Elsewhere { wanted, found: self.me });
        }
        self.know(from)?;
        // One that is no member is dialled by nobody else.
        if from.node < self.me && self.members.contains(from.node) {
            return Err(Refusal::Direction(from.node));
        }
        let rival =
            |linked: &Linked| linked.process != from.process && linked.silence < self.suspect;
        if linked.as_ref().is_some_and(rival) {
            return Err(Refusal::Twice(from.node));
        }
        Ok(())
    }

    /// Whether the server that answered is the one that was dialled.
    ///
    /// # Errors
    /// [`Refusal`] says why not.
    pub fn recognise(&self, found: &Introduction, wanted: NodeId) -> Result<(), Refusal> {
        if found.node != wanted {
            return Err(Refusal::Elsewhere { wanted, found: found.node });
        }
        self.know(found)
    }

    fn know(&self, other: &Introduction) -> Result<(), Refusal> {
        if other.node == self.me {
            return Err(Refusal::SameId(other.node));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUSPECT: Duration = Duration::from_millis(400);

    fn policy(me: u32) -> LinkPolicy {
        let members = Members::new((1..=3).map(NodeId)).unwrap();
        LinkPolicy::new(NodeId(me), members, SUSPECT)
    }

    fn from(node: u32) -> Introduction {
        let members = vec![NodeId(1), NodeId(2), NodeId(3)];
        Introduction { node: NodeId(node), process: ProcessId(7), members }
    }

    fn admitted(from: &Introduction, linked: Option<Linked>) -> Result<(), Refusal> {
        policy(2).admit(from, NodeId(2), linked)
    }

    #[test]
    fn the_newest_format_that_both_speak_is_taken() {
        let choose = |offered: &str| choose(offered.split(", "));
        assert_eq!(choose(&subprotocols()), Some(Format::NEWEST));
        // What the first version offers, and one that is to come.
        assert_eq!(choose("rollcall.peer.v1"), Some(Format::FIRST));
        assert_eq!(
            choose("rollcall.peer.v99, rollcall.peer.v2, rollcall.peer.v1"),
            Some(Format(2))
        );
        assert_eq!(choose("rollcall.peer.v99"), None);
    }

    #[test]
    fn the_higher_id_dials_the_lower_ones() {
        let dials = |me| (1..=3).filter(|id| policy(me).dials(NodeId(*id))).collect::<Vec<_>>();
        assert_eq!(dials(3), [1, 2]);
        assert_eq!(dials(1), [0; 0]);
        assert_eq!(dials(0), [1, 2, 3], "it is none of them");
        assert_eq!(admitted(&from(3), None), Ok(()));
        assert_eq!(admitted(&from(1), None), Err(Refusal::Direction(NodeId(1))));
    }

    #[test]
    fn who_is_not_meant_or_not_known_is_refused() {
        let wrong = policy(2).admit(&from(3), NodeId(1), None);
        assert_eq!(wrong, Err(Refusal::Elsewhere { wanted: NodeId(1), found: NodeId(2) }));
        assert_eq!(admitted(&from(2), None), Err(Refusal::SameId(NodeId(2))));
    }

    #[test]
    fn of_two_processes_with_one_id_the_second_waits_until_the_first_is_dead() {
        let linked = |process, silence| Some(Linked { process: ProcessId(process), silence });
        let (alive, dead) = (Duration::from_millis(399), SUSPECT);
        assert_eq!(admitted(&from(3), linked(8, alive)), Err(Refusal::Twice(NodeId(3))));
        assert_eq!(admitted(&from(3), linked(8, dead)), Ok(()));
        // The same process dials anew: whatever it had open is over.
        assert_eq!(admitted(&from(3), linked(7, Duration::ZERO)), Ok(()));
    }

    #[test]
    fn who_answers_must_be_who_was_dialled() {
        let recognise = |node| policy(3).recognise(&from(node), NodeId(1));
        assert_eq!(recognise(1), Ok(()));
        let elsewhere = Refusal::Elsewhere { wanted: NodeId(1), found: NodeId(2) };
        assert_eq!(recognise(2), Err(elsewhere));
    }
}
