//! Decides whether two servers may open a peer connection, before it carries any message.
//!
//! This covers [`Format`] negotiation and how each server identifies itself. The cluster
//! incarnation, members and settings are checked later by HELLO, the connection's first message
//! (R3, R26, R42 of docs/internals/replication.md).

use std::fmt;
use std::time::Duration;

use rollcall_shared::id::NodeId;

use crate::Format;
use crate::consensus::config::Members;
use crate::consensus::ids::ProcessId;

/// The WebSocket subprotocol name of a peer connection in this format.
#[must_use]
pub fn subprotocol(format: Format) -> String {
    format!("rollcall.peer.v{format}")
}

/// The comma-separated subprotocols that this server offers.
#[must_use]
pub fn subprotocols() -> String {
    formats().map(subprotocol).collect::<Vec<_>>().join(", ")
}

/// The newest offered format that this server also supports.
#[must_use]
pub fn choose<'a>(offered: impl Iterator<Item = &'a str>) -> Option<Format> {
    let known = |name| formats().find(|format| subprotocol(*format) == name);
    offered.filter_map(known).max()
}

/// The formats that a peer connection may use, newest first. A replicated log whose format is older
/// than all of them is also sent over a connection in one of these formats.
fn formats() -> impl Iterator<Item = Format> {
    Format::known().filter(|format| *format >= Format::OLDEST_SERVED)
}

/// How a server identifies itself in the peer handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The server's node id.
    pub node: NodeId,
    /// The random id of the server's current process.
    pub process: ProcessId,
    /// The cluster members known to the server.
    ///
    /// A peer rejects an introduction without this list, so it must be sent. The peer does not
    /// compare the list at this stage, though: member lists are compared in the connection's first
    /// message, HELLO, from which an outdated server learns the newer list (R42).
    pub members: Vec<NodeId>,
}

/// An existing peer connection, used to decide whether a new one may replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linked {
    /// The id of the peer's process.
    pub process: ProcessId,
    /// How long the connection has been silent.
    pub silence: Duration,
}

/// Why a peer connection was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The dialing server reached a different server than it intended.
    WrongServer {
        /// The id that was dialed.
        wanted: NodeId,
        /// The id of the server that was reached.
        found: NodeId,
    },
    /// The peer has this server's own id.
    SameId(NodeId),
    /// Another live process with the peer's id is already connected.
    AlreadyConnected(NodeId),
}

impl Refusal {
    /// A short metrics label for the reason why the peer connection was refused.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::WrongServer { .. } => "elsewhere",
            Self::SameId(_) | Self::AlreadyConnected(_) => "duplicate_id",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WrongServer { wanted, found } => write!(
                f,
                "expected server {wanted} but reached server {found}; check the --member \
                 addresses"
            ),
            Self::SameId(id) => {
                write!(f, "both servers have id {id}; give each server a unique --id")
            }
            Self::AlreadyConnected(id) => write!(
                f,
                "another running process is already server {id}; give each server a unique --id, \
                 or stop that process"
            ),
        }
    }
}

impl std::error::Error for Refusal {}

/// One server's rules for dialing and accepting peers.
#[derive(Clone, Debug)]
pub struct LinkPolicy {
    me: NodeId,
    members: Members,
    suspect: Duration,
}

impl LinkPolicy {
    /// Creates the rules by which server `me` dials and accepts peers. A peer connection counts as
    /// dead once nothing has arrived on it for the duration `suspect`.
    #[must_use]
    pub const fn new(me: NodeId, members: Members, suspect: Duration) -> Self {
        Self { me, members, suspect }
    }

    /// This server's handshake introduction.
    #[must_use]
    pub fn introduce(&self, process: ProcessId) -> Introduction {
        Introduction { node: self.me, process, members: self.members.ids().collect() }
    }

    /// Whether this server is responsible for dialing the server `id`. A member of the cluster
    /// dials the servers with lower ids, and a non-member dials all servers.
    ///
    /// The networking code also dials each server with a higher id, but only until that server has
    /// dialed this process. The reason is that the other server may still resolve this server's
    /// name to an old address, and so fail to connect.
    #[must_use]
    pub fn dials(&self, id: NodeId) -> bool {
        id < self.me || (id != self.me && !self.members.contains(self.me))
    }

    /// Decides whether to accept a peer that dialed `wanted`, given any existing connection to that
    /// peer. A new connection from the same process replaces the old one. Another process must wait
    /// until the old connection is dead, so that only one process with a given id takes part.
    ///
    /// # Errors
    /// Returns the [`Refusal`] if the connection must be rejected.
    pub fn admit(
        &self,
        from: &Introduction,
        wanted: NodeId,
        linked: Option<Linked>,
    ) -> Result<(), Refusal> {
        if wanted != self.me {
            return Err(Refusal::WrongServer { wanted, found: self.me });
        }
        self.check_distinct_id(from)?;
        let rival =
            |linked: &Linked| linked.process != from.process && linked.silence < self.suspect;
        if linked.as_ref().is_some_and(rival) {
            return Err(Refusal::AlreadyConnected(from.node));
        }
        Ok(())
    }

    /// Whether a new connection to `peer`, opened by `dialer`, replaces the one that
    /// `earlier_dialer` opened.
    ///
    /// If two servers dial each other at once, both keep the connection that the server with the
    /// higher id opened, whichever connection arrives first.
    #[must_use]
    pub fn replaces(
        &self,
        peer: &Introduction,
        dialer: NodeId,
        (earlier_dialer, earlier): (NodeId, Linked),
    ) -> bool {
        dialer >= earlier_dialer
            || earlier.process != peer.process
            || earlier.silence >= self.suspect
    }

    /// Checks that the responding server is the one that was dialed.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if it has another id, or this server's own.
    pub fn recognise(&self, found: &Introduction, wanted: NodeId) -> Result<(), Refusal> {
        if found.node != wanted {
            return Err(Refusal::WrongServer { wanted, found: found.node });
        }
        self.check_distinct_id(found)
    }

    fn check_distinct_id(&self, other: &Introduction) -> Result<(), Refusal> {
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
    fn negotiation_picks_the_newest_common_format() {
        let choose = |offered: &str| choose(offered.split(", "));
        assert_eq!(choose(&subprotocols()), Some(Format::NEWEST));
        assert_eq!(
            choose("rollcall.peer.v99, rollcall.peer.v9, rollcall.peer.v8"),
            Some(Format(9))
        );
        assert_eq!(choose("rollcall.peer.v8, rollcall.peer.v1"), None);
        assert_eq!(choose("rollcall.peer.v99"), None);
    }

    #[test]
    fn the_higher_id_dials_the_lower_ones() {
        let dials = |me| (1..=3).filter(|id| policy(me).dials(NodeId(*id))).collect::<Vec<_>>();
        assert_eq!(dials(3), [1, 2]);
        assert_eq!(dials(1), [0; 0]);
        assert_eq!(dials(0), [1, 2, 3], "a non-member dials all servers");
        assert_eq!(admitted(&from(3), None), Ok(()));
        assert_eq!(admitted(&from(1), None), Ok(()), "a restarted server dials everyone");
    }

    #[test]
    fn simultaneous_dials_keep_the_connection_of_the_higher_id() {
        let (lower, higher) = (NodeId(1), NodeId(2));
        let linked = |process, silence| Linked { process: ProcessId(process), silence };
        for (me, peer) in [(1, 2), (2, 1)] {
            let replaces = |dialer, earlier| policy(me).replaces(&from(peer), dialer, earlier);
            assert!(replaces(higher, (lower, linked(7, Duration::ZERO))));
            assert!(!replaces(lower, (higher, linked(7, Duration::ZERO))));
            assert!(replaces(lower, (lower, linked(7, Duration::ZERO))));
            assert!(replaces(lower, (higher, linked(7, SUSPECT))));
            assert!(replaces(lower, (higher, linked(8, Duration::ZERO))));
        }
    }

    #[test]
    fn wrong_target_or_own_id_is_refused() {
        let wrong = policy(2).admit(&from(3), NodeId(1), None);
        assert_eq!(wrong, Err(Refusal::WrongServer { wanted: NodeId(1), found: NodeId(2) }));
        assert_eq!(admitted(&from(2), None), Err(Refusal::SameId(NodeId(2))));
    }

    #[test]
    fn second_process_with_an_id_is_refused_until_the_first_is_dead() {
        let linked = |process, silence| Some(Linked { process: ProcessId(process), silence });
        let (alive, dead) = (Duration::from_millis(399), SUSPECT);
        assert_eq!(admitted(&from(3), linked(8, alive)), Err(Refusal::AlreadyConnected(NodeId(3))));
        assert_eq!(admitted(&from(3), linked(8, dead)), Ok(()));
        // A new connection from the same process replaces its old one at once.
        assert_eq!(admitted(&from(3), linked(7, Duration::ZERO)), Ok(()));
    }

    #[test]
    fn responder_must_have_the_dialed_id() {
        let recognise = |node| policy(3).recognise(&from(node), NodeId(1));
        assert_eq!(recognise(1), Ok(()));
        let elsewhere = Refusal::WrongServer { wanted: NodeId(1), found: NodeId(2) };
        assert_eq!(recognise(2), Err(elsewhere));
    }
}
