//! The list of all benchmarks ("figures"), with their descriptions, result rows and target values.
//!
//! To add a benchmark, extend [`FIGURES`] with a function that runs it once and returns a value for each row. The
//! failover benchmarks are in [`crate::outage`], and the disk benchmarks in [`crate::disk`].

use futures::FutureExt as _;
use rustix::process::Signal;

use crate::{
    archive, attacks, audience, burst, capacity, disk,
    figure::{Figure, Row, row},
    heavy_reader, herd, history, messages, monitoring, node,
    outage::{self, Outage, Role},
    reactions, revocations, scale, sessions, slow_store, state, store, webhooks,
};

/// All benchmarks, in the order in which they run.
pub(crate) const FIGURES: &[Figure] = &[
    Figure {
        name: "leader-killed-reads",
        description: "The leader is killed while clients only read.",
        rows: &[NEXT_READ.at_most(60.0), LONGEST_READ.at_most(60.0)],
        measure: |run| outage::measure(run, Outage { writers: 0, ..LEADER_KILLED }).boxed_local(),
    },
    Figure {
        name: "leader-killed-crowd",
        description: "The leader is killed while eight clients write to a follower. The new leader inherits writes \
               that it cannot commit until all old leases have expired.",
        rows: &[NEXT_READ.at_most(60.0), LONGEST_READ.at_most(60.0)],
        measure: |run| {
            let all = outage::measure(run, Outage { writers: 8, ..LEADER_KILLED });
            all.map(|mut rows| rows.split_off(2)).boxed_local()
        },
    },
    Figure {
        name: "leader-stopped",
        description: "The leader is paused (SIGSTOP) while a client writes to a follower.",
        rows: &[NEXT_WRITE.at_most(500.0), NO_WRITE, NEXT_READ, LONGEST_READ.at_most(500.0)],
        measure: |run| {
            outage::measure(run, Outage { signal: Signal::STOP, ..LEADER_KILLED }).boxed_local()
        },
    },
    Figure {
        name: "shutdown-relayed",
        description: "The leader gets SIGTERM, and keeps serving for half a second, while a client writes to a \
               follower.",
        rows: &[NEXT_WRITE, NO_WRITE.at_most(30.0), NEXT_READ, LONGEST_READ],
        measure: |run| outage::measure(run, SHUTDOWN).boxed_local(),
    },
    Figure {
        name: "shutdown-direct",
        description: "The leader gets SIGTERM while a client writes to it.",
        rows: &[NEXT_WRITE, NO_WRITE.at_most(30.0), NEXT_READ, LONGEST_READ],
        measure: |run| outage::measure(run, Outage { at: Role::Leader, ..SHUTDOWN }).boxed_local(),
    },
    Figure {
        name: "follower-killed-relayed",
        description: "A follower is killed while a client writes to it.",
        rows: &[NEXT_WRITE, NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| {
            outage::measure(run, Outage { to: Role::Follower, ..LEADER_KILLED }).boxed_local()
        },
    },
    Figure {
        name: "follower-killed-direct",
        description: "A follower is killed while a client writes to the leader.",
        rows: &[NEXT_WRITE, NO_WRITE, NEXT_READ, LONGEST_READ],
        measure: |run| {
            let (to, at) = (Role::Follower, Role::Leader);
            outage::measure(run, Outage { to, at, ..LEADER_KILLED }).boxed_local()
        },
    },
    herd::FIGURE,
    audience::FIGURE,
    monitoring::FIGURE,
    burst::FIGURE,
    heavy_reader::FIGURE,
    webhooks::HEALTHY,
    webhooks::DEAD,
    Figure {
        name: "disk-million-users",
        description: "An on-disk server has a million users. `rollcall bench` requests sequence numbers for 1 s from \
               the start of a snapshot and for 1 s without one: on 64 connections with 16 requests in flight \
               each, then one at a time. Finally the server is killed when its journal is longest, as the next \
               snapshot starts, and is restarted.",
        rows: &[
            row("full load: p99 without a snapshot", "ms"),
            row("full load: p99 during a snapshot", "ms"),
            row("full load: during / without", "").at_most(2.0),
            row("one client: p99 without a snapshot", "ms"),
            row("one client: p99 during a snapshot", "ms"),
            row("one client: during / without", "").at_most(2.0),
            row("peak disk usage / (4 x max(snapshot, 64 MiB) + 32 MiB)", "").at_most(1.0),
            row("startup until the first lookup", "ms").at_most(2000.0),
        ],
        measure: |_| disk::million_users().boxed_local(),
    },
    Figure {
        name: "messages-kept",
        description: "An on-disk server is killed and restarted: first without messages, then with 64 MiB of 16 KB \
               messages in 66 rooms.",
        rows: &[
            row("no messages: memory", "MB"),
            row("no messages: data directory", "MB"),
            row("no messages: startup until the first lookup", "ms"),
            row("full history: memory", "MB"),
            row("full history: data directory", "MB"),
            row("full history: startup until the first lookup", "ms"),
        ],
        measure: |_| messages::retention().boxed_local(),
    },
    Figure {
        name: "messages-fan-out",
        description: "One client sends messages to a room on an in-memory server at the rate limit (a burst of 200, \
               then 50 per second), each after all members have received the previous one. For comparison, one \
               client updates its registration in the same way. CPU time is that of the server.",
        rows: &[
            row("room of 10: CPU per message / per presence event", ""),
            row("room of 1,000: CPU per message / per presence event", "").at_most(1.5),
            row("room of 9,000: CPU per message / per presence event", "").at_most(1.5),
        ],
        measure: |_| messages::fan_out().boxed_local(),
    },
    capacity::POSTGRES,
    capacity::CURSORS,
    capacity::GATEWAYS,
    capacity::COSTS,
    node::COSTS,
    sessions::SESSIONS,
    history::EVICTION,
    history::MEMORY,
    history::RESUME,
    reactions::FIGURE,
    state::COST,
    state::MEMORY,
    archive::MEMORY,
    archive::ROOM_MEMORY,
    archive::OPEN,
    archive::chat::BESIDE,
    archive::MILLION,
    archive::chat::UNUSED,
    archive::traffic::SMALL,
    archive::traffic::LARGE,
    archive::traffic::EXPIRING,
    archive::traffic::CLUSTER,
    archive::long_room::SPLIT,
    archive::long_room::TEN_MILLION,
    archive::long_room::FLOOD,
    archive::ownership::FIGURE,
    archive::ownership::SMALL_ROOMS,
    Figure {
        name: "scale-users",
        description: "Users register on an on-disk server, with 16 requests in flight per connection. At each size, 64 \
               connections then look them up, one name per request. Memory excludes that of the empty server.",
        rows: &[
            row("100,000 users: memory per user", "B"),
            row("100,000 users: CPU per join", "µs"),
            row("100,000 users: CPU per lookup", "µs"),
            row("300,000 users: memory per user", "B"),
            row("300,000 users: CPU per join", "µs"),
            row("300,000 users: CPU per lookup", "µs"),
            row("1,000,000 users: memory per user", "B"),
            row("1,000,000 users: CPU per join", "µs"),
            row("1,000,000 users: CPU per lookup", "µs"),
        ],
        measure: |_| scale::by_users().boxed_local(),
    },
    Figure {
        name: "scale-one",
        description: "10,000 users register on an on-disk server that already has many, each on its own connection, \
               which then closes.",
        rows: &[row("memory per user with its session", "B"), row("log size per join", "B")],
        measure: |_| scale::per_session().boxed_local(),
    },
    Figure {
        name: "scale-gateways",
        description: "`rollcall bench` loads three gateways on a three-member etcd, then three in-memory servers, then \
               three on-disk servers: for 3 s, on 64 connections with 16 requests in flight each. CPU time is \
               per request and excludes etcd.",
        rows: &[
            row("gateways: joins and leaves", "/s"),
            row("gateways / in-memory servers", ""),
            row("gateways / on-disk servers", ""),
            row("CPU: gateways / in-memory servers", ""),
            row("gateways: lookups", "/s"),
            row("gateways / in-memory servers", ""),
            row("gateways / on-disk servers", ""),
            row("CPU: gateways / in-memory servers", ""),
            row("gateways: presence deliveries", "/s"),
            row("gateways / in-memory servers", ""),
            row("gateways / on-disk servers", ""),
            row("CPU: gateways / in-memory servers", ""),
        ],
        measure: |_| scale::gateways_against_cluster().boxed_local(),
    },
    Figure {
        name: "scale-one-gateway",
        description: "One of three gateways and one of three in-memory servers each have a CPU to themselves. \
               `rollcall bench` loads only that process for 3 s: with lookups on 64 connections with 64 in \
               flight each, then with changes for 2,000 subscribers, 64 in flight.",
        rows: &[
            row("gateway: lookups", "/s"),
            row("gateway / server", ""),
            row("CPU: gateway / server", ""),
            row("gateway: presence deliveries", "/s"),
            row("gateway / server", ""),
            row("CPU: gateway / server", ""),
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
    slow_store::FIGURE,
    Figure {
        name: "etcd-leader-killed",
        description: "The leader of a three-member etcd is killed while clients of three gateways write and read.",
        rows: &[NEXT_WRITE.at_most(4000.0), LONGEST_READ.at_most(4000.0)],
        measure: |_| outage::etcd_failover(Signal::KILL).boxed_local(),
    },
    Figure {
        name: "etcd-leader-stopped",
        description: "The leader of a three-member etcd is paused (SIGSTOP) while clients of three gateways write and \
               read.",
        rows: &[NEXT_WRITE.at_most(4000.0), LONGEST_READ.at_most(4000.0)],
        measure: |_| outage::etcd_failover(Signal::STOP).boxed_local(),
    },
    Figure {
        name: "attacks",
        description: "Hostile clients run each attack in turn against an in-memory server that requires tokens. From 1 \
               s into the attack, `rollcall bench` sends a mixed workload for 3 s, on 32 connections with one \
               request in flight each. The sequence number flood has one attacker, forged tokens and empty \
               frames have 16, and the other attacks have 1,000.",
        rows: &[
            row("no attack: p99 of legitimate clients", "ms"),
            row("no attack: server memory", "MB"),
            row("half-open connections: p99 with / without", ""),
            row("half-open connections: memory", "MB"),
            row("slow headers: p99 with / without", ""),
            row("slow headers: memory", "MB"),
            row("incomplete messages: p99 with / without", ""),
            row("incomplete messages: memory", "MB"),
            row("empty fragments and pings: p99 with / without", ""),
            row("empty fragments and pings: memory", "MB"),
            row("requests in empty fragments: p99 with / without", ""),
            row("requests in empty fragments: memory", "MB"),
            row("unread responses: p99 with / without", ""),
            row("unread responses: memory", "MB"),
            row("forged tokens: p99 with / without", ""),
            row("forged tokens: memory", "MB"),
            row("sequence number flood: p99 with / without", "").at_most(2.0),
            row("sequence number flood: memory", "MB"),
        ],
        measure: |_| attacks::measure().boxed_local(),
    },
];

const LEADER_KILLED: Outage =
    Outage { signal: Signal::KILL, to: Role::Leader, writers: 1, at: Role::Follower };
const SHUTDOWN: Outage = Outage { signal: Signal::TERM, ..LEADER_KILLED };

/// The result rows of [`outage::measure`]. The first two describe writes, and are reported only if clients write.
/// The last two describe reads.
const NEXT_WRITE: Row = row("time to the next write", "ms");
const NO_WRITE: Row = row("longest gap between writes", "ms");
const NEXT_READ: Row = row("time to the next read", "ms");
const LONGEST_READ: Row = row("longest read latency", "ms");
