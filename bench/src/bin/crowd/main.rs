//! `cargo xtask bench crowd`: takes a crowd of users through faults, and prints a row for each.
//!
//! Owns the command line and the waits. The users run in processes of `crowd_users`.

mod cpu;
mod mortals;
#[path = "../crowd_users/orders.rs"]
mod orders;
mod row;
mod servers;
mod table;
mod users;

use std::{
    fs,
    io::{Write as _, stdout},
    process::{self, Command},
    time::{Duration, Instant},
};

use clap::{Parser, ValueEnum, value_parser};

use mortals::Mortals;
use orders::{Client, Order, Orders, PUSHER_APP, PUSHER_SECRET, Report};
use row::Row;
use servers::Servers;
use users::Users;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Measure a crowd of users through faults, and print a Markdown table
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench crowd")]
struct Options {
    /// Measure these systems, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "gateways,cluster,socket-io")]
    system: Vec<System>,
    /// Simulate this many users [default: 30000, and 15000 on the cluster]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    users: Option<u32>,
    /// Run these events after the arrival, separated by commas. Socket.IO has only the last two
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "kill,add,rolling,outage,disconnect,restart"
    )]
    events: Vec<Event>,
    /// Connect the users with TLS. This implies --prefer-users
    #[arg(long)]
    tls: bool,
    /// Raise the users' priority, which needs root. Use it if the crowd saturates the machine
    #[arg(long)]
    prefer_users: bool,
    /// Replace Rollcall's client session with a Pusher socket in a presence channel
    #[arg(long, conflicts_with = "heartbeat")]
    pusher: bool,
    /// Let every tenth Rollcall user ask for a heartbeat of this many seconds
    #[arg(long, value_name = "SECONDS")]
    heartbeat: Option<u64>,
    /// Keep a presence table, and compare it with the directory after each event
    #[arg(long)]
    presence_table: bool,
    /// Run all servers and users on one CPU core
    #[arg(long)]
    one_core: bool,
    /// Give each Rollcall user the URLs of all servers, instead of one
    #[arg(long)]
    all_urls: bool,
    /// Start this many gateways or Socket.IO servers; the cluster has three
    #[arg(long, value_name = "COUNT", default_value_t = 6, value_parser = value_parser!(u8).range(2..))]
    servers: u8,
    /// Let the outage last this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    outage: u64,
    /// Wait at most this many seconds for all users, or for an added server's share of them
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    wait: u64,
    /// Then wait at most this many seconds for the number of connections to settle
    #[arg(long, value_name = "SECONDS", default_value_t = 70)]
    settle: u64,
    /// Pass these flags to each Rollcall server
    #[arg(last = true)]
    flags: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum System {
    /// Gateways on PostgreSQL
    Gateways,
    /// The built-in cluster, on disk
    Cluster,
    /// Socket.IO with the Redis adapter
    SocketIo,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Event {
    /// The users connect for the first time, which always comes first
    Arrival,
    /// The leader or coordinator gets SIGKILL
    Kill,
    /// A new gateway starts, which replaces a killed one. Only gateways have this event
    Add,
    /// Each server in turn gets SIGTERM, and restarts
    Rolling,
    /// PostgreSQL crashes, or two of the cluster's servers do
    Outage,
    /// All connections break at once, as when a load balancer restarts
    Disconnect,
    /// All servers and their store crash, and restart at once
    Restart,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let mut options = Options::parse();
    rollcall_tests::be_patient();
    if options.one_core {
        confine_to_one_core()?;
    }

    let apps = tempfile::NamedTempFile::new()?;
    if options.pusher {
        let app = format!("id = '{PUSHER_APP}'\nkey = '{PUSHER_APP}'\nsecret = '{PUSHER_SECRET}'");
        fs::write(&apps, format!("[[pusher.apps]]\n{app}\n"))?;
        options.flags.push(format!("--pusher-apps={}", apps.path().display()));
    }

    writeln!(stdout(), "{}", row::HEADER)?;
    for system in &options.system {
        measure(&options, *system).await?;
    }
    Ok(())
}

/// The processes that start later inherit the restriction.
fn confine_to_one_core() -> Result {
    let status = fs::read_to_string("/proc/self/status")?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let core = allowed.and_then(|list| list.trim().split([',', '-']).next());

    let arguments = ["-cp", core.ok_or("no CPU is listed")?, &process::id().to_string()];
    let output = Command::new("taskset").args(arguments).output()?;
    if output.status.success() { Ok(()) } else { Err(format!("taskset: {output:?}").into()) }
}

async fn measure(options: &Options, system: System) -> Result {
    let mut servers = Servers::start(options, system).await?;
    let orders = options.orders(system, &servers);
    let label = options.label(system, orders.total);

    let mut users = Users::default();
    let events = options.events.iter().copied().filter(|event| system.has(*event));
    for (number, event) in [Event::Arrival].into_iter().chain(events).enumerate() {
        servers.prepare(event).await;
        let wait = Duration::from_secs(options.wait);
        let mortals = match system {
            System::SocketIo => None,
            System::Gateways | System::Cluster => {
                let orders = Orders { urls: servers.urls(), ..orders.clone() };
                Some(Mortals::start(&orders, number, wait).await?)
            }
        };

        let mut row = Row::begin(event, orders.total, &users);
        match event {
            Event::Arrival => users = Users::start(&orders, options.prefer_users || options.tls)?,
            Event::Disconnect => users.order(Order::Cut)?,
            _ => servers.apply(event, options).await?,
        }

        await_return(options, &mut row, &mut users, &servers).await?;
        let report = await_settling(options, &mut row, &mut users).await?;
        let mut cells = row.finish(&report, &users, &servers);
        let stays = match mortals {
            Some(mortals) => mortals.finish(wait).await?,
            None => "–".to_owned(),
        };
        cells.insert(2, stays);
        cells.push(match servers.presence_table() {
            Some(database) => table::compare(database, &servers, wait).await?,
            None => "–".to_owned(),
        });
        writeln!(stdout(), "| {label} | {} |", cells.join(" | "))?;
    }
    Ok(())
}

/// Waits until all users are present, and each chat has delivered a message that is newer than the
/// event. An added server must also have half of its fair share of the connections.
async fn await_return(
    options: &Options,
    row: &mut Row,
    users: &mut Users,
    servers: &Servers,
) -> Result {
    let start = Instant::now();
    let ports = servers.ports();
    // A Pusher socket never moves by itself.
    let awaits_share = row.event == Event::Add && !options.pusher;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let waited = start.elapsed();
        let report = row.poll(users)?;

        let is_chatting = Duration::from_millis(report.chat_lag_ms) < waited;
        let is_back = report.present == row.users && is_chatting;
        if is_back && row.back.is_none() {
            row.handle_back(start.elapsed(), users);
        }

        let newest = ports.last().and_then(|port| report.by_port.get(port)).unwrap_or(&0);
        row.lacks_share = 2 * newest * ports.len() < total(&report);
        if is_back && !(awaits_share && row.lacks_share) || waited.as_secs() >= options.wait {
            row.waited = waited;
            return Ok(());
        }
    }
}

/// Waits until late leaves would have been reported, and a cluster's standbys are open.
async fn await_settling(options: &Options, row: &mut Row, users: &mut Users) -> Result<Report> {
    let start = Instant::now();
    let mut before = 0;
    loop {
        tokio::time::sleep(SETTLING_INTERVAL).await;
        let report = row.poll(users)?;

        let is_steady =
            report.present == row.users && total(&report).abs_diff(before) <= before / 200;
        let waited = start.elapsed();
        if is_steady && waited >= MIN_SETTLING || waited.as_secs() >= options.settle {
            return Ok(report);
        }
        before = total(&report);
    }
}

fn total(report: &Report) -> usize {
    report.by_port.values().sum()
}

impl Options {
    fn orders(&self, system: System, servers: &Servers) -> Orders {
        let client = match system {
            System::SocketIo => Client::SocketIo,
            _ if self.pusher => Client::Pusher,
            _ => Client::Session,
        };
        let total = self.users.unwrap_or(if system == System::Cluster { 15_000 } else { 30_000 });
        Orders {
            client,
            users: 0..total as usize,
            total: total as usize,
            urls: servers.urls(),
            has_all_urls: self.all_urls,
            heartbeat: self.heartbeat.map(Duration::from_secs),
            certificate: servers.certificate(),
        }
    }

    fn label(&self, system: System, users: usize) -> String {
        let mut label = match system {
            System::Gateways => format!("{} gateways", self.servers),
            System::Cluster => "Cluster".to_owned(),
            System::SocketIo => format!("{} Socket.IO servers", self.servers),
        };
        if self.tls {
            label += ", TLS";
        }
        if self.pusher && system != System::SocketIo {
            label += ", Pusher";
        }
        if self.one_core {
            label += ", one core";
        }
        format!("{label} | {}", row::grouped(users))
    }
}

impl System {
    /// Whether the system can run this event after the arrival.
    fn has(self, event: Event) -> bool {
        match event {
            Event::Arrival => false,
            Event::Add => self == Self::Gateways,
            Event::Kill | Event::Rolling | Event::Outage => self != Self::SocketIo,
            Event::Disconnect | Event::Restart => true,
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SETTLING_INTERVAL: Duration = Duration::from_secs(4);
/// Longer than a gateway's lease and the grace period together.
const MIN_SETTLING: Duration = Duration::from_secs(16);
