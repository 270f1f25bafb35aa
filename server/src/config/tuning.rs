//! The tuning settings. Each is defined once, with its bounds, default and `--help` text.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Command, FromArgMatches};
use rollcall_archive::Location;
use rollcall_io::units::Unit::{Bytes, Milliseconds, Retention, Seconds};
use rollcall_log_store::Address;
use rollcall_replica::archive::Folder;
use rollcall_replica::directory::Bounds;
use rollcall_replica::{MessageBounds, Rule, erasure};
use rollcall_shared::id::Prefix;
use rollcall_shared::limits;

use super::broker::Broker;

/// Timeouts, sizes and limits for the whole server. Values other than the defaults come only from
/// the argument parser, so they are always within bounds.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
#[command(next_help_heading = "Tuning")]
pub struct Tuning {
    /// Send events to the endpoints in the `[[webhooks]]` tables of this TOML file. The leader's
    /// endpoints apply [default: the configuration file, if it has such tables]
    #[arg(long, value_name = "FILE")]
    pub(crate) webhooks: Option<PathBuf>,
    /// Deliver the transactions of the outbox in this PostgreSQL database, given as
    /// postgresql://USER:PASSWORD@HOST:PORT/DATABASE with libpq's parameters; use the same on every
    /// server. `rollcall outbox sql` prints its schema
    #[arg(long, value_name = "URL", value_parser = postgres_url)]
    pub(crate) outbox_url: Option<Address>,
    /// Read the outbox database's password from this file at every login, so that it can be rotated
    /// without a restart
    #[arg(long, value_name = "FILE")]
    pub(crate) outbox_password_file: Option<PathBuf>,
    /// Take the outbox from another cluster without `rollcall outbox hand-over`. This is for
    /// in-memory servers, whose cluster id changes when they restart
    #[arg(long)]
    pub(crate) outbox_take_over: bool,
    /// Keep the names with this prefix in the outbox's table `presence`; "" selects every name.
    /// Repeatable; use the same on every server
    #[arg(long, value_name = "PREFIX", value_parser = name_prefix)]
    pub(crate) outbox_presence: Vec<String>,
    /// Remove what a new or truncated outbox database lacks, without a confirmation (for `dev`)
    #[arg(long, hide = true)]
    pub(crate) outbox_follow_resets: bool,
    /// Serve the Pusher protocol for the `[[pusher.apps]]` tables of this TOML file; use the same
    /// apps on every server [default: the configuration file, if it has such tables]
    #[arg(long, value_name = "FILE")]
    pub(crate) pusher_apps: Option<PathBuf>,
    /// Apply the `[[rooms]]` rules of this TOML file. Give every server the same rules
    /// [default: the configuration file, if it has such tables]
    #[arg(long, value_name = "FILE")]
    pub(crate) rooms: Option<PathBuf>,
    /// Store the rooms of `[[rooms]]` rules with `archive_bytes` in this directory or bucket
    /// (`s3://bucket/path`, `gs://…` or `az://…`); use the same on every server. Credentials come
    /// from the provider's environment variables or an AWS profile [default: for a single server
    /// and dev, `archive` in the data directory]
    #[arg(long, value_name = "LOCATION")]
    pub(crate) archive: Option<Location>,
    /// Store a backup in --archive at this interval, in seconds; at most a quarter of
    /// --erase-within-s. The archive then holds every room and the secret client ids. Use the same
    /// on every server
    #[arg(long, value_name = "SECONDS", default_value = "off", value_parser = interval)]
    pub(crate) backup_every_s: Interval,
    /// Keep earlier periodic backups for this many seconds after their replacement, or `off`.
    /// Erased data stays in --archive that much longer
    /// [default: the value recorded in the archive, or else off]
    #[arg(long, value_name = "SECONDS", value_parser = retention)]
    pub(crate) backup_keep_s: Option<u32>,
    /// Start without the data of the backups in these folders of --archive, and report no fault for
    /// them; repeatable
    #[arg(long, value_name = "FOLDER[,FOLDER…]", value_delimiter = ',', value_parser = folder)]
    pub(crate) ignore_backups: Vec<Folder>,
    /// Keep a session's registrations for this many milliseconds after its last connection closes.
    /// Allow enough time for failover, or each reconnect appears as a leave and a join. The
    /// leader's value applies
    #[arg(id = "session_grace_ms", long = "session-grace-ms", value_name = "MS",
          default_value = "10s", value_parser = millis(0..=3_600_000))]
    pub(crate) session_grace: Duration,
    /// Ping idle connections at this interval, in milliseconds; three missed heartbeats close a
    /// connection
    #[arg(id = "heartbeat_ms", long = "heartbeat-ms", value_name = "MS",
          default_value = "5s", value_parser = millis(10..=600_000))]
    pub(crate) heartbeat: Duration,
    /// Grant clients a longer heartbeat interval of up to this many milliseconds. Values below
    /// --heartbeat-ms grant none
    #[arg(id = "max_heartbeat_ms", long = "max-heartbeat-ms", value_name = "MS",
          default_value = "25s", value_parser = millis(10..=600_000))]
    pub(crate) max_heartbeat: Duration,
    /// Wait this many milliseconds for the headers of an HTTP request, and again for the first
    /// WebSocket message
    #[arg(id = "first_message_ms", long = "first-message-ms", value_name = "MS",
          default_value = "5s", value_parser = millis(10..=600_000))]
    pub(crate) first_message: Duration,
    /// Answer with `Connection: close` once an HTTP connection is this many milliseconds old. One
    /// response may take as long, but at least 15 s
    // A client that reads responses slowly or never must not hold a connection slot forever.
    #[arg(id = "http_connection_ms", long = "http-connection-ms", value_name = "MS",
          default_value = "1min", value_parser = millis(100..=3_600_000))]
    pub(crate) http_connection: Duration,
    /// Close an HTTP connection that is idle for this many milliseconds after a response. Keep it
    /// above the idle timeout of your load balancer
    #[arg(id = "http_idle_ms", long = "http-idle-ms", value_name = "MS",
          default_value = "620s", value_parser = millis(100..=86_400_000))]
    pub(crate) http_idle: Duration,
    /// Accept JavaScript clients over HTTP long polling if their network blocks WebSocket
    #[arg(long, value_name = "BOOLEAN", default_value_t = true, action = ArgAction::Set)]
    pub(crate) http_fallback: bool,
    /// Delay and refuse writes beyond the cluster's capacity. If false, an overload can outlast its
    /// cause
    #[arg(long, value_name = "BOOLEAN", default_value_t = true, action = ArgAction::Set)]
    pub(crate) admission_control: bool,
    /// Refuse writes that add data, and take snapshots early, when this server uses 80% of its
    /// memory limit. If false, the kernel may kill it, also at every restart. A program that embeds
    /// the server only gets warnings
    #[arg(long, value_name = "BOOLEAN", default_value_t = true, action = ArgAction::Set)]
    pub(crate) memory_guard: bool,
    /// State the memory that this server may use on Linux, in bytes, if it shares its machine or
    /// cannot see its container's limit. A cgroup's lower limit still applies
    /// [default: derived from the machine's memory]
    #[arg(long, value_name = "BYTES", value_parser = Bytes.parser(1 << 20..=1 << 44))]
    pub(crate) memory_limit_bytes: Option<u64>,
    /// Retain this many changes for subscribers that resume with `since`
    #[arg(long, value_name = "COUNT", default_value_t = 65_536,
          value_parser = count(0..=100_000_000))]
    pub(crate) history_changes: usize,
    /// Limit the memory for each queue of retained changes, in bytes; --history-changes also
    /// applies. Below a memory limit of 512 MiB, the default is a sixteenth of it [default: 32MiB]
    #[arg(long, value_name = "BYTES", value_parser = size(0..=64 << 30))]
    pub(crate) history_bytes: Option<usize>,
    /// Limit the send queue of one connection, in bytes; a slow consumer that exceeds it is closed
    /// with code 4000. The minimum holds four maximum-size messages
    // A few maximum-size messages must fit, or a client that keeps up would be treated as a slow
    // consumer.
    #[arg(long, value_name = "BYTES", default_value = Bytes.format((4 * limits::MESSAGE_BYTES) as u64),
          value_parser = size(4 * limits::MESSAGE_BYTES as u64..=1 << 30))]
    pub(crate) link_queue_bytes: usize,
    /// Limit concurrent WebSocket clients; further clients get HTTP 503. Reduced if the open file
    /// limit is too low
    #[arg(long, value_name = "COUNT", default_value_t = 100_000,
          value_parser = count(1..=10_000_000))]
    pub(crate) max_connections: usize,
    /// Limit concurrent connections per IP address (IPv6: per /64), capped at half of
    /// --max-connections; loopback is exempt
    #[arg(long, value_name = "COUNT", default_value_t = 10_000,
          value_parser = count(1..=10_000_000))]
    pub(crate) address_connections: usize,
    /// Limit new connections per second per IP address (burst: 10 times this value)
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = whole(RATE))]
    pub(crate) address_connects_s: u64,
    /// Limit HTTP requests per second per IP address (burst: 5 times this value)
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = whole(RATE))]
    pub(crate) address_requests_s: u64,
    /// Limit failed authentication attempts per second per IP address (burst: 30 times this value)
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = whole(RATE))]
    pub(crate) refused_tokens_s: u64,
    /// Limit requests per second per connection; large requests count as several (burst: 5 times
    /// this value)
    #[arg(long, value_name = "COUNT", default_value_t = 5_000, value_parser = whole(RATE))]
    pub(crate) link_requests_s: u64,
    /// Limit subscriptions per connection; clients receive the limit in `Welcome`
    #[arg(long, value_name = "COUNT", default_value_t = limits::SUBSCRIPTIONS,
          value_parser = count(1..=1_000_000))]
    pub(crate) link_subscriptions: usize,
    /// Limit the total number of usernames in the subscriptions of one connection
    #[arg(long, value_name = "COUNT", default_value_t = 65_536,
          value_parser = count(1..=10_000_000))]
    pub(crate) link_usernames: usize,
    /// Limit messages per second per client session, on each server (burst: 4 times this value)
    #[arg(long, value_name = "COUNT", default_value_t = rollcall_shared::limits::SESSION_MESSAGES_S,
          value_parser = whole(RATE))]
    pub(crate) session_messages_s: u64,
    /// Limit messages with `store: false` per second per client session, on each server (burst: 4
    /// times this value)
    #[arg(long, value_name = "COUNT", default_value_t = 120, value_parser = whole(RATE))]
    pub(crate) session_transient_s: u64,
    /// Limit published messages per second per token subject, on each server (burst: 4 times this
    /// value). Without a subject the limit is per IP address, and loopback is exempt
    #[arg(long, value_name = "COUNT", default_value_t = 20_000, value_parser = whole(RATE))]
    pub(crate) publish_messages_s: u64,
    /// Limit joins, and separately `meta` or address updates, per second per user across sessions,
    /// on each server (burst: 30 and 10 times this value). A user is a token subject, or one
    /// username of an address or back end
    #[arg(long, value_name = "COUNT", default_value_t = 120, value_parser = whole(RATE))]
    pub(crate) user_presence_s: u64,
    /// Limit bytes of writes per second per user across sessions, on each server (burst: 8 times
    /// this value). A message or state change counts as at least 1 KiB
    #[arg(long, value_name = "BYTES", default_value = "512KiB", value_parser = Bytes.parser(BYTE_RATE))]
    pub(crate) user_bytes_s: u64,
    /// Limit joins, and separately updates, per second per back end or, without a token, per IP
    /// address, on each server (burst: 100 and 10 times this value); loopback is exempt
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, value_parser = whole(RATE))]
    pub(crate) shared_presence_s: u64,
    /// Limit bytes of writes per second per back end or, without a token, per IP address, on each
    /// server (burst: 8 times this value); loopback is exempt
    #[arg(long, value_name = "BYTES", default_value = "16MiB", value_parser = Bytes.parser(BYTE_RATE))]
    pub(crate) shared_bytes_s: u64,
    /// Limit the memory for the send buffers, receive buffers and subscriptions of all connections,
    /// in bytes; a connection that exceeds its share is closed with code 1013
    #[arg(long, value_name = "BYTES", default_value = "1GiB",
          value_parser = size(1 << 20..=1 << 40))]
    pub(crate) buffer_bytes: usize,
    /// Limit registrations in the cluster; further ones fail with `overloaded`. Lowering the limit
    /// keeps existing registrations. The leader's value applies
    #[arg(long, value_name = "COUNT", default_value_t = 5_000_000,
          value_parser = count(1..=1_000_000_000))]
    pub(crate) max_registrations: usize,
    /// Limit live sessions in the cluster; further ones fail with `overloaded`. Lowering the limit
    /// keeps existing sessions. The leader's value applies
    #[arg(long, value_name = "COUNT", default_value_t = Bounds::default().sessions,
          value_parser = count(1..=1_000_000_000))]
    pub(crate) max_sessions: usize,
    /// Limit registrations per token subject, across its sessions. Each server enforces its own
    /// value, and concurrent requests can exceed it slightly
    #[arg(long, value_name = "COUNT", default_value_t = limits::SUBJECT_REGISTRATIONS,
          value_parser = count(1..=limits::SUBJECT_REGISTRATIONS as u64))]
    pub(crate) subject_registrations: usize,
    /// Limit the memory for message history, in bytes; the rooms that hold the most lose their
    /// oldest messages first. The leader's value applies
    #[arg(long, value_name = "BYTES", default_value = "64MiB",
          value_parser = size(0..=MAX_BUDGET_BYTES))]
    pub(crate) message_bytes: usize,
    /// Limit the message history of each room and each subject, in bytes. The leader's value
    /// applies [default: 1MiB]
    // `room_message_bytes` and `message_age_s` are `Option`s, so that a default can be
    // distinguished from a value that the operator has set. Only a value that the operator has set
    // may shorten the message history of archived rooms.
    #[arg(long, value_name = "BYTES", value_parser = size(0..=MAX_BUDGET_BYTES))]
    pub(crate) room_message_bytes: Option<usize>,
    /// Retain message history for this many seconds [default: 1d]
    #[arg(long, value_name = "SECONDS", value_parser = Retention.parser(1..=MAX_AGE_S))]
    pub(crate) message_age_s: Option<u64>,
    /// Announce a lower limit of archived rooms for this many seconds before it applies; 0 applies
    /// it at once. The highest value of any server counts, and lowering it waits like a limit
    #[arg(long, value_name = "SECONDS", default_value = "1d", value_parser = Retention.parser(0..=365 * 24 * 60 * 60))]
    pub(crate) retention_delay_s: u64,
    /// Limit the data of one message or state value, in bytes of compact JSON. The leader's value
    /// applies
    #[arg(long, value_name = "BYTES", default_value = Bytes.format(limits::DATA_BYTES as u64),
          value_parser = size(1..=limits::MAX_DATA_BYTES as u64))]
    pub(crate) data_bytes: usize,
    /// Deliver messages with `store: false` outside the replicated log: faster and without a disk
    /// write, but unordered relative to other senders. The leader's value applies
    #[arg(long)]
    pub(crate) unordered_transient: bool,
    /// Enable unordered messages for the rooms with this prefix, unless a `[[rooms]]` rule matches
    /// them (for `dev`)
    #[arg(long, hide = true, value_name = "PREFIX")]
    pub(crate) default_unordered_prefix: Option<String>,
    /// Limit the memory for the state of rooms, in bytes; a write that does not fit is refused. The
    /// leader's value applies
    #[arg(long, value_name = "BYTES", default_value = Bytes.format(Rule::STATE_BYTES as u64),
          value_parser = size(0..=MAX_BUDGET_BYTES))]
    pub(crate) state_bytes: usize,
    /// Limit the state of each room, in bytes. The leader's value applies
    #[arg(long, value_name = "BYTES", default_value = Bytes.format(Rule::ROOM_STATE_BYTES as u64),
          value_parser = size(0..=MAX_BUDGET_BYTES))]
    pub(crate) room_state_bytes: usize,
    /// Erase deleted, expired, evicted, refused and `store: false` messages from the data directory
    /// within this many seconds. Each erasure writes a snapshot, at most twice in this time. On
    /// gateways, the coordinator's value applies
    #[arg(long, value_name = "SECONDS", default_value = Seconds.format(erasure::DEFAULT_WITHIN.as_secs()),
          value_parser = Seconds.parser(1..=30 * 24 * 60 * 60))]
    pub(crate) erase_within_s: u64,
    /// Write a snapshot when the journal reaches this many bytes or the size of the previous
    /// snapshot, whichever is larger. A lower value needs less disk space and more I/O (not for
    /// gateways)
    #[arg(long, value_name = "BYTES", default_value = "64MiB",
          value_parser = Bytes.parser(1 << 20..=64 << 30))]
    pub(crate) journal_bytes: u64,
    /// Serve connections on this many threads; 0 means one per core and at least two. With 1,
    /// clients and replication share a thread
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = count(0..=1024))]
    pub(crate) threads: usize,
    /// Keep log entries in etcd or PostgreSQL for this long after all gateways have saved them, in
    /// milliseconds (gateways only)
    #[arg(id = "store_retention_ms", long = "store-retention-ms", value_name = "MS",
          default_value = "1min", value_parser = millis(100..=86_400_000))]
    pub(crate) store_retention: Duration,
    // The broker is not a field of `Config`, because all fields there are public, and adding one
    // would break callers' struct literals. Only `rollcall gateway` has the broker's flags.
    #[arg(skip)]
    pub(crate) broker: Broker,
    #[arg(skip)]
    pub(crate) client_address_header: Option<String>,
}

fn name_prefix(text: &str) -> Result<String, String> {
    if !text.is_empty() {
        Prefix::reserved(text).map_err(|why| format!("{why}; use the start of a username"))?;
    }
    Ok(text.to_owned())
}

fn postgres_url(text: &str) -> Result<Address, String> {
    match text.parse::<Address>() {
        Ok(address) if text.trim_start().starts_with("postgres") => Ok(address),
        Err(error) if error.is_about_parameter() => Err(error.to_string()),
        _ => Err("must be postgresql://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=MODE, with \
                  libpq's parameters and percent-encoded credentials"
            .to_owned()),
    }
}

/// An interval in seconds, or `None` for `off`. If a field's type were spelled `Option<u64>`
/// instead of this alias, clap would take `None` to mean that the flag is absent.
type Interval = Option<u64>;

impl Tuning {
    pub(crate) const fn erase_within(&self) -> Duration {
        Duration::from_secs(self.erase_within_s)
    }

    pub(crate) fn backup_every(&self) -> Option<Duration> {
        self.backup_every_s.map(Duration::from_secs)
    }

    pub(crate) fn history_bytes(&self) -> usize {
        self.history_bytes.unwrap_or(32 << 20)
    }

    pub(crate) const fn bounds(&self) -> Bounds {
        Bounds { registrations: self.max_registrations, sessions: self.max_sessions }
    }

    /// The settings of the rooms that no `[[rooms]]` rule matches.
    pub(crate) fn top_rule(&self) -> Rule {
        Rule {
            data_bytes: self.data_bytes,
            unordered_transient: self.unordered_transient,
            room_state_bytes: self.room_state_bytes,
            state_bytes: Some(self.state_bytes),
            ..self.messages().into()
        }
    }

    /// The retention limits for message history.
    pub(crate) fn messages(&self) -> MessageBounds {
        MessageBounds {
            bytes: self.message_bytes,
            age_ms: self.message_age_s.unwrap_or(24 * 60 * 60) * 1000,
            room_bytes: Some(self.room_message_bytes.unwrap_or(MessageBounds::ROOM_BYTES)),
        }
    }
}

impl Default for Tuning {
    fn default() -> Self {
        let matches = Self::augment_args(Command::new("")).get_matches_from([""]);
        Self::from_arg_matches(&matches).expect("each setting has a default within its bounds")
    }
}

/// A parser of integers within a range.
pub fn whole(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text| {
        let value = text.parse().ok().filter(|value| range.contains(value));
        value.ok_or_else(|| {
            format!("must be a whole number from {} to {}", range.start(), range.end())
        })
    }
}

fn interval(text: &str) -> Result<Interval, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let seconds = Seconds.parse(text, &(1..=7 * 24 * 60 * 60));
    seconds.map(Some).map_err(|reason| format!("{reason}, or off"))
}

/// Parses `backup_keep_s` into seconds, with 0 for `off`.
fn retention(text: &str) -> Result<u32, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    let seconds = Retention.parse(text, &(1..=365 * 24 * 60 * 60));
    seconds.map(|seconds| seconds as u32).map_err(|reason| format!("{reason}, or off"))
}

fn folder(text: &str) -> Result<Folder, &'static str> {
    Folder::parse(text)
        .ok_or("must be the name of a folder in the archive, which has 16 hexadecimal digits")
}

/// A parser of `usize` values within a range.
fn count(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<usize, String> + Clone + Send + Sync + 'static {
    let whole = whole(range);
    move |text| whole(text).map(|value| usize::try_from(value).unwrap_or(usize::MAX))
}

/// A parser of sizes within a range of bytes.
fn size(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<usize, String> + Clone + Send + Sync + 'static {
    move |text| Bytes.parse(text, &range).map(|value| usize::try_from(value).unwrap_or(usize::MAX))
}

/// A parser of durations within a range of milliseconds.
fn millis(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<Duration, String> + Clone + Send + Sync + 'static {
    move |text| Milliseconds.parse(text, &range).map(Duration::from_millis)
}

/// The highest configurable memory limit for the message history or state of rooms, in bytes.
pub(super) const MAX_BUDGET_BYTES: u64 = 4 << 30;
/// The highest configurable retention time for messages or room state, in seconds.
pub(super) const MAX_AGE_S: u64 = 10 * 365 * 24 * 60 * 60;
/// The allowed values of a rate limit setting, per second.
const RATE: RangeInclusive<u64> = 1..=1_000_000;
/// The allowed values of a rate limit setting in bytes per second.
const BYTE_RATE: RangeInclusive<u64> = 1 << 10..=1 << 40;

#[cfg(test)]
mod tests {
    use super::*;

    /// These defaults are documented in `docs/reference/configuration.md`.
    #[test]
    fn the_defaults_match_the_documentation() {
        let tuning = Tuning::default();
        assert_eq!(tuning.session_grace, Duration::from_secs(10));
        assert_eq!(tuning.heartbeat, Duration::from_secs(5));
        assert_eq!(tuning.history_changes, 65_536);
        assert_eq!(tuning.link_queue_bytes, 1024 * 1024);
        assert_eq!(tuning.subject_registrations, 100_000);
    }

    #[test]
    fn an_invalid_integer_error_states_the_range() {
        assert_eq!(whole(1..=9)("9"), Ok(9));
        let error = "must be a whole number from 1 to 9".to_owned();
        for bad in ["0", "10", "x", "", "-1", "1.0", "99999999999999999999"] {
            assert_eq!(whole(1..=9)(bad), Err(error.clone()), "{bad}");
        }
    }
}
