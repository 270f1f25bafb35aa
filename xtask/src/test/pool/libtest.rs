//! Runs suites one after another with `cargo test`, for machines without cargo-nextest.

use super::{cores, no_match};
use crate::process::Result;
use crate::test::suite::{Suite, Tests};
use crate::workspace::Workspace;

pub(super) fn run(workspace: &Workspace, tests: &Tests, name: Option<&str>) -> Result {
    let mut errors = Vec::new();
    let mut has_match = false;
    for suite in &tests.suites {
        let cargo = tests.server.tests.cargo(workspace, "test --no-fail-fast");
        let mut cargo = tests
            .server
            .command(workspace, cargo)
            .args(suite.targets())
            .args(["--".to_owned(), format!("--test-threads={}", threads(suite))])
            .args(suite.skipped.iter().flat_map(|text| ["--skip", text]));
        // The harness cannot match a prefix, and reports success if a name matches nothing.
        if name.is_some() || !suite.prefixes.is_empty() {
            let list = cargo.clone().arg("--list").args(name).env("CARGO_TERM_QUIET", "true");
            let list = list.output(&workspace.root)?;
            let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
            let names: Vec<_> = names.filter(|name| suite.contains(name)).collect();
            if names.is_empty() {
                continue;
            }
            cargo = cargo.arg("--exact").args(names);
        }
        has_match = true;
        errors.extend(cargo.run(&workspace.root).err().map(|error| error.to_string()));
    }
    if !has_match {
        errors.push(no_match(tests, name));
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}

/// The harness has no weights, so all tests of a suite count alike.
fn threads(suite: &Suite) -> usize {
    match &*suite.name {
        "browser_engines" => 1,
        "browser_apps" | "end_to_end" => cores(),
        _ => 2 * cores(),
    }
}
