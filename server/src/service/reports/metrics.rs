//! The gauges of `/metrics` that are computed at scrape time: this server's cluster status, the
//! size of the user directory, and the usage of each limit.

use rollcall_io::watched;
use rollcall_replica::directory::Bounds;
use rollcall_shared::wire::{MemberState, Role};

use super::archive_faults;
use crate::backend::Cluster;
use crate::service::Service;
use crate::telemetry::metrics::Scrape;
use crate::webhooks;

impl Service {
    /// Renders all metrics in the OpenMetrics or Prometheus text format. The first argument says
    /// whether a lookup has just succeeded. May block while querying the disk's free space.
    pub(crate) fn metrics_text(&self, is_available: bool, open_metrics: bool) -> String {
        let mut now = self.context.metrics.scrape();
        let help =
            "1 if this server can serve lookups and writes (probed with a read), otherwise 0";
        now.gauge("available", help, u64::from(is_available));
        let cluster = self.backend.cluster();
        self.add_cluster(&mut now, &cluster);
        self.add_directory(&mut now, cluster.bounds);
        self.add_state(&mut now);
        self.add_archive(&mut now);
        self.add_archive_faults(&mut now, &cluster);
        self.add_backups(&mut now);
        self.add_limits(&mut now);
        self.add_memory(&mut now);
        if let Some(outbox) = &self.context.outbox {
            outbox.monitor.add_metrics(&mut now, &cluster.id);
        }
        webhooks::add_metrics(&mut now, &self.context.webhooks.monitor.status(&*self.backend));
        self.context.metrics.render(&now, open_metrics)
    }

    fn add_cluster(&self, now: &mut Scrape, cluster: &Cluster) {
        let help = "1 for this server's current role (leader, follower, candidate or blank), 0 for the others";
        let roles = [Role::Leader, Role::Follower, Role::Candidate, Role::Blank];
        let roles = roles.map(|role| (role.as_str(), u64::from(role == cluster.role)));
        now.gauges("role", help, "role", roles);
        now.gauge("epoch", "Highest epoch known to this server", cluster.epoch);
        let help = "Index of the last log entry that this server knows to be committed";
        now.gauge("commit_index", help, cluster.commit);
        let help = "1 while this server serves lookups locally, 0 while it checks with the leader \
             first (common on followers under write load)";
        now.gauge("read_lease", help, u64::from(self.backend.is_readable()));
        let help = "Seconds since this gateway last confirmed that it had read the whole log; normally up to 1";
        now.gauge("log_behind_seconds", help, cluster.behind.as_secs_f64());
        let others = cluster.members.iter().map(|member| &member.status);
        let others = others.filter(|other| other.node != self.context.node());
        let up = others.clone().map(|it| (it.node, u64::from(it.state == MemberState::Up)));
        let help = "1 while this server is connected to the member, otherwise 0";
        now.gauges("member_up", help, "member", up);
        // Only the leader exports replication lag, because a follower's values would be copies of
        // the leader's.
        let known = others.filter(|_| cluster.role == Role::Leader);
        let lags = known.filter_map(|it| Some((it.node, it.lag?)));
        let help = "Log entries that the member has not received yet; reported by the leader only";
        now.gauges("member_lag_entries", help, "member", lags);
    }

    fn add_directory(&self, now: &mut Scrape, bounds: Bounds) {
        let state = self.backend.state();
        let (database, messages) = (&state.database, state.database.messages());
        now.gauge("directory_users", "Users online", database.user_count());
        now.gauge("directory_revision", "Revision of the directory", database.revision().0);
        let help = "Registered devices";
        now.gauge("directory_registrations", help, database.registrations());
        let help = "Maximum number of registrations (the leader's max_registrations)";
        now.gauge("directory_registrations_limit", help, bounds.registrations);
        let help = "Maximum number of live sessions (the leader's max_sessions)";
        now.gauge("sessions_limit", help, bounds.sessions);
        let help = "Memory used by message history, in bytes";
        now.gauge("messages_bytes", help, messages.bytes());
        let help = "Size of message history at which messages are evicted, in bytes (the \
            leader's message_bytes, plus those of its room rules)";
        let of_rules: usize = database.rules().iter().filter_map(|rule| rule.message_bytes).sum();
        now.gauge("messages_limit_bytes", help, messages.bounds().bytes + of_rules);
    }

    fn add_state(&self, now: &mut Scrape) {
        let published = self.backend.state();
        let (state, rules) = (published.database.state(), published.database.rules());
        now.gauge("state_entries", "Entries in the state of all rooms", state.len());
        now.gauge("state_rooms", "Rooms that have state", state.rooms());
        let budgets = || {
            let rules = std::iter::once(rules.top()).chain(rules.iter());
            rules.filter_map(|it| Some((it.prefix.as_deref().unwrap_or("*"), it, it.state_bytes?)))
        };
        let help = "Size of room state in each budget, in bytes; prefix is that of a rule with its own \
            state_bytes, or * for the top-level budget";
        now.gauges(
            "state_bytes",
            help,
            "prefix",
            budgets().map(|it| (it.0, state.budget_bytes(it.1) as u64)),
        );
        let help = "Size of room state above which commits may not grow it, in bytes (the leader's state_bytes)";
        now.gauges("state_limit_bytes", help, "prefix", budgets().map(|it| (it.0, it.2 as u64)));
    }

    fn add_archive(&self, now: &mut Scrape) {
        let (published, archive) = (self.backend.state(), &self.archive);
        let (database, status) = (&published.database, published.database.archive_status());
        now.gauge(
            "archive_objects",
            "Objects that hold archived state or messages",
            status.objects,
        );
        now.gauge("archive_bytes", "Stored size of the archive's objects, in bytes", status.bytes);
        let help = "Memory used by fetched objects, in bytes; part of rollcall_buffered_bytes";
        now.gauge("archive_cache_bytes", help, archive.fetcher.bytes());
        let help = "1 if this server could not read the archive's current storage at its last attempt, otherwise 0";
        now.gauge(
            "archive_unreachable",
            help,
            u64::from(matches!(archive.storage.access(), Some(Err(_)))),
        );
        let help = "Seconds since this server last completed a sweep of the archive, or became the archiver; 0 on \
            other servers";
        now.gauge(
            "archive_sweep_age_seconds",
            help,
            archive.sweeps.age().unwrap_or_default().as_secs_f64(),
        );
        let help = "Time between sweeps of the archive, in seconds (a quarter of erase_within_s)";
        now.gauge(
            "archive_sweep_interval_seconds",
            help,
            self.context.config.tuning.erase_within().as_secs_f64() / 4.0,
        );
        let rules = database.rules().iter();
        let rules: Vec<_> =
            rules.filter_map(|it| Some((it.prefix.as_deref()?, it, it.archive_bytes?))).collect();
        let used = rules.iter().map(|it| (it.0, database.archive_used(it.1) as u64));
        add_archive_limits(now, used, rules.iter().map(|it| (it.0, it.2 as u64)));
        let notices = archive.estimates.notices(database, &self.context);
        let remaining = notices.iter().map(|notice| (notice.change(), notice.remaining_s));
        let losses =
            notices.iter().filter_map(|notice| Some((notice.change(), notice.loss?.bytes)));
        add_reductions(now, remaining, losses);
    }

    fn add_backups(&self, now: &mut Scrape) {
        let help = "Time since the newest periodic backup last had every write or, without one, this server's uptime, in seconds; 0 without backup_every_s";
        let age = self.archive.backups.exposure(&self.context).unwrap_or_default();
        now.gauge("backup_age_seconds", help, age.as_secs_f64());

        let help = "Time between periodic backups, in seconds (backup_every_s); 0 if they are off";
        now.gauge(
            "backup_interval_seconds",
            help,
            self.context.backup_every().unwrap_or_default().as_secs(),
        );
    }

    fn add_archive_faults(&self, now: &mut Scrape, cluster: &Cluster) {
        let faults = self.archive_faults(cluster, super::write_faults::Audience::Public);
        let value = |code| (code, u64::from(faults.iter().any(|it| it.code == code)));
        let help = "1 while the status reports this fault of the archive (storage_not_current, archiving_stalled, \
            deletion_failed, shared_folder, lost_objects, unreadable_objects, uploads_failed, archive_full, \
            backup_overdue, leftover_backups or other_backups), otherwise 0";
        now.gauges("archive_fault", help, "fault", archive_faults::CODES.map(value));
    }

    /// Adds gauges for this server's own limits, such as its maximum number of connections, to a
    /// metrics scrape.
    fn add_limits(&self, now: &mut Scrape) {
        let config = &self.context.config;
        let help = "Maximum number of client WebSocket connections";
        now.gauge("connections_limit", help, config.tuning.max_connections);
        let (buffered, max) = self.quotas.buffered();
        let help = "Memory used by the buffers and subscriptions of all connections, in bytes";
        now.gauge("buffered_bytes", help, buffered);
        let help =
            "Maximum memory for connection buffers and subscriptions, in bytes (buffer_bytes)";
        now.gauge("buffered_limit_bytes", help, max);
        if let Some(folder) = &config.data_dir {
            now.add_disk(folder);
        }
        let expiries = [self.context.access().tls_expires_at, watched::earliest_expiry()];
        if let Some(expires_at) = expiries.into_iter().flatten().min() {
            let help = "Earliest expiry in tls_cert and the client certificates for the store and the broker, in Unix \
                        seconds; absent without any";
            now.gauge("certificate_expiry_timestamp_seconds", help, expires_at);
        }
    }
}

/// Adds two gauges for each room rule that limits the size of its rooms with `archive_bytes`: the
/// bytes used and that limit. Their label is the rule's room prefix.
pub(crate) fn add_archive_limits<'a>(
    now: &mut Scrape,
    used: impl IntoIterator<Item = (&'a str, u64)>,
    limits: impl IntoIterator<Item = (&'a str, u64)>,
) {
    let help = "What the rooms of a rule count against its archive_bytes, in bytes";
    now.gauges("archive_used_bytes", help, "prefix", used);
    let help = "Size above which writes may not grow a rule's rooms, in bytes (the leader's archive_bytes)";
    now.gauges("archive_limit_bytes", help, "prefix", limits);
}

/// Adds gauges for each lowered limit of archived rooms that is announced, but applies only after a
/// delay: the remaining time, and the bytes that the limit would delete. Their label is the
/// description of the change.
pub(crate) fn add_reductions(
    now: &mut Scrape,
    remaining: impl IntoIterator<Item = (String, u64)>,
    losses: impl IntoIterator<Item = (String, u64)>,
) {
    let help = "Time until an announced lower limit of archived rooms applies, in seconds";
    now.gauges("archive_fall_remaining_seconds", help, "change", remaining);
    let help = "Estimated size of the data that an announced lower limit deletes, in bytes";
    now.gauges("archive_fall_bytes", help, "change", losses);
}
