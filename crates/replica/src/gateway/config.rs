//! The settings of a gateway's state machine, and their defaults.

use std::time::Duration;

use crate::directory::{Bounds, MessageBounds};

/// What must be known at the start.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How long a session outlives its last link, where this gateway is the keeper; as the next two.
    pub grace: Duration,
    /// How many of everything there may be.
    pub bounds: Bounds,
    /// How much of what is said is kept.
    pub messages: MessageBounds,
    /// How long a request waits for the log before it is answered that it is not heard.
    pub patience: Duration,
    /// How long nothing is heard of the log before clients are told to move, and how long it may take for a batch before
    /// this gateway gives up its place.
    pub cutoff: Duration,
    /// How long the log keeps what nobody needs: a gateway may be on its way with the state of another one.
    pub trimmed_after: Duration,
    /// It keeps no more than about three times so many bytes, for as long as gateways write down what they have.
    pub trimmed_after_bytes: u64,
    /// How long a message that is not in the state may stay in snapshots, if this gateway is the coordinator.
    pub erase_within: Duration,
    /// How many steps are applied before what else happens has its turn.
    pub apply_at_once: u64,
}

impl Config {
    /// The default of `patience`.
    pub const PATIENCE: Duration = Duration::from_secs(1);
    /// The default of `cutoff`: longer than an etcd is without a leader.
    pub const CUTOFF: Duration = Duration::from_secs(5);
    /// The default of `trimmed_after`.
    pub const TRIMMED_AFTER: Duration = Duration::from_secs(60);
    /// The default of `trimmed_after_bytes`: an etcd has room for 2 GB, with what it has not cleared up yet.
    pub const TRIMMED_AFTER_BYTES: u64 = 256 << 20;
    /// The default of `apply_at_once`: a few milliseconds' work.
    pub const APPLY_AT_ONCE: u64 = 1_024;
}
