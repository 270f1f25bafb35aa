//! `cargo xtask team-app`: builds and runs the example application.
//!
//! It works on a copy in `target/team-app`, so that dependencies and secrets stay out of the source tree.

use std::fs;
use std::process::ExitCode;

use crate::process::{Result, Task, on_path};
use crate::workspace::Workspace;
use crate::{dev, npm, tools, web};

pub(crate) const SOURCE: &str = "examples/team-app";

pub(crate) fn run(workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
    if let Some(missing) = ["npm", "python3"].into_iter().find(|program| !on_path(program)) {
        return Err(format!(
            "`{missing}` is not on the PATH; install Node.js 22 and Python 3.10, or newer"
        )
        .into());
    }
    web::run(workspace)?;
    npm::run(workspace)?;
    build(workspace)?;
    dev::build(workspace)?;
    let task = Task::new(python(workspace)?)
        .arg("target/team-app/run.py")
        .args(args)
        .env("ROLLCALL_BIN", workspace.binary("debug").display().to_string());
    dev::exec(&task, workspace)
}

/// Installs the application's dependencies and bundles its pages. Needs the npm package.
pub(crate) fn build(workspace: &Workspace) -> Result {
    python(workspace)?;
    let project = workspace.root.join("target/team-app");
    // npm would keep an outdated client, because its version is the same.
    for stale in ["src", "node_modules/rollcall-client"].map(|name| project.join(name)) {
        if stale.exists() {
            fs::remove_dir_all(stale)?;
        }
    }
    Task::words("cp -R").args([SOURCE, "target"]).run(&workspace.root)?;
    Task::words("npm install --install-links --prefer-offline --no-package-lock --ignore-scripts --no-audit --no-fund")
        .run(&project)?;
    Task::words("npm run build").run(&project)
}

/// Returns an interpreter that has the application's requirements.
pub(crate) fn python(workspace: &Workspace) -> Result<String> {
    let requirements = fs::read_to_string(workspace.root.join(SOURCE).join("requirements.txt"))?;
    tools::virtualenv(workspace, "team-app", &requirements.lines().collect::<Vec<_>>())
}
