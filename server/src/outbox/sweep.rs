//! The sweep, which runs after a restore of the database. It removes from the cluster the keys and
//! messages that the outbox wrote and the database has lost.
//!
//! The server scans for the keys and messages that are marked as written by the outbox, and the
//! database decides for each item whether it is lost. The relay takes no batch meanwhile, so those
//! decisions do not change, and an interrupted sweep can simply be repeated. Every step checks that
//! the database still names this relay as the current one, so a second restore stops the sweep.

use std::fmt;

use rollcall_replica::scan::{Batch, Item, Place};
use serde_json::{Value, json};

use super::database::{Claim, Tables};
use super::host::Host;

/// How many of the keys and messages that the outbox wrote to the cluster are still there, although
/// a restore has made the PostgreSQL database lose them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    pub(crate) keys: usize,
    /// Counts both the messages for rooms and those for users.
    pub(crate) messages: usize,
}

/// Counts the cluster's keys and messages that the database has lost in a restore, without removing
/// them.
pub(super) async fn count(
    host: &impl Host,
    tables: &mut Tables,
    cut_off_us: u64,
) -> Result<Losses, String> {
    let mut losses = Losses::default();
    let select = async |batches: &mut Vec<Batch>| {
        retain_lost(tables, batches, &mut losses).await?;
        batches.clear();
        Ok(())
    };
    host.sweep(cut_off_us, select).await?;
    Ok(losses)
}

/// Removes from the cluster the keys and messages that the database has lost in a restore. It first
/// copies them into the table `removed`, so that an operator can recover them.
pub(super) async fn run(
    host: &impl Host,
    tables: &mut Tables,
    claim: Claim,
    cut_off_us: u64,
) -> Result<Losses, String> {
    let mut losses = Losses::default();
    let select = async |batches: &mut Vec<Batch>| {
        retain_lost(tables, batches, &mut losses).await?;

        let copies: Vec<_> = items(batches).map(|(place, item)| copy(place, item)).collect();
        for copies in copies.chunks(COPIES_AT_ONCE) {
            tables.copy_removed(claim, copies).await?;
        }
        Ok(())
    };
    host.sweep(cut_off_us, select).await?;
    Ok(losses)
}

async fn retain_lost(
    tables: &mut Tables,
    batches: &mut [Batch],
    losses: &mut Losses,
) -> Result<(), String> {
    let identities: Vec<_> = items(batches).map(|(place, item)| identity(place, item)).collect();
    let lost = tables.lost(&identities).await?;

    let mut verdicts = (0..).map(|position| lost.contains(&position));
    for batch in &mut *batches {
        batch.items.retain(|_| verdicts.next() == Some(true));
    }

    let keys = items(batches).filter(|(_, item)| matches!(item, Item::Entry(_))).count();
    losses.keys += keys;
    losses.messages += lost.len() - keys;
    Ok(())
}

fn items(batches: &[Batch]) -> impl Iterator<Item = (&Place, &Item)> {
    batches.iter().flat_map(|batch| batch.items.iter().map(|item| (&batch.place, item)))
}

/// The JSON that identifies a key or message to the SQL function `lost`, which decides whether the
/// database has lost it in a restore.
fn identity(place: &Place, item: &Item) -> Value {
    match item {
        Item::Entry(found) => json!({ "room": target(place), "key": found.entry.key }),
        Item::Message(message) | Item::Reaction { message, .. } => {
            let mark = message.mark().expect("the scan selects only marked messages");
            json!({ "tx": mark.transaction.id, "committed_us": mark.transaction.committed_us })
        }
    }
}

/// A key or message that is about to be removed from the cluster, as a row of the table `removed`.
fn copy(place: &Place, item: &Item) -> Value {
    match item {
        Item::Entry(found) => json!({
            "kind": "set",
            "target": target(place),
            "name": found.entry.key,
            "data": found.entry.value.as_str(),
            "revision": found.entry.revision,
        }),
        Item::Message(stored) | Item::Reaction { message: stored, .. } => json!({
            "kind": if matches!(place, Place::User(_)) { "notify" } else { "publish" },
            "target": target(place),
            "name": stored.message.event,
            "data": stored.message.data.as_str(),
            "revision": stored.message.revision,
        }),
    }
}

fn target(place: &Place) -> &str {
    match place {
        Place::Room(room) => room.as_str(),
        Place::User(subject) => subject.as_str(),
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keys ({}) and messages ({})", self.keys, self.messages)
    }
}

/// The most keys and messages that one request copies into the table `removed`. With the largest
/// values, a request has about 25 MB.
const COPIES_AT_ONCE: usize = 200;
