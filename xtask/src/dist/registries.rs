//! Packs the binary for npm and PyPI under the name `rollcall-server`. It publishes nothing.
//!
//! On npm, each platform has a package with the binary. `rollcall-server` lists them as optional peers, because a package
//! manager looks up even optional dependencies in the registry, which lacks them. Yarn and `npm ci` would then fail.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;

use serde_json::{Map, Value, json};

use super::{VERSION, copy_into};
use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{notices, tools};

/// `tree` has the contents of the archive.
pub(super) fn pack(workspace: &Workspace, tree: &Path, dist: &Path) -> Result {
    let program = tree.join("rollcall");
    let notices = tree.join(notices::FILE);
    let platform = PLATFORMS.iter().find(|platform| platform.rust == (OS, ARCH));
    let platform = platform.ok_or_else(|| format!("there are no packages for {ARCH} {OS}"))?;
    let (name, (os, cpu)) = (platform.npm_name(), platform.node);
    // Name each platform package's command after the package itself. When npm skips the packages of other platforms, it
    // removes their commands, so a shared name would be removed too.
    let fields =
        json!({ "bin": { &name: "rollcall" }, "os": [os], "cpu": [cpu], "preferUnplugged": true });
    pack_for_npm(workspace, &name, fields, &[&program, &notices], dist)?;
    let peers = |value: Value| -> Map<_, _> {
        PLATFORMS.iter().map(|it| (it.npm_name(), value.clone())).collect()
    };
    let fields = json!({
        "bin": { "rollcall": "rollcall" },
        "peerDependencies": peers(VERSION.into()),
        "peerDependenciesMeta": peers(json!({ "optional": true })),
    });
    pack_for_npm(
        workspace,
        NAME,
        fields,
        &[&workspace.root.join("packaging/npm/rollcall"), &notices],
        dist,
    )?;
    Task::words("python3 packaging/pypi/build_wheel.py")
        .args([VERSION, platform.wheel_tags])
        .args([&*program, &notices, dist].map(|path| path.display().to_string()))
        .run(&workspace.root)
}

fn pack_for_npm(
    workspace: &Workspace,
    name: &str,
    mut manifest: Value,
    files: &[&Path],
    dist: &Path,
) -> Result {
    manifest["name"] = name.into();
    manifest["version"] = VERSION.into();
    manifest["description"] =
        "A replicated WebSocket server for presence and pub/sub messaging".into();
    manifest["license"] = env!("CARGO_PKG_LICENSE").into();
    let dir = dist.join("package");
    fs::create_dir(&dir)?;
    fs::write(dir.join("package.json"), format!("{manifest:#}\n"))?;
    for file in files {
        fs::copy(file, dir.join(file.file_name().ok_or("a file has a name")?))?;
    }
    fs::copy(workspace.root.join("packaging/description.txt"), dir.join("README.md"))?;
    copy_into(workspace, &["LICENSE-MIT", "LICENSE-APACHE"], &dir)?;
    tools::compress(dist, "package", &format!("{name}-{VERSION}.tgz"))?;
    Ok(fs::remove_dir_all(dir)?)
}

/// An operating system and a CPU architecture, as each ecosystem names them.
struct Platform {
    rust: (&'static str, &'static str),
    node: (&'static str, &'static str),
    /// A static binary runs with glibc and with musl, so a Linux wheel has both tags.
    wheel_tags: &'static str,
}

impl Platform {
    fn npm_name(&self) -> String {
        format!("{NAME}-{}-{}", self.node.0, self.node.1)
    }
}

const NAME: &str = "rollcall-server";

/// The platforms that `.github/workflows/release.yml` builds.
const PLATFORMS: [Platform; 4] = [
    Platform {
        rust: ("linux", "x86_64"),
        node: ("linux", "x64"),
        wheel_tags: "manylinux_2_17_x86_64.musllinux_1_1_x86_64",
    },
    Platform {
        rust: ("linux", "aarch64"),
        node: ("linux", "arm64"),
        wheel_tags: "manylinux_2_17_aarch64.musllinux_1_1_aarch64",
    },
    Platform {
        rust: ("macos", "x86_64"),
        node: ("darwin", "x64"),
        wheel_tags: "macosx_11_0_x86_64",
    },
    Platform {
        rust: ("macos", "aarch64"),
        node: ("darwin", "arm64"),
        wheel_tags: "macosx_11_0_arm64",
    },
];
