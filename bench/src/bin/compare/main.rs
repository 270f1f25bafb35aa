//! `cargo xtask bench`: compares Rollcall with its alternatives on this machine.
//!
//! Owns the command line and the order of measurements. [`rows`] lists them, and [`workloads`] performs them.

mod chart;
mod client;
mod clients;
mod generator;
mod interference;
mod ledger;
mod page;
mod payload;
mod plan;
mod programs;
mod redis;
mod requests;
mod rows;
mod servers;
mod socket;
mod table;
mod usage;
mod websocket;
mod worker;
mod workloads;

use std::{
    fs::File,
    io::{Write as _, stdout},
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Parser, value_parser};
use rustix::process::{Resource, getrlimit, setrlimit};

use plan::{Plan, Result, System, Workload};
use rows::{ROWS, Row};
use table::{Cell, Measured, OTHERS_MAX, format_value};
use worker::Outcome;

/// Compare Rollcall with Socket.IO, NATS, Sockudo and Redis on this machine
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench", after_help = NOTES)]
struct Options {
    /// Run only the rows whose name contains one of these, such as `chat` or `cursors-3`
    #[arg(value_name = "NAME", value_parser = row_filter)]
    names: Vec<String>,
    /// Measure each system this many times
    #[arg(long, visible_alias = "runs", value_name = "COUNT", default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Measure for this many seconds [default: depends on the row]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    seconds: Option<u16>,
    /// Measure only these systems, separated by commas
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',')]
    only: Vec<System>,
    /// Also measure this Rollcall binary, in alternation with the current one
    #[arg(long, value_name = "FILE", value_parser = programs::existing_file)]
    baseline: Option<PathBuf>,
    /// Simulate this many users, rounded up to a multiple of 20 [default: depends on the row]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
    users: Option<u16>,
    /// Keep this many messages in flight per room in the `chat-max` rows [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=64))]
    in_flight: Option<u16>,
    /// Update the measured rows in docs/benchmarks.md, and keep the others with the date and version of their own run
    #[arg(long, conflicts_with_all = ["only", "baseline", "users", "in_flight"])]
    write: bool,
    /// Store the servers' data in this directory, which needs 2 GB of space [default: the build directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Hold an exclusive lock (flock) on this file during each measurement
    #[arg(long, value_name = "FILE")]
    lock: Option<PathBuf>,
    /// Spend up to this many seconds in total on repeating measurements that other processes disturbed
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    patience: u64,
    /// List the rows and their systems without measuring
    #[arg(long)]
    list: bool,
    #[arg(long, hide = true)]
    worker: Option<String>,
}

const NOTES: &str = "\
EXAMPLES
  Run every row once:
    cargo xtask bench --rounds 1

  Compare the current build with another binary:
    cargo xtask bench lookup write fan-out --only rollcall --baseline ./rollcall-old

RESULTS
  Tables show the median of the rounds. Compare values only within one table. A missed aim does not affect the exit
  status, but a failed measurement does. docs/benchmarks.md describes the method.

REQUIREMENTS
  Redis and NATS are installed from Debian's packages and Socket.IO from npm, where possible. Sockudo is optional.
  REDIS_BIN, NATS_BIN, NODE_BIN and SOCKUDO_BIN override the executables on PATH. Missing systems are skipped.
  The chat rows need a hard limit of 16,000 open files.";

fn main() -> ExitCode {
    let Err(error) = run(Options::parse()) else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

fn run(mut options: Options) -> Result {
    if let Some(plan) = &options.worker {
        return worker::serve(&serde_json::from_str(plan)?, &options.directory()?);
    }
    let rows: Vec<_> = ROWS.iter().filter(|row| options.selects(row)).collect();
    if rows.is_empty() {
        return Err("no selected row has a system named by --only; see --list".into());
    }
    if options.list {
        for row in rows {
            let systems: Vec<_> = row.systems.iter().map(|it| it.label(row.servers)).collect();
            writeln!(stdout(), "{}\n  {}\n  {}\n", row.name, row.title(), systems.join("; "))?;
        }
        return Ok(());
    }
    let mut page = options.write.then(page::Page::open).transpose()?;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit)?;
    let about = options.describe();
    writeln!(stdout(), "{about}\n")?;
    let mut results = Vec::new();
    for group in rows.chunk_by(|a, b| a.runs_with(b)) {
        for (&row, measured) in group.iter().zip(measure(group, &about, &mut options)?) {
            writeln!(stdout(), "\n{}: {}\n\n{}", row.name, row.title(), measured.text(row))?;
            if let Some(page) = &mut page {
                page.update(row, &measured)?;
            }
            results.push((row, measured));
        }
    }
    write!(stdout(), "{}", table::aims(&results))?;
    results.retain(|(_, measured)| measured.cells.iter().any(|cell| cell.failure.is_some()));
    let failed: Vec<_> = results.iter().map(|(row, _)| row.name).collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("measurements failed in these rows: {}", failed.join(" ")).into())
    }
}

/// Measures the benchmarked systems in turn, starting each round with a different one. In idle benchmarks, all
/// systems run concurrently.
fn measure(rows: &[&Row], about: &str, options: &mut Options) -> Result<Vec<Measured>> {
    let (mut results, mut jobs) = (Vec::new(), Vec::new());
    for row in rows {
        let mut cells = Vec::new();
        for system in options.systems(row) {
            let mut cell = Cell::new(system);
            match options.plan(row, system) {
                Ok(plan) => jobs.push((results.len(), cells.len(), plan)),
                Err(reason) => cell.skipped = Some(reason.to_string()),
            }
            cells.push(cell);
        }
        results.push(Measured { about: about.to_owned(), cells, others: 0.0 });
    }
    if jobs.is_empty() {
        return Ok(results);
    }
    for round in 1..=options.rounds {
        let names: Vec<_> = rows.iter().map(|row| row.name).collect();
        eprintln!("{}: round {round} of {}", names.join(", "), options.rounds);
        for batch in jobs.chunks(if rows[0].runs_with(rows[0]) { jobs.len() } else { 1 }) {
            let plans: Vec<_> = batch.iter().map(|(_, _, plan)| plan.clone()).collect();
            let start = Instant::now();
            let (outcomes, others) = measure_undisturbed(&plans, options)?;
            for ((row, cell, plan), outcome) in batch.iter().zip(outcomes) {
                let (metric, measured) = (rows[*row].metric, &mut results[*row]);
                let summary = match &outcome {
                    Ok(sample) => format!("{}: {}", metric.label(), format_value(sample[&metric])),
                    Err(reason) => format!("failed: {reason}"),
                };
                eprintln!(
                    "  {}: {summary} (took {:.0?})",
                    plan.system.label(plan.servers),
                    start.elapsed()
                );
                measured.others = measured.others.max(others);
                measured.cells[*cell].add(outcome);
            }
        }
        jobs.rotate_left(1);
    }
    Ok(results)
}

/// Runs these measurements, repeating them while other processes disturb them. Also returns the share of the CPUs
/// that other processes used.
fn measure_undisturbed(plans: &[Plan], options: &mut Options) -> Result<(Vec<Outcome>, f64)> {
    loop {
        let lock = options.lock.as_ref().map(File::create).transpose()?;
        lock.as_ref().map(File::lock).transpose()?;
        let (start, before) = (Instant::now(), interference::CpuTicks::read());
        let outcomes = worker::run(plans, &options.directory()?)?;
        let (others, seconds) = (before.share_of_others(), start.elapsed().as_secs() + 1);
        drop(lock);
        if others < OTHERS_MAX || options.patience < seconds {
            return Ok((outcomes, others));
        }
        eprintln!(
            "  other processes used {:.0}% of the CPUs; repeating once they are idle",
            others * 100.0
        );
        options.patience -= seconds;
        let mut is_busy = true;
        while is_busy && options.patience > 0 {
            let before = interference::CpuTicks::read();
            std::thread::sleep(Duration::from_secs(1));
            is_busy = before.share_of_others() >= OTHERS_MAX;
            options.patience -= 1;
        }
    }
}

impl Options {
    fn selects(&self, row: &Row) -> bool {
        (self.names.is_empty() || self.names.iter().any(|name| row.name.contains(name)))
            && !self.systems(row).is_empty()
    }

    fn systems(&self, row: &Row) -> Vec<System> {
        let selected =
            row.systems.iter().filter(|it| self.only.is_empty() || self.only.contains(it));
        selected.copied().chain(self.baseline.as_ref().map(|_| System::Baseline)).collect()
    }

    fn plan(&self, row: &Row, system: System) -> Result<Plan> {
        let program = match &self.baseline {
            Some(baseline) if system == System::Baseline => baseline.clone(),
            _ => programs::find(system)?,
        };
        if system == System::SocketIo && row.servers > 1 {
            programs::find(System::Redis)?;
        }
        let workload = match (row.workload, self.in_flight) {
            (Workload::Saturated { .. }, Some(count)) => {
                Workload::Saturated { in_flight: count.into() }
            }
            (workload, _) => workload,
        };
        let users = self.users.map_or(row.users, |users| usize::from(users).next_multiple_of(20));
        let duration = Duration::from_secs(self.seconds.unwrap_or(row.seconds).into());
        Ok(Plan { system, program, servers: row.servers, workload, users, duration })
    }

    fn directory(&self) -> Result<PathBuf> {
        let default = std::env::current_exe()?.with_file_name("");
        Ok(std::path::absolute(self.dir.as_ref().unwrap_or(&default))?)
    }

    fn describe(&self) -> String {
        let flags = [
            ("rounds", Some(self.rounds)),
            ("seconds", self.seconds),
            ("users", self.users),
            ("in-flight", self.in_flight),
        ];
        let flags: String = flags
            .iter()
            .filter_map(|(name, value)| Some(format!(" --{name} {}", (*value)?)))
            .collect();
        format!("`cargo xtask bench{flags}`, {}", programs::describe())
    }
}

fn row_filter(part: &str) -> std::result::Result<String, String> {
    let names: Vec<_> = ROWS.iter().map(|row| row.name).collect();
    if names.iter().any(|name| name.contains(part)) {
        Ok(part.to_owned())
    } else {
        Err(format!("no row has that in its name; the rows are {}", names.join(", ")))
    }
}
