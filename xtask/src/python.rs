//! The `python` step of `cargo xtask test`: runs the Python client's unit tests and builds its wheel in
//! `target/python`.
//!
//! The `python` integration test uses the same virtual environment to test the client against servers.

use crate::process::{Result, Task};
use crate::tools;
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace) -> Result {
    let dir = workspace.root.join("client-python");
    let python = tools::python(workspace)?;
    Task::new(&python)
        .args("-m unittest discover --start-directory tests".split(' '))
        .env("PYTHONPATH", "src")
        .run(&dir)?;
    let wheels = workspace.root.join("target/python").display().to_string();
    Task::new(&python)
        .args("-m pip wheel --quiet --disable-pip-version-check --no-deps . --wheel-dir".split(' '))
        .arg(wheels)
        .run(&dir)
}
