//! Moves the recorded changes into the presence table, where they fire the application's triggers.
//!
//! Many changes share a transaction. If a trigger fails, the applier halves the transactions until
//! the failing change is alone, and postpones that change. Its retries never share a transaction
//! with new changes, so it cannot hold them up again.

use std::convert::Infallible;
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::{Connection, GIVE_WAY, TIMEOUT, Task};
use crate::outbox::Outbox;
use crate::outbox::database::literal;
use crate::runtime::clock;

pub(super) struct Applier<'a> {
    outbox: &'a Outbox,
    connection: Connection,
}

/// The ids of the changes that can be applied, at most one per name.
#[derive(Deserialize)]
struct Due {
    /// The lowest id of all queued changes, including those that are not due yet.
    oldest: Option<i64>,
    fresh: Vec<i64>,
    retries: Vec<i64>,
}

struct Queue {
    ids: Vec<i64>,
    /// The most changes to put into the next transaction.
    size: usize,
    /// The SQL statement that sets `lock_timeout` for the transactions that apply this queue's
    /// changes.
    patience: &'static str,
}

impl<'a> Applier<'a> {
    pub(super) fn new(outbox: &'a Outbox) -> Self {
        Self { outbox, connection: Connection::new(outbox) }
    }

    pub(super) async fn run(mut self, recorded: &Notify) -> Result<Infallible, String> {
        let mut fresh = Queue { ids: Vec::new(), size: MAX_SIZE, patience: NO_WAIT };
        let mut retries = Queue { ids: Vec::new(), size: MAX_SIZE, patience: GIVE_WAY };
        let mut floor = 0;
        let mut rescan_at = clock::timer_now();
        loop {
            // The term identifies the current relay, and the database rejects requests with an old
            // one. Use one term both to list the changes and to apply them. If another relay takes
            // over in between, it may apply some of the listed changes, so this relay's attempt
            // must fail.
            let term = self.outbox.opened_term().await;
            // The query for due changes skips the ids below `floor`. `floor` is reset to 0
            // periodically, because a restored database can have changes with lower ids.
            if rescan_at <= clock::timer_now() {
                floor = 0;
                rescan_at = clock::timer_now() + RESCAN_INTERVAL;
            }

            let sql = format!("SELECT rollcall_outbox.presence_due({floor})");
            let due: Due = self.connection.json(&sql, TIMEOUT).await?;
            floor = due.oldest.unwrap_or(floor);
            fresh.ids = due.fresh;
            retries.ids = due.retries;
            let is_idle = fresh.ids.is_empty() && retries.ids.is_empty();

            while !fresh.ids.is_empty() {
                self.attempt(term, &mut fresh).await?;
            }
            // A change that has failed before may be slow again. So each round retries such changes
            // in only one transaction, and then returns to new changes.
            if !retries.ids.is_empty() {
                self.attempt(term, &mut retries).await?;
            }
            self.outbox.monitor.record_presence(Task::Applier, None);

            if is_idle {
                let pause = if due.oldest.is_some() { RETRY_INTERVAL } else { RESCAN_INTERVAL };
                _ = timeout(pause, recorded.notified()).await;
            }
        }
    }

    /// Applies the first presence changes of `queue` in one SQL transaction. If that fails, the
    /// next transaction gets half as many changes. A change that fails in a transaction of its own
    /// is postponed.
    async fn attempt(&mut self, term: i64, queue: &mut Queue) -> Result<(), String> {
        let count = queue.size.min(queue.ids.len());
        let ids = format!("ARRAY{:?}::bigint[]", &queue.ids[..count]);
        let limit = if count > 1 { SHARED_TIMEOUT } else { TIMEOUT };

        // A failed request counts as a failed change, because a trigger can cause it. If the
        // database itself is at fault, the postponement below fails too, and ends the task.
        let sql =
            format!("{} SELECT rollcall_outbox.presence_apply({term}, {ids})", queue.patience);
        let error = self.connection.text(&sql, limit).await.unwrap_or_else(Some);
        match error {
            None => queue.size = (queue.size + queue.size / 4 + 1).min(MAX_SIZE),
            Some(_) if count > 1 => {
                queue.size = count / 2;
                return Ok(());
            }
            Some(error) => {
                let error = literal(&error);
                let sql =
                    format!("SELECT rollcall_outbox.presence_postpone({term}, {ids}, {error})");
                self.connection.query(&sql, TIMEOUT).await?;
            }
        }
        queue.ids.drain(..count);
        Ok(())
    }
}

/// The lock timeout for a change's first attempt, which fails at once instead of waiting.
///
/// If 500 queued leaves need a row that the application has locked, a join behind them would
/// otherwise wait for 500 timeouts.
const NO_WAIT: &str = "SET LOCAL lock_timeout = 1;";
const MAX_SIZE: usize = 1000;
/// The timeout of a transaction with several changes. It is below the default `deadlock_timeout`,
/// so an application that waits for one of its rows gets the row before PostgreSQL would look for a
/// deadlock and abort the application.
const SHARED_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RESCAN_INTERVAL: Duration = Duration::from_secs(5);
