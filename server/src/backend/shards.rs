//! The ways from the owner of the state to all shards, and what each of them is to hear of one round.

use std::sync::Arc;

use rollcall_replica::directory::Change;
use rollcall_replica::{ClientOutput, Users};
use rollcall_shared::id::Revision;

use super::shard_queue::{self, ShardQueue};
use super::{Announcement, Delivery, State, Step, ToShard, shard_of, shard_of_read};

/// The ways to all shards.
pub(crate) struct Shards(Vec<ShardQueue>);

/// What happened in one round, sorted by who is to hear of it.
pub(crate) struct Due {
    /// The steps of the state.
    pub(crate) steps: Vec<Step>,
    /// Whether it is another state than before.
    pub(crate) has_changed: bool,
    /// Whether clients are to move.
    pub(crate) cut_off: bool,
    /// What is due to each shard.
    to_shards: Vec<Vec<ClientOutput>>,
}

impl Shards {
    pub(crate) fn new(shards: Vec<ToShard>) -> Self {
        Self(shards.into_iter().map(ShardQueue::new).collect())
    }

    /// Nothing yet.
    pub(crate) fn due(&self) -> Due {
        let to_shards = self.0.iter().map(|_| Vec::new()).collect();
        Due { steps: Vec::new(), has_changed: false, cut_off: false, to_shards }
    }

    /// Whether one of them has no room for more.
    pub(crate) fn is_behind(&self) -> bool {
        self.0.iter().any(ShardQueue::is_behind)
    }

    /// Waits until one of those that are behind has room, or has ended.
    pub(crate) async fn room(&self) {
        shard_queue::room(&self.0).await;
    }

    /// Tells each shard what is due to it, with the state after that; `over` says that nothing is answered any more.
    pub(crate) fn deliver(&mut self, state: &Arc<State>, due: Due, over: bool) {
        let steps: Arc<[Step]> = due.steps.into();
        for (shard, outputs) in self.0.iter_mut().zip(due.to_shards) {
            let is_told = due.has_changed && shard.follows();
            if !is_told && outputs.is_empty() && !over {
                shard.catch_up();
                continue;
            }
            let steps = if is_told { vec![Arc::clone(&steps)] } else { Vec::new() };
            shard.deliver(Delivery { state: Arc::clone(state), steps, outputs, over });
        }
    }
}

impl Due {
    pub(crate) fn changed(&mut self, change: Change) {
        self.steps.push(Step::Changed(Announcement::new(change)));
    }

    pub(crate) fn installed(&mut self, revision: Revision) {
        self.steps.push(Step::Installed(revision));
    }

    /// Tells the shard whose link or read it is about, or all.
    pub(crate) fn tell(&mut self, output: ClientOutput) {
        let shard = match &output {
            ClientOutput::Opened { link, .. }
            | ClientOutput::Written { link, .. }
            | ClientOutput::Refused { link, .. }
            | ClientOutput::SessionEnded { link }
            | ClientOutput::Ended { link }
            | ClientOutput::CheckStandby { link: Some(link) }
            | ClientOutput::Replaced { link, .. } => shard_of(*link),
            ClientOutput::Readable { read } | ClientOutput::Unreadable { read } => {
                shard_of_read(*read)
            }
            ClientOutput::CutOff
            | ClientOutput::Revoked { .. }
            | ClientOutput::CheckStandby { link: None } => {
                self.cut_off |= matches!(output, ClientOutput::CutOff);
                self.to_shards.iter_mut().for_each(|outputs| outputs.push(output.clone()));
                return;
            }
        };
        if let Some(outputs) = self.to_shards.get_mut(shard) {
            outputs.push(output);
        }
    }

    /// The state after these steps, if it is another one than before.
    pub(crate) fn lead_from(&mut self, before: &State, users: &Users) -> Option<Arc<State>> {
        self.has_changed = !self.steps.is_empty() || users.changed_silently(&before.users);
        self.has_changed.then(|| {
            let mut state = before.clone();
            state.advance(&self.steps, users.clone());
            Arc::new(state)
        })
    }
}
