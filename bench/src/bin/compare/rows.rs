//! The list of comparison benchmarks ("rows"), with the systems and performance targets of each.

use crate::plan::{
    Metric, Operation,
    System::{
        self, Jetstream, Nats, Redis, Rollcall, RollcallDisk, RollcallPusher, SocketIo, Sockudo,
    },
    Workload,
};

pub(crate) struct Row {
    /// The benchmark's name on the command line.
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) workload: Workload,
    pub(crate) servers: usize,
    pub(crate) users: usize,
    /// The benchmark's default duration in seconds. The workloads that join rooms or resume subscriptions ignore it
    /// and run to completion.
    pub(crate) seconds: u16,
    /// The systems to benchmark. The first is compared with the others.
    pub(crate) systems: &'static [System],
    /// The main metric, for which the ratio between the systems is reported.
    pub(crate) metric: Metric,
    pub(crate) aims: &'static [Aim],
}

/// A target for a metric of the benchmark's first system: absolute, or as a multiple of another system's value.
pub(crate) struct Aim(pub(crate) Metric, pub(crate) f64, pub(crate) Option<System>);

impl Row {
    pub(crate) fn title(&self) -> String {
        format!(
            "{}, {} server{}",
            self.description,
            self.servers,
            if self.servers == 1 { "" } else { "s" }
        )
    }

    /// The metrics that the manual shows for this benchmark. The terminal shows every metric.
    pub(crate) const fn published_metrics(&self) -> &'static [Metric] {
        match self.workload {
            Workload::Saturated { .. } => &[Metric::Deliveries, Metric::P99, Metric::Memory],
            Workload::Paced | Workload::Cursors => &[Metric::DeliveryCpu, Metric::P50, Metric::P99],
            Workload::Join => &[Metric::JoinTime, Metric::Memory],
            Workload::Memory => &[Metric::ConnectionMemory, Metric::UserMemory],
            Workload::Resume => &[Metric::ResumeTimeFew, Metric::ResumeTimeMany],
            Workload::Failover => &[Metric::PauseMedian, Metric::PauseMax, Metric::Lost],
            Workload::Idle { .. } => &[Metric::UserMemory, Metric::IdleCpuAdded],
            Workload::Requests { in_flight: 1, .. } => &[Metric::P50],
            Workload::Requests { .. } => &[Metric::Operations, Metric::OperationCpu],
        }
    }

    /// Whether two benchmarks may run concurrently. Only idle and memory benchmarks may, because they mostly wait,
    /// and both must be of the same kind. Such a benchmark also measures all its systems at once.
    pub(crate) const fn runs_with(&self, other: &Self) -> bool {
        matches!(
            (self.workload, other.workload),
            (Workload::Idle { .. }, Workload::Idle { .. }) | (Workload::Memory, Workload::Memory)
        )
    }
}

const IN_MEMORY: &[System] = &[Rollcall, SocketIo, Nats, Jetstream];
const WITH_DISK: &[System] = &[Rollcall, RollcallDisk, SocketIo, Nats, Jetstream];
const PUSHER: &[System] = &[RollcallPusher, Rollcall, Sockudo];

const CHAT: Row = Row {
    name: "chat-max-3",
    description: "Chat at saturation in 500 rooms of 10",
    workload: Workload::Saturated { in_flight: 1 },
    servers: 3,
    users: 5000,
    seconds: 3,
    systems: WITH_DISK,
    metric: Metric::Deliveries,
    aims: &[Aim(Metric::Deliveries, 2.0, Some(SocketIo)), Aim(Metric::Deliveries, 1.0, Some(Nats))],
};
const PACED: Row = Row {
    name: "chat-paced-3",
    description: "Chat at 1,000 messages/s in 500 rooms of 10",
    workload: Workload::Paced,
    seconds: 5,
    metric: Metric::DeliveryCpu,
    aims: &[Aim(Metric::DeliveryCpu, 0.8, Some(SocketIo)), Aim(Metric::P50, 1.7, Some(SocketIo))],
    ..CHAT
};
const CURSORS: Row = Row {
    name: "cursors-3",
    description: "Cursors at 30 Hz in 3 rooms of 20",
    workload: Workload::Cursors,
    users: 60,
    // Mouse cursor positions are not stored, so this benchmark omits NATS JetStream.
    systems: &[Rollcall, SocketIo, Nats],
    metric: Metric::DeliveryCpu,
    aims: &[Aim(Metric::DeliveryCpu, 0.8, Some(Nats))],
    ..CHAT
};
const JOIN: Row = Row {
    name: "join-3",
    description: "2,000 users join one room",
    workload: Workload::Join,
    users: 2000,
    // Core NATS cannot list a room's members.
    systems: &[Rollcall, SocketIo, Jetstream],
    metric: Metric::JoinTime,
    aims: &[],
    ..CHAT
};
const MEMORY: Row = Row {
    name: "memory-3",
    description: "Memory after 2,000 users have received a large member list",
    workload: Workload::Memory,
    // The allocator takes 10 s to return freed pages.
    seconds: 12,
    systems: &[Rollcall],
    metric: Metric::ConnectionMemory,
    aims: &[Aim(Metric::ConnectionMemory, 12.0, None)],
    ..JOIN
};
const IDLE: Row = Row {
    name: "idle-3",
    description: "2,000 idle users",
    workload: Workload::Idle { tls: false },
    servers: 3,
    users: 2000,
    seconds: 60,
    systems: IN_MEMORY,
    metric: Metric::IdleCpuAdded,
    aims: &[
        Aim(Metric::IdleCpu, 1.5, Some(SocketIo)),
        Aim(Metric::IdleCpuAdded, 1.5, Some(SocketIo)),
    ],
};
const IDLE_TLS: Row = Row {
    name: "idle-tls-3",
    description: "2,000 idle users with TLS",
    workload: Workload::Idle { tls: true },
    systems: &[Rollcall, SocketIo, Nats],
    aims: &[],
    ..IDLE
};
const WRITES: Row = Row {
    name: "write-3-x16",
    description: "Presence writes, 64 connections × 16 in flight",
    workload: Workload::Requests { operation: Operation::Write, in_flight: 16 },
    servers: 3,
    users: 64,
    seconds: 2,
    systems: &[Rollcall, RollcallDisk, Redis],
    metric: Metric::Operations,
    aims: &[],
};

pub(crate) const ROWS: &[Row] = &[
    CHAT,
    Row { name: "chat-max-1", servers: 1, systems: IN_MEMORY, aims: &[], ..CHAT },
    PACED,
    Row { name: "chat-paced-1", servers: 1, systems: IN_MEMORY, aims: &[], ..PACED },
    CURSORS,
    Row { name: "cursors-1", servers: 1, aims: &[], ..CURSORS },
    JOIN,
    Row { name: "join-1", servers: 1, ..JOIN },
    MEMORY,
    Row { name: "memory-1", servers: 1, ..MEMORY },
    Row {
        name: "failover-3",
        description: "A server is killed under 1,500 users",
        workload: Workload::Failover,
        servers: 3,
        users: 1500,
        seconds: 10,
        systems: IN_MEMORY,
        metric: Metric::PauseMax,
        aims: &[],
    },
    Row {
        name: "resume-3",
        description: "1,000 users resume after few (1,000) or many (100,000) unrelated messages",
        workload: Workload::Resume,
        systems: &[Rollcall],
        metric: Metric::ResumeGrowth,
        aims: &[Aim(Metric::ResumeGrowth, 1.5, None)],
        ..JOIN
    },
    IDLE,
    Row { name: "idle-1", servers: 1, aims: &[], ..IDLE },
    IDLE_TLS,
    Row { name: "idle-tls-1", servers: 1, ..IDLE_TLS },
    Row {
        name: "pusher-idle",
        description: "2,000 idle users on the Pusher protocol",
        servers: 1,
        systems: PUSHER,
        metric: Metric::UserMemory,
        aims: &[
            Aim(Metric::UserMemory, 1.2, Some(Rollcall)),
            Aim(Metric::UserMemory, 1.0, Some(Sockudo)),
        ],
        ..IDLE
    },
    Row {
        name: "pusher-chat",
        description: "Chat at 1,000 messages/s on the Pusher protocol",
        servers: 1,
        systems: PUSHER,
        aims: &[
            Aim(Metric::DeliveryCpu, 1.2, Some(Rollcall)),
            Aim(Metric::DeliveryCpu, 1.0, Some(Sockudo)),
        ],
        ..PACED
    },
    WRITES,
    Row {
        name: "write-3-alone",
        description: "Presence write latency for one client",
        workload: Workload::Requests { operation: Operation::Write, in_flight: 1 },
        users: 1,
        metric: Metric::P50,
        ..WRITES
    },
    Row {
        name: "lookup-x16",
        description: "Presence lookups, 64 connections × 16 in flight",
        workload: Workload::Requests { operation: Operation::Lookup, in_flight: 16 },
        systems: &[Rollcall, Redis],
        ..WRITES
    },
    Row {
        name: "fan-out-x16",
        description: "Presence deliveries to 1,000 subscribers, 16 events in flight",
        workload: Workload::Requests { operation: Operation::FanOut, in_flight: 16 },
        servers: 1,
        users: 1000,
        systems: &[Rollcall],
        ..WRITES
    },
];
