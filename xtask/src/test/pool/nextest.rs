//! Runs suites together with cargo-nextest. `.config/nextest.toml` has the tests' weights and timeouts.

use std::collections::BTreeSet;
use std::fs;

use super::{Pool, cores, hunt_factor, no_match};
use crate::process::{Result, Task};
use crate::test::results::Results;
use crate::test::suite::{Suite, Tests, UNITS};
use crate::workspace::Workspace;

pub(super) fn run(
    workspace: &Workspace,
    nextest: Task,
    tests: &Tests,
    pool: &Pool,
    results: &mut Results,
) -> Result {
    let profile = if hunt_factor() > 1 { "hunt" } else { "default" };
    let targets: BTreeSet<_> = tests.suites.iter().flat_map(Suite::targets).collect();
    let nextest = nextest.args(["nextest", "run", "--no-tests=warn", "--profile", profile]);
    let nextest = tests.server.tests.select(workspace, nextest, "--cargo-profile");
    let nextest = tests
        .server
        .command(workspace, nextest)
        .args(targets)
        .arg(format!("--test-threads={}", SLOTS_PER_CORE * cores()))
        .args(pool.repeat.map(|rounds| format!("--stress-count={rounds}")))
        .args(std::env::var_os("RUST_TEST_NOCAPTURE").map(|_| "--success-output=immediate"))
        .args(tests.suites.iter().flat_map(|suite| ["-E".to_owned(), filterset(suite)]))
        .args(&pool.name);
    let junit = workspace.root.join("target/nextest").join(profile).join("junit.xml");
    if junit.exists() {
        fs::remove_file(&junit)?;
    }
    let outcome = nextest.run(&workspace.root);
    // There is no report if the tests did not compile.
    results.add_junit(&fs::read_to_string(junit).unwrap_or_default(), &tests.suites);
    outcome?;
    if results.is_empty() {
        return Err(no_match(tests, pool.name.as_deref()).into());
    }
    // With repetitions, nextest's exit code reflects only the last round.
    if results.failures().is_empty() {
        Ok(())
    } else {
        Err("a test failed in an earlier round".into())
    }
}

fn filterset(suite: &Suite) -> String {
    let mut terms = vec![match &*suite.name {
        UNITS => "not kind(test)".to_owned(),
        name => format!("binary(={name})"),
    }];
    if !suite.prefixes.is_empty() {
        terms.push(format!("test(/^({})/)", suite.prefixes.join("|")));
    }
    terms.extend(suite.skipped.iter().map(|text| format!("not test({text})")));
    terms.join(" & ")
}

/// More than one, because a test mostly waits for its servers.
const SLOTS_PER_CORE: usize = 5;
