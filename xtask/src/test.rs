//! `cargo xtask test`: selects steps, has them run and prints a report.

mod build;
mod gateways;
mod plan;
mod pool;
mod processes;
mod results;
mod reuse;
mod run;
mod step;
mod suite;

use std::io::{self, Write as _};
use std::num::NonZeroU32;
use std::process::ExitCode;

use crate::process::Result;
use crate::tools;
use crate::workspace::{OPTIMIZED, Workspace};
use build::Build;
use pool::Pool;
use run::{Report, Run};
use step::{ALL_SUITES, Group, Step};

/// Run the quick tests, one suite or test, or every check with --all
#[derive(clap::Args, Default)]
pub(crate) struct Test {
    /// Run one suite: `units`, or a directory of tests/tests such as `wire`. `suites` runs them all. Any other text
    /// selects the steps whose name contains it. Uses the build of `dev`, or with --all the optimized one
    #[arg(value_name = "SUITE")]
    filter: Option<String>,
    /// Run only the suite's tests whose name contains NAME
    name: Option<String>,
    /// Run the selected tests N times, and N more times while busy threads compete for every core
    #[arg(long, value_name = "N", requires = "filter")]
    repeat: Option<NonZeroU32>,
    /// Also run linters, browsers, databases, disk faults, long simulations and packaging; needs root or sudo
    #[arg(long)]
    all: bool,
    /// Run one group of steps
    #[arg(long, conflicts_with_all = ["all", "filter"])]
    group: Option<Group>,
    /// Build the tested packages exactly as `dist` does, with link-time optimization; takes several minutes longer
    #[arg(long)]
    shipped: bool,
    /// Print the steps and what they would install, without running them
    #[arg(long)]
    list: bool,
}

impl Test {
    pub(crate) fn run(&self, workspace: &Workspace) -> Result<ExitCode> {
        let steps = self.select(workspace)?;
        let mut out = io::stdout();
        writeln!(out, "steps: {}", names(&steps).join(", "))?;
        for what in steps.iter().filter_map(|step| step.installs) {
            writeln!(out, "will install if missing: {what}")?;
        }
        if self.list {
            return Ok(ExitCode::SUCCESS);
        }
        if let Some(free) = tools::free_megabytes(&workspace.target).filter(|free| *free < DISK_MB)
        {
            eprintln!(
                "note: {free} MB of disk space are free; a first full run needs {DISK_MB} MB"
            );
        }
        let pool = Pool { name: self.name.clone(), repeat: self.repeat };
        let run = Run::new(workspace, &self.command(), pool);
        if self.group.is_none() && self.filter.is_none() {
            let logs = workspace.target.join("test-logs");
            writeln!(out, "the output of each step goes to {}", logs.display())?;
            run.side_by_side(&steps, &logs)?;
        } else {
            run.in_order(&steps);
        }
        let Report { table, results, errors, passed } = &*run.report();
        let passed = passed.values().filter(|passed| **passed).count();
        writeln!(
            out,
            "\n{table}{results}{}{passed} steps passed, {} failed",
            errors.concat(),
            errors.len()
        )?;
        Ok(if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// The command that runs a single step in the same build.
    fn command(&self) -> String {
        let flag = |is_set, flag| if is_set { flag } else { "" };
        format!("cargo xtask test{}{}", flag(self.all, " --all"), flag(self.shipped, " --shipped"))
    }

    /// The requested steps and their prerequisites, in order.
    fn select(&self, workspace: &Workspace) -> Result<Vec<Step>> {
        let profile = if self.shipped { "release" } else { OPTIMIZED };
        let build = if self.all { Build::Optimized } else { Build::Development };
        let steps = plan::plan(workspace, profile, build);
        let requested = self.requested(&steps);
        if requested.is_empty() {
            return Err(format!(
                "no suite or step matches `{}`\n\
                 usage: cargo xtask test SUITE [NAME]\n\
                 the suites are: units, {}\n\
                 `cargo xtask test --all --list` prints the other steps",
                self.filter.as_deref().unwrap_or_default(),
                workspace.tests.join(", ")
            )
            .into());
        }
        // A test step depends only on earlier steps, so one pass from the end finds all prerequisites.
        let mut selected: Vec<Step> = Vec::new();
        for step in steps.into_iter().rev() {
            if requested.contains(&step.name) {
                selected.insert(0, self.prepare(step)?);
            } else if selected.iter().any(|later| later.needs.contains(&&*step.name)) {
                selected.insert(0, step);
            }
        }
        plan::build_for(&mut selected, build);
        Ok(selected)
    }

    /// The names of the steps that the arguments select, without their prerequisites.
    fn requested(&self, steps: &[Step]) -> Vec<String> {
        if let Some(filter) = &self.filter
            && let Some(suite) = steps.iter().find(|step| step.is_suite(filter))
        {
            return vec![suite.name.clone()];
        }
        let is_requested = |step: &&Step| match &self.filter {
            Some(filter) if filter == ALL_SUITES => {
                step.name == suite::UNITS || step.name.starts_with("test ")
            }
            Some(filter) => step.name.contains(filter),
            None => self.all || step.group == self.group.or(Some(Group::Quick)),
        };
        steps.iter().filter(is_requested).map(|step| step.name.clone()).collect()
    }

    /// Makes a requested step run even if its outputs are current.
    fn prepare(&self, mut step: Step) -> Result<Step> {
        step.outputs.clear();
        if step.tests().is_none() && (self.name.is_some() || self.repeat.is_some()) {
            return Err(format!(
                "`{}` is no suite, so it takes neither a test's name nor --repeat; omit that, or name a suite such as `wire`",
                step.name
            )
            .into());
        }
        Ok(step)
    }
}

fn names(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.name.as_str()).collect()
}

/// Approximate size of the target directory after a full run, in megabytes.
const DISK_MB: u64 = 10_000;

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::step::Lane;
    use super::*;

    fn workspace() -> Workspace {
        Workspace::load().unwrap()
    }

    fn all() -> Vec<Step> {
        Test { all: true, ..Test::default() }.select(&workspace()).unwrap()
    }

    /// Otherwise lanes could wait for each other forever. A merged suite is not reported under its own name, and a
    /// step that uses spare time has no timeout while a suite waits.
    #[test]
    fn prerequisites_are_earlier_steps_and_no_suites() {
        let steps = all();
        for (index, step) in steps.iter().enumerate() {
            for need in &step.needs {
                let found = steps[..index].iter().find(|earlier| earlier.name == *need);
                assert!(
                    found.is_some_and(|it| it.lane != Lane::Suites && !it.lane.uses_spare_time()),
                    "{}: {need}",
                    step.name
                );
            }
        }
    }

    #[test]
    fn every_integration_test_has_one_step() {
        let steps = all();
        let mut tests: Vec<_> =
            names(&steps).into_iter().filter_map(|it| it.strip_prefix("test ")).collect();
        tests.sort_unstable();
        assert_eq!(tests, workspace().tests);
    }

    #[test]
    fn all_suites_share_one_lane_and_one_run_per_backend() {
        let mut steps = all();
        assert!(steps.iter().all(|step| step.tests().is_none() || step.lane == Lane::Suites));
        steps.retain(|step| step.lane == Lane::Suites);
        let runs = steps.chunk_by(Step::can_merge_with).filter_map(|run| run[0].tests());
        let stores: Vec<_> = runs.map(|tests| tests.server.store).collect();
        assert_eq!(stores, [Some("postgres"), Some("etcd"), None]);
    }

    /// A renamed test would otherwise leave its list unnoticed.
    #[test]
    fn listed_tests_exist() {
        let workspace = workspace();
        let steps = plan::plan(&workspace, OPTIMIZED, Build::Development);
        for suite in steps.iter().flat_map(Step::suites) {
            let directory = match &*suite.name {
                suite::UNITS => workspace.root.join("server/src"),
                name => workspace.root.join("tests/tests").join(name),
            };
            for name in suite.prefixes.iter().chain(&suite.skipped) {
                let (module, test) = name.rsplit_once("::").expect("the name has a module");
                let file = directory.join(module.replace("::", "/") + ".rs");
                let text = std::fs::read_to_string(file).unwrap_or_default();
                assert!(text.contains(&format!("fn {test}")), "unknown test {name}");
            }
        }
    }

    #[test]
    fn the_quick_tests_compile_only_the_suites_that_they_run() {
        let steps = Test::default().select(&workspace()).unwrap();
        let targets: Vec<_> =
            steps.iter().flat_map(Step::suites).flat_map(suite::Suite::targets).collect();
        let compiled: Vec<_> =
            targets.iter().filter_map(|flag| flag.strip_prefix("--test=")).collect();
        let run: Vec<_> =
            names(&steps).into_iter().filter_map(|it| it.strip_prefix("test ")).collect();
        assert_eq!(compiled, run);
    }

    #[test]
    fn a_filter_selects_from_all_steps_and_adds_prerequisites() {
        let select = |filter: &str| {
            Test { filter: Some(filter.into()), ..Test::default() }.select(&workspace())
        };
        assert_eq!(names(&select("fmt").unwrap()), ["fmt"]);
        let durability = ["make", "wasm target", "strace", "web", "build", "test durability"];
        assert_eq!(names(&select("dura").unwrap()), durability);
        assert!(select("wrie").is_err_and(|error| error.to_string().contains(", wire\n")));

        let rerun = Test { all: true, filter: Some("dura".into()), ..Test::default() };
        assert!(names(&rerun.select(&workspace()).unwrap()).contains(&"optimized build"));
        assert_eq!(rerun.command(), "cargo xtask test --all");
    }

    #[test]
    fn a_suite_runs_alone_on_the_development_build() {
        let workspace = workspace();
        let select = |suite: &str| {
            Test { filter: Some(suite.into()), name: Some("a::b".into()), ..Test::default() }
                .select(&workspace)
        };
        for (suite, step) in [("wire", "test wire"), ("units", "units")] {
            let steps = select(suite).unwrap();
            assert_eq!(names(&steps), ["make", "wasm target", "web", "build", step]);
            assert_eq!(steps[4].arguments(Some("a::b")), format!("'{step}' 'a::b'"));
        }
        for suite in &workspace.tests {
            let steps = select(suite).unwrap();
            assert_eq!(steps.iter().filter(|it| it.lane == Lane::Suites).count(), 1, "{suite}");
            assert_eq!(names(&steps).contains(&"optimized build"), suite == "packages", "{suite}");
        }
        assert!(select("fmt").is_err());
    }

    #[test]
    fn only_prerequisites_are_reused() {
        assert!(all().iter().all(|step| step.outputs.is_empty()));
        let metro = Test { filter: Some("metro".into()), ..Test::default() };
        let mut steps = metro.select(&workspace()).unwrap();
        steps.retain(|step| !step.outputs.is_empty());
        assert_eq!(names(&steps), ["javascript", "web", "npm", "packaged"]);
    }

    #[test]
    fn suites_wait_for_the_optimized_build_only_with_all() {
        let waits = |steps: &[Step], name: &str| {
            let step = steps.iter().find(|step| step.name == format!("test {name}")).unwrap();
            step.needs.contains(&"optimized build")
        };
        let (all, workspace) = (all(), workspace());
        for name in ["archive", "end_to_end", "scenarios", "wire"] {
            let alone = Test { filter: Some(format!("test {name}")), ..Test::default() };
            assert!(waits(&all, name) && !waits(&alone.select(&workspace).unwrap(), name));
        }
    }

    #[test]
    fn the_quick_tests_need_only_compilers() {
        let mut steps = Test::default().select(&workspace()).unwrap();
        assert!(names(&steps).contains(&"test wire"));
        steps.retain(|step| step.installs.is_some());
        assert_eq!(names(&steps), ["make", "wasm target"]);
    }

    #[test]
    fn continuous_integration_runs_every_step() {
        assert_eq!(all().len(), plan::plan(&workspace(), "release", Build::Optimized).len());
        assert!(["macos", "xtask on Windows"].iter().all(|it| names(&all()).contains(it)));
        assert!(include_str!("../../.ci/run").contains("cargo xtask test --all\n"));
        let groups = format!("group: {:?}", Group::value_variants()).to_lowercase();
        assert!(include_str!("../../.github/workflows/test.yml").contains(&groups), "{groups}");
    }
}
