//! The state of one connection. [`super::links`] decides what its changes mean for the session.

use std::sync::Arc;
use std::time::Duration;

use super::path::{MAX_TIMEOUT, Path, Rank, Verdict};
use crate::id::{NodeId, RequestId};
use crate::json::{Field as _, Json, Object};
use crate::time::Instant;
use crate::wire::compact::Decoder;

/// A WebSocket connection to one server.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) url: Arc<str>,
    /// When the connection attempt began.
    pub(super) started_at: Instant,
    pub(super) phase: Phase,
    /// The token of the connection's latest `Hello`.
    pub(super) token: Option<String>,
    pub(super) renewal: Renewal,
    pub(super) decoder: Decoder,
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The connection is being established, and the current step has a deadline.
    Starting { step: Step, limit: StepDeadline },
    /// The server has accepted the session with a `Welcome`.
    Ready(Box<Ready>),
}

/// The state of a connection whose server has accepted the session.
#[derive(Debug)]
pub(super) struct Ready {
    pub(super) since: Instant,
    pub(super) node: NodeId,
    pub(super) path: Path,
    pub(super) role: Role,
    /// The slower heartbeat interval that the server allows on a standby connection.
    pub(super) standby_heartbeat: Option<Duration>,
    /// The server's limit on this session's messages per second, unless it is the default.
    pub(super) messages_s: Option<u64>,
    /// The payload of the connection's latest `Welcome`.
    pub(super) welcome: Arc<str>,
    /// Whether the connection has been the primary, or has taken part in the random draw for that
    /// role. Each connection takes part once, which spreads the clients over the servers.
    ///
    /// The flag is reset when the connection loses the primary role by going silent, so that it can
    /// be chosen again.
    pub(super) had_chance: bool,
    /// Whether the connection became the primary because the previous one went silent, and has not
    /// started a subscription since. Its first subscription may have many missed events to replay.
    pub(super) is_successor: bool,
    /// When to send the renewed token again, after the server could not process the `Hello` that
    /// carried it.
    pub(super) renew_at: Option<Instant>,
    pub(super) token_expires_at: Option<Instant>,
    pub(super) doubt: Option<Doubt>,
}

/// Marks a connection that its server may have closed while the client slept.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doubt {
    /// A response to the `Ping` with this id, or to a later one, proves that the connection
    /// survived the client's sleep.
    pub(super) from: RequestId,
    pub(super) is_checked: bool,
}

impl Ready {
    pub(super) fn new(now: Instant, node: NodeId, path: Path, welcome: &str) -> Self {
        Self {
            since: now,
            node,
            path,
            role: Role::Activating(RequestId(0)),
            standby_heartbeat: field_in(welcome, "standby_heartbeat_ms").map(Duration::from_millis),
            messages_s: field_in(welcome, "session_messages_s"),
            welcome: Arc::from(welcome),
            had_chance: false,
            is_successor: false,
            renew_at: None,
            token_expires_at: None,
            doubt: None,
        }
    }

    /// Whether the server is a gateway that sends the client the complete list of gateways. Such a
    /// gateway includes `max_connections` in its `Welcome`.
    pub(super) fn lists_gateways(&self) -> bool {
        field_in::<u64>(&self.welcome, "max_connections").is_some()
    }
}

pub(super) fn field_in<T: Json>(welcome: &str, name: &'static str) -> Option<T> {
    Option::find(&Object::read(welcome).ok()?, name).ok()?
}

/// The kind of heartbeat that the client last requested for a connection: the normal interval
/// (active), or the longer interval of an unused standby connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The connection is switching from the slower standby heartbeat back to the normal interval.
    /// The response to the `Ping` with this id, or to a later one, confirms the switch.
    Activating(RequestId),
    Active,
    Standby,
}

/// The progress of sending a renewed token to a connection's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Done,
    /// The token must be renewed. A `Hello` with the new token is sent as soon as the connection is
    /// established.
    Due,
    Sent(RequestId),
}

/// The current step of establishing a connection.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// The driver, the platform's I/O code that runs this session, is opening the socket.
    Opening,
    /// The `Hello` with this id awaits its response.
    Greeting { hello: RequestId },
}

/// The deadline of one stage of connecting. It may be extended once, if the client slept through
/// it.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepDeadline {
    at: Instant,
    extended: bool,
}

impl StepDeadline {
    pub(super) fn new(at: Instant) -> Self {
        Self { at, extended: false }
    }
}

impl Link {
    pub(super) fn deadline(&self) -> Instant {
        match &self.phase {
            Phase::Starting { limit, .. } => limit.at,
            Phase::Ready(ready) => {
                let next = ready.path.poll_timeout();
                ready.renew_at.map_or(next, |at| at.min(next))
            }
        }
    }

    /// Handles the client's wake-up from sleep. A connection that is still being established gets
    /// more time, and an established one is checked with a `Ping`.
    pub(super) fn handle_wake(&mut self, now: Instant) -> Option<Verdict> {
        match &mut self.phase {
            Phase::Starting { limit, .. } => {
                if !limit.extended {
                    limit.extended = true;
                    limit.at = limit.at.max(now + MAX_TIMEOUT);
                }
                None
            }
            Phase::Ready(ready) => Some(ready.path.handle_wake(now)),
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Verdict> {
        match &mut self.phase {
            Phase::Starting { limit, .. } => (limit.at <= now).then_some(Verdict::Dead),
            Phase::Ready(ready) => {
                if ready.renew_at.take_if(|at| *at <= now).is_some() {
                    self.renewal = Renewal::Due;
                }
                ready.path.handle_timeout(now)
            }
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.ready().is_some_and(|ready| ready.path.is_silent())
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.phase, Phase::Starting { step: Step::Opening, .. })
    }

    /// The id of the initial `Hello`, while it awaits its `Welcome`.
    pub(super) fn hello(&self) -> Option<RequestId> {
        match self.phase {
            Phase::Starting { step: Step::Greeting { hello }, .. } => Some(hello),
            _ => None,
        }
    }

    /// Whether the connection is established and its server responds normally.
    pub(super) fn is_healthy(&self, now: Instant) -> bool {
        self.ready().is_some_and(|ready| ready.path.rank(now) == Rank::Healthy) && !self.is_silent()
    }

    /// The state of the established connection, or `None` before its `Welcome`.
    pub(super) fn ready(&self) -> Option<&Ready> {
        match &self.phase {
            Phase::Ready(ready) => Some(ready),
            Phase::Starting { .. } => None,
        }
    }

    pub(super) fn ready_mut(&mut self) -> Option<&mut Ready> {
        match &mut self.phase {
            Phase::Ready(ready) => Some(ready),
            Phase::Starting { .. } => None,
        }
    }
}
