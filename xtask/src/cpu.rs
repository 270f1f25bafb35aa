//! Measures the CPU time of a thread together with the commands that it runs. Only Linux reports it.

use std::cell::Cell;
use std::io;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use crate::process::Task;

thread_local! {
    /// The CPU time of the commands that this thread has waited for, in clock ticks.
    static COMMAND_TICKS: Cell<u32> = const { Cell::new(0) };
}

/// The CPU time that this thread and its finished commands have used so far.
pub(crate) fn used() -> Duration {
    let [user, system, ..] = ticks("thread-self");
    TICK * (user + system + COMMAND_TICKS.get())
}

/// Waits for a command, and counts its CPU time and that of its descendants.
pub(crate) fn wait(child: &mut Child) -> io::Result<ExitStatus> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
        // The process stays in `/proc` until the second wait.
        waitid(WaitId::Pid(Pid::from_child(child)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
    }

    let total: u32 = ticks(&child.id().to_string()).iter().sum();
    COMMAND_TICKS.set(COMMAND_TICKS.get() + total);
    child.wait()
}

/// Makes a command's CPU time include the processes that outlive their parents, as those of a killed browser do.
pub(crate) fn with_orphans(task: Task) -> Task {
    if !cfg!(target_os = "linux") {
        return task;
    }
    // This path stays valid if cargo replaces the executable.
    task.wrapped_in(Task::new(format!("/proc/{}/exe", std::process::id())).args(["reap", "--"]))
}

/// `xtask reap`: runs a command, and adopts and waits for its orphans until it exits.
#[cfg(target_os = "linux")]
pub(crate) fn reap(line: &[String]) -> crate::process::Result<std::process::ExitCode> {
    use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, wait};

    let (program, args) = line.split_first().ok_or("`reap` needs a command")?;
    set_child_subreaper(Some(getpid()))?;
    let command = Pid::from_child(&std::process::Command::new(program).args(args).spawn()?);

    loop {
        if let Some((pid, status)) = wait(WaitOptions::empty())?
            && pid == command
        {
            return Ok(u8::try_from(status.exit_status().unwrap_or(1))?.into());
        }
    }
}

/// The user and system time of an entry of `/proc`, and those of the children that it has waited for.
fn ticks(entry: &str) -> [u32; 4] {
    let stat = std::fs::read_to_string(format!("/proc/{entry}/stat")).unwrap_or_default();
    // The program's name, in parentheses, may contain spaces.
    let (_, fields) = stat.rsplit_once(')').unwrap_or_default();
    let mut times = fields.split_whitespace().skip(11).map(|field| field.parse().unwrap_or(0));
    std::array::from_fn(|_| times.next().unwrap_or(0))
}

const TICK: Duration = Duration::from_millis(10);
