//! Follows the log in PostgreSQL from a position, delivering each entry once and without gaps despite connection
//! failures.

use std::time::Duration;

use tokio::{sync::mpsc::Sender, time::timeout};
use tokio_postgres::{Client as Connected, Error, Row, types::Type};

use super::{
    Values,
    connection::{Client, Trouble},
    identity, number, position,
};
use crate::{
    interface::{Entry, Event},
    reached::Reached,
};

/// Sends the entries after `after` to `events`. Returns if the next entry has been trimmed.
pub(super) async fn tell(
    client: &mut Client,
    name: &str,
    reached: &Reached,
    after: u64,
    events: &Sender<Event>,
) {
    let mut at = i64::try_from(after).unwrap_or(i64::MAX);
    reached.has(at);
    client.listens = true;
    loop {
        let read = async |client: &mut Connected| read(client, name, reached, at).await;
        let (newest, entries) = client.insist(read).await;
        // Each position has exactly one entry, so a gap means that the log was trimmed.
        if entries.first().map_or(newest, |(next, _)| next - 1) > at {
            return;
        }
        if entries.is_empty() {
            // A broken connection delivers no notifications. The query after the timeout detects that.
            let _ = timeout(LOOK_AGAIN, client.heard.notified()).await;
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
    reached: &Reached,
    after: i64,
) -> Result<(i64, Vec<(i64, Entry)>), Trouble> {
    let values: Values<'_, 2> = [(&after, Type::INT8), (&AT_ONCE, Type::INT8)];
    let (newest, rows) = identity::query(client, name, reached, READ, &values).await?;
    let mut entries = Vec::new();
    for row in &rows {
        if let Some(at) = row.try_get(1)? {
            entries.push((at, entry(row)?));
        }
    }
    Ok((newest, entries))
}

fn entry(row: &Row) -> Result<Entry, Error> {
    let node = row.try_get::<_, Option<i32>>(3)?.map(number);
    let said = row.try_get::<_, Option<Vec<u8>>>(4)?;
    Ok(match (node, said) {
        (None, said) => Entry::Batch { bytes: said.unwrap_or_default().into() },
        (Some(node), Some(about)) => Entry::Joined { node, about: about.into() },
        (Some(node), None) => Entry::Gone { node },
    })
}

const READ: &str = "\
    SELECT head, at, id, node, said FROM verified LEFT JOIN \
    (SELECT * FROM rollcall.entry WHERE directory = $1 AND at > $6 ORDER BY at LIMIT $7) next ON true ORDER BY at";

/// The number of entries read per query. Each has at most 1 MiB.
const AT_ONCE: i64 = 8;

/// How long to wait for a notification before querying the log anyway.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
