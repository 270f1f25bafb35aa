//! Membership changes (rules R40–R43 of docs/internals/replication.md): the leader's checks, and
//! how a server switches to the next member list.
//!
//! The old and the new member list are never both in force, so their quorums cannot decide
//! concurrently. The log entry that contains the new list is the last one under the old list. From
//! the new list's first epoch on, only its members count toward a quorum.

use std::fmt;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::config::{InvalidMembers, MAX_MEMBERS, Members};
use super::entries::Entries;
use super::entry::Op;
use super::ids::{Boot, Index};
use super::journal::Base;
use super::message::Hello;
use super::peer::{CloseReason, Violation};
use super::quorum::commits;
use super::timers::Timer;
use super::{Consensus, Follower, Output, Role, StopReason};
use crate::command::Command;
use crate::fault::{Fault, planted};

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds the server with this id and peer address.
    Add(NodeId, String),
    /// Removes the server with this id.
    Remove(NodeId),
    /// Changes the peer address of the server with this id.
    Move(NodeId, String),
}

/// Why a membership change was refused, temporarily or permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unchanged {
    /// This server is not the leader. Contains the leader's id if it is known.
    NotLeader(Option<NodeId>),
    /// The change removes or moves the leader itself, so leadership is transferred first.
    HandsOver,
    /// Another membership change or an election is in progress.
    Busy,
    /// The cluster already has the maximum number of members.
    TooMany,
    /// The change would remove the only member.
    Last,
    /// The server with this id is not a member.
    Unknown(NodeId),
    /// The id belongs to a member at another address.
    Taken(NodeId, String),
    /// The address belongs to the member with this id.
    SameUrl(NodeId),
    /// The new server is not connected to the leader.
    Absent(NodeId),
    /// The new server is still copying the state. Contains the number of entries left, if known.
    CatchingUp(NodeId, Option<u64>),
    /// The peer address of this member is unknown.
    NoUrl(NodeId),
    /// Too few servers of the new member list are connected and up to date to form a quorum.
    /// Contains those that are.
    TooFew(Vec<NodeId>),
}

impl Unchanged {
    /// Whether the refusal is temporary, so that the change should be retried soon.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        use Unchanged::{Absent, Busy, CatchingUp, HandsOver, NotLeader, TooFew};
        matches!(self, HandsOver | Busy | CatchingUp(..) | NotLeader(_) | Absent(_) | TooFew(_))
    }
}

impl fmt::Display for Unchanged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader(Some(leader)) => {
                write!(f, "not the leader; send the request to server {leader}")
            }
            Self::NotLeader(None) => f.write_str("waiting for a leader"),
            Self::HandsOver => f.write_str("transferring leadership first"),
            Self::Busy => f.write_str("another membership change or an election is in progress"),
            Self::TooMany => write!(f, "a cluster has at most {MAX_MEMBERS} servers"),
            Self::Last => f.write_str("cannot remove the only server of a cluster"),
            Self::Unknown(id) => {
                write!(f, "server {id} is not a member; see `rollcall member list`")
            }
            Self::Taken(id, url) => {
                write!(
                    f,
                    "server {id} is already a member at {url}; change its address with `rollcall \
                     member move`"
                )
            }
            Self::SameUrl(id) => write!(f, "server {id} already uses that address"),
            Self::Absent(id) => write!(
                f,
                "server {id} is not connected to the leader; start it with an empty data \
                 directory, the same settings, and --member for every server"
            ),
            Self::CatchingUp(id, None) => write!(f, "server {id} is copying the state"),
            Self::CatchingUp(id, Some(left)) => {
                write!(f, "server {id} is copying the state: {left} entries left")
            }
            Self::NoUrl(id) => write!(
                f,
                "the address of server {id} is unknown; pass it with --member to another server"
            ),
            Self::TooFew(up_to_date) => {
                f.write_str(
                    "the new member list would have no quorum; servers that are up to date:",
                )?;
                f.write_str(if up_to_date.is_empty() { " none" } else { " only" })?;
                up_to_date.iter().try_for_each(|id| write!(f, " {id}"))
            }
        }
    }
}

impl std::error::Error for Unchanged {}

impl Consensus {
    /// Whether the log's last entry is a membership change that this server has not switched to
    /// yet. Nothing may be appended after that entry under the current member list (rule R40 of
    /// docs/internals/replication.md).
    pub(crate) fn is_closed(&self) -> bool {
        let last = self.stored.log.entry(self.stored.log.last()).map(|entry| &entry.op);
        let next = |members: &Members| members.number() > self.config.members.number();
        matches!(last, Some(Op::Command(Command::Members(members))) if next(members))
            && !planted(Fault::ClosedLogContinues)
    }

    /// Whether this server may vote: it is a voter in the current member list and has all entries
    /// committed under earlier lists (R41).
    pub(super) fn has_vote(&self) -> bool {
        let caught_up = self.stored.established >= self.config.members.first_epoch();
        self.stored.voter
            && self.is_member(self.config.me)
            && (caught_up || planted(Fault::VoteWithoutLog))
    }

    /// Whether a server is a current member, so that its responses count.
    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.config.members.contains(id) || planted(Fault::RemovedCounts)
    }

    /// If the entry at `index` is a membership change, whether enough of the new list's members
    /// have persisted it to elect a leader (R40). True for any other entry.
    pub(super) fn is_in_quorum_of_next(&self, index: Index) -> bool {
        let entry = self.stored.log.entry(index).map(|entry| &entry.op);
        let Some(Op::Command(Command::Members(next))) = entry else { return true };
        let Role::Leader(leader) = &self.role else { return false };
        let has = |id: &NodeId| {
            // The membership entry names a joining server together with its boot id, the random id
            // of its disk. The server counts toward the quorum only with that disk. If it has lost
            // the disk since, it has no vote.
            let hello = self.peers.get(id).and_then(|peer| peer.hello.as_ref());
            let joins = hello.is_some_and(|hello| next.joins == Some((*id, hello.boot)));
            let acked = leader.followers.get(id).and_then(|follower| follower.acked);
            acked.is_some_and(|(_, durable)| durable >= index)
                && (joins || self.counts_for(*id, index))
        };
        let mine = next.contains(self.config.me) && self.marks.durable >= index;
        let first = next.leader(next.first_epoch());
        let with_first = if first == self.config.me { mine } else { has(&first) };
        commits(next, next.ids().filter(has).count() + usize::from(mine), with_first)
    }

    /// Starts a membership change, if this server leads and the resulting cluster would have a
    /// quorum. Returns `true` if the member list already is as requested. Otherwise the change is
    /// complete when [`Output::Members`] is emitted.
    ///
    /// # Errors
    /// [`Unchanged`] says why the change is refused, temporarily or permanently. Nothing has
    /// changed then.
    pub fn change_members(
        &mut self,
        now: Instant,
        change: &MemberChange,
    ) -> Result<bool, Unchanged> {
        self.now = now;
        if self.is_closed() {
            return Err(Unchanged::Busy);
        }
        if !self.is_settled() || !self.takes_commands() {
            let other = self.leader().filter(|leader| *leader != self.config.me);
            return Err(other.map_or(Unchanged::Busy, |leader| Unchanged::NotLeader(Some(leader))));
        }
        let Some(next) = self.next_members(change)? else { return Ok(true) };
        self.append(Op::Command(Command::Members(next)));
        Ok(false)
    }

    /// The member list after `change`, or `None` if the list already is as requested.
    fn next_members(&self, change: &MemberChange) -> Result<Option<Members>, Unchanged> {
        let (members, me) = (&self.config.members, self.config.me);
        let mut servers = members.servers().to_vec();
        let at = |id: NodeId| members.servers().iter().position(|(it, _)| *it == id);
        if let MemberChange::Add(id, url) | MemberChange::Move(id, url) = change
            && let Some((other, _)) = servers.iter().find(|(it, at)| at == url && it != id)
        {
            return Err(Unchanged::SameUrl(*other));
        }
        let mut joins = None;
        let departing = match change {
            MemberChange::Add(id, url) => {
                if let Some(at) = at(*id) {
                    let known = &servers[at].1;
                    let same = known == url;
                    return if same { Ok(None) } else { Err(Unchanged::Taken(*id, known.clone())) };
                }
                joins = Some(self.ready_to_join(*id)?);
                servers.push((*id, url.clone()));
                None
            }
            MemberChange::Remove(id) => {
                servers.remove(at(*id).ok_or(Unchanged::Unknown(*id))?);
                Some(*id)
            }
            MemberChange::Move(id, url) => {
                let moved = &mut servers[at(*id).ok_or(Unchanged::Unknown(*id))?].1;
                if moved == url {
                    return Ok(None);
                }
                moved.clone_from(url);
                Some(*id)
            }
        };
        if let Some((id, _)) = servers.iter().find(|(_, url)| url.is_empty()) {
            return Err(Unchanged::NoUrl(*id));
        }
        if departing == Some(me) && members.count() > 1 {
            return Err(Unchanged::HandsOver);
        }
        let next = members.followed_by(servers, (me, self.stored.promised), joins);
        let next = next.map_err(|why| match why {
            InvalidMembers::TooMany => Unchanged::TooMany,
            _ => Unchanged::Last,
        })?;
        let up_to_date = |id: &NodeId| Some(*id) != departing && (*id == me || self.keeps_up(*id));
        let up_to_date: Vec<_> = next.ids().filter(up_to_date).collect();
        if !commits(&next, up_to_date.len(), true) {
            return Err(Unchanged::TooFew(up_to_date));
        }
        Ok(Some(next))
    }

    /// Checks that a new server is connected and nearly up to date, and returns its id and boot id.
    fn ready_to_join(&self, id: NodeId) -> Result<(NodeId, Boot), Unchanged> {
        let peer = self.peers.get(&id).and_then(|peer| peer.hello.as_ref());
        let hello = peer.ok_or(Unchanged::Absent(id))?;
        let left = self.lags().find(|(node, _)| *node == id).map(|(_, left)| left);
        if left.is_none_or(|left| left > MAX_LAG) {
            return Err(Unchanged::CatchingUp(id, left));
        }
        Ok((id, hello.boot))
    }

    /// Whether a follower has nearly all of this leader's log.
    fn keeps_up(&self, id: NodeId) -> bool {
        self.lags().any(|(node, left)| node == id && left <= MAX_LAG)
    }

    /// Switches to the member list `members` after the membership change at `index` has been
    /// applied. That entry is the last one under the old list.
    pub fn switch_members(&mut self, now: Instant, index: Index, members: Members) {
        self.now = now;
        if self.stopped || members.number() <= self.config.members.number() {
            return;
        }
        // Send the commit index to the other servers before their connections close.
        self.flush();
        let first = members.first_epoch();
        self.take_members(members);
        self.adopt(first, Base::Keep(index), Entries::default());
    }

    /// Stops a removed server. It is called only once the remaining members have elected a leader,
    /// because until then one of them may need to learn the new list from this server (R43).
    pub(super) fn leave_if_removed(&mut self) {
        if self.stored.voter && !self.config.members.contains(self.config.me) {
            self.stop(StopReason::Removed);
        }
    }

    /// Switches to a new member list, with no known leader.
    fn take_members(&mut self, mut members: Members) {
        members.learn(&self.config.members);
        self.leases.read = None;
        self.resign(true);
        self.end_transfers();
        self.role = Role::Follower(Follower::default());
        self.contact = None;
        for timer in [Timer::Retry, Timer::Gather, Timer::CancelHandOver] {
            self.timers.stop(timer);
        }
        (self.promised_to, self.promise_due) = (None, None);
        self.config.members = members.clone();
        self.settings = self.config.settings();
        self.close_all_links(CloseReason::Members);
        self.outputs.push_back(Output::Members(members));
        self.timers.set(Timer::Suspect, self.now);
    }

    /// Returns whether the member list in a peer's handshake message (HELLO) matches this server's.
    /// If not, the server with the older list learns the newer one from the other's HELLO and
    /// closes the connection (rule R42 of docs/internals/replication.md).
    pub(super) fn compare_members(&mut self, hello: &Hello) -> Result<bool, Violation> {
        let theirs = hello.members.as_ref().ok_or(Violation::Hello)?;
        self.config.members.learn(theirs);
        let ours = &self.config.members;
        let is_empty = self.stored.log.cluster().is_none();
        let is_newer = theirs.number() > ours.number();
        if theirs.number() == ours.number() {
            if theirs.ids().eq(ours.ids()) {
                return Ok(true);
            }
            // The configured member list applies only at bootstrap, so an empty server defers to an
            // existing cluster.
            match (is_empty, hello.cluster.is_none()) {
                (true, false) => {}
                (false, true) => return Ok(false),
                _ => return Err(Violation::Settings),
            }
        } else if !is_newer {
            return Ok(false);
        }
        let last = self.stored.log.last();
        let named = self.stored.log.entry(last).map(|entry| &entry.op);
        if matches!(named, Some(Op::Command(Command::Members(next))) if next == theirs) {
            // The peer already uses the member list in this server's last log entry, so that entry
            // is known to be committed. This server switches lists when it applies the entry.
            self.committed(last);
        } else {
            // The peer's member list shows that the cluster already exists. If this server is
            // empty, it has lost its data and must not bootstrap a new cluster, even if it is the
            // only member.
            self.stored.readmitted |= is_empty;
            self.take_members(theirs.clone());
        }
        Ok(false)
    }
}

/// The lag, in entries, up to which a server counts as up to date. About this many may be in flight
/// at any time.
const MAX_LAG: u64 = 1_024;
