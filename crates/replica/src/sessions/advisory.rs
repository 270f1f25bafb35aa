//! *Advisories*: what servers announce to each other about their clients, outside the log (R31b).
//!
//! An advisory may be lost, which only makes a session expire earlier or later. The module `timers`
//! interprets them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A server's advisory. Servers of different versions exchange it as JSON, and ignore the fields
/// that they do not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Advisory {
    /// The longest heartbeat interval among this server's client connections that have a session,
    /// in seconds. Zero if all of them use the server's default interval.
    pub heartbeat_s: u32,
    /// Whether the server is closing its client connections, because it stops or is cut off.
    pub is_closing: bool,
    /// Whether the server has closed its Pusher clients' sockets because of an outage that is still
    /// going on or has just ended.
    pub has_closed_sockets: bool,
    /// Whether the server accepts no further client before it exits. Only the status uses it.
    pub is_draining: bool,
    /// Whether the server is the leader or coordinator, and is postponing the expiry of sessions
    /// because many clients are still reconnecting after an incident.
    pub is_postponing: bool,
    /// A random id of the server's process. It lets the receiver distinguish a server that has
    /// restarted from one that kept running, and so kept its connections.
    pub process: u32,
}

impl Advisory {
    /// How often a server repeats its advisory, as long as it has something to announce, such as
    /// clients with slow heartbeats.
    pub const INTERVAL: Duration = Duration::from_secs(5);
    /// How long an advisory stays valid after it arrives. That is three intervals, so it stays
    /// valid if one repetition is lost.
    pub const LIFETIME: Duration = Self::INTERVAL.saturating_mul(3);
}
