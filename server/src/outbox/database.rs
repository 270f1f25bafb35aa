//! The server's requests to the schema `rollcall_outbox`.
//!
//! Each request is one message to PostgreSQL and one transaction. The requests that take locks have
//! small results, which fit into the socket's buffer. PostgreSQL can therefore finish them even if
//! this server stops reading, so a frozen server holds no lock.

mod restores;

use std::str::FromStr;
use std::time::Duration;

use rollcall_log_store::{Primary, Row};
use rollcall_shared::meta::Data;
use serde::Deserialize;

use super::plan::{Call, Kind};
use super::presence::report::PresenceReport;
use super::triage::Verdict;
pub(super) use restores::Resumption;

/// A connection to the outbox. Errors are text for the operator.
pub(super) struct Tables {
    primary: Primary,
    /// Whether the schema is known to be installed. Any error makes the next request check again.
    is_checked: bool,
}

/// The batch number and the term that a relay sends with its requests.
///
/// The term is a random number that the relay stored when it started, so the database rejects the
/// requests once another relay has stored its own.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) term: i64,
    pub(super) batch: i64,
}

/// The state of the database's table `batch`, as a starting relay finds it.
#[derive(Default)]
pub(super) struct Opened {
    pub(super) previous_term: i64,
    pub(super) series: i64,
    pub(super) batch: i64,
    /// The id of the cluster that may already have applied this batch.
    pub(super) cluster: Option<String>,
    /// When the database formed its current batch of calls, in Unix microseconds. It is `None` if
    /// the migration or a repair has just created the row of the table `batch`.
    pub(super) taken_us: Option<u64>,
    /// The id of the cluster that is running a sweep, or for which an operator has confirmed one.
    /// After this database is restored from a backup, a sweep deletes from the cluster the outbox's
    /// keys and messages that the database no longer has.
    pub(super) sweeper: Option<String>,
    pub(super) has_witness: bool,
}

pub(super) struct Batch {
    pub(super) calls: Vec<Call>,
    /// The number of calls at the start of the batch that must be skipped. A server that used
    /// version 1 of the outbox's SQL schema has already applied or refused them.
    pub(super) settled: usize,
    pub(super) through_us: i64,
    pub(super) taken_us: u64,
    pub(super) has_revocations: bool,
}

pub(super) struct Polled {
    pub(super) has_batch: bool,
    /// Whether token revocations were due in the database when the poll started. A revocation
    /// that arrives during the poll ends it, and the next poll reports that revocation.
    pub(super) has_revocations: bool,
}

/// A room for which the cluster has refused to set some of the outbox's keys. The keys can be set
/// once the room has more space.
pub(super) struct IncompleteRoom {
    pub(super) name: String,
    /// The bytes that the room's smallest missing key needs.
    pub(super) least_bytes: usize,
    pub(super) total_bytes: usize,
}

/// The state of the outbox, as any server can read it.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// What is wrong with the schema's objects, and its remedy.
    pub(super) fault: Option<String>,
    version: u32,
    pub(super) owner: Option<String>,
    /// The age of the oldest undelivered transaction.
    pub(super) lag_s: f64,
    pub(super) lane: Option<OldestLane>,
    pub(super) is_refilling: bool,
    pub(super) wait_reason: Option<String>,
    pub(super) is_sweeping: bool,
    pub(super) swept: Option<Swept>,
    pub(super) refused: Tally,
    pub(super) missing: Tally,
    /// Why the oldest revocation has not been applied yet.
    pub(super) revocation: Option<String>,
    pub(super) presence: PresenceReport,
}

#[derive(Clone, Deserialize)]
pub(super) struct OldestLane {
    pub(super) target: String,
    pub(super) is_user: bool,
    pub(super) reason: String,
    /// The number of rooms and users whose calls are parked: set aside in the database because they
    /// cannot be applied yet.
    pub(super) count: u64,
}

/// A finished sweep: the deletion, from the cluster, of the keys and messages that the outbox's
/// database no longer had after a restore. The status shows it for an hour, and for as long as the
/// table `removed` holds copies of the deleted data.
#[derive(Clone, Deserialize)]
pub(super) struct Swept {
    pub(super) ago_s: f64,
    pub(super) count: u64,
}

/// A summary for the outbox's status, either of the messages that the cluster has refused, or of
/// the *missing* keys: those whose current value the cluster has refused.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Tally {
    pub(super) count: u64,
    /// Why one of the counted messages or keys was refused.
    pub(super) reason: String,
    /// The names of up to five rooms with missing keys.
    pub(super) rooms: Vec<String>,
}

impl Tables {
    pub(super) const fn new(primary: Primary) -> Self {
        Self { primary, is_checked: false }
    }

    /// Makes the next request log in again.
    pub(super) fn reconnect(&mut self) {
        self.primary = self.primary.clone();
    }

    /// Registers a starting relay under the number `term`, after which the database rejects all
    /// earlier relays. Returns `None` if another cluster owns the outbox.
    pub(super) async fn open(
        &mut self,
        cluster: &str,
        takes_over: bool,
        term: i64,
    ) -> Result<Option<Opened>, String> {
        self.check_schema().await?;

        let cluster = literal(cluster);
        let sql = format!("SELECT * FROM rollcall_outbox.open({cluster}, {takes_over}, {term})");
        let Some(row) = self.query(&sql).await?.pop() else { return Ok(None) };

        let sql = format!(
            "SELECT taken_us, sweeper, rollcall_outbox.witnesses() > 0
             FROM rollcall_outbox.batch WHERE term = {term} AND rollcall_outbox.has_seal()"
        );
        let position = self.query(&sql).await?.pop();
        let position =
            position.ok_or("the trigger seal is missing, or another relay has started")?;
        Ok(Some(Opened {
            previous_term: column(&row, 0)?,
            series: column(&row, 1)?,
            batch: column(&row, 2)?,
            cluster: row.get(3).map(str::to_owned),
            taken_us: column(&position, 0).ok(),
            sweeper: position.get(1).map(str::to_owned),
            has_witness: position.get(2) == Some("t"),
        }))
    }

    /// Deletes the delivered batch, and waits up to 2 s for the next one or for a revocation.
    pub(super) async fn poll(&mut self, Claim { term, batch }: Claim) -> Result<Polled, String> {
        let sql = format!(
            "SELECT rollcall_outbox.poll({term}, {batch}, {POLL_PAUSES}), rollcall_outbox.must_revoke() \
             WHERE rollcall_outbox.witnesses() = 1 AND rollcall_outbox.has_seal()"
        );
        let rows = self.query(&sql).await?;

        let row = rows.first().ok_or("the database is being restored, or was truncated")?;
        Ok(Polled { has_batch: row.get(0) == Some("t"), has_revocations: row.get(1) == Some("t") })
    }

    pub(super) async fn read(&mut self, Claim { term, batch }: Claim) -> Result<Batch, String> {
        let sql = format!(
            "SELECT tx, kind, target, name, data, settled,
               CASE WHEN ordinality > 1 THEN NULL ELSE extract(epoch FROM through) * 1e6 END::bigint,
               is_split, (extract(epoch FROM now() - c.parked_at) * 1000)::bigint,
               c.committed_us, CASE WHEN ordinality > 1 THEN NULL ELSE taken_us END,
               (SELECT rollcall_outbox.must_revoke())
             FROM rollcall_outbox.batch LEFT JOIN unnest(calls, parked_at, committed_us) WITH ORDINALITY
               c (tx, kind, target, name, data, is_split, parked_at, committed_us) ON true
             WHERE number = {batch} AND term = {term} ORDER BY ordinality"
        );
        let rows = self.query(&sql).await?;

        let first = rows.first().ok_or("another relay has started")?;
        let calls = rows.iter().filter(|row| row.get(1).is_some()).map(call);
        Ok(Batch {
            calls: calls.collect::<Result<_, _>>()?,
            settled: column(first, 5)?,
            through_us: column(first, 6)?,
            taken_us: column(first, 10)?,
            has_revocations: first.get(11) == Some("t"),
        })
    }

    /// Tells the database what to do with each call of the batch from index `first` on, such as
    /// keeping it, refusing it or setting it aside for later.
    ///
    /// The calls that are kept become a new batch, with the next number.
    pub(super) async fn amend(
        &mut self,
        Claim { term, batch }: Claim,
        first: usize,
        verdicts: &[Verdict],
    ) -> Result<(), String> {
        let verdicts = literal(&serde_json::to_string(verdicts).expect("a verdict is JSON"));
        let sql = format!("SELECT rollcall_outbox.amend({term}, {batch}, {first}, {verdicts})");
        self.query(&sql).await.map(drop)
    }

    /// Lists at most `limit` rooms that lack keys because the cluster has refused to set them. Only
    /// rooms whose names sort after `after` are listed.
    pub(super) async fn incomplete_rooms(
        &mut self,
        after: &str,
        limit: usize,
    ) -> Result<Vec<IncompleteRoom>, String> {
        let after = literal(after);
        let sql = format!(
            "SELECT room, min(bytes), sum(bytes) FROM rollcall_outbox.missing
             WHERE room > {after} AND bytes IS NOT NULL AND NOT is_due
             GROUP BY room ORDER BY room LIMIT {limit}"
        );
        let room = |row| {
            Ok(IncompleteRoom {
                name: column(row, 0)?,
                least_bytes: column(row, 1)?,
                total_bytes: column(row, 2)?,
            })
        };
        self.query(&sql).await?.iter().map(room).collect()
    }

    /// Asks the database to put keys that the cluster has refused into the next batches again.
    /// `rooms` pairs each room with its free bytes, and the database selects as many keys as fit
    /// into them.
    pub(super) async fn retry(&mut self, rooms: &[(&str, usize)]) -> Result<(), String> {
        let rooms = rooms.iter().map(|(room, bytes)| format!("({}, {bytes})", literal(room)));
        let rooms = rooms.collect::<Vec<_>>().join(", ");
        let sql = format!(
            "SELECT count(rollcall_outbox.retry(room, bytes)) FROM (VALUES {rooms}) r (room, bytes)"
        );
        self.query(&sql).await.map(drop)
    }

    pub(super) async fn expire(&mut self) -> Result<(), String> {
        self.query("SELECT rollcall_outbox.expire()").await.map(drop)
    }

    /// Reads the outbox's status. A thorough report checks more, and can be slow while a long
    /// transaction keeps `VACUUM` from removing delivered rows.
    pub(super) async fn report(&mut self, is_thorough: bool) -> Result<Report, String> {
        if !self.is_checked {
            self.check_installed().await?;
        }

        let sql = format!("SELECT rollcall_outbox.report({is_thorough})");
        let rows = self.send(&sql, TIMEOUT).await?;
        let report = serde_json::from_str(only(&rows)?.get(0).unwrap_or_default());
        let report: Report = report.map_err(|why| format!("the report is invalid: {why}"))?;
        if report.version > VERSION {
            return Err(format!(
                "the schema has version {}, but this server needs {VERSION}; upgrade Rollcall",
                report.version
            ));
        }
        Ok(report)
    }

    async fn check_schema(&mut self) -> Result<(), String> {
        self.report(false).await.map(drop)
    }

    async fn check_installed(&mut self) -> Result<(), String> {
        let sql =
            "SELECT to_regclass('rollcall_outbox.owner'), to_regproc('rollcall_outbox.version')";
        let rows = self.send(sql, TIMEOUT).await?;
        let row = only(&rows)?;

        let problem = match (row.get(0), row.get(1)) {
            (None, _) => "the schema is missing".to_owned(),
            (_, None) => format!("the schema has version 1, but this server needs {VERSION}"),
            _ => {
                self.is_checked = true;
                return Ok(());
            }
        };
        Err(format!("{problem}; apply the output of `rollcall outbox sql`"))
    }

    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        self.query_within(sql, TIMEOUT).await
    }

    async fn query_within(&mut self, sql: &str, limit: Duration) -> Result<Vec<Row>, String> {
        self.send(&format!("SELECT rollcall_outbox.enter(); {sql}"), limit).await
    }

    /// Runs statements in one transaction. Unlike [`Self::query`], it does not lock the schema's
    /// tables first.
    async fn send(&mut self, sql: &str, limit: Duration) -> Result<Vec<Row>, String> {
        let limit_ms = limit.as_millis();
        let sql = format!("{SETTINGS} SET LOCAL statement_timeout = {limit_ms}; {sql}");

        let result = self.primary.query(&sql, limit).await;
        self.is_checked &= result.is_ok();
        result
    }
}

fn call(row: &Row) -> Result<Call, String> {
    let kind = match row.get(1).unwrap_or_default() {
        "publish" => Kind::Publish,
        "notify" => Kind::Notify,
        "set" => Kind::Set,
        "delete" => Kind::Delete,
        other => return Err(format!("the batch has a call of the unknown kind {other:?}")),
    };
    Ok(Call {
        tx: column(row, 0).ok(),
        committed_us: column(row, 9).unwrap_or(0),
        kind,
        target: column(row, 2)?,
        name: row.get(3).map(str::to_owned),
        data: Data::trusted(row.get(4).unwrap_or_default()),
        is_split: row.get(7) == Some("t"),
        waited: row.get(8).map(|ms| Duration::from_millis(ms.parse().unwrap_or(0))),
    })
}

fn only(rows: &[Row]) -> Result<&Row, String> {
    rows.first().ok_or_else(|| "the result has no row".to_owned())
}

pub(super) fn column<T: FromStr>(row: &Row, index: usize) -> Result<T, String> {
    let value = row.get(index).and_then(|text| text.parse().ok());
    value.ok_or_else(|| format!("column {} has an unexpected value", row.columns()[index].name()))
}

/// Quotes text as an SQL string literal, in a form that does not depend on
/// `standard_conforming_strings`.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// The version of the schema that the files in `sql/` create.
const VERSION: u32 = 2;
/// How many times one poll of the database sleeps for 10 ms before it returns without work. The
/// sleeps add 5 ms to the median time from an application's SQL call to its delivery.
const POLL_PAUSES: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of the requests that follow a restore of the database or the cluster, or a
/// hand-over. It is long, because they may have to move a whole backlog of messages to the table
/// `refused`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Overrides the defaults of the database and the role, for one transaction:
///
/// - A batch must be durable before it is applied. A host that has become a standby refuses
///   `READ WRITE`.
/// - Plans are made once, perhaps while the tables are empty, and must use the indexes.
/// - Row-level security must cause an error, because a hidden call would count as delivered.
const SETTINGS: &str = "\
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE;
    SET LOCAL synchronous_commit = on;
    SET LOCAL plan_cache_mode = force_generic_plan;
    SET LOCAL enable_seqscan = off;
    SET LOCAL enable_bitmapscan = off;
    SET LOCAL jit = off;
    SET LOCAL row_security = off;";
