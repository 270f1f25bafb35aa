//! Tells the log from a position on: whatever breaks, without a gap and each entry once.

use bytes::Bytes;
use rollcall_shared::id::NodeId;
use tokio::{sync::mpsc::Sender, time::timeout};
use tonic::Status;

use super::{
    Worker,
    client::silence,
    identity::Versions,
    keys::{Key, Keys},
    messages::{Change, Changes, Create, Pair, Range, Watch, position, revision},
};
use crate::{
    evidence::{Evidence, Mark},
    interface::{Entry, Event, Gateway},
};

/// Returns when what comes next has been trimmed.
pub(super) async fn tell(worker: &mut Worker, after: u64, events: &Sender<Event>) {
    let mut progress = Progress::after(after);
    worker.client.was_told(after);
    loop {
        let there = match watch(worker, &mut progress, events).await {
            Ok(at) => who_was_there(worker, progress.at, at).await.map(|it| Some((at, it?))),
            Err(why) => Err(why),
        };
        match there {
            Ok(Some((at, gateways))) => {
                let at = position(at);
                progress = Progress::after(at);
                let _ = events.send(Event::Entry { at, entry: Entry::There { gateways } }).await;
            }
            Ok(None) => return,
            Err(why) => worker.recover(&why).await,
        }
    }
}

/// Which gateways there were at a revision, if no batch had come between this position and that.
async fn who_was_there(
    Worker { client, keys, .. }: &mut Worker,
    after: u64,
    at: i64,
) -> Result<Option<Vec<Gateway>>, Status> {
    let found = client.ask(Range { at, ..keys.entries() }).await?;
    let (mut gateways, mut is_there) = (Vec::new(), false);
    for pair in found.pairs {
        is_there |= pair.key == keys.base();
        match keys.read(&pair.key) {
            Some(Key::Log) if position(pair.changed_at) > after => return Ok(None),
            Some(Key::Gateway(node)) => gateways.push(gateway(node, pair)),
            Some(Key::Log) | None => {}
        }
    }
    Ok(is_there.then_some(gateways))
}

/// What its key says of a gateway.
pub(super) fn gateway(node: NodeId, pair: Pair) -> Gateway {
    Gateway { node, joined_at: position(pair.created_at), about: pair.value }
}

/// The same as long as one member tells it. Returns the revision before which all is forgotten.
async fn watch(
    worker: &mut Worker,
    progress: &mut Progress,
    events: &Sender<Event>,
) -> Result<i64, Status> {
    let Range { key, end, .. } = worker.keys.entries();
    // Again from the last position that was told, not from the next one: if that has been trimmed, nothing is missing.
    let from = revision(progress.at.max(1));
    let create = Create { key, end, from, in_parts: true };
    let mut answers = worker.client.open(Watch { create: Some(create) }).await?;
    let mut seen = Seen { versions: worker.versions_at(from).await?, last: None };
    // An open watch stays within one history, so verifying once, after opening it, covers all its entries.
    if !worker.satisfies(&worker.access.reached.guard()).await? {
        return Err(worker.access.reached.lose().into());
    }
    progress.again = progress.told;
    let mut newest = 0;
    loop {
        let answer = match timeout(worker.client.patience, answers.message()).await {
            Ok(answer) => answer?.ok_or_else(|| Status::unavailable("etcd closed the watch"))?,
            // It had as long again to tell what there is.
            Err(_) if newest > progress.at => return Err(silence()),
            // A member that is cut off is as silent as one that has nothing to tell.
            Err(_) => {
                newest = position(worker.newest_batch().await?);
                continue;
            }
        };
        if answer.is_refused && answer.trimmed_to == 0 {
            return Err(Status::permission_denied(answer.why));
        }
        worker.access.reached.before()?;
        worker.client.is_fine();
        if answer.trimmed_to > 0 {
            return Ok(answer.trimmed_to);
        }
        seen.record(&answer, &worker.keys, &mut worker.access.reached.evidence());
        for change in answer.changes {
            let Some((at, entry)) = progress.take(change, &worker.keys) else { continue };
            let _ = events.send(Event::Entry { at, entry }).await;
        }
    }
}

/// Turns the changes of one watch into evidence.
struct Seen {
    versions: Option<Versions>,
    last: Option<Mark>,
}

impl Seen {
    fn record(&mut self, answer: &Changes, keys: &Keys, evidence: &mut Evidence) {
        let mut newest = None;
        for change in &answer.changes {
            let Change { kind, pair: Some(pair) } = change else { continue };
            let at = *newest.insert(pair.changed_at);
            evidence.length = evidence.length.max(at);
            if let (Some(id), PUT) = (keys.writer_id(&pair.key), *kind) {
                let previous = self.last.replace(Mark { at, id });
                evidence.confirm(&previous.into_iter().collect(), self.last);
            } else if let (Some(key), Some(Versions(all))) =
                (keys.read(&pair.key), &mut self.versions)
            {
                if *kind == PUT {
                    all.insert(key, at);
                } else {
                    all.remove(&key);
                }
            }
        }
        if let (Some(at), Some(versions), false) = (newest, &self.versions, answer.is_partial) {
            evidence.digest = evidence.digest.max(Some(Mark { at, id: versions.digest() }));
        }
    }
}

/// How far the log has been told.
#[derive(Debug)]
struct Progress {
    /// The last position.
    at: u64,
    /// How many of its changes were told.
    told: usize,
    /// How many of them come again.
    again: usize,
}

impl Progress {
    /// As if all of that position had been told.
    const fn after(at: u64) -> Self {
        Self { at, told: usize::MAX, again: 0 }
    }

    /// The entry that a change is, unless it was told before or is none.
    fn take(&mut self, change: Change, keys: &Keys) -> Option<(u64, Entry)> {
        let Change { kind, pair: Some(pair) } = change else { return None };
        let at = position(pair.changed_at);
        if at > self.at {
            *self = Self { at, told: 0, again: 0 };
        } else if self.again > 0 {
            self.again -= 1;
            return None;
        }
        self.told += 1;
        let entry = match (keys.read(&pair.key)?, kind) {
            (Key::Gateway(node), DELETED) => Entry::Gone { node },
            // Kept for long, unlike the message it came in.
            (Key::Gateway(node), _) if pair.created_at == pair.changed_at => {
                Entry::Joined { node, about: Bytes::copy_from_slice(&pair.value) }
            }
            (Key::Log, PUT) => Entry::Batch { bytes: pair.value },
            _ => return None,
        };
        Some((at, entry))
    }
}

const PUT: i32 = 0;
const DELETED: i32 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    /// What is told of a deletion of gateways at these positions.
    fn told(progress: &mut Progress, changes: &[(u32, i64)]) -> Vec<(u64, u32)> {
        progress.again = progress.told;
        let keys = Keys::new("x");
        let told = changes.iter().filter_map(|(node, changed_at)| {
            let key = keys.gateway(rollcall_shared::id::NodeId(*node));
            let pair = Pair { key, changed_at: *changed_at, ..Pair::default() };
            match progress.take(Change { kind: DELETED, pair: Some(pair) }, &keys)? {
                (at, Entry::Gone { node }) => Some((at, node.0)),
                other => panic!("{other:?}"),
            }
        });
        told.collect()
    }

    #[test]
    fn what_is_told_again_is_left_out() {
        let mut progress = Progress::after(7);
        assert_eq!(told(&mut progress, &[(1, 7), (2, 7), (3, 8), (4, 9)]), [(8, 3), (9, 4)]);
        // It broke within a position.
        assert_eq!(told(&mut progress, &[(4, 9), (5, 9), (6, 10)]), [(9, 5), (10, 6)]);
        // The last position has gone, as its keys were deleted and it was trimmed.
        assert_eq!(told(&mut progress, &[(7, 11), (8, 11)]), [(11, 7), (11, 8)]);
        assert_eq!(told(&mut progress, &[(7, 11), (8, 11)]), []);
    }
}
