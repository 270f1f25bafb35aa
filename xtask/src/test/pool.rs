//! Runs tests in real time, in a pool that is sized by the machine's cores: once, or repeatedly.
//!
//! cargo-nextest runs the pool if it is installed, and `cargo test` otherwise.

mod libtest;
mod nextest;

use std::num::NonZeroU32;
use std::sync::mpsc::{TryRecvError, channel};
use std::thread;

use super::results::Results;
use super::suite::{Tests, UNITS};
use crate::orphans;
use crate::process::{Result, Task};
use crate::tools::{self, OptionalTool};
use crate::workspace::Workspace;

/// What the command line adds to a step's tests.
#[derive(Default)]
pub(super) struct Pool {
    /// Text that a test's name must contain.
    pub(super) name: Option<String>,
    /// How often to run the tests on an idle machine, and again under load.
    pub(super) repeat: Option<NonZeroU32>,
}

impl Pool {
    pub(super) fn run(
        &self,
        workspace: &Workspace,
        tests: &Tests,
        results: &mut Results,
    ) -> Result {
        let nextest = tools::find_nextest(workspace).map(orphans::adopt);
        if nextest.is_none() {
            eprintln!("note: `cargo xtask test nextest` installs a runner that times each test");
        }
        let tests = without_missing_tools(workspace, tests);
        self.run_with(nextest.as_ref(), workspace, &tests, results)
    }

    fn run_with(
        &self,
        nextest: Option<&Task>,
        workspace: &Workspace,
        tests: &Tests,
        results: &mut Results,
    ) -> Result {
        let name = self.name.as_deref();
        let rounds = self.repeat.map_or(1, u32::from);
        let mut run = || match nextest {
            Some(nextest) => nextest::run(workspace, nextest.clone(), tests, self, results),
            None => (0..rounds).try_for_each(|_| libtest::run(workspace, tests, name)),
        };
        run()?;
        if self.repeat.is_some() {
            eprintln!("== {rounds} idle rounds passed; repeating them under load");
            under_load(run).map_err(|error| format!("under load: {error}"))?;
        }
        Ok(())
    }

    /// How many times longer than usual the tests may take.
    pub(super) fn time_factor(&self) -> u32 {
        let rounds = self.repeat.map_or(1, |rounds| rounds.get().saturating_mul(2));
        rounds.saturating_mul(hunt_factor())
    }
}

/// Whether an optional tool could be installed is not known when the steps are planned.
fn without_missing_tools(workspace: &Workspace, tests: &Tests) -> Tests {
    let mut tests = tests.clone();
    for tool in OptionalTool::ALL.iter().filter(|tool| !tool.is_installed(workspace)) {
        let suites = tests.suites.iter_mut().filter(|suite| suite.name != UNITS);
        suites.for_each(|suite| suite.skipped.extend(tool.tests()));
    }
    tests
}

/// The error for a selection without tests.
fn no_match(tests: &Tests, name: Option<&str>) -> String {
    let advice = match tests.server.store {
        Some(_) => "gateways.rs and ci.rs in xtask/src/test list what is skipped on gateways",
        None => "check the spelling, and that the test is not skipped in this build or by --ci",
    };
    format!("no test of this step has `{}` in its name; {advice}", name.unwrap_or_default())
}

/// Calls `run` while busy threads compete for every core.
fn under_load(run: impl FnOnce() -> Result) -> Result {
    thread::scope(|scope| {
        let spin = |_| {
            let (sender, receiver) = channel::<()>();
            scope.spawn(move || while receiver.try_recv() == Err(TryRecvError::Empty) {});
            sender
        };
        // Dropping the senders stops the threads, also after a panic.
        let _senders: Vec<_> = (0..BUSY_THREADS_PER_CORE * cores()).map(spin).collect();
        run()
    })
}

/// The factor by which some tests repeat their faults.
fn hunt_factor() -> u32 {
    std::env::var("ROLLCALL_HUNT").ok().and_then(|text| text.parse().ok()).unwrap_or(1).max(1)
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

const BUSY_THREADS_PER_CORE: usize = 2;

#[cfg(all(test, target_os = "linux"))]
mod tests;
