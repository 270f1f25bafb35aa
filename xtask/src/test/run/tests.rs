//! Failures, timeouts and priorities of steps, with shell scripts as their commands.

use std::fs;

use super::*;
use crate::process::Task;
use crate::test::step::{Group::Quick, call, task};

#[test]
fn a_failure_is_reported_and_skips_only_its_dependents() {
    let report = run(
        "failure",
        &[
            call(Quick, "panics", &[], |_| panic!()).on(Lane::Search),
            script("a", "echo why; false").on(Lane::Build),
            call(Quick, "b", &["a"], |_| Ok(())).on(Lane::Checks),
            call(Quick, "c", &["b", "panics"], |_| Ok(())).on(Lane::Suites),
            call(Quick, "d", &[], |_| Ok(())).on(Lane::Checks),
        ],
    );
    let passed: Vec<_> = report.passed.iter().filter(|it| *it.1).map(|it| it.0).collect();
    assert_eq!((passed, report.passed.len()), (vec![&"d".to_owned()], 5));
    assert_eq!(report.errors.len(), 2);
    assert!(report.errors.iter().any(|it| it.contains("\nwhy\n") && it.contains("a.log")));
}

#[test]
fn a_hung_step_is_named_and_killed_and_its_lane_continues() {
    for lane in [Lane::Suites, Lane::Checks] {
        let hung = Step { timeout: Duration::ZERO, ..script("hung", "sleep 600") };
        let report = run("timeout", &[hung.on(lane), script("next", "true").on(lane)]);
        let [error] = &report.errors[..] else { panic!("{:?}", report.errors) };
        assert!(
            error.contains("== hung failed: timed out") && error.contains("SIGKILL"),
            "{error}"
        );
        assert!(report.passed["next"]);
    }
}

#[test]
fn a_failed_step_leaves_no_process_behind() {
    let (sender, pipe) = channel();
    let leak = call(Quick, "leak", &[], move |workspace| {
        // A daemon in its own session, whose child has no environment.
        let daemon = "env -i sh -c 'echo started; (sleep 60; echo survived) & wait'; echo survived";
        let (reader, writer) = std::io::pipe()?;
        let start = Task::words("setsid --fork sh -c").arg(daemon);
        start.command(&workspace.root).stdout(writer).status()?;
        let mut lines = std::io::BufRead::lines(std::io::BufReader::new(reader));
        assert_eq!(lines.next().transpose()?.as_deref(), Some("started"));
        sender.send(lines)?;
        Err("failure".into())
    });
    run("leak", &[leak]);
    assert_eq!(pipe.try_recv().unwrap().next().transpose().unwrap(), None);
}

#[test]
fn every_other_lane_yields_to_the_suites() {
    for lane in [Lane::Tools, Lane::Build, Lane::Checks, Lane::Package, Lane::Search] {
        assert!(lane.nice() >= Lane::Suites.nice() + 10, "{lane:?}");
    }
    let report = run("nice", &[script("compile", "[ $(nice) -ge 10 ]").on(Lane::Build)]);
    assert!(report.passed["compile"]);
}

#[test]
fn a_step_reports_the_cpu_time_of_its_own_descendants() {
    // The kernel kills the inner shell after a second of CPU time.
    let busy = script("busy", "sh -c 'ulimit -t 1; while :; do :; done'; true").on(Lane::Build);
    let report = run("cpu", &[busy, script("idle", "true").on(Lane::Build)]);

    let seconds = |line: &str| line.split_whitespace().nth(2).unwrap().parse::<f64>().unwrap();
    let times: Vec<_> = report.table.lines().map(seconds).collect();
    assert!(times[0] > 0.5 && times[1] < 0.5, "{}", report.table);
}

fn script(name: &str, text: &str) -> Step {
    task(Quick, name, &[], Task::words("sh -c").arg(text))
}

fn run(name: &str, steps: &[Step]) -> Report {
    let logs = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
    let workspace = Workspace { root: ".".into(), target: "target".into(), tests: [].into() };
    let run = Run::new(&workspace, "test", Pool::default());
    run.side_by_side(steps, &logs).unwrap();
    fs::remove_dir_all(logs).unwrap();
    std::mem::take(&mut run.report())
}
