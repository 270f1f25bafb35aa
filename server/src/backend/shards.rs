//! Distributes the backend's state changes and responses to the shards (client threads), once per event loop
//! iteration.

use std::sync::Arc;
use std::time::Duration;

use rollcall_replica::directory::Change;
use rollcall_replica::{ClientOutput, Users};
use rollcall_shared::id::Revision;

use super::shard_queue::{self, ShardQueue};
use super::{Announcement, Delivery, State, Step, ToShard, shard_of, shard_of_read};

/// The backend's outgoing queues, one to each shard (a thread that serves clients).
pub(crate) struct Shards(Vec<ShardQueue>);

/// What one iteration of the backend's event loop produces for the shards (client threads).
pub(crate) struct RoundOutput {
    /// The state changes of this event loop iteration.
    pub(crate) steps: Vec<Step>,
    /// Whether the replicated state changed in this event loop iteration.
    pub(crate) has_changed: bool,
    /// Whether this server is partitioned, so that its clients must move to another.
    pub(crate) cut_off: bool,
    /// The responses for each shard.
    to_shards: Vec<Vec<ClientOutput>>,
}

impl Shards {
    pub(crate) fn new(shards: Vec<ToShard>) -> Self {
        Self(shards.into_iter().map(ShardQueue::new).collect())
    }

    /// Creates an empty buffer for the output that one event loop iteration sends to the shards (client threads).
    pub(crate) fn new_round(&self) -> RoundOutput {
        let to_shards = self.0.iter().map(|_| Vec::new()).collect();
        RoundOutput { steps: Vec::new(), has_changed: false, cut_off: false, to_shards }
    }

    /// Whether any shard's channel is full.
    pub(crate) fn is_behind(&self) -> bool {
        self.0.iter().any(ShardQueue::is_behind)
    }

    /// How long other gateways' log entries may stay unread: briefly, unless a subscriber may be waiting for them.
    pub(crate) fn read_delay(&self) -> Duration {
        Duration::from_millis(if self.0.iter().any(ShardQueue::interest) { 0 } else { 20 })
    }

    /// Waits until a shard (client thread) whose channel is full has space again or has exited.
    pub(crate) async fn wait_for_space(&self) {
        shard_queue::wait_for_space(&self.0).await;
    }

    /// Sends each shard its output together with the new state. The last argument tells the shards that the backend
    /// has stopped.
    pub(crate) fn deliver(&mut self, state: &Arc<State>, round: RoundOutput, stopped: bool) {
        let steps: Arc<[Step]> = round.steps.into();
        for (shard, outputs) in self.0.iter_mut().zip(round.to_shards) {
            let needs_steps = round.has_changed && shard.interest();
            if !needs_steps && outputs.is_empty() && !stopped {
                shard.catch_up();
                continue;
            }
            let steps = if needs_steps { vec![Arc::clone(&steps)] } else { Vec::new() };
            shard.deliver(Delivery { state: Arc::clone(state), steps, outputs, stopped });
        }
    }
}

impl RoundOutput {
    pub(crate) fn changed(&mut self, change: Change) {
        self.steps.push(Step::Changed(Announcement::new(change)));
    }

    pub(crate) fn installed(&mut self, revision: Revision) {
        self.steps.push(Step::Installed(revision));
    }

    /// Queues a client output for the shard (client thread) that owns its connection or read request, or for all
    /// shards.
    pub(crate) fn push_output(&mut self, output: ClientOutput) {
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

    /// Applies the collected state changes to `before`. Returns `None` if the state did not change.
    pub(crate) fn next_state(&mut self, before: &State, users: &Users) -> Option<Arc<State>> {
        self.has_changed = !self.steps.is_empty() || users.changed_silently(&before.users);
        self.has_changed.then(|| {
            let mut state = before.clone();
            state.advance(&self.steps, users.clone());
            Arc::new(state)
        })
    }
}
