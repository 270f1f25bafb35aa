//! What servers announce to each other about their clients, outside the log (R31b).
//!
//! An advisory can only delay an expiry, so it may be lost. Every server keeps the latest ones,
//! because a server that has frozen can no longer be asked.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use serde::{Deserialize, Serialize};

use super::Cause;

/// A server's advisory. Servers of different versions exchange it as JSON, so only add fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Advisory {
    /// The longest heartbeat interval that the server's clients were granted, in seconds. Zero if
    /// all use the server's own.
    pub heartbeat_s: u32,
    /// Whether the server is closing its client connections, because it stops or is cut off.
    pub is_closing: bool,
    /// Whether many clients wait for their handshake, so that any may need long to reconnect.
    pub is_crowded: bool,
    /// Whether the server leads or coordinates, and postpones expiry for a returning crowd.
    pub is_postponing: bool,
}

impl Advisory {
    /// How often a server repeats an advisory that differs from the default.
    pub const INTERVAL: Duration = Duration::from_secs(5);
    /// How long an advisory applies. It outlasts one lost repetition.
    pub const LIFETIME: Duration = Self::INTERVAL.saturating_mul(3);
}

/// The latest advisory of each server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Advisories(BTreeMap<NodeId, Received>);

/// An advisory and its arrival.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    advisory: Advisory,
    at: Instant,
    /// Whether it is the first to announce that the server is closing its connections.
    pub(super) begins_closing: bool,
}

impl Advisories {
    pub(crate) fn insert(&mut self, now: Instant, node: NodeId, advisory: Advisory) -> &Received {
        let begins_closing = advisory.is_closing && self.cause(now, node) == Cause::Disconnect;
        let received = Received { advisory, at: now, begins_closing };
        self.0.entry(node).insert_entry(received).into_mut()
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Received> {
        self.0.get(&node)
    }

    pub(super) fn each(&self) -> impl Iterator<Item = &Received> {
        self.0.values()
    }

    /// Why a client connection of this server has closed.
    pub(crate) fn cause(&self, now: Instant, node: NodeId) -> Cause {
        match self.get(node) {
            Some(Received { advisory, at, .. })
                if advisory.is_closing && now.since(*at) < Advisory::LIFETIME =>
            {
                Cause::Incident
            }
            _ => Cause::Disconnect,
        }
    }
}

impl Received {
    pub(super) const fn is_crowded(&self) -> bool {
        self.advisory.is_crowded
    }

    /// When the server's clients with a slow heartbeat notice that it has failed by `incident`.
    pub(super) fn loss_noticed_by(&self, incident: Instant) -> Option<Instant> {
        if self.advisory.heartbeat_s == 0 {
            return None;
        }

        let failed_by = incident.min(self.at + Advisory::LIFETIME);
        Some(failed_by + Duration::from_secs(self.advisory.heartbeat_s.into()))
    }
}
