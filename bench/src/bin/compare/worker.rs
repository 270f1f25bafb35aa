//! Runs each measurement in a child process, so that it has its own open file limit and a failure affects no other.
//!
//! A worker leads a process group with its servers. It kills that group on a timeout or when its parent exits.

use std::{
    env,
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::{
    plan::{Plan, Result, Sample},
    workloads,
};

pub(crate) type Outcome = std::result::Result<Sample, String>;

/// A message from a benchmark worker process to its parent, sent as one line on standard output.
#[derive(Serialize, Deserialize)]
enum Report {
    /// The worker process has finished a phase, and waits for a line on its standard input before the next.
    Barrier,
    Done(Outcome),
}

/// Runs these measurements concurrently.
pub(crate) fn run(plans: &[Plan], directory: &Path) -> Result<Vec<Outcome>> {
    let mut workers =
        plans.iter().map(|plan| Worker::spawn(plan, directory)).collect::<Result<Vec<_>>>()?;
    let mut outcomes = vec![None; plans.len()];
    while outcomes.contains(&None) {
        for (worker, outcome) in workers.iter_mut().zip(&mut outcomes) {
            if outcome.is_none()
                && let Report::Done(done) = worker.report()?
            {
                *outcome = Some(done);
            }
        }
        for worker in &mut workers {
            // Let each worker process start its next phase. The write fails for workers that have finished.
            let _ = writeln!(worker.input);
        }
    }
    Ok(outcomes.into_iter().flatten().collect())
}

struct Worker {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    _directory: TempDir,
}

impl Worker {
    fn spawn(plan: &Plan, parent: &Path) -> Result<Self> {
        let directory = TempDir::with_prefix_in(DIRECTORY_PREFIX, parent)?;
        let mut command = Command::new(env::current_exe()?);
        command
            .arg("--worker")
            .arg(serde_json::to_string(plan)?)
            .arg("--dir")
            .arg(directory.path());
        let mut child =
            command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
        Ok(Self { child, input, output: BufReader::new(output), _directory: directory })
    }

    fn report(&mut self) -> Result<Report> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)
            .unwrap_or_else(|_| Report::Done(Err("the worker exited without a result".to_owned()))))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}

/// The worker's main function.
pub(crate) fn serve(plan: &Plan, parent: &Path) -> Result {
    let directory = TempDir::new_in(parent)?;
    let (path, parent) = (directory.path().to_owned(), parent.to_owned());
    let (release, released) = mpsc::sync_channel(1);
    thread::spawn(move || {
        for _ in io::stdin().lines().map_while(io::Result::ok) {
            let _ = release.try_send(());
        }
        let _ = std::fs::remove_dir_all(path).and_then(|()| std::fs::remove_dir(parent));
        kill_process_group(getpid(), Signal::KILL)
    });
    let timeout = SETUP_TIMEOUT + 2 * plan.duration;
    thread::spawn(move || {
        thread::sleep(timeout);
        send(&Report::Done(Err(format!("timed out after {timeout:?}"))));
        kill_process_group(getpid(), Signal::KILL)
    });
    let barrier = || {
        send(&Report::Barrier);
        &released
    };
    send(&Report::Done(
        workloads::measure(plan, directory.path(), &barrier).map_err(|error| error.to_string()),
    ));
    Ok(())
}

fn send(report: &Report) {
    let _ = writeln!(io::stdout(), "{}", serde_json::json!(report));
}

const DIRECTORY_PREFIX: &str = "rollcall-bench-";
const SETUP_TIMEOUT: Duration = Duration::from_secs(90);
