//! The pending writes of this server's clients. Each stays until an applied entry answers it or it
//! times out (R22, R23).
//!
//! A write is forwarded again to each new leader, so the log may contain several copies of it.
//! Normally the first copy's result is stored, and later copies return that result. But temporary
//! refusals, such as for lack of space, are not stored. If one copy is refused in that way, another
//! may still be applied.

use std::collections::VecDeque;
use std::collections::btree_map::{BTreeMap, Entry};

use rollcall_shared::id::{ClientId, RequestId};
use rollcall_shared::limits;

use crate::LinkId;
use crate::command::{Command, Generation, Write};
use crate::consensus::ids::Epoch;

/// The maximum number of pending writes per client on one server. It also limits how many requests
/// of one connection may wait for that connection to get its session.
///
/// The value is a multiple of `limits::WINDOW`, the number of writes that a client may have in
/// flight, because each of the client's earlier connections may have left that many pending.
pub(crate) const MAX_PENDING: usize = 4 * limits::WINDOW;

/// The pending writes of each client, in arrival order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writes(BTreeMap<ClientId, VecDeque<PendingWrite>>);

/// A client's write that has no result yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) link: LinkId,
    pub(crate) generation: Generation,
    pub(crate) request: RequestId,
    pub(crate) write: Write,
    pub(crate) issued_at_s: Option<u64>,
    /// How many times a leader may have received the write.
    attempts: u32,
    /// The epoch of the last leader to which the write was forwarded.
    epoch: Option<Epoch>,
}

impl PendingWrite {
    /// Creates a write that has not been forwarded yet.
    pub(crate) const fn new(
        link: LinkId,
        generation: Generation,
        request: RequestId,
        write: Write,
        issued_at_s: Option<u64>,
    ) -> Self {
        Self { link, generation, request, write, issued_at_s, attempts: 0, epoch: None }
    }

    /// Records that the write was forwarded to the leader of `epoch`.
    pub(crate) const fn mark_forwarded(&mut self, epoch: Epoch) {
        self.attempts += 1;
        self.epoch = Some(epoch);
    }

    /// Whether the write was forwarded to the leader of `epoch`.
    pub(crate) fn was_forwarded(&self, epoch: Epoch) -> bool {
        self.epoch == Some(epoch)
    }

    /// Builds the command for this write.
    pub(crate) fn command(&self, client: ClientId) -> Command {
        let Self { generation, request, ref write, issued_at_s, .. } = *self;
        Command::Write { client, generation, request, write: write.clone(), issued_at_s }
    }
}

impl Writes {
    /// Whether the client has reached its limit of pending writes.
    pub(crate) fn is_full(&self, client: &ClientId) -> bool {
        self.0.get(client).is_some_and(|writes| writes.len() >= MAX_PENDING)
    }

    pub(crate) fn push(&mut self, client: ClientId, write: PendingWrite) {
        self.0.entry(client).or_default().push_back(write);
    }

    /// How many copies of the write with this request id may have reached a leader, summed over the
    /// client's connections to this server.
    pub(crate) fn attempts(&self, client: &ClientId, request: RequestId) -> u32 {
        let writes = self.0.get(client).into_iter().flatten();
        writes.filter(|write| write.request == request).map(|write| write.attempts).sum()
    }

    /// Removes the pending writes with this request id that the predicate accepts, and returns
    /// their connections.
    pub(crate) fn take(
        &mut self,
        client: &ClientId,
        request: RequestId,
        is_match: impl Fn(&PendingWrite) -> bool,
    ) -> Vec<LinkId> {
        let Entry::Occupied(mut of_client) = self.0.entry(client.clone()) else {
            return Vec::new();
        };
        let writes = of_client.get_mut();
        let is_match = |write: &PendingWrite| write.request == request && is_match(write);
        let mut links = Vec::new();
        // Fast path: the match is nearly always the oldest write.
        while let Some(write) = writes.pop_front_if(|write| is_match(write)) {
            links.push(write.link);
        }
        writes.retain(|write| {
            let matched = is_match(write);
            if matched {
                links.push(write.link);
            }
            !matched
        });
        if writes.is_empty() {
            of_client.remove();
        }
        links
    }

    /// Removes one pending write of one connection, and returns whether it existed.
    pub(crate) fn take_one(&mut self, client: &ClientId, link: LinkId, request: RequestId) -> bool {
        let Some(writes) = self.0.get_mut(client) else { return false };
        let same = |write: &PendingWrite| write.link == link && write.request == request;
        let taken = writes.iter().position(same).and_then(|at| writes.remove(at));
        if let Some(gone) = &taken {
            inherit_attempts(writes, gone);
        }
        self.remove_if_empty(client);
        taken.is_some()
    }

    /// Removes the pending writes of a closed connection.
    pub(crate) fn remove_link(&mut self, client: &ClientId, link: LinkId) {
        let Some(writes) = self.0.get_mut(client) else { return };
        let (gone, stay): (Vec<_>, Vec<_>) = writes.drain(..).partition(|write| write.link == link);
        *writes = stay.into();
        for gone in &gone {
            inherit_attempts(writes, gone);
        }
        self.remove_if_empty(client);
    }

    fn remove_if_empty(&mut self, client: &ClientId) {
        if self.0.get(client).is_some_and(VecDeque::is_empty) {
            self.0.remove(client);
        }
    }

    /// All pending writes, in arrival order within each client.
    pub(crate) fn each(&mut self) -> impl Iterator<Item = (&ClientId, &mut PendingWrite)> {
        let each =
            |(client, writes)| std::iter::repeat(client).zip(IntoIterator::into_iter(writes));
        self.0.iter_mut().flat_map(each)
    }
}

/// Adds the number of times that the removed write `gone` was forwarded to a leader to the count of
/// each retry of it in `others`, the client's remaining pending writes.
///
/// A leader may still apply those forwarded copies, so a retry that is pending on another of the
/// client's connections must count them too.
fn inherit_attempts(others: &mut VecDeque<PendingWrite>, gone: &PendingWrite) {
    for other in others.iter_mut().filter(|other| other.request == gone.request) {
        other.attempts += gone.attempts;
    }
}
