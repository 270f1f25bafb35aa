//! Scenario tests for the consensus state machine. The simulated cluster is in `test_cluster`.

mod election;
mod large;
mod peers;
mod scripted;
mod slow_disks;
mod start;

use super::entry::Op;
use super::ids::Index;
use super::{RoleKind, StopReason};
use crate::test_cluster::World;
