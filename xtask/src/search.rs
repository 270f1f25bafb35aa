//! The searches for faults of the replication protocol: simulated clusters from seeds, and models
//! explored whole. Their long forms are commands of their own, their short ones steps of
//! `cargo xtask test`.
//!
//! What is searched is the packages' own business.

use std::path::Path;

use crate::process::{Result, Task};

/// The packages that search. Their tests are built with the profile `search`: fast, with all
/// assertions.
pub(crate) const PACKAGES: [&str; 2] = ["rollcall-simulation", "rollcall-checker"];

/// Simulates clusters.
pub(crate) fn simulation<A: Into<String>>(args: impl IntoIterator<Item = A>) -> Task {
    cargo("run", &["rollcall-simulation"]).args(["--quiet", "--bin", "simulate", "--"]).args(args)
}

/// Explores the models with these names, or all.
pub(crate) fn models<A: Into<String>>(names: impl IntoIterator<Item = A>) -> Task {
    cargo("run", &["rollcall-checker"]).args(["--quiet", "--bin", "check", "--"]).args(names)
}

/// Runs a fixed set of seeds, each twice to check that runs are deterministic.
pub(crate) fn check_seeds(root: &Path, target: &Path) -> Result {
    // `cargo run` takes one package only, which would compile `replica` apart from the tests' build.
    cargo("build", &PACKAGES).args(["--bin", "simulate"]).run(root)?;
    Task::new(target.join("search/simulate").display().to_string())
        .args(["--seeds", "4000", "--twice"])
        .env("GLIBC_TUNABLES", VECTOR_COPIES)
        .run(root)
}

/// Runs the test targets with this name.
pub(crate) fn test(name: &str) -> Task {
    cargo("test", &PACKAGES).args(["--no-fail-fast", "--test", name, "--", "--nocapture"])
}

/// Fault injection is always compiled in, so that all searches share one build. A fault is inactive
/// until a test plants it.
fn cargo(command: &str, packages: &[&str]) -> Task {
    Task::words(&format!("cargo {command} --locked --profile search --features faults,mimalloc"))
        .args(packages.iter().flat_map(|package| ["--package", package]))
        .env("GLIBC_TUNABLES", VECTOR_COPIES)
}

/// The checker copies a server of a few KiB at each step. For that size, glibc can pick `rep movsb`, which is
/// many times slower than vector instructions on some AMD processors.
const VECTOR_COPIES: &str = "glibc.cpu.x86_rep_movsb_threshold=1048576";
