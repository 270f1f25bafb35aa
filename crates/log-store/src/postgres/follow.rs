//! Follows the log in PostgreSQL from a position, delivering each entry once and without gaps despite connection
//! failures.

use std::time::Duration;

use tokio::{sync::mpsc::Sender, time::timeout};
use tokio_postgres::{Client as Connected, Error, Row, types::Type};

use super::{
    Values,
    connection::{Client, RequestError},
    identity, node_id, position,
};
use crate::{
    history_verifier::HistoryVerifier,
    interface::{Entry, Event},
};

/// Sends the entries after `after` to `events`. Returns if the next entry has been trimmed.
pub(super) async fn deliver(
    client: &mut Client,
    name: &str,
    verifier: &HistoryVerifier,
    after: u64,
    events: &Sender<Event>,
) {
    let mut at = i64::try_from(after).unwrap_or(i64::MAX);
    verifier.record_position(at);
    client.listens = true;
    loop {
        let read = async |client: &mut Connected| read(client, name, verifier, at).await;
        let (newest, entries) = client.retry_forever(read).await;
        // Each position has exactly one entry, so a gap means that the log was trimmed.
        if entries.first().map_or(newest, |(next, _)| next - 1) > at {
            return;
        }
        if entries.is_empty() {
            // A broken connection delivers no notifications. The query after the timeout detects that.
            let _ = timeout(POLL_INTERVAL, client.notify.notified()).await;
        }
        for (next, entry) in entries {
            at = next;
            let _ = events.send(Event::Entry { at: position(at), entry }).await;
        }
    }
}

/// Reads the newest position and the next entries after `after`, from one consistent snapshot.
async fn read(
    client: &Connected,
    name: &str,
    verifier: &HistoryVerifier,
    after: i64,
) -> Result<(i64, Vec<(i64, Entry)>), RequestError> {
    let values: Values<'_, 2> = [(&after, Type::INT8), (&ENTRIES_PER_READ, Type::INT8)];
    let (newest, rows) = identity::query(client, name, verifier, READ, &values).await?;
    let mut entries = Vec::new();
    for row in &rows {
        if let Some(at) = row.try_get(1)? {
            entries.push((at, entry(row)?));
        }
    }
    Ok((newest, entries))
}

fn entry(row: &Row) -> Result<Entry, Error> {
    let node = row.try_get::<_, Option<i32>>(3)?.map(node_id);
    let payload = row.try_get::<_, Option<Vec<u8>>>(4)?;
    Ok(match (node, payload) {
        (None, payload) => Entry::Batch { bytes: payload.unwrap_or_default().into() },
        (Some(node), Some(about)) => Entry::Joined { node, about: about.into() },
        (Some(node), None) => Entry::Gone { node },
    })
}

const READ: &str = "\
    SELECT head, at, id, node, said FROM verified LEFT JOIN \
    (SELECT * FROM rollcall.entry WHERE directory = $1 AND at > $6 ORDER BY at LIMIT $7) next ON true ORDER BY at";

/// The number of entries read per query. Each has at most 1 MiB.
const ENTRIES_PER_READ: i64 = 8;

/// How long to wait for a notification before querying the log anyway.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
