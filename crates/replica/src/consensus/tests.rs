//! Scenarios of the consensus core.
//!
//! Owns no world: that is [`crate::world`].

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
