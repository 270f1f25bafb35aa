//! Type-checks and lints for other systems, from any host: the product for Apple silicon (`cargo xtask check-macos`),
//! and xtask for Windows.
//!
//! Zig compiles the C parts of the dependencies. Nothing is linked or run.

use std::path::Path;

use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{dev, tools};

pub(crate) fn macos(workspace: &Workspace) -> Result {
    // Select the same packages as the development build, to reuse its compiled macros.
    let packages = dev::PACKAGES.replace("--features faults", "--bin rollcall");
    clippy(workspace, "aarch64-apple-darwin", &packages)
}

pub(crate) fn xtask_on_windows(workspace: &Workspace) -> Result {
    // Zig cannot compile libdeflate's AVX-512 code, so check for ARM.
    clippy(workspace, "aarch64-pc-windows-gnullvm", "--locked --package xtask")
}

fn clippy(workspace: &Workspace, target: &str, selection: &str) -> Result {
    tools::rust_target(workspace, target)?;
    let python =
        tools::virtualenv(workspace, "zig", &["cargo-zigbuild==0.24.1", "ziglang==0.15.2"])?;
    Task::new(Path::new(&python).with_file_name("cargo-zigbuild").display().to_string())
        .args(["clippy", "--target", target])
        .args(selection.split_whitespace())
        .args(["--", "-D", "warnings"])
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_ZIGBUILD_PYTHON_PATH", python)
        .run(&workspace.root)
}
