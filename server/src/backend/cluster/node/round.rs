//! The replica's output from one event loop iteration, grouped by recipient.

use rollcall_replica::Output;
use rollcall_replica::consensus::StopReason;
use rollcall_replica::consensus::config::Members;
use rollcall_replica::consensus::ids::PeerLink;
use rollcall_shared::id::NodeId;

use crate::backend::RoundOutput;
use crate::backend::cluster::peers::ToPeer;

pub(super) struct Round {
    /// State changes and responses for the shards, the threads that serve clients.
    pub(super) to_shards: RoundOutput,
    /// Output for peers, with the connection to use.
    pub(super) to_peers: Vec<(NodeId, PeerLink, ToPeer)>,
    /// The new member list, if it changed.
    pub(super) members: Option<Members>,
    /// Set if the server must stop.
    pub(super) stop: Option<StopReason>,
}

impl Round {
    pub(super) const fn new(to_shards: RoundOutput) -> Self {
        Self { to_shards, to_peers: Vec::new(), members: None, stop: None }
    }

    pub(super) fn take(&mut self, output: Output) {
        match output {
            Output::Changed(change) => self.to_shards.changed(change),
            Output::Installed { revision } => self.to_shards.installed(revision),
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
            Output::Client(output) => self.to_shards.push_output(output),
            Output::Members(members) => self.members = Some(members),
            Output::Stop(why) => self.stop = Some(why),
            Output::Store(_) => unreachable!("records are stored, in order, as they come"),
        }
    }
}
