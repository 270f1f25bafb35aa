//! A server's view of itself and the cluster.

use super::{Health, MemberState, Role};
use crate::id::{NodeId, Revision};
use crate::json::{Fault, Field, Json, Members, Object};

objects! {
    /// Payload of `Status`.
    #[non_exhaustive]
    pub struct Status {
        /// The id of the responding server.
        pub node: NodeId,
        /// The id of the cluster incarnation; empty until the server knows it.
        pub cluster: String,
        /// The responding server's role in the cluster.
        pub role: Role,
        /// The id of the cluster's leader, if known.
        pub leader: Option<NodeId> | null,
        /// The current epoch.
        pub epoch: u64,
        /// Whether the server can currently serve lookups locally.
        pub readable: bool,
        /// The index of the last replicated log entry that the server knows to be committed.
        pub commit: u64,
        /// The revision of the last event that the server has applied to its state.
        pub revision: Revision,
        /// The status of every server in the cluster.
        pub members: Vec<MemberStatus>,
        /// Time until a draining server exits, in milliseconds.
        pub ends_in_ms: Option<u64>,
        /// The software version. The version, uptime and counts require the `admin` permission.
        /// `GetStatus` also returns them on a loopback server without authentication.
        pub version: Option<String>,
        /// How long the server has been up, in milliseconds.
        pub uptime_ms: Option<u64>,
        /// The number of client connections to this server.
        pub connections: Option<u64>,
        /// The number of live sessions in the cluster.
        pub sessions: Option<u64>,
        /// The number of registrations in the cluster.
        pub registrations: Option<u64>,
        /// The number of users online.
        pub users: Option<u64>,
        /// The number of subscriptions on this server.
        pub subscriptions: Option<u64>,
        /// The faults of the archive, if there are any.
        pub archive_faults: Option<Vec<ArchiveFault>>,
        /// The lasting conditions that make the server refuse the writes of many users, such as a
        /// full memory budget or a log store that accepts no writes. Faults of the archive are in
        /// `archive_faults` instead. Absent if there are none.
        pub write_faults: Option<Vec<StatusWarning>>,
        /// The problems that need an operator but cause no writes to be refused, if there are any.
        ///
        /// Any caller gets `store_unavailable`, `outbox_unavailable` and `rehearsal`. The others
        /// require the `admin` permission, or `GetStatus` on a loopback server without
        /// authentication.
        pub warnings: Option<Vec<StatusWarning>>,
        /// On a gateway, the pending switch to a newer storage format. Reading it requires the
        /// `admin` permission, or `GetStatus` on a loopback server without authentication.
        pub format_switch: Option<FormatSwitch>,
        /// The time since the newest periodic backup was last known to contain every write, in
        /// milliseconds. Reading it requires the `admin` permission, or `GetStatus` on a loopback
        /// server without authentication.
        pub backup_age_ms: Option<u64>,
    }

    /// A switch of the gateways' storage format that has not happened yet.
    #[non_exhaustive]
    pub struct FormatSwitch {
        /// The format in use.
        pub from: u32,
        /// The newest format of the responding gateway.
        pub to: u32,
        /// The running and departed gateways that may not support the new format, `to`.
        pub waiting_for: Vec<AwaitedGateway>,
        /// Whether the responding gateway has yet to read or write the log store's record of the
        /// gateways that may not support the new format.
        pub waiting_for_store: bool,
        /// When the gateways stop delaying the switch of the storage format for gateways that have
        /// left the cluster, in Unix milliseconds. Absent while an older gateway is running.
        pub until_ms: Option<u64>,
    }

    /// A gateway that delays the switch of the storage format.
    #[non_exhaustive]
    pub struct AwaitedGateway {
        /// Whether the gateway is still a member.
        pub running: bool,
        /// The gateway's last id. Absent if this item stands for an unknown number of gateways.
        pub node: Option<NodeId>,
        /// The gateway's software version, if known.
        pub version: Option<String>,
        /// The gateway's advertised URLs, if known.
        pub urls: Option<Vec<String>>,
        /// When this gateway, if it has departed, stops delaying the switch of the storage format,
        /// in Unix milliseconds.
        pub until_ms: Option<u64>,
    }

    /// A condition that needs an operator.
    #[non_exhaustive]
    pub struct StatusWarning {
        /// In `write_faults`, the setting concerned, such as `state_bytes` or `log`. In `warnings`,
        /// `rules_differ`, `rule_held`, `limit_announced`, `clock_skew`, `format_switch`,
        /// `expiry_postponed`, `store_unavailable`, `low_memory`, `low_disk`, `nearly_full`,
        /// `outbox_unavailable`, `outbox_not_owned`, `outbox_lag`, `outbox_refused`,
        /// `outbox_refill`, `outbox_waiting`, `outbox_sweep`, `config_differs` or `rehearsal`.
        /// Later versions may add codes.
        pub code: String,
        /// A human-readable description, with the remedy.
        pub message: String,
    }

    /// A fault of the archive that needs an operator.
    #[non_exhaustive]
    pub struct ArchiveFault {
        /// `storage_not_current`, `archiving_stalled`, `deletion_failed`, `shared_folder`,
        /// `lost_objects`, `unreadable_objects`, `uploads_failed`, `archive_full`,
        /// `backup_overdue`, `leftover_backups` or `other_backups`. Later versions may add codes.
        pub code: String,
        /// A human-readable description, with the remedy.
        pub message: String,
    }

    /// A cluster member as seen by the responding server.
    #[non_exhaustive]
    pub struct MemberStatus {
        /// The id of this cluster member.
        pub node: NodeId,
        /// The member's WebSocket URL for clients.
        pub url: String,
        /// Whether the responding server can reach the cluster member.
        pub state: MemberState,
        /// The member's role in the cluster, if reported.
        pub role: Option<Role>,
        /// The highest epoch known to the member, if reported.
        pub epoch: Option<u64>,
        /// How many log entries the member is behind the leader, if reported.
        pub lag: Option<u64>,
        /// The member's number of client connections, if reported.
        pub links: Option<u64>,
        /// The member's software version, if reported.
        pub version: Option<String>,
        /// The member's own host and port, for operators, if other members have the same `url`.
        pub address: Option<String>,
        /// How many of the member's client connections use the HTTP fallback, if it reports any.
        pub polling_links: Option<u64>,
        /// The member's latencies, for operators, if reported. A gateway reports only its own.
        pub latency: Option<Latency>,
        /// True while the member is up but some seconds behind the leader; otherwise absent.
        pub catching_up: Option<bool>,
        /// True while the member refuses new clients and is about to exit; otherwise absent.
        pub draining: Option<bool>,
    }

    /// How long a server waits for its peers, disk and storage. Each time is the mean of the latest
    /// 5 to 10 seconds with measurements, or the age of an operation that is still waiting if that
    /// is higher. A time is absent until it has been measured once.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct Latency {
        /// The round trips to the connected peers.
        pub round_trips: Option<Vec<RoundTrip>>,
        /// The time to sync the journal, the server's on-disk copy of the replicated log, in
        /// microseconds.
        pub sync_us: Option<u64>,
        /// The time to read or write one object (a stored unit of archived messages or state) in
        /// the archive's storage, in microseconds. Absent after a failed request to that storage.
        pub archive_us: Option<u64>,
        /// The time in which a gateway appends to its log store, in microseconds.
        pub store_us: Option<u64>,
    }

    /// The round trip on the connection to a peer, including the wait behind data that was sent
    /// earlier.
    #[non_exhaustive]
    pub struct RoundTrip {
        /// The id of the peer.
        pub node: NodeId,
        /// The round trip time, in microseconds.
        pub us: u64,
    }

    /// The delivery state of a webhook endpoint.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct WebhookStatus {
        /// The webhook endpoint's name in the configuration.
        pub name: String,
        /// The number of undelivered webhook events.
        pub backlog_events: u64,
        /// The memory used by undelivered webhook events, in bytes.
        pub backlog_bytes: u64,
        /// The number of events dropped because the webhook backlog was full.
        pub dropped_events: u64,
        /// The revision up to which events have been delivered to the webhook endpoint.
        pub cursor: Revision,
        /// Milliseconds since this server first saw the oldest undelivered webhook event.
        pub lag_ms: u64,
        /// Whether this server sends the webhooks.
        pub sender: bool,
        /// The number of webhook requests that this server has attempted.
        pub requests: u64,
        /// The number of this server's webhook requests that failed.
        pub failed_requests: u64,
        /// The number of consecutive failed webhook requests; 0 unless this server sends the
        /// webhooks.
        pub failures: u64,
        /// Why the latest webhook request failed, if it did.
        pub last_error: Option<String>,
        /// True if the webhook endpoint is missing from the sending server's configuration. Its
        /// undelivered events are dropped after an hour.
        pub removed: Option<bool>,
    }
}

/// The body of `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkup {
    /// The health of the cluster.
    pub health: Health,
    /// A human-readable explanation of `health`.
    pub why: String,
    /// The responding server's status, whose fields are flattened into this object.
    pub status: Status,
    /// The webhook endpoints, if there are any. Requires the `admin` permission.
    pub webhooks: Option<Vec<WebhookStatus>>,
}

constructor! { Checkup [health: Health, why: String, status: Status,] [webhooks] }
setters! { Checkup pub webhooks: Option<Vec<WebhookStatus>>, }

impl Json for Checkup {
    fn read(text: &str) -> Result<Self, Fault> {
        let object = Object::read(text)?;
        Ok(Self {
            health: Field::find(&object, "health")?,
            why: Field::find(&object, "why")?,
            status: Status::from_members(&object)?,
            webhooks: Field::find(&object, "webhooks")?,
        })
    }

    fn write(&self, out: &mut String) {
        let mut object = Members::new(out);
        self.health.put(&mut object, "health");
        self.why.put(&mut object, "why");
        self.status.add_members(&mut object);
        self.webhooks.put(&mut object, "webhooks");
        object.end();
    }
}

#[cfg(feature = "schema")]
impl crate::schema::Schema for Checkup {
    fn schema(known: &mut crate::schema::Known) -> serde_json::Value {
        use crate::schema::{Fields, Member as _};
        let describe = |object: &mut Fields<'_>| {
            object.about("A server's status and its assessment of cluster health.");
            Health::describe(object, "health", "The health of the cluster.");
            String::describe(object, "why", "A human-readable explanation of `health`.");
            Status::describe_fields(object);
            let about = "The webhook endpoints, if there are any. Requires the `admin` permission.";
            Option::<Vec<WebhookStatus>>::describe(object, "webhooks", about);
        };
        known.refer("Checkup", |known| known.object(&[describe]))
    }
}
