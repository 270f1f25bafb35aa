//! Builds the binary of the Linux packages and the container image with profile-guided
//! optimization (decision 0067).
//!
//! Each build records a new profile, because a profile is specific to its source and compiler.

use std::fs;
use std::path::{Path, PathBuf};

use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{dev, figures, tools};

/// Builds `target/release/rollcall`. Only a build on Linux uses profile-guided optimization.
pub(crate) fn build(workspace: &Workspace) -> Result {
    if !super::IS_LINUX {
        return dev::build_release(workspace);
    }
    let merger = llvm_profdata(workspace)?;
    tools::make(workspace)?;

    let samples = workspace.target.join("profile-samples");
    let profile = workspace.target.join("rollcall.profdata");
    // Do not link the instrumented binary statically. Instrumentation keeps the linker from
    // dropping unused code, and that code needs symbols that the static glibc lacks.
    let instrumented = compile(workspace, "generate", &samples, None)?;
    train(workspace, &instrumented, &samples)
        .map_err(|error| format!("training failed: {error}"))?;
    Task::new(merger.display().to_string())
        .args(["merge", "--output"])
        .args([&profile, &samples].map(|path| path.display().to_string()))
        .run(&workspace.root)?;

    let optimized = compile(workspace, "use", &profile, dev::static_linkage(workspace))?;
    install(workspace, &optimized)
}

/// Copies an existing server to `target/release/rollcall`.
pub(crate) fn install(workspace: &Workspace, server: &Path) -> Result {
    let binary = workspace.binary("release");
    let copy = binary.with_extension("new");
    fs::create_dir_all(workspace.target.join("release"))?;
    fs::copy(server, &copy).map_err(|error| format!("{}: {error}", server.display()))?;

    // The existing `binary` is a hard link into Cargo's build cache. Writing to it would change the
    // cached file too, so replace it by a rename.
    Ok(fs::rename(copy, binary)?)
}

/// Builds the server with the compiler flag `-Cprofile-{stage}={path}`, and returns the binary's
/// path. The stage `generate` makes a binary that records a profile, and `use` optimizes with one.
fn compile(
    workspace: &Workspace,
    stage: &str,
    path: &Path,
    linkage: Option<&str>,
) -> Result<PathBuf> {
    // Pass `--target` even though it is the host. Cargo then does not apply the `-Cprofile-*` flag
    // to build scripts and procedural macros.
    let host = Task::words("rustc --print host-tuple").output(&workspace.root)?;
    let host = host.trim();

    Task::words("cargo rustc --locked --package rollcall-cli --bin rollcall --release")
        .args(["--target", host, "--"])
        .args(linkage)
        .env("CARGO_ENCODED_RUSTFLAGS", format!("-Cprofile-{stage}={}", path.display()))
        .run(&workspace.root)?;
    Ok(workspace.target.join(host).join("release/rollcall"))
}

/// Runs the [`TRAINING`] benchmark workloads against the instrumented binary. Each server process
/// writes its raw profile (how often its code ran) to the directory `samples`.
fn train(workspace: &Workspace, instrumented: &Path, samples: &Path) -> Result {
    if samples.exists() {
        fs::remove_dir_all(samples)?;
    }

    figures::comparison(instrumented)
        .args(TRAINING.split_whitespace())
        .env("LLVM_PROFILE_FILE", samples.join("%p.profraw").display().to_string())
        .run(&workspace.root)
}

/// The program that merges profiles. It must be that of the compiler's own LLVM.
pub(super) fn llvm_profdata(workspace: &Workspace) -> Result<PathBuf> {
    let libraries = Task::words("rustc --print target-libdir").output(&workspace.root)?;
    let program = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");

    if !program.is_file() {
        Task::words("rustup component add llvm-tools").run(&workspace.root)?;
    }
    Ok(program)
}

/// The arguments of `cargo xtask bench compare`, which name the workloads that record the profile.
///
/// Code that no workload runs is optimized for size instead of speed. The `centrifugo-*` workloads
/// are included because they run logins and HTTP publishes. They do not need Centrifugo itself.
const TRAINING: &str = "chat-max-3 chat-max-1 chat-paced-3 conditional-3 join-3 write lookup \
    centrifugo-publishes-1 centrifugo-publishes-3 centrifugo-connect-1 centrifugo-rooms-1 \
    --only rollcall,rollcall-disk --rounds 2 --patience 0";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installing_a_server_leaves_cargos_cache_intact() -> Result {
        let root = Workspace::load()?.target.join("installed-server");
        let workspace = Workspace { root: root.clone(), target: root.clone(), tests: [].into() };
        let binary = workspace.binary("release");
        let _ = fs::remove_dir_all(&root);
        fs::create_dir_all(root.join("release"))?;
        fs::write(root.join("cached"), "plain")?;
        fs::hard_link(root.join("cached"), &binary)?;
        fs::write(root.join("packed"), "shipped")?;

        install(&workspace, &root.join("packed"))?;
        install(&workspace, &binary)?;
        assert!(install(&workspace, &root.join("missing")).is_err());

        assert_eq!(fs::read_to_string(binary)?, "shipped");
        assert_eq!(fs::read_to_string(root.join("cached"))?, "plain");
        Ok(fs::remove_dir_all(root)?)
    }
}
