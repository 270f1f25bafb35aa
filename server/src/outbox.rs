//! The transactional outbox, which turns an application's PostgreSQL transactions into Rollcall
//! commits.
//!
//! Within a transaction, the application makes *calls* of SQL functions such as `publish` and
//! `set`, which queue rows in its database. The `relay` takes *batches* of calls from the
//! `database`, and its `writer` applies them together with the `cursor`, which records the
//! progress. Start reading at `relay`, which has an example.
//!
//! If a commit fails, `triage` finds the calls at fault. It refuses them, or *parks* them in a
//! *lane*, a queue in the database for one room or user. `repair` sets the refused keys again once
//! they fit. A *refill* sends the current value of every key again, after either side has lost
//! data.
//!
//! The cluster *marks* the keys and messages that the outbox writes. After a `restore` of the
//! database, a `sweep` removes the marked items that the database has lost.
//!
//! The relay also applies `revocations`, and `presence` writes who is online to the database. The
//! `monitor` reads the status. Decisions 0068 and 0070 give the protocol.

pub(crate) mod cursor;
mod database;
pub(crate) mod hand_over;
pub(crate) mod host;
mod marking;
pub(crate) mod monitor;
mod plan;
mod presence;
mod relay;
mod repair;
mod restore;
mod revocations;
mod sweep;
mod triage;
mod writer;

use std::convert::Infallible;

use rollcall_log_store::Primary;
use tokio::sync::watch;

use crate::config::{Config, InvalidConfig};
use database::Tables;
use host::Host;
use monitor::Monitor;
use relay::Relay;

/// The migration that creates the schema `rollcall_outbox` in an application's database.
pub const OUTBOX_SQL: &str = concat!(
    include_str!("outbox/sql/tables.sql"),
    "\n",
    include_str!("outbox/sql/calls.sql"),
    "\n",
    include_str!("outbox/sql/terms.sql"),
    "\n",
    include_str!("outbox/sql/lanes.sql"),
    "\n",
    include_str!("outbox/sql/batches.sql"),
    "\n",
    include_str!("outbox/sql/restores.sql"),
    "\n",
    include_str!("outbox/sql/revocations.sql"),
    "\n",
    include_str!("outbox/sql/presence.sql"),
    "\n",
    include_str!("outbox/sql/testing.sql"),
    "\n",
    include_str!("outbox/sql/upkeep.sql"),
);

/// A server's `[outbox]` settings, and what it knows of that database.
pub(crate) struct Outbox {
    primary: Primary,
    takes_over: bool,
    /// Whether the relay starts a sweep without waiting for an operator's confirmation. A sweep
    /// removes from the cluster the keys and messages that a restored or reset database no longer
    /// has.
    follows_resets: bool,
    /// The prefixes of the usernames that the presence table lists, sorted.
    presence: Vec<String>,
    /// The term of this server's relay, or 0 while it has none. A term is a random number that a
    /// relay stores in the database when it starts. The database then rejects requests from earlier
    /// relays.
    term: watch::Sender<i64>,
    pub(crate) monitor: Monitor,
}

impl Outbox {
    /// Reads the `[outbox]` settings, and returns `None` if there are none. It does not connect.
    pub(crate) fn load(config: &Config) -> Result<Option<Self>, InvalidConfig> {
        let takes_over = config.tuning.outbox_take_over;
        let follows_resets = config.tuning.outbox_follow_resets;
        let password = crate::config::passwords::of_outbox(config)?;
        let mut presence = config.tuning.outbox_presence.clone();
        presence.sort();
        presence.dedup();
        if !presence.is_empty() && config.tuning.outbox_url.is_none() {
            let reason = "must be given with the outbox's `url`".to_owned();
            return Err(InvalidConfig { key: "outbox_presence", reason });
        }
        let Some(address) = &config.tuning.outbox_url else { return Ok(None) };

        let primary = Primary::with_password(address, password).map_err(|why| InvalidConfig {
            key: "outbox_url",
            reason: format!("is unusable: {why}"),
        })?;
        let monitor = Monitor::new(!presence.is_empty());
        let term = watch::Sender::new(0);
        Ok(Some(Self { primary, takes_over, follows_resets, presence, term, monitor }))
    }

    /// Monitors the outbox's status, and delivers the database's queued calls whenever this server
    /// is the leader or coordinator.
    pub(crate) async fn run(&self, host: &impl Host) -> Infallible {
        tokio::select! {
            never = self.monitor.watch(self.tables()) => never,
            never = self.relay_while_leading(host) => never,
        }
    }

    async fn relay_while_leading(&self, host: &impl Host) -> Infallible {
        loop {
            host.wait_for_role(true).await;
            tokio::select! {
                () = host.wait_for_role(false) => {}
                never = Relay::new(host, self).run() => match never {},
                never = presence::run(host, self) => match never {},
            }
            self.term.send_replace(0);
            self.monitor.record_relay(None);
            self.monitor.record_presence(presence::Task::Recorder, None);
            self.monitor.record_presence(presence::Task::Applier, None);
        }
    }

    /// Waits until this server's relay, the task that delivers the outbox, has registered itself in
    /// the database. Returns its term, the random number under which it has registered.
    async fn opened_term(&self) -> i64 {
        let mut term = self.term.subscribe();
        *term.wait_for(|term| *term != 0).await.expect("the outbox keeps the sender")
    }

    /// Creates a connection to the outbox's PostgreSQL database. It connects on first use.
    fn tables(&self) -> Tables {
        Tables::new(self.primary.clone())
    }
}

/// Warns the operator of `rollcall resume` if the `resumed` state has used an outbox.
///
/// The resumed cluster gets a new id, and the database still names the old id as the outbox's
/// owner. So nothing is delivered until an operator runs `rollcall outbox hand-over`.
pub(crate) fn warn_of_hand_over(resumed: &rollcall_replica::Database) {
    if resumed.reserved_prefix(cursor::PREFIX).is_some() && !resumed.is_rehearsal() {
        tracing::warn!(
            "the resumed cluster has a new id and will leave the outbox alone; run `rollcall outbox \
             hand-over` once it has started"
        );
    }
}
