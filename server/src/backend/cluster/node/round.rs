//! The replica's output of one round, grouped by recipient.

use rollcall_replica::Output;
use rollcall_replica::consensus::StopReason;
use rollcall_replica::consensus::config::Members;
use rollcall_replica::consensus::ids::PeerLink;
use rollcall_shared::id::NodeId;

use crate::backend::Due;
use crate::backend::cluster::peers::ToPeer;

pub(super) struct Round {
    /// Output for the shards.
    pub(super) due: Due,
    /// Output for peers, with the connection to use.
    pub(super) to_peers: Vec<(NodeId, PeerLink, ToPeer)>,
    /// The new member list, if it changed.
    pub(super) members: Option<Members>,
    /// Set if the server must stop.
    pub(super) stop: Option<StopReason>,
}

impl Round {
    pub(super) const fn new(due: Due) -> Self {
        Self { due, to_peers: Vec::new(), members: None, stop: None }
    }

    pub(super) fn take(&mut self, output: Output) {
        match output {
            Output::Changed(change) => self.due.changed(change),
            Output::Installed { revision } => self.due.installed(revision),
            Output::Send { peer, link, frame } => {
                let mut same = self.to_peers.iter_mut().rev();
                let last = same.find(|(node, on, _)| (*node, *on) == (peer, link));
                if let Some((_, _, ToPeer::Frames(frames))) = last {
                    frames.push(frame);
                } else {
                    self.to_peers.push((peer, link, ToPeer::Frames(vec![frame])));
                }
            }
            Output::ClosePeer { peer, link, why } => {
                self.to_peers.push((peer, link, ToPeer::Close(why)));
            }
            Output::Client(output) => self.due.tell(output),
            Output::Members(members) => self.members = Some(members),
            Output::Stop(why) => self.stop = Some(why),
            Output::Store(_) => unreachable!("records are stored, in order, as they come"),
        }
    }
}
