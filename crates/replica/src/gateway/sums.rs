//! Whether all gateways have the same state: now and then each takes a sum of its own, and the keeper says in the log which
//! one it should be.

use super::entry::Step;
use super::queue::Waiter;
use super::{Gateway, Output};
use crate::ClientOutput;
use crate::consensus::ids::Index;

impl Gateway {
    /// Takes the sum of the state when it is due. The keeper tells all.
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

    /// The state of the gateway that joined first had this sum.
    pub(super) fn compare(&mut self, after: Index, theirs: u64) {
        let differs = |(at, ours): &(Index, u64)| *at == after && *ours != theirs;
        if self.sums.iter().any(differs) {
            self.differs = true;
            self.outputs.extend([Output::Differs, Output::Client(ClientOutput::CutOff)]);
            self.load();
        }
    }
}

/// After so many commands the states of all gateways are compared.
pub(super) const SUM_EVERY: u64 = 1_024;
/// So many sums are kept: what the keeper says is of a while ago.
const SUMS: usize = 64;
