//! The Python client: its wheel, and the `python` step of `cargo xtask test`, which runs its unit tests.
//!
//! The `python` integration test uses the same virtual environment to test the client against servers.

use std::path::{Path, PathBuf};

use crate::process::{Result, Task};
use crate::tools;
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace) -> Result {
    let dir = workspace.root.join("client-python");
    let python = tools::python(workspace)?;
    Task::new(&python)
        .args("-m unittest discover --start-directory tests".split(' '))
        .env("PYTHONPATH", "src")
        .run(&dir)
}

/// Writes the client's wheel to `dir`, and returns its path.
pub(crate) fn build_wheel(workspace: &Workspace, dir: &Path) -> Result<PathBuf> {
    Task::new(tools::flit(workspace)?)
        .args(["-m", "flit_core.wheel", "client-python", "--outdir"])
        .arg(dir.display().to_string())
        .run(&workspace.root)?;
    Ok(dir.join(concat!("rollcall_client-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl")))
}
