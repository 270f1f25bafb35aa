//! From one list of members to the next (R40–R43).
//!
//! Each list decides by itself: the entry that names the next one is its last, and from the next one's first epoch
//! on only that counts. Owns how a server goes over; when a list may be changed is decided here too, by the leader.

use std::fmt;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::config::{InvalidMembers, MAX_MEMBERS, Members};
use super::entry::Op;
use super::ids::{Boot, Index};
use super::journal::Base;
use super::message::Hello;
use super::peer::{CloseReason, Violation};
use super::quorum::commits;
use super::timers::Timer;
use super::{Consensus, Follower, Output, Role, StopReason};
use crate::Format;
use crate::command::Command;
use crate::fault::{Fault, planted};

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// This server joins; the others reach it there.
    Add(NodeId, String),
    /// This one leaves.
    Remove(NodeId),
    /// This one is reached there from now on.
    Move(NodeId, String),
}

/// Why the members stay what they are, for now or at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unchanged {
    /// This server does not lead: ask that one, if it is known.
    NotLeader(Option<NodeId>),
    /// The leader itself is to go or to move: another one takes over first.
    HandsOver,
    /// Another change is under way.
    Busy,
    /// Not all servers run a version that knows how.
    Version,
    /// There are as many as there may be.
    TooMany,
    /// It would be the last one.
    Last,
    /// It is none of them.
    Unknown(NodeId),
    /// That id belongs to a server at another address.
    Taken(NodeId, String),
    /// That address is another server's.
    SameUrl(NodeId),
    /// The new server is not linked.
    Absent(NodeId),
    /// The new server copies the state: so many entries are left, where that is known.
    Copies(NodeId, Option<u64>),
    /// Nobody knows where the others reach this one.
    NoUrl(NodeId),
    /// Too few of those that would be left are there and have all of the log.
    TooFew(Vec<NodeId>),
}

impl Unchanged {
    /// Whether it is to be asked for again soon.
    #[must_use]
    pub const fn passes(&self) -> bool {
        use Unchanged::{Absent, Busy, Copies, HandsOver, NotLeader, TooFew};
        matches!(self, HandsOver | Busy | Copies(..) | NotLeader(_) | Absent(_) | TooFew(_))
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
            Self::Version => f.write_str(
                "a server runs a version without membership changes; upgrade all servers",
            ),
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
            Self::Copies(id, None) => write!(f, "server {id} is copying the state"),
            Self::Copies(id, Some(left)) => {
                write!(f, "server {id} is copying the state: {left} entries left")
            }
            Self::NoUrl(id) => write!(
                f,
                "the address of server {id} is unknown; pass it with --member to another server"
            ),
            Self::TooFew(there) => {
                f.write_str(
                    "the new member list would have no quorum; servers that are up to date:",
                )?;
                f.write_str(if there.is_empty() { " none" } else { " only" })?;
                there.iter().try_for_each(|id| write!(f, " {id}"))
            }
        }
    }
}

impl std::error::Error for Unchanged {}

impl Consensus {
    /// Whether the log ends with the next list: nothing comes after that under this one (R40).
    pub(crate) fn is_closed(&self) -> bool {
        let last = self.stored.log.entry(self.stored.log.last()).map(|entry| &entry.op);
        let next = |members: &Members| members.number() > self.config.members.number();
        matches!(last, Some(Op::Command(Command::Members(members))) if next(members))
            && !planted(Fault::ClosedLogGoesOn)
    }

    /// Whether this server has a vote: it is one of the members of now, and has all that was decided before them (R41).
    pub(super) fn has_vote(&self) -> bool {
        let caught_up = self.stored.established >= self.config.members.first_epoch();
        self.stored.voter
            && self.is_member(self.config.me)
            && (caught_up || planted(Fault::VoteWithoutLog))
    }

    /// Whether what a server says counts.
    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.config.members.contains(id) || planted(Fault::RemovedCounts)
    }

    /// Whether the entry at `index` leaves the next members able to elect somebody, if it names any: so many of them
    /// have it (R40).
    pub(super) fn is_in_quorum_of_next(&self, index: Index) -> bool {
        let entry = self.stored.log.entry(index).map(|entry| &entry.op);
        let Some(Op::Command(Command::Members(next))) = entry else { return true };
        let Role::Leader(leader) = &self.role else { return false };
        let has = |id: &NodeId| {
            // Of a new server the disk counts with which it was named: one that lost it since has no vote.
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

    /// Changes the members, where this server leads and the change would leave a cluster that works. Whether all is so
    /// already; else it has happened when [`Output::Members`] comes.
    ///
    /// # Errors
    /// [`Unchanged`] says why not, or not yet; nothing has happened then.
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
        if self.format() < Format(3) {
            return Err(Unchanged::Version);
        }
        let Some(next) = self.next_members(change)? else { return Ok(true) };
        self.append(Op::Command(Command::Members(next)));
        Ok(false)
    }

    /// The next list; none if all is as it should be.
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
        let goes = match change {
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
        if goes == Some(me) && members.count() > 1 {
            return Err(Unchanged::HandsOver);
        }
        let next = members.followed_by(servers, (me, self.stored.promised), joins);
        let next = next.map_err(|why| match why {
            InvalidMembers::TooMany => Unchanged::TooMany,
            _ => Unchanged::Last,
        })?;
        let there = |id: &NodeId| Some(*id) != goes && (*id == me || self.keeps_up(*id));
        let there: Vec<_> = next.ids().filter(there).collect();
        if !commits(&next, there.len(), true) {
            return Err(Unchanged::TooFew(there));
        }
        Ok(Some(next))
    }

    /// A new server, and the state that it has copied.
    fn ready_to_join(&self, id: NodeId) -> Result<(NodeId, Boot), Unchanged> {
        let peer = self.peers.get(&id).and_then(|peer| peer.hello.as_ref());
        let hello = peer.ok_or(Unchanged::Absent(id))?;
        let left = self.lags().find(|(node, _)| *node == id).map(|(_, left)| left);
        if left.is_none_or(|left| left > NEARLY) {
            return Err(Unchanged::Copies(id, left));
        }
        Ok((id, hello.boot))
    }

    /// Whether a follower has nearly all of this leader's log.
    fn keeps_up(&self, id: NodeId) -> bool {
        self.lags().any(|(node, left)| node == id && left <= NEARLY)
    }

    /// The entry at `index` is applied, and names the members from here on: it was the last one under those before.
    pub fn go_over(&mut self, now: Instant, index: Index, members: Members) {
        self.now = now;
        if self.stopped || members.number() <= self.config.members.number() {
            return;
        }
        // The others hear that it is committed before their links end.
        self.flush();
        let first = members.first_epoch();
        self.take_members(members);
        self.adopt(first, Base::Keep(index), Vec::new());
    }

    /// Whoever was removed ends when those who are left have elected somebody, and not before: until then one of them
    /// may need to hear that they are the members (R43).
    pub(super) fn leave_if_removed(&mut self) {
        if self.stored.voter && !self.config.members.contains(self.config.me) {
            self.stop(StopReason::Removed);
        }
    }

    /// From here on these are the members, and nothing is known of who leads them.
    fn take_members(&mut self, mut members: Members) {
        members.learn(&self.config.members);
        self.leases.read = None;
        self.resign(true);
        self.end_copies();
        self.role = Role::Follower(Follower::default());
        self.contact = None;
        for timer in [Timer::Retry, Timer::Gather, Timer::Stay] {
            self.timers.stop(timer);
        }
        (self.promised_to, self.promise_due) = (None, None);
        self.config.members = members.clone();
        self.settings = self.config.settings();
        self.close_all_links(CloseReason::Members);
        self.outputs.push_back(Output::Members(members));
        self.timers.set(Timer::Suspect, self.now);
    }

    /// Compares the members of another server with those here; whether they are the same. Who has older ones learns
    /// the newer by HELLO, and ends the link (R42).
    pub(super) fn compare_members(&mut self, hello: &Hello) -> Result<bool, Violation> {
        // One of an older version says a hash alone.
        let Some(theirs) = &hello.members else { return Ok(true) };
        self.config.members.learn(theirs);
        let ours = &self.config.members;
        let is_empty = self.stored.log.cluster().is_none();
        let is_newer = theirs.number() > ours.number();
        if theirs.number() == ours.number() {
            if theirs.ids().eq(ours.ids()) {
                return Ok(true);
            }
            // What servers are told when they start counts at the first start only.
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
            // That entry is committed, for somebody has gone over: so does this server when it has applied it.
            self.committed(last);
        } else {
            // A cluster is there, so an empty server begins none, even if it is the only member: what it had is lost.
            self.stored.readmitted |= is_empty;
            self.take_members(theirs.clone());
        }
        Ok(false)
    }
}

/// So many entries are on their way at any time.
const NEARLY: u64 = 1_024;
