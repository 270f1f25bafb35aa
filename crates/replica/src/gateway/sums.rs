//! Detects diverged gateways. Each gateway periodically computes a checksum of its state, and compares it with the
//! one that the coordinator appends to the log.

use super::entry::Step;
use super::queue::Waiter;
use super::{Gateway, Output};
use crate::ClientOutput;
use crate::consensus::ids::Index;

impl Gateway {
    /// Computes the state's checksum when one is due. The coordinator also appends it to the log.
    pub(super) fn sum_up(&mut self) {
        let applied = self.state.directory.applied();
        let is_new = self.sums.back().is_none_or(|(last, _)| *last < applied);
        if applied.0.is_multiple_of(SUM_EVERY) && is_new {
            let sum = self.state.sum();
            self.sums.push_back((applied, sum));
            if self.sums.len() > SUMS {
                self.sums.pop_front();
            }
            if self.keeper.is_on() {
                self.queue.push(Step::Sum(applied, sum), Waiter::Nobody);
            }
        }
    }

    /// Compares the coordinator's checksum at index `after` with the local one, and requests a snapshot if they
    /// differ.
    pub(super) fn compare(&mut self, after: Index, theirs: u64) {
        let differs = |(at, ours): &(Index, u64)| *at == after && *ours != theirs;
        if self.sums.iter().any(differs) {
            self.differs = true;
            self.outputs.extend([Output::Differs, Output::Client(ClientOutput::CutOff)]);
            self.load();
        }
    }
}

/// The number of commands between checksums.
pub(super) const SUM_EVERY: u64 = 1_024;
/// The number of checksums retained, since the coordinator's arrive with a delay.
const SUMS: usize = 64;
