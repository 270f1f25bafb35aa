//! Queues changes for the presence table in the database, together with the cluster revision up to
//! which they are complete.
//!
//! That revision is stored in the table `presence_position`, with a *fence*: a number that each
//! write must match and then raises, so that only one recorder can write. After any error, a new
//! recorder reads the position again, so no entry is queued twice or skipped.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use rollcall_shared::id::Revision;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::follower::{Entry, Follower};
use super::{Connection, SCAN_TIMEOUT, TIMEOUT, Task, parse, text_array};
use crate::outbox::Outbox;
use crate::outbox::database::literal;
use crate::outbox::host::Host;
use crate::runtime::clock;

pub(super) struct Recorder<'a, H> {
    host: &'a H,
    outbox: &'a Outbox,
    connection: Connection,
    follower: Follower<'a>,
    cluster: String,
    /// The relay's term (the number that identifies the current relay) when this recorder last
    /// wrote to the database.
    term: i64,
    fence: i64,
    /// After the outbox has moved to another cluster, the table lists names that this cluster does
    /// not know. They stay online until this time, because their clients may still reconnect.
    grace_until: Instant,
    /// When the next heartbeat is due.
    ///
    /// A heartbeat updates the table `presence_position` even if no presence has changed. That
    /// shows that the presence table is current, and lets old rows of offline names expire.
    heartbeat_at: Instant,
}

#[derive(Deserialize)]
struct Position {
    fence: i64,
    revision: Option<u64>,
    grace_s: f64,
}

impl<'a, H: Host> Recorder<'a, H> {
    pub(super) async fn open(host: &'a H, outbox: &'a Outbox) -> Result<Self, String> {
        let term = outbox.opened_term().await;
        let cluster = host.cluster_id();
        let mut connection = Connection::new(outbox);
        let sql = format!(
            "SELECT rollcall_outbox.presence_open({term}, {}, {}, interval '{} ms')",
            literal(&cluster),
            text_array(&outbox.presence),
            host.session_grace().as_millis()
        );
        let position: Position = connection.json(&sql, SCAN_TIMEOUT).await?;
        let now = clock::timer_now();

        let mut follower = Follower::new(&outbox.presence, position.revision.map(Revision));
        let sql = "SELECT * FROM rollcall_outbox.presence_known()";
        for row in connection.query(sql, SCAN_TIMEOUT).await? {
            let devices = parse(row.get(1).unwrap_or_default())?;
            follower.learn(row.get(0).unwrap_or_default(), &devices);
        }

        Ok(Self {
            host,
            outbox,
            connection,
            follower,
            cluster,
            term,
            fence: position.fence,
            grace_until: now + Duration::from_secs_f64(position.grace_s),
            heartbeat_at: now,
        })
    }

    pub(super) async fn run(mut self, recorded: &Notify) -> Result<Infallible, String> {
        // Start by comparing the whole presence table with the cluster's state, because the
        // previous recorder may have stopped halfway through such a comparison.
        let mut compare_at = Some(clock::timer_now());
        loop {
            let now = clock::timer_now();
            let has_quorum = self.host.is_up_to_date();
            let (database, history) = self.host.state();
            let revision = database.revision();

            let mut entries = Vec::new();
            let is_whole = self.follower.replay(&database, &history, &mut entries);
            if !is_whole || compare_at.is_some_and(|at| at <= now) {
                let is_in_grace = now < self.grace_until;
                self.follower.compare(&database, is_in_grace, &mut entries);
                compare_at = is_in_grace.then_some(self.grace_until);
            }
            drop((database, history));

            // The relay has restarted since this recorder's last write, perhaps because the
            // database was restored or another cluster took over the outbox. The recorder detects
            // those two cases only when a write fails, so make its periodic write (the heartbeat)
            // due at once.
            if *self.outbox.term.borrow() != self.term {
                self.heartbeat_at = now;
            }

            // A long list of changes is sent to the database in several requests. Only the last
            // request may mark the presence table as up to date.
            let mut rest = &entries[..];
            while rest.len() > PAGE {
                self.record(&rest[..PAGE], rest[PAGE - 1].revision, None).await?;
                recorded.notify_one();
                rest = &rest[PAGE..];
            }
            if !rest.is_empty() || has_quorum && self.heartbeat_at <= now {
                self.record(rest, revision, has_quorum.then_some(now)).await?;
                recorded.notify_one();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Queues changes for the presence table in the database, and stores `through` as the revision
    /// up to which they are complete.
    ///
    /// `current_at` is set if these are the last changes to send, and is the time at which they
    /// were collected. If that time is recent, the request also marks the table as up to date.
    async fn record(
        &mut self,
        entries: &[Entry],
        through: Revision,
        current_at: Option<Instant>,
    ) -> Result<(), String> {
        let term = self.outbox.opened_term().await;
        if self.host.cluster_id() != self.cluster {
            return Err("the cluster has a new id".to_owned());
        }

        let now = clock::timer_now();
        let is_current = current_at.is_some_and(|at| now < at + MAX_CURRENT_AGE);
        let is_heartbeat = is_current && self.heartbeat_at <= now;

        let pair = |it: &Entry| format!("[{},{}]", Value::from(it.name.as_str()), it.devices);
        let pairs: Vec<_> = entries.iter().map(pair).collect();
        let sql = format!(
            "SELECT rollcall_outbox.presence_record({term}, {}, {}, {is_current}, {is_heartbeat}, {})",
            self.fence,
            through.0,
            literal(&format!("[{}]", pairs.join(",")))
        );
        self.connection.query(&sql, TIMEOUT).await?;

        self.term = term;
        self.fence += 1;
        if is_heartbeat {
            self.heartbeat_at = now + HEARTBEAT;
        }
        self.outbox.monitor.record_presence(Task::Recorder, None);
        Ok(())
    }
}

/// The most presence changes that one request sends to the database.
const PAGE: usize = 2000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The interval between heartbeats. After three intervals without one, the SQL function `is_online`
/// treats the table as stale.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// A write declares the presence table current only if its entries were collected at most this long
/// ago. They can be older, for example if the write had to wait for the relay to restart.
const MAX_CURRENT_AGE: Duration = Duration::from_secs(1);
