//! `cargo xtask dist`: builds a Linux archive and a Debian package in `target/dist`.
//!
//! `cli/Cargo.toml` lists the package's contents, and the hand-written files are in `packaging`. The `dist` step of
//! `cargo xtask test` builds both artifacts and validates those files.

use std::fs;
use std::path::Path;

use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{dev, tools, web};

/// The name of the archive's top directory, before the version and architecture are appended.
const TREE: &str = "rollcall";

/// The size limit of the stripped binary, in bytes.
const PROGRAM_BYTES: u64 = 25_000_000;

/// Repository files that are copied into the archive.
const EXTRA_FILES: [&str; 6] = [
    "README.md",
    "CHANGELOG.md",
    "LICENSE-MIT",
    "LICENSE-APACHE",
    "packaging/rollcall.toml",
    "packaging/debian/rollcall.service",
];

pub(crate) fn run(workspace: &Workspace) -> Result {
    web::run(workspace)?;
    dev::build_release(workspace)?;
    tools::cargo_deb(workspace)?;
    let dist = workspace.root.join("target/dist");
    if dist.exists() {
        fs::remove_dir_all(&dist)?;
    }
    write_tree(workspace, &dist.join(TREE))?;
    let name = format!("{TREE}-{}-{}-linux", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    Task::words("tar --sort=name --owner=0 --group=0 --numeric-owner --create --gzip --file")
        .args([format!("{name}.tar.gz"), format!("--transform=s/^{TREE}/{name}/"), TREE.to_owned()])
        .run(&dist)?;
    tools::package_for_debian(workspace, &dist)?;
    for entry in fs::read_dir(&dist)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let (path, size) = (entry.path(), entry.metadata()?.len());
            eprintln!("wrote {} ({:.1} MB)", path.display(), size as f64 / 1e6);
        }
    }
    Ok(())
}

/// Builds the packages, then validates the configuration, systemd, Docker and Kubernetes files with their
/// respective tools.
pub(crate) fn check(workspace: &Workspace) -> Result {
    run(workspace)?;
    let dist = workspace.root.join("target/dist");
    let unpacked = dist.join("unpacked");
    for entry in fs::read_dir(&dist)? {
        let package = entry?.path();
        if package.extension().is_some_and(|extension| extension == "deb") {
            Task::words("dpkg-deb --extract")
                .args([&package, &unpacked].map(|path| path.display().to_string()))
                .run(&dist)?;
        }
    }
    // Check the packaged configuration as the systemd unit would, but with another data directory.
    Task::new(unpacked.join("usr/bin/rollcall").display().to_string())
        .args(["check-config", "rollcall.toml", "--data-dir"])
        .arg(dist.join("data").display().to_string())
        .run(&unpacked.join("etc/rollcall"))?;
    tools::systemd(workspace)?;
    let unit = fs::read_to_string(unpacked.join("usr/lib/systemd/system/rollcall.service"))?;
    let program = unpacked.join("usr/bin/rollcall").display().to_string();
    fs::write(dist.join("rollcall.service"), unit.replace("/usr/bin/rollcall", &program))?;
    Task::words("systemd-analyze verify --man=no rollcall.service").run(&dist)?;
    if !unpacked.join("usr/lib/sysusers.d/rollcall.conf").is_file() {
        return Err("the package does not make the user that its unit names".into());
    }
    tools::python(workspace)?;
    let packaging = workspace.root.join("packaging");
    for line in [
        "hadolint docker/Dockerfile",
        "check-jsonschema --builtin-schema vendor.compose-spec docker/compose.yaml",
        "kubernetes-validate --strict kubernetes/rollcall.yaml",
    ] {
        let programs = workspace.root.join("target/tools/python/bin");
        Task::words(&format!("{}/{line}", programs.display())).run(&packaging)?;
    }
    Ok(())
}

/// Writes the archive's contents to `tree`. The Debian package also takes its man pages and completions from there.
fn write_tree(workspace: &Workspace, tree: &Path) -> Result {
    let (manual, completions) = (tree.join("man"), tree.join("completions"));
    fs::create_dir_all(&manual)?;
    fs::create_dir_all(&completions)?;
    let program = tree.join("rollcall").display().to_string();
    Task::words("strip -o")
        .args([&program, &workspace.binary("release").display().to_string()])
        .run(&workspace.root)?;
    let size = fs::metadata(&program)?.len();
    if size > PROGRAM_BYTES {
        return Err(format!("the program has {size} bytes, of {PROGRAM_BYTES} at most").into());
    }
    for (shell, file) in [("bash", "rollcall"), ("zsh", "_rollcall"), ("fish", "rollcall.fish")] {
        let script = Task::new(&program)
            .args(["completions", shell, "--manual"])
            .arg(manual.display().to_string())
            .output(tree)?;
        fs::write(completions.join(file), script)?;
    }
    for file in EXTRA_FILES {
        let name = Path::new(file).file_name().ok_or("a file has a name")?;
        fs::copy(workspace.root.join(file), tree.join(name)).map_err(|e| format!("{file}: {e}"))?;
    }
    Ok(())
}
