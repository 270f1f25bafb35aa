//! `cargo xtask check-macos`: type-checks and lints the product for Apple silicon, from any host.
//!
//! Zig compiles the C parts of the dependencies. Nothing is linked or run.

use std::path::Path;

use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{dev, tools};

const TARGET: &str = "aarch64-apple-darwin";

pub(crate) fn run(workspace: &Workspace) -> Result {
    tools::rust_target(workspace, TARGET)?;
    let python =
        tools::virtualenv(workspace, "zig", &["cargo-zigbuild==0.24.1", "ziglang==0.15.2"])?;
    Task::new(Path::new(&python).with_file_name("cargo-zigbuild").display().to_string())
        .args(["clippy", "--bin", "rollcall", "--target", TARGET])
        // Select the same packages as the development build, to reuse its compiled macros.
        .args(dev::PACKAGES.split(' '))
        .args(["--", "-D", "warnings"])
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_ZIGBUILD_PYTHON_PATH", python)
        .run(&workspace.root)
}
