//! `cargo xtask dev`: builds the browser client and the server, then replaces itself with `rollcall dev`.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{tools, web};

/// The cargo flags that select the packages for unoptimized builds. Cargo unifies features over the selected
/// packages, so any other selection would compile the dependencies again. The flags omit jemalloc, which takes a
/// minute to compile and is slow when unoptimized. They include the hooks for planted faults, which only a unit test
/// can activate.
pub(crate) const PACKAGES: &str = "--locked --workspace --exclude xtask --exclude rollcall-client-wasm \
    --exclude rollcall-bench --no-default-features --features faults";

/// The flag that names a server to run instead of building one.
pub(crate) const BINARY: &str = "--binary=";

pub(crate) fn run(workspace: &Workspace, mut args: Vec<String>) -> Result<ExitCode> {
    let is_release = args.extract_if(.., |arg| arg == "--release").count() > 0;
    let given = args.extract_if(.., |arg| arg.starts_with(BINARY)).last();
    let binary = match &given {
        Some(flag) => std::path::absolute(&flag[BINARY.len()..])?,
        None => workspace.binary(if is_release { "release" } else { "debug" }),
    };
    let hint = if binary.is_file() { "" } else { " (the first build takes a few minutes)" };
    eprintln!("[1/3] building the browser client{hint}");
    web::run(workspace)?;
    eprintln!("[2/3] building the server{hint}");
    if given.is_some() {
        eprintln!("note: using {} instead", binary.display());
    } else if is_release {
        build_release(workspace)?;
    } else {
        build(workspace)?;
        eprintln!(
            "note: this build is unoptimized; use `cargo xtask dev --release` to measure speed"
        );
    }
    eprintln!("[3/3] starting the cluster");
    exec(&Task::new(binary.display().to_string()).arg("dev").args(args), workspace)
}

/// Builds the unoptimized `rollcall` binary.
pub(crate) fn build(workspace: &Workspace) -> Result {
    tools::make(workspace)?;
    Task::words(&format!("cargo build {PACKAGES} --bin rollcall")).run(&workspace.root)
}

/// Builds the `rollcall` binary with the release profile, statically linked if this machine can.
pub(crate) fn build_release(workspace: &Workspace) -> Result {
    tools::make(workspace)?;
    // The static linking flag applies only to the final link, so the compiled dependencies are shared with `cargo build
    // --release`.
    let linkage = static_linkage(workspace).map(|flag| ["--", flag]);
    Task::words("cargo rustc --locked --package rollcall-cli --bin rollcall --release")
        .args(linkage.into_iter().flatten())
        .run(&workspace.root)
}

/// The compiler flag for static linking, if this machine supports it.
pub(crate) fn static_linkage(workspace: &Workspace) -> Option<&'static str> {
    tools::has_static_glibc(workspace).then_some("-Ctarget-feature=+crt-static")
}

/// Replaces this process with the task, so that the task receives Ctrl-C directly and determines the exit status.
#[cfg(unix)]
pub(crate) fn exec(task: &Task, workspace: &Workspace) -> Result<ExitCode> {
    use std::os::unix::process::CommandExt as _;
    let error = task.command(&workspace.root).exec();
    Err(format!("could not start ({error}): {task}").into())
}

/// Runs the task as a child, and returns its exit code.
#[cfg(not(unix))]
pub(crate) fn exec(task: &Task, workspace: &Workspace) -> Result<ExitCode> {
    task.status(&workspace.root)
}

/// Builds the release binary of an earlier commit in a separate directory, and returns its path.
pub(crate) fn build_earlier(workspace: &Workspace, commit: &str) -> Result<PathBuf> {
    let revision = format!("{commit}^{{commit}}");
    let revision = Task::words("git rev-parse --verify").arg(revision).output(&workspace.root)?;
    let dir = workspace.target.join("before").join(revision.trim());
    std::fs::create_dir_all(&dir)?;
    let archive = dir.join("source.tar").display().to_string();
    Task::words("git archive --output").args([&archive, revision.trim()]).run(&workspace.root)?;
    Task::words("tar -xf").arg(archive).run(&dir)?;
    Task::words("cargo build --locked --release --bin rollcall --target-dir target").run(&dir)?;
    Ok(dir.join("target/release/rollcall"))
}

/// The commit of the latest release.
pub(crate) const RELEASED: &str = "bccc726c";
