//! Starts the processes of users, and adds up their reports.

use std::{
    env,
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use rustix::process::{Pid, setpriority_process};

use crate::{
    Result,
    cpu::Cpu,
    orders::{Order, Orders, Recent, Report},
};

#[derive(Default)]
pub(crate) struct Users(Vec<Worker>);

struct Worker {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Users {
    pub(crate) fn start(orders: &Orders, is_preferred: bool) -> Result<Self> {
        let program = env::var_os("BENCH_USERS_BIN").ok_or("run `cargo xtask bench crowd`")?;
        let mut workers = Vec::new();
        for first in orders.users.clone().step_by(USERS_PER_PROCESS) {
            let users = first..orders.users.end.min(first + USERS_PER_PROCESS);
            let mut command = Command::new(&program);
            command.arg(serde_json::to_string(&Orders { users, ..orders.clone() })?);

            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            if is_preferred {
                setpriority_process(Some(Pid::from_child(&child)), PREFERRED_NICE)
                    .map_err(|error| format!("the users' priority needs root: {error}"))?;
            }

            let input = child.stdin.take().expect("the input is piped");
            let output = BufReader::new(child.stdout.take().expect("the output is piped"));
            workers.push(Worker { child, input, output });
        }
        Ok(Self(workers))
    }

    pub(crate) fn cpu(&self) -> Cpu {
        Cpu::read(&Vec::from_iter(self.0.iter().map(|worker| worker.child.id())))
    }

    pub(crate) fn order(&mut self, order: Order) -> Result {
        let line = serde_json::to_string(&order)?;
        Ok(self.0.iter_mut().try_for_each(|worker| writeln!(worker.input, "{line}"))?)
    }

    /// Returns the users' state, and adds what has happened since the last call to `recent`.
    pub(crate) fn report(&mut self, recent: &mut Recent) -> Result<Report> {
        self.order(Order::Report)?;

        let mut sum = Report::default();
        for worker in &mut self.0 {
            let mut line = String::new();
            if worker.output.read_line(&mut line)? == 0 {
                return Err("a process of users has exited".into());
            }
            let report: Report = serde_json::from_str(&line)?;

            recent.attempts += report.recent.attempts;
            recent.leavers.extend(report.recent.leavers);
            recent.chat_delays_ms.extend(report.recent.chat_delays_ms);
            recent.stays_ms.extend(report.recent.stays_ms);

            sum.present += report.present;
            sum.chat_lag_ms = sum.chat_lag_ms.max(report.chat_lag_ms);
            for (port, connections) in report.by_port {
                *sum.by_port.entry(port).or_default() += connections;
            }
            for (connections, users) in report.by_count {
                *sum.by_count.entry(connections).or_default() += users;
            }
        }
        Ok(sum)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// With seven connections each, these users stay below a limit of 20,000 open files.
const USERS_PER_PROCESS: usize = 2500;
/// The priority of preferred users. Their handshakes cost as much as the servers' do, so with equal
/// priority they wait for each other, and miss deadlines that users with their own devices meet.
const PREFERRED_NICE: i32 = -8;
