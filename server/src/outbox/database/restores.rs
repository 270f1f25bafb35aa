//! The requests that follow a restore of the database, or prepare for one.

use std::collections::HashSet;

use serde_json::Value;

use super::{Claim, RECOVERY_TIMEOUT, Tables, column, literal, only};
use crate::outbox::cursor::Cursor;
use crate::outbox::plan::Call;

/// What a starting relay tells the database just before it begins to deliver.
pub(in crate::outbox) struct Resumption<'a> {
    pub(in crate::outbox) cluster: &'a str,
    /// Set if the cluster or the database has lost data, so that the database must send every key
    /// again (a *refill*). The database then copies two values from this cursor: the id of its
    /// sequence of batches (`series`), and the latest commit time that it covers (`through_us`).
    pub(in crate::outbox) refill: Option<Cursor>,
    pub(in crate::outbox) newest_us: u64,
    pub(in crate::outbox) has_swept: bool,
}

impl Tables {
    /// Stores in the database why the relay is waiting for an operator, so that every server can
    /// show the reason in its status.
    pub(in crate::outbox) async fn record_wait(
        &mut self,
        Claim { term, batch }: Claim,
        reason: &str,
    ) -> Result<(), String> {
        let reason = literal(reason);
        let sql = format!(
            "UPDATE rollcall_outbox.batch SET wait_reason = {reason}
             WHERE number = {batch} AND term = {term}"
        );
        self.query(&sql).await.map(drop)
    }

    pub(in crate::outbox) async fn begin_sweep(
        &mut self,
        Claim { term, batch }: Claim,
        cluster: &str,
    ) -> Result<(), String> {
        let cluster = literal(cluster);
        let sql = format!(
            "SELECT rollcall_outbox.hold_complete({term}, {batch});
             UPDATE rollcall_outbox.batch SET sweeper = {cluster}, wait_reason = NULL"
        );
        self.query(&sql).await.map(drop)
    }

    /// Returns the indexes of the `items` that the database has lost in a restore. Each item
    /// identifies a key or message that the outbox wrote to the cluster.
    pub(in crate::outbox) async fn lost(
        &mut self,
        items: &[Value],
    ) -> Result<HashSet<usize>, String> {
        let sql = format!("SELECT * FROM rollcall_outbox.lost({})", json_literal(items));
        let rows = self.query_within(&sql, RECOVERY_TIMEOUT).await?;
        rows.iter().map(|row| column(row, 0)).collect()
    }

    /// Copies keys and messages that the database has lost in a restore into the table `removed`,
    /// before they are removed from the cluster. Duplicates are ignored, because an interrupted
    /// removal runs again.
    pub(in crate::outbox) async fn copy_removed(
        &mut self,
        Claim { term, batch }: Claim,
        copies: &[Value],
    ) -> Result<(), String> {
        let copies = json_literal(copies);
        let sql = format!(
            "SELECT rollcall_outbox.hold_complete({term}, {batch});
             INSERT INTO rollcall_outbox.removed SELECT now(), * FROM json_to_recordset({copies})
               AS (kind text, target text, name text, data text, revision bigint)
             ON CONFLICT DO NOTHING"
        );
        self.query_within(&sql, RECOVERY_TIMEOUT).await.map(drop)
    }

    /// Lets delivery continue, and returns the time of the current batch. If `refill` is set, it
    /// first tells the database to send every key again.
    ///
    /// Both steps must be one transaction. Starting the resend deletes the queued transactions that
    /// the cluster may already have. Suppose that the relay failed after that step alone. The next
    /// relay would again look for messages that the cluster has and the database lacks. It would
    /// find those of the deleted transactions, and wrongly remove them from the cluster.
    pub(in crate::outbox) async fn resume(
        &mut self,
        Claim { term, batch }: Claim,
        Resumption { cluster, refill, newest_us, has_swept }: Resumption<'_>,
    ) -> Result<u64, String> {
        let cluster = literal(cluster);
        let resync = refill.map_or_else(String::new, |Cursor { series, through_us, .. }| {
            let through = format!("timestamptz 'epoch' + {through_us} * interval '1 microsecond'");
            format!(
                "SELECT rollcall_outbox.resync({term}, {batch}, {cluster}, {series}, {through});"
            )
        });

        let sql = format!(
            "{resync} SELECT rollcall_outbox.resume({term}, {batch}, {newest_us}, {has_swept})"
        );
        column(only(&self.query_within(&sql, RECOVERY_TIMEOUT).await?)?, 0)
    }

    /// Finds the point to which the database was restored, as the time of a batch. The cluster has
    /// received later batches, which the database has lost.
    ///
    /// Returns `None` if no sweep is needed to remove such data from the cluster. `newest_us` is
    /// the latest batch time that the cluster has seen.
    pub(in crate::outbox) async fn cut_off(
        &mut self,
        cluster: &str,
        newest_us: u64,
    ) -> Result<Option<u64>, String> {
        self.check_schema().await?;

        let sql = format!("SELECT rollcall_outbox.cut_off({}, {newest_us})", literal(cluster));
        let rows = self.query(&sql).await?;
        Ok(column(only(&rows)?, 0).ok())
    }

    /// Makes `cluster` the outbox's owner.
    ///
    /// With `cut_off_us`, it also records the operator's confirmation that the cluster may remove
    /// the messages of the batches after that time, which the database has lost.
    pub(in crate::outbox) async fn hand_over(
        &mut self,
        cluster: &str,
        newest_us: u64,
        cut_off_us: Option<u64>,
    ) -> Result<(), String> {
        let cluster = literal(cluster);
        let confirm = cut_off_us.map_or_else(String::new, |cut_off_us| {
            format!("SELECT rollcall_outbox.confirm({cluster}, {newest_us}, {cut_off_us})")
        });

        let sql = format!(
            "SELECT rollcall_outbox.repair(); SELECT rollcall_outbox.hand_over({cluster}); {confirm}"
        );
        self.query_within(&sql, RECOVERY_TIMEOUT).await.map(drop)
    }

    /// A page of the keys that sort after `room` and `key`, with their current values, as `set`
    /// calls. An empty page means that none remain.
    pub(in crate::outbox) async fn values(
        &mut self,
        term: i64,
        room: &str,
        key: &str,
    ) -> Result<Vec<Call>, String> {
        let room = literal(room);
        let key = literal(key);
        let sql = format!(
            "SELECT page.* FROM rollcall_outbox.batch LEFT JOIN (
               SELECT NULL, 'set', room, key, value::text, NULL, NULL, false, NULL, NULL
               FROM rollcall_outbox.state WHERE (room, key) > ({room}, {key}) AND value IS NOT NULL
               ORDER BY room, key LIMIT {PAGE_KEYS}
             ) page ON true
             WHERE term = {term} AND rollcall_outbox.witnesses() = 1 ORDER BY room, key"
        );
        let rows = self.query(&sql).await?;

        rows.first().ok_or("another relay has started, or the database was restored")?;
        rows.iter().filter(|row| row.get(1).is_some()).map(super::call).collect()
    }
}

fn json_literal(values: &[Value]) -> String {
    literal(&serde_json::to_string(values).expect("a value is JSON"))
}

/// The most keys in one page of values. With the largest values, a page has about 40 MB.
const PAGE_KEYS: usize = 200;
