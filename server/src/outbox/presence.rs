//! Maintains the table `rollcall_outbox.presence`, which lists who is online. It runs on the server
//! whose relay currently delivers the outbox.
//!
//! If events were written straight to the table, one row that the application has locked would
//! stall every name. So the `follower` derives changes from the cluster's history, and the
//! `recorder` only queues them in the database, in one transaction with the revision that it has
//! reached. On a separate connection, the `applier` moves each name's oldest change into the table.

mod applier;
mod eraser;
mod follower;
mod recorder;
pub(super) mod report;

use std::convert::Infallible;
use std::time::Duration;

use rollcall_log_store::{Primary, Row};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Outbox;
use super::host::Host;
use applier::Applier;
use recorder::Recorder;

/// The two tasks that maintain the presence table. The recorder queues presence changes in the
/// database, and the applier moves them from that queue into the table.
#[derive(Clone, Copy)]
pub(super) enum Task {
    Recorder,
    Applier,
}

pub(super) async fn run(host: &impl Host, outbox: &Outbox) -> Infallible {
    if outbox.presence.is_empty() {
        return std::future::pending().await;
    }

    let recorded = Notify::new();
    let record = async || Recorder::open(host, outbox).await?.run(&recorded).await;
    let apply = async || Applier::new(outbox).run(&recorded).await;
    tokio::select! {
        never = restart_after_errors(outbox, Task::Recorder, record) => never,
        never = restart_after_errors(outbox, Task::Applier, apply) => never,
    }
}

async fn restart_after_errors(
    outbox: &Outbox,
    task: Task,
    attempt: impl AsyncFn() -> Result<Infallible, String>,
) -> Infallible {
    loop {
        let Err(error) = attempt().await;
        if outbox.monitor.record_presence(task, Some(error.clone())) {
            tracing::warn!(error, "outbox presence paused; retrying");
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// A database connection for the presence table.
///
/// Unlike the relay's connection, it does not change PostgreSQL's query planner settings, because
/// the application's triggers on the table would inherit them.
struct Connection(Primary);

impl Connection {
    fn new(outbox: &Outbox) -> Self {
        Self(outbox.primary.clone())
    }

    async fn query(&mut self, sql: &str, limit: Duration) -> Result<Vec<Row>, String> {
        // A restore of the database locks the tables in another order than this request, so the two
        // can deadlock. The lock timeout makes this request fail first, before PostgreSQL could
        // resolve the deadlock by aborting the restore.
        let sql = format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; SET LOCAL lock_timeout = 500;
             SET LOCAL statement_timeout = {}; {sql}",
            limit.as_millis()
        );
        self.0.query(&sql, limit + TIMEOUT).await
    }

    /// The first value of the result, unless it is NULL.
    async fn text(&mut self, sql: &str, limit: Duration) -> Result<Option<String>, String> {
        let rows = self.query(sql, limit).await?;
        Ok(rows.first().and_then(|row| row.get(0)).map(str::to_owned))
    }

    async fn json<T: DeserializeOwned>(&mut self, sql: &str, limit: Duration) -> Result<T, String> {
        parse(&self.text(sql, limit).await?.unwrap_or_default())
    }
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|why| format!("the presence tables are invalid: {why}"))
}

fn text_array(texts: &[String]) -> String {
    let literals: Vec<_> = texts.iter().map(|text| super::database::literal(text)).collect();
    format!("ARRAY[{}]::text[]", literals.join(","))
}

/// Limits the wait for a lock to far less than `deadlock_timeout`. In a deadlock, the relay's
/// transaction then fails, and not the application's.
const GIVE_WAY: &str = "SET LOCAL lock_timeout = 50;";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of requests that read the whole presence table.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
