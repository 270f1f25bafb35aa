//! `cargo xtask test`: selects steps, runs them and prints a report. A failure skips only the steps
//! that need the failed one, so one run shows every problem.

mod integration;
mod plan;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use crate::process::{BACKGROUND, Result};
use crate::tools;
use crate::workspace::Workspace;
use plan::{Group, Step, plan};

/// Run the quick tests, or every check with --all
#[derive(clap::Args, Default)]
pub(crate) struct Test {
    /// Run the steps whose name contains FILTER, quick or not, and their prerequisites
    filter: Option<String>,
    /// Also run linters, browsers, databases, disk faults, long simulations and packaging; needs root or sudo
    #[arg(long)]
    all: bool,
    /// Run one group of steps
    #[arg(long, conflicts_with_all = ["all", "filter"])]
    group: Option<Group>,
    /// Print the steps and what they would install, without running them
    #[arg(long)]
    list: bool,
}

impl Test {
    pub(crate) fn run(&self, workspace: &Workspace) -> Result<ExitCode> {
        let steps = self.select(plan(workspace))?;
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
        let run = Run { workspace, report: Mutex::default() };
        if self.group.is_none() && self.filter.is_none() {
            run.with_background(&steps);
        } else {
            steps.iter().for_each(|step| run.step(step));
        }
        let Report { table, errors, passed, .. } = &*run.report();
        writeln!(out, "\n{table}{}{passed} passed, {} failed", errors.concat(), errors.len())?;
        Ok(if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// The requested steps and their prerequisites, in order.
    fn select(&self, steps: Vec<Step>) -> Result<Vec<Step>> {
        let is_requested = |step: &Step| match &self.filter {
            Some(filter) => step.name.contains(filter),
            None => self.all || step.group == self.group.or(Some(Group::Quick)),
        };
        if !steps.iter().any(is_requested) {
            return Err(
                format!("no step matches; the steps are: {}", names(&steps).join(", ")).into()
            );
        }
        // A test step depends only on earlier steps, so one pass from the end finds all prerequisites.
        let mut selected: Vec<Step> = Vec::new();
        for step in steps.into_iter().rev() {
            if is_requested(&step)
                || selected.iter().any(|later| later.needs.contains(&&*step.name))
            {
                selected.insert(0, step);
            }
        }
        Ok(selected)
    }
}

fn names(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.name.as_str()).collect()
}

struct Run<'a> {
    workspace: &'a Workspace,
    report: Mutex<Report>,
}

#[derive(Default)]
struct Report {
    table: String,
    errors: Vec<String>,
    passed: usize,
    /// Steps that failed or were skipped.
    missing: Vec<String>,
}

impl Run<'_> {
    /// Runs the test steps in order. Each group of consecutive background steps runs on its own thread instead.
    fn with_background(&self, steps: &[Step]) {
        std::thread::scope(|scope| {
            for group in steps.chunk_by(|a, b| a.background == b.background) {
                let run = || group.iter().for_each(|step| self.step(step));
                if group[0].background.is_some() {
                    scope.spawn(move || {
                        BACKGROUND.set(group[0].background);
                        run();
                    });
                } else {
                    run();
                }
            }
        });
    }

    fn step(&self, Step { name, needs, action, .. }: &Step) {
        let is_skipped = self.report().missing.iter().any(|name| needs.contains(&name.as_str()));
        eprintln!("\n== {name}");
        let start = Instant::now();
        let result = (!is_skipped).then(|| action(self.workspace));
        let mut report = self.report();
        let outcome = match result {
            Some(Ok(())) => {
                report.passed += 1;
                "ok"
            }
            Some(Err(error)) => {
                report.missing.push(name.clone());
                report.errors.push(format!(
                    "\n== {name} failed: {error}\n   rerun: cargo xtask test '{name}'\n"
                ));
                "FAILED"
            }
            None => {
                report.missing.push(name.clone());
                "not run"
            }
        };
        let seconds = start.elapsed().as_secs_f64();
        let note = if BACKGROUND.get().is_some() { " (in the background)" } else { "" };
        eprintln!("== {name}: {outcome} in {seconds:.1} s");
        report.table += &format!("{outcome:<8}{name:<30}{seconds:>8.1} s{note}\n");
    }

    fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().expect("no step runs while the report is locked")
    }
}

/// Approximate size of the target directory after a full run, in megabytes.
const DISK_MB: u64 = 10_000;

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    fn workspace() -> Workspace {
        let tests = ["durability", "end_to_end", "tidy", "wire"].map(str::to_owned).to_vec();
        Workspace { root: "root".into(), target: "target".into(), tests }
    }

    #[test]
    fn prerequisites_are_earlier_foreground_steps() {
        let steps = plan(&workspace());
        for (index, step) in steps.iter().enumerate() {
            for need in &step.needs {
                let found = steps[..index].iter().find(|earlier| earlier.name == *need);
                assert!(found.is_some_and(|it| it.background.is_none()), "{}: {need}", step.name);
            }
        }
    }

    #[test]
    fn a_filter_selects_from_all_steps_and_adds_prerequisites() {
        let select = |filter: &str| {
            Test { filter: Some(filter.into()), ..Test::default() }.select(plan(&workspace()))
        };
        assert_eq!(names(&select("fmt").unwrap()), ["fmt"]);
        let durability = ["make", "wasm target", "strace", "web", "build", "test durability"];
        assert_eq!(names(&select("dura").unwrap()), durability);
        assert!(select("no such step").is_err());
    }

    #[test]
    fn the_quick_tests_need_only_compilers() {
        let mut steps = Test::default().select(plan(&workspace())).unwrap();
        assert!(names(&steps).contains(&"test wire"));
        steps.retain(|step| step.installs.is_some());
        assert_eq!(names(&steps), ["make", "wasm target"]);
    }

    #[test]
    fn continuous_integration_runs_every_step() {
        let all = Test { all: true, ..Test::default() }.select(plan(&workspace())).unwrap();
        assert_eq!(all.len(), plan(&workspace()).len());
        assert!(include_str!("../../.ci/run").contains("cargo xtask test --all\n"));
        let groups = format!("group: {:?}", Group::value_variants()).to_lowercase();
        assert!(include_str!("../../.github/workflows/test.yml").contains(&groups), "{groups}");
    }

    #[test]
    fn a_failure_is_reported_and_skips_only_its_dependents() {
        let run = Run { workspace: &workspace(), report: Mutex::default() };
        run.with_background(&[
            plan::call(Group::Search, "background", &[], |_| Err("broken".into()))
                .in_background(19),
            plan::call(Group::Quick, "a", &[], |_| Err("broken".into())),
            plan::call(Group::Quick, "b", &["a"], |_| Ok(())),
            plan::call(Group::Quick, "c", &["b"], |_| Ok(())),
            plan::call(Group::Quick, "d", &[], |_| Ok(())),
        ]);
        let report = run.report();
        assert_eq!((report.passed, report.errors.len(), report.missing.len()), (1, 2, 4));
    }
}
