//! Collects the measurements of one event, and formats them.

use std::time::Duration;

use crate::{
    Event, Result, System,
    cpu::Cpu,
    orders::{Recent, Report},
    servers::Servers,
    users::Users,
};

pub(crate) const HEADER: &str = "| System | Users | Event | False leaves \
    | Dead users stay, s (least / median / most) | All back, s | Attempts per user \
    | Servers' CPU until back, s | Until settled, s | Users' CPU, s \
    | Chat p99, ms | Connections per user (most) | Connections per server | Presence table |\n\
    |---|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|---|---|";

pub(crate) struct Row {
    pub(crate) event: Event,
    pub(crate) users: usize,
    /// The time until all users were back, and the CPU time until then.
    pub(crate) back: Option<(Duration, Cpu)>,
    /// How long the wait for the users, or for an added server's share, took.
    pub(crate) waited: Duration,
    /// Whether an added server had less than half of its fair share when the wait ended.
    pub(crate) lacks_share: bool,
    recent: Recent,
    start: Cpu,
}

impl Row {
    pub(crate) fn begin(event: Event, count: usize, users: &Users) -> Self {
        Self {
            event,
            users: count,
            back: None,
            waited: Duration::ZERO,
            lacks_share: false,
            recent: Recent::default(),
            start: users.cpu(),
        }
    }

    pub(crate) fn poll(&mut self, users: &mut Users) -> Result<Report> {
        users.report(&mut self.recent)
    }

    pub(crate) fn handle_back(&mut self, took: Duration, users: &Users) {
        self.back = Some((took, users.cpu().since(self.start)));
    }

    /// The cells from the event's name on, except that of the dead users.
    pub(crate) fn finish(
        mut self,
        report: &Report,
        users: &Users,
        servers: &Servers,
    ) -> Vec<String> {
        let cpu = users.cpu().since(self.start);
        let per_user = |count: usize| count as f64 / self.users as f64;
        let most = report.by_count.keys().last().unwrap_or(&0);
        let by_server = servers.ports().into_iter().map(|port| report.by_port.get(&port));
        let by_server: Vec<_> = by_server.map(|count| grouped(*count.unwrap_or(&0))).collect();

        // A message that has not arrived counts with its age.
        let delays = &mut self.recent.chat_delays_ms;
        delays.push(report.chat_lag_ms);
        delays.sort_unstable();
        let p99 =
            (delays.len() > 1 || report.chat_lag_ms > 0).then(|| delays[delays.len() * 99 / 100]);

        vec![
            self.name(servers.system),
            self.leaves(servers.system, report),
            self.back.map_or_else(|| format!("> {}", self.waited.as_secs()), |it| seconds(it.0)),
            format!("{:.1}", per_user(self.recent.attempts)),
            self.back.map_or_else(|| "–".to_owned(), |(_, cpu)| seconds(cpu.servers)),
            seconds(cpu.servers),
            seconds(cpu.users),
            p99.map_or_else(|| "–".to_owned(), |p99| grouped(p99 as usize)),
            format!("{:.2} ({most})", per_user(crate::total(report))),
            by_server.join(" / "),
        ]
    }

    fn name(&self, system: System) -> String {
        let share = if self.lacks_share { "without" } else { "with" };
        let share = format!("{share} half its share after {} s", self.waited.as_secs());
        match (self.event, system) {
            (Event::Arrival, _) => "Arrival".to_owned(),
            (Event::Kill, _) => "Killed server".to_owned(),
            (Event::Add, _) => format!("Added gateway, {share}"),
            (Event::Rolling, _) => "Rolling restart".to_owned(),
            (Event::Outage, System::Cluster) => "Outage of the majority".to_owned(),
            (Event::Outage, _) => "Outage of the store".to_owned(),
            (Event::Disconnect, _) => "Mass disconnect".to_owned(),
            (Event::Restart, _) => "Restart of everything".to_owned(),
        }
    }

    /// A user who is still away may have lost its session without knowing it.
    fn leaves(&self, system: System, report: &Report) -> String {
        // Socket.IO has no session that outlives a connection.
        let leaves = match system {
            System::SocketIo => "–".to_owned(),
            System::Gateways | System::Cluster => grouped(self.recent.leavers.len()),
        };
        match self.users - report.present {
            0 => leaves,
            away => format!("{leaves}, and {} still away", grouped(away)),
        }
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1}", time.as_secs_f64())
}

/// Formats a number with thousands separators.
pub(crate) fn grouped(number: usize) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}
