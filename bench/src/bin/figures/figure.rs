//! The list of all benchmarks ("figures"), with their descriptions, result rows and target values.
//!
//! To add a benchmark, extend [`FIGURES`] with a function that runs it once and returns a value for each row. The
//! failover benchmarks are in [`crate::outage`], and the disk benchmarks in [`crate::disk`].

use futures::{FutureExt as _, future::LocalBoxFuture};
use rustix::process::Signal;

use crate::{
    attacks, burst, disk, herd, messages,
    outage::{self, Outage, Role},
    revocations, scale, store, webhooks, writes,
};

/// One benchmark.
pub(crate) struct Figure {
    /// The benchmark's name on the command line.
    pub(crate) name: &'static str,
    /// A description of the setup and the load.
    pub(crate) description: &'static str,
    /// The values that the benchmark reports.
    pub(crate) rows: &'static [Row],
    /// Runs the benchmark once and returns a value for each row. Takes the zero-based run number, and panics on
    /// failure.
    pub(crate) measure: fn(usize) -> LocalBoxFuture<'static, Vec<f64>>,
}

/// One value that a benchmark reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) description: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) aim: Aim,
}

/// The target for a row's median, if it has one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aim {
    None,
    AtLeast(f64),
    AtMost(f64),
}

pub(crate) const fn row(description: &'static str, unit: &'static str) -> Row {
    Row { description, unit, aim: Aim::None }
}

impl Row {
    pub(crate) const fn at_least(self, least: f64) -> Self {
        Self { aim: Aim::AtLeast(least), ..self }
    }

    pub(crate) const fn at_most(self, most: f64) -> Self {
        Self { aim: Aim::AtMost(most), ..self }
    }
}

/// All benchmarks, in the order in which they run.
pub(crate) const FIGURES: &[Figure] = &[
    Figure {
        name: "leader-killed-relayed",
        description: "The leader is killed (SIGKILL) while a client writes at a follower.",
        rows: &[NEXT_WRITE.at_most(160.0), NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| outage::measure(run, LEADER_KILLED).boxed_local(),
    },
    Figure {
        name: "leader-killed-direct",
        description: "The leader is killed while a client writes at it.",
        rows: &[NEXT_WRITE.at_most(160.0), NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| {
            outage::measure(run, Outage { at: Role::Leader, ..LEADER_KILLED }).boxed_local()
        },
    },
    Figure {
        name: "leader-killed-reads",
        description: "The leader is killed while nobody writes.",
        rows: &[NEXT_READ.at_most(60.0), LONGEST_READ.at_most(60.0)],
        measure: |run| outage::measure(run, Outage { writers: 0, ..LEADER_KILLED }).boxed_local(),
    },
    Figure {
        name: "leader-killed-crowd",
        description: "The leader is killed while eight clients write at a follower: the new leader inherits writes \
               that it may not commit before all old leases are over.",
        rows: &[NEXT_WRITE, NO_WRITE, NEXT_READ.at_most(60.0), LONGEST_READ.at_most(60.0)],
        measure: |run| outage::measure(run, Outage { writers: 8, ..LEADER_KILLED }).boxed_local(),
    },
    Figure {
        name: "leader-stopped",
        description: "The leader is stopped (SIGSTOP) while a client writes at a follower.",
        rows: &[NEXT_WRITE.at_most(500.0), NO_WRITE, NEXT_READ, LONGEST_READ.at_most(500.0)],
        measure: |run| {
            outage::measure(run, Outage { signal: Signal::STOP, ..LEADER_KILLED }).boxed_local()
        },
    },
    Figure {
        name: "shutdown-relayed",
        description: "The leader is asked to end (SIGTERM), and serves on for half a second, while a client writes at a \
               follower.",
        rows: &[NEXT_WRITE, NO_WRITE.at_most(30.0), NEXT_READ, LONGEST_READ],
        measure: |run| outage::measure(run, SHUTDOWN).boxed_local(),
    },
    Figure {
        name: "shutdown-direct",
        description: "The leader is asked to end while a client writes at it.",
        rows: &[NEXT_WRITE, NO_WRITE.at_most(30.0), NEXT_READ, LONGEST_READ],
        measure: |run| outage::measure(run, Outage { at: Role::Leader, ..SHUTDOWN }).boxed_local(),
    },
    Figure {
        name: "follower-killed-relayed",
        description: "A follower is killed while a client writes at it.",
        rows: &[NEXT_WRITE, NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| {
            outage::measure(run, Outage { to: Role::Follower, ..LEADER_KILLED }).boxed_local()
        },
    },
    Figure {
        name: "follower-killed-direct",
        description: "A follower is killed while a client writes at the leader.",
        rows: &[NEXT_WRITE, NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| {
            let (to, at) = (Role::Follower, Role::Leader);
            outage::measure(run, Outage { to, at, ..LEADER_KILLED }).boxed_local()
        },
    },
    herd::FIGURE,
    burst::FIGURE,
    webhooks::HEALTHY,
    webhooks::DEAD,
    Figure {
        name: "disk-million-users",
        description: "A server on disk has a million users. `rollcall bench` asks it for 1 s from when a snapshot \
               is begun, and for 1 s while none is written: with 64 links and 16 requests under way on \
               each, then as one client that waits for each answer. At last the server is killed as soon as \
               one more snapshot is due, when its journal is as long as it gets, and started again.",
        rows: &[
            row("numbers, no snapshot, p99", "ms"),
            row("numbers, from the begin of a snapshot, p99", "ms"),
            row("numbers: with a snapshot / without", "").at_most(2.0),
            row("one client, no snapshot, p99", "ms"),
            row("one client, from the begin of a snapshot, p99", "ms"),
            row("one client: with a snapshot / without", "").at_most(2.0),
            row("most room taken / (4 x max(snapshot, 64 MiB) + 32 MiB)", "").at_most(1.0),
            row("from before the start to the first answered lookup", "ms").at_most(2000.0),
        ],
        measure: |_| disk::million_users().boxed_local(),
    },
    Figure {
        name: "messages-kept",
        description: "A server on disk is killed and started again: when nothing was ever said, and when it keeps 64 MiB \
               of messages of 16 KB, in 66 rooms.",
        rows: &[
            row("nothing kept: memory", "MB"),
            row("nothing kept: folder", "MB"),
            row("nothing kept: from before the start to the first answer", "ms"),
            row("64 MiB kept: memory", "MB"),
            row("64 MiB kept: folder", "MB"),
            row("64 MiB kept: from before the start to the first answer", "ms"),
        ],
        measure: |_| messages::retention().boxed_local(),
    },
    Figure {
        name: "messages-fan-out",
        description: "One says something to a room of one server in memory, as often as one may: 200 times at once, then 50 \
               times a second, and never before all have heard the last. Beside it one changes its \
               registration as often as that lets it. Processor time is that of the server.",
        rows: &[
            row("room of 10: deliveries", "/s"),
            row("room of 10: processor time of a delivery", "us"),
            row("room of 10: message / change of presence", ""),
            row("room of 1,000: deliveries", "/s"),
            row("room of 1,000: processor time of a delivery", "us"),
            row("room of 1,000: message / change of presence", "").at_most(1.5),
            row("room of 9,000: deliveries", "/s"),
            row("room of 9,000: processor time of a delivery", "us"),
            row("room of 9,000: message / change of presence", "").at_most(1.5),
        ],
        measure: |_| messages::fan_out().boxed_local(),
    },
    Figure {
        name: "writes-among-many",
        description: "Users come and go at a server in memory, on 64 links with 16 requests under way on each, among five \
               thousand others and among a million. Processor time is that of the servers, here and in the next two.",
        rows: &[
            row("5,000 are there: a write", "us"),
            row("1,000,000 are there: a write", "us"),
            row("1,000,000 / 5,000", "").at_most(1.15),
        ],
        measure: |_| writes::by_directory_size().boxed_local(),
    },
    Figure {
        name: "scale-users",
        description: "Users come to a server on disk until there are so many, on 16 requests under way on each link. Then 64 \
               links look them up, a name at a time. Memory is that of the server, without what it has when it is empty.",
        rows: &[
            row("100,000 users: memory of each", "B"),
            row("100,000 users: a user comes", "us"),
            row("100,000 users: a lookup", "us"),
            row("300,000 users: memory of each", "B"),
            row("300,000 users: a user comes", "us"),
            row("300,000 users: a lookup", "us"),
            row("1,000,000 users: memory of each", "B"),
            row("1,000,000 users: a user comes", "us"),
            row("1,000,000 users: a lookup", "us"),
        ],
        measure: |_| scale::by_users().boxed_local(),
    },
    Figure {
        name: "scale-one",
        description: "10,000 users come to a server on disk where many are, each on a link of its own that then ends.",
        rows: &[
            row("memory of a user with its session", "B"),
            row("a user comes: bytes in the log", "B"),
        ],
        measure: |_| scale::per_session().boxed_local(),
    },
    Figure {
        name: "scale-gateways",
        description: "`rollcall bench` asks three gateways to an etcd of three members, then three servers in memory, then three \
               on disk: 64 links with 16 requests under way on each, for 3 s. Work is processor time for a request, that of \
               etcd not included.",
        rows: &[
            row("gateways: users come and go", "/s"),
            row("gateways / servers in memory", ""),
            row("gateways / servers on disk", ""),
            row("work: gateways / servers in memory", ""),
            row("gateways: lookups", "/s"),
            row("gateways / servers in memory", ""),
            row("gateways / servers on disk", ""),
            row("work: gateways / servers in memory", ""),
            row("gateways: changes that all hear", "/s"),
            row("gateways / servers in memory", ""),
            row("gateways / servers on disk", ""),
            row("work: gateways / servers in memory", ""),
        ],
        measure: |_| scale::gateways_against_cluster().boxed_local(),
    },
    Figure {
        name: "scale-one-gateway",
        description: "One of three gateways has a processor of its own, and so has one of three servers in memory; all else shares \
               the others. `rollcall bench` asks only that one for 3 s: for lookups, by 64 links with 64 under way on each; then \
               for changes that 2,000 links hear, 64 under way.",
        rows: &[
            row("lookups of a gateway", "/s"),
            row("gateway / server", ""),
            row("work: gateway / server", ""),
            row("pushes of a gateway", "/s"),
            row("gateway / server", ""),
            row("work: gateway / server", ""),
        ],
        measure: |_| scale::single_gateway().boxed_local(),
    },
    Figure {
        name: "revocations",
        description: "One server has 100,000 revoked subjects of 36 bytes, and another has one. \
               Both deliver messages to 200 clients with a JWT.",
        rows: &[
            row("additional memory after a restore", "MiB"),
            row("CPU time per delivery", "µs"),
            row("relative to one revocation", "×").at_most(1.05),
        ],
        measure: |_| revocations::measure().boxed_local(),
    },
    Figure {
        name: "store-snapshot",
        description: "A gateway with 1,000,000 registrations (or ROLLCALL_FIGURE_USERS) writes a snapshot to the store while a client \
               writes every 10 ms. It is then killed and replaced with an empty gateway. Each store is one server without fsync.",
        rows: &[
            row("etcd: snapshot size", "MB"),
            row("etcd: writing it", "ms"),
            row("etcd: slowest client write", "ms"),
            row("etcd: empty gateway ready", "ms"),
            row("PostgreSQL: snapshot size", "MB"),
            row("PostgreSQL: writing it", "ms"),
            row("PostgreSQL: slowest client write", "ms"),
            row("PostgreSQL: empty gateway ready", "ms"),
        ],
        measure: |_| store::snapshots().boxed_local(),
    },
    Figure {
        name: "etcd-leader-killed",
        description: "The leader of an etcd of three members is killed while clients of three gateways write and read.",
        rows: &[NEXT_WRITE.at_most(4000.0), LONGEST_READ.at_most(4000.0)],
        measure: |_| outage::etcd_failover(Signal::KILL).boxed_local(),
    },
    Figure {
        name: "etcd-leader-stopped",
        description: "The same where it is stopped (SIGSTOP).",
        rows: &[NEXT_WRITE.at_most(4000.0), LONGEST_READ.at_most(4000.0)],
        measure: |_| outage::etcd_failover(Signal::STOP).boxed_local(),
    },
    Figure {
        name: "attacks",
        description: "Strangers do harm to one server in memory that asks for tokens, in one way after the other, while \
               `rollcall bench` asks it for a mix of lookups, numbers and users that come and go, on 32 links that \
               wait for each answer: for 3 s, from 1 s after the attack began. One stranger takes numbers, 16 \
               guess tokens or send empty frames, 1,000 do everything else.",
        rows: &[
            row("nobody: p99 of the others", "ms"),
            row("nobody: memory of the server", "MB"),
            row("half-open connections: p99 with / without", ""),
            row("half-open connections: memory", "MB"),
            row("headers that drip: p99 with / without", ""),
            row("headers that drip: memory", "MB"),
            row("unfinished messages: p99 with / without", ""),
            row("unfinished messages: memory", "MB"),
            row("empty fragments and pings: p99 with / without", ""),
            row("empty fragments and pings: memory", "MB"),
            row("requests in empty fragments: p99 with / without", ""),
            row("requests in empty fragments: memory", "MB"),
            row("links that read nothing: p99 with / without", ""),
            row("links that read nothing: memory", "MB"),
            row("forged tokens: p99 with / without", ""),
            row("forged tokens: memory", "MB"),
            row("a greedy client: p99 with / without", "").at_most(2.0),
            row("a greedy client: memory", "MB"),
        ],
        measure: |_| attacks::measure().boxed_local(),
    },
];

const LEADER_KILLED: Outage =
    Outage { signal: Signal::KILL, to: Role::Leader, writers: 1, at: Role::Follower };
const SHUTDOWN: Outage = Outage { signal: Signal::TERM, ..LEADER_KILLED };

/// The rows of [`outage::measure`]: two for writers, if there are any, and two for readers.
const NEXT_WRITE: Row = row("from the signal to the answer of the next write", "ms");
const NO_WRITE: Row = row("longest time without an answered write", "ms");
const NEXT_READ: Row = row("from the signal to the answer of the next read", "ms");
const LONGEST_READ: Row = row("longest wait for the answer of a read", "ms");
