//! Distinguishes a mass disconnect from the steady rate at which users leave.
//!
//! For example, 10,000 users are online, and 50 usually leave within 2 s. If a proxy restarts and
//! 600 lose their last connection within 2 s, that is a mass disconnect: they are at least 100, at
//! least 5% of all, and at least four times the usual number.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::time::Instant;

use super::WINDOW;
use super::absence::SubjectKey;

/// The subjects that have recently lost their last connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Surge {
    /// When this server began to count disconnects.
    started: Instant,
    /// The subjects that lost their last connection within the last [`WINDOW`], and when. Each
    /// subject appears once.
    window: VecDeque<(Instant, SubjectKey)>,
    counted: BTreeSet<SubjectKey>,
    /// The subjects in `window` that have not reconnected.
    absent: BTreeSet<SubjectKey>,
    /// The times of the disconnects in the [`HISTORY`] before the current window. They give the
    /// usual rate at which users leave.
    earlier: VecDeque<Instant>,
}

impl Surge {
    pub(super) fn new(now: Instant) -> Self {
        Self { started: now, ..Self::default() }
    }

    /// Records that a subject (user) has lost its last connection, and returns whether that is part
    /// of a mass disconnect. `all` is the number of subjects with a live session.
    pub(super) fn handle_loss(&mut self, now: Instant, subject: SubjectKey, all: usize) -> bool {
        while let Some((at, old)) = self.window.pop_front_if(|(at, _)| now.since(*at) > WINDOW) {
            self.counted.remove(&old);
            self.absent.remove(&old);
            self.earlier.push_back(at);
        }
        while self.earlier.pop_front_if(|at| now.since(*at) > WINDOW + HISTORY).is_some() {}

        if self.counted.insert(subject.clone()) {
            self.window.push_back((now, subject.clone()));
        }
        self.absent.insert(subject);

        let absent = self.absent.len();
        let observed = now.since(self.started).saturating_sub(WINDOW).min(HISTORY);
        let is_unusual = if observed < WINDOW {
            // This server has not counted disconnects for long enough to know their usual rate.
            // Until it has, they count as unusual if at least half of all users have lost their
            // connections within the period `WINDOW`, because that is never normal.
            2 * absent >= all
        } else {
            let usual = self.earlier.len() as f64 * WINDOW.div_duration_f64(observed);
            absent as f64 >= RATE_FACTOR * usual
        };
        is_unusual && absent >= MIN_SUBJECTS && 100 * absent >= MIN_PERCENT * all
    }

    pub(super) fn handle_return(&mut self, subject: &SubjectKey) {
        self.absent.remove(subject);
    }
}

const MIN_SUBJECTS: usize = 100;
/// A mass disconnect affects at least this percentage of all subjects.
const MIN_PERCENT: usize = 5;
/// A mass disconnect loses subjects at least this many times as fast as usual.
const RATE_FACTOR: f64 = 4.0;
/// The period over which the usual rate of disconnects is measured.
const HISTORY: Duration = Duration::from_secs(30);
