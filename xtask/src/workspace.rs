//! The workspace's directories and test targets, from `cargo metadata`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::process::{Result, Task};
use crate::search;

/// The commit of the latest release.
pub(crate) const RELEASED: &str = "303ea15a";

/// The cargo profile of the optimized build that the tests use.
pub(crate) const OPTIMIZED: &str = "release-test";

#[derive(Debug)]
pub(crate) struct Workspace {
    /// The directory of the workspace's `Cargo.toml`.
    pub root: PathBuf,
    /// Cargo's build directory: `target`, unless `CARGO_TARGET_DIR` is set.
    pub target: PathBuf,
    /// The integration suites, each with the test program that contains it. Those of xtask, the
    /// benchmarks, the simulator and the model checker are omitted.
    pub tests: BTreeMap<String, String>,
}

impl Workspace {
    pub(crate) fn load() -> Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .parent()
            .ok_or("xtask lies in the workspace's folder")?
            .to_owned();
        let json =
            Task::words("cargo metadata --locked --no-deps --format-version 1").output(&root)?;
        let metadata: Value = serde_json::from_str(&json)?;
        let target = metadata["target_directory"].as_str().ok_or("no target_directory")?.into();

        let mut tests = BTreeMap::new();
        for program in integration_tests(&metadata) {
            tests
                .extend(suites(&root, &program)?.into_iter().map(|suite| (suite, program.clone())));
        }
        Ok(Self { root, target, tests })
    }

    /// The browser client's output directory. It ignores `CARGO_TARGET_DIR`, because the server's
    /// build script reads this path.
    pub(crate) fn client(&self) -> PathBuf {
        self.root.join("target/web/client")
    }

    /// The path of the `rollcall` binary for a profile, `debug` or `release`.
    pub(crate) fn binary(&self, profile: &str) -> PathBuf {
        let name = format!("rollcall{}", std::env::consts::EXE_SUFFIX);
        self.target.join(profile).join(name)
    }
}

fn integration_tests(metadata: &Value) -> Vec<String> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut names: Vec<String> = list(&metadata["packages"])
        .iter()
        .filter(|package| {
            package["name"] != "xtask"
                && package["name"] != "rollcall-bench"
                && !is_search_package(package)
        })
        .flat_map(|package| list(&package["targets"]))
        .filter(|target| list(&target["kind"]).iter().any(|kind| kind == "test"))
        .filter_map(|target| target["name"].as_str().map(str::to_owned))
        .collect();
    names.sort();
    names.dedup();
    names
}

/// The names of the test suites in an integration test program. If the program's name ends in
/// `_suites`, each of its modules is a suite. Any other program is one suite with its own name.
fn suites(root: &Path, program: &str) -> Result<Vec<String>> {
    if !program.ends_with("_suites") {
        return Ok(vec![program.to_owned()]);
    }

    let source = std::fs::read_to_string(root.join(format!("tests/tests/{program}.rs")))?;
    let modules = source.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
    Ok(modules.map(str::to_owned).collect())
}

/// Whether a package is the simulator or the model checker, whose tests run as separate steps.
fn is_search_package(package: &Value) -> bool {
    search::PACKAGES.iter().any(|name| package["name"] == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_directory_of_tests_belongs_to_a_program() {
        let workspace = Workspace::load().unwrap();
        for entry in std::fs::read_dir(workspace.root.join("tests/tests")).unwrap().flatten() {
            let name = entry.file_name().into_string().unwrap();
            assert!(entry.path().is_file() || workspace.tests.contains_key(&name), "{name}");
        }
    }

    #[test]
    fn integration_tests_are_read_from_cargo_metadata() {
        let metadata = serde_json::json!({"packages": [
            {"name": "a", "targets": [
                {"name": "wire", "kind": ["test"]},
                {"name": "a", "kind": ["lib"]},
            ]},
            {"name": "b", "targets": [
                {"name": "wire", "kind": ["test"]},
                {"name": "cli", "kind": ["test"]},
            ]},
            {"name": "rollcall-checker", "targets": [{"name": "planted", "kind": ["test"]}]},
            {"name": "xtask", "targets": [{"name": "own", "kind": ["test"]}]},
        ]});
        assert_eq!(integration_tests(&metadata), ["cli", "wire"]);
    }
}
