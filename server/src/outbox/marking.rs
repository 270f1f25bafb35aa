//! Adds marks to the keys that the outbox set while the replicated log's format was too old to
//! store marks.
//!
//! A *mark* records in the cluster that the outbox wrote a key. After the outbox's database is
//! restored from a backup, the relay deletes from the cluster the keys that the database no longer
//! has, but it finds only marked keys. A key gets a mark if its value in the cluster equals the one
//! in the database's table `state`. Marking creates no key, because a key that the cluster lacks
//! may have been erased.
//!
//! Marking runs while batches are delivered. It skips a key whose new value is still waiting in the
//! database, because delivering that value marks the key.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use rollcall_replica::command::{Mutation, OutboxStep};
use tokio::time::sleep;

use super::database::Tables;
use super::host::Host;
use super::plan::{self, Call};

/// Marks the outbox's existing keys as its own, unless the cluster has recorded that this is done.
/// It never returns, because the relay that runs it would then stop delivering.
pub(super) async fn run(host: &impl Host, mut tables: Tables, term: i64) -> Infallible {
    let mut first_room = String::new();
    let mut pause = PAUSE_MIN;
    while !host.database().outbox().has_marked_keys {
        let Err(error) = mark_from(host, &mut tables, term, &mut first_room).await else { break };
        tracing::warn!(error, "cannot mark the outbox's keys yet; retrying");
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }

    drop(tables);
    pending().await
}

/// Marks the outbox's keys in `first_room` and in the rooms that sort after it.
///
/// If one room fails, as when it cannot be loaded from the archive, the later rooms are still
/// marked. `first_room` is then left at the failed room, where the next attempt starts.
async fn mark_from(
    host: &impl Host,
    tables: &mut Tables,
    term: i64,
    first_room: &mut String,
) -> Result<(), String> {
    let mut result = Ok(());
    let mut page = tables.values(term, first_room, "").await?;
    while let Some(last) = page.last() {
        let rooms = page.chunk_by(|one, next| one.target == next.target);
        let marked = stream::iter(rooms).map(async |calls| (calls, mark_room(host, calls).await));
        for (calls, outcome) in marked.buffered(ROOMS_AT_ONCE).collect::<Vec<_>>().await {
            if result.is_ok() {
                first_room.clone_from(&calls[0].target);
                result = outcome;
            }
        }

        page = tables.values(term, &last.target, last.name.as_deref().unwrap_or_default()).await?;
    }

    result?;
    finish(host).await
}

/// Records that every key is marked, or will be by the refill that has just begun. The upgrade
/// steps tell operators to wait for this log line.
pub(super) async fn finish(host: &impl Host) -> Result<(), String> {
    host.apply_step(OutboxStep::FinishMarking).await?;
    tracing::info!("outbox keys marked");
    Ok(())
}

async fn mark_room(host: &impl Host, calls: &[Call]) -> Result<(), String> {
    let Some(room) = calls.iter().find_map(Call::entry).map(|id| id.room) else { return Ok(()) };
    let database = host.load_state(&room).await?;

    // The cluster stores compact JSON and the database does not, so each value goes through a
    // commit's normalization before it is compared.
    let commits = calls.chunks(1).filter_map(|call| plan::commit(call).ok());
    let equal = commits.flat_map(|commit| commit.changes).filter_map(|(id, mutation)| {
        let Mutation::Set { value, .. } = mutation else { return None };
        let version = database.state().version(&id).filter(|it| !it.is_marked())?;
        let is_equal = version.to_wire(&id.key).value.as_str() == value.as_str();
        is_equal.then(|| (id.key, version.revision()))
    });

    let entries: Vec<_> = equal.collect();
    drop(database);
    if entries.is_empty() {
        return Ok(());
    }
    host.apply_step(OutboxStep::MarkKeys { room, entries }).await
}

const ROOMS_AT_ONCE: usize = 8;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause between attempts. It is long, because each attempt may load every archived
/// room again.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
