//! Exchanges *advisories* between the servers. An advisory announces a fact that is not in the
//! replicated log, such as that a server is closing its connections.
//!
//! The server that expires sessions uses advisories to wait longer for the clients that an incident
//! has cut off (rule R31b of docs/internals/replication.md).
//!
//! A server sends its advisory to all servers whenever it changes, and repeats it while it has
//! anything to announce. The state machines decide what follows from it.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use rollcall_replica::sessions::advisory::Advisory;
use rollcall_shared::id::NodeId;
use rollcall_shared::wire::{MemberState, MemberStatus, StatusWarning};
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Service;
use super::reports::survey::Query;
use super::shard::Shard;
use crate::runtime::clock;
use crate::runtime::drain::DrainingPeers;

/// What this server remembers of the advisories that it has sent and received. Servers exchange
/// advisories so that sessions get more time to reconnect after an incident.
#[derive(Default)]
pub(crate) struct Advisories {
    /// The server that has announced that it postpones the expiry of sessions, and the time until
    /// which that announcement is valid.
    postponement: Mutex<Option<(NodeId, Instant)>>,
    /// Whether this server has ever told the others that it has granted a client a longer heartbeat
    /// interval than the default.
    was_slow: AtomicBool,
    /// The time until which this server tells the others that it has closed Pusher sockets because
    /// of an outage, in microseconds of the monotonic clock.
    closed_sockets_until: AtomicU64,
    draining: DrainingPeers,
}

impl Advisories {
    fn postponement(&self) -> MutexGuard<'_, Option<(NodeId, Instant)>> {
        self.postponement.lock().expect("no holder of the lock panics")
    }

    fn prolong_closed_sockets(&self) {
        let until = clock::now() + Advisory::LIFETIME;
        self.closed_sockets_until.store(until.as_micros(), Ordering::Relaxed);
    }

    fn has_closed_sockets(&self) -> bool {
        clock::now().as_micros() < self.closed_sockets_until.load(Ordering::Relaxed)
    }
}

impl Service {
    pub(crate) async fn send_advisories(&self) -> Infallible {
        let mut own = self.context.advisory.subscribe();
        loop {
            own.changed().await.expect("the context has the sender");
            let advisory = *own.borrow_and_update();
            let repeat_at = Instant::now() + Advisory::INTERVAL;
            // Keep announcing the closed Pusher sockets for as long as the outage lasts. The server
            // that will expire their sessions must receive the announcement, and it may start only
            // when the outage ends.
            if advisory.has_closed_sockets && !self.backend.is_in_contact() {
                self.advisories.prolong_closed_sockets();
            }
            self.send_advisory(advisory).await;

            if advisory != Advisory::default() {
                match timeout_at(repeat_at, own.changed()).await {
                    Ok(_) => own.mark_changed(),
                    Err(_) => self.refresh_advisory().await,
                }
            }
        }
    }

    /// Announces that this server is shutting down, if it has granted clients longer heartbeat
    /// intervals.
    ///
    /// The other servers would otherwise assume that those clients have not noticed the loss of
    /// their connections yet, and would delay the expiry of their sessions for the longer
    /// intervals.
    pub(crate) async fn withdraw_heartbeat(&self) {
        if self.advisories.was_slow.load(Ordering::Relaxed) {
            let _ = timeout(ANNOUNCEMENT_TIMEOUT, self.send_advisory(STOPPING)).await;
        }
    }

    /// Announces a drain that is about to begin, and waits until the other servers know of it.
    pub(crate) async fn announce_drain(&self) {
        let advisory = Advisory { is_draining: true, ..*self.context.advisory.borrow() };
        let _ = timeout(ANNOUNCEMENT_TIMEOUT, self.send_advisory(advisory)).await;
    }

    /// Repeats the advisory that this server is closing its connections, if the shutdown takes
    /// long. `send_advisories` has stopped by then, and closing many connections can take longer
    /// than the sessions' grace period.
    pub(crate) async fn announce_slow_shutdown(&self) -> Infallible {
        sleep(QUICK_SHUTDOWN).await;
        loop {
            tokio::join!(self.send_advisory(STOPPING), sleep(Advisory::INTERVAL));
        }
    }

    async fn send_advisory(&self, advisory: Advisory) {
        static PROCESS: LazyLock<u32> = LazyLock::new(|| getrandom::u32().unwrap_or_default());

        self.advisories.was_slow.fetch_or(advisory.heartbeat_s > 0, Ordering::Relaxed);
        let is_draining = advisory.is_draining || !self.is_accepting();
        let advisory = Advisory { process: *PROCESS, is_draining, ..advisory };
        self.survey::<IgnoredAny>(&Query::Advisory { from: self.context.node(), advisory }).await;
    }

    /// Recomputes this server's advisory (its announcement to the other servers) so that outdated
    /// facts are dropped, and causes it to be sent again.
    async fn refresh_advisory(&self) {
        self.context.advisory.send_modify(|advisory| {
            advisory.is_closing = self.context.is_closing();
            advisory.has_closed_sockets = self.advisories.has_closed_sockets();
            // Reset the announced longest heartbeat interval to 0 now, and raise it again below as
            // each shard reports the longest among its connections. Setting it once, after all
            // reports, would lose a long interval that was granted to a client in between.
            advisory.heartbeat_s = 0;
        });

        let slowest =
            |shard: &Shard| shard.links.all().iter().map(|link| link.awaited_heartbeat()).max();
        for interval in self.shards.collect(slowest).await.into_iter().flatten() {
            self.advise_heartbeat(interval);
        }
    }

    /// Announces to the other servers that a connection with a session was granted the heartbeat
    /// `interval`, if that is longer than the interval which this server currently announces.
    pub(super) fn advise_heartbeat(&self, interval: Duration) {
        // Rounding up to whole seconds limits how many advisories a client can cause by asking for
        // ever longer intervals.
        let interval_s = interval.as_secs_f32().ceil() as u32;
        self.context.advisory.send_if_modified(|advisory| {
            let is_slower = interval_s > advisory.heartbeat_s;
            advisory.heartbeat_s = advisory.heartbeat_s.max(interval_s);
            is_slower
        });
    }

    /// Announces that Pusher sockets were closed because of an outage, so that their members get
    /// time to reconnect before they expire.
    pub(super) fn advise_closed_sockets(&self) {
        self.advisories.prolong_closed_sockets();
        self.context.advisory.send_modify(|advisory| advisory.has_closed_sockets = true);
    }

    pub(super) async fn handle_advisory(&self, from: NodeId, advisory: Advisory) {
        tracing::debug!(server = from.0, ?advisory, "advisory received");
        if advisory.is_postponing {
            *self.advisories.postponement() = Some((from, Instant::now() + Advisory::LIFETIME));
        } else {
            self.advisories.postponement().take_if(|(node, _)| *node == from);
        }

        if advisory.is_draining {
            let members = self.backend.cluster().members;
            if let Some(sender) = members.iter().find(|member| member.status.node == from) {
                let generation = self.generation(&sender.status);
                self.advisories.draining.insert(clock::now(), from, generation);
            }
        }

        self.backend.advise(from, advisory).await;
    }

    pub(super) fn is_draining(&self, member: &MemberStatus) -> bool {
        if member.node == self.context.node() {
            return !self.is_accepting();
        }
        member.state == MemberState::Up
            && self.advisories.draining.contains(clock::now(), member.node, self.generation(member))
    }

    /// A number that changes when a member restarts. For a gateway, that is its epoch, the log
    /// position at which it joined. Otherwise it is the number of connections that this server has
    /// had to the member.
    fn generation(&self, member: &MemberStatus) -> u64 {
        match self.context.config.log {
            Some(_) => member.epoch.unwrap_or_default(),
            None => self.context.metrics.peer_link_count(member.node),
        }
    }

    pub(super) fn postponement_warning(&self) -> Option<StatusWarning> {
        let (node, until) = (*self.advisories.postponement())?;
        if Instant::now() >= until {
            return None;
        }

        let message = format!(
            "server {node} postpones the expiry of sessions that an incident has cut off, by at \
             most five minutes, while their clients reconnect"
        );
        Some(StatusWarning::new("expiry_postponed".to_owned(), message))
    }
}

const STOPPING: Advisory = Advisory {
    heartbeat_s: 0,
    is_closing: true,
    has_closed_sockets: false,
    is_draining: true,
    is_postponing: false,
    process: 0,
};
/// How long a shutdown runs before the server starts to repeat to its peers that it is closing its
/// connections.
///
/// A quicker shutdown needs no repetition, and its exit would only interrupt the handshakes that
/// the repetition starts with the peers.
const QUICK_SHUTDOWN: Duration = Duration::from_millis(500);
/// How long an unresponsive server can delay another's drain or shutdown.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);
