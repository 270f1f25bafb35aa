//! Compares the presence table with the directory.

use std::time::{Duration, Instant};

use rollcall_shared::limits::USERNAMES;
use rollcall_tests::postgres::Postgres;
use serde_json::Value;

use crate::{POLL_INTERVAL, Result, row::grouped, servers::Servers};

/// Waits until the table's online names are those of the directory, and returns the result as a
/// cell.
pub(crate) async fn compare(table: &Postgres, servers: &Servers, wait: Duration) -> Result<String> {
    let start = Instant::now();
    loop {
        let waited = start.elapsed();
        match differences(table, servers).await? {
            0 => return Ok(format!("Equal after {} s", waited.as_secs())),
            count if waited >= wait => {
                return Ok(format!("{} names differ, or their lookup fails", grouped(count)));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Counts the names that are online in only one of the table and the directory.
async fn differences(table: &Postgres, servers: &Servers) -> Result<usize> {
    let rows = table.execute("SELECT name FROM rollcall_outbox.presence WHERE online");
    let names = Vec::from_iter(rows.lines());

    let mut shared = 0;
    for names in names.chunks(USERNAMES) {
        // The command also fails if a name is offline, so only its output tells the result.
        let output = servers.ask("lookup").args(names).output()?;
        let found: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        shared += found["users"].as_array().map_or(0, Vec::len);
    }

    let online = servers.online().await?;
    Ok(names.len().abs_diff(shared) + online.abs_diff(shared))
}
