//! The tests that run again on gateways. `docs/internals/gateways.md` describes how gateways differ.
//!
//! An entry is a suite and a prefix of its tests' names.

use super::suite::Suite;

/// The tests of a suite that run on gateways with this log store.
pub(super) fn suite(name: &str, store: &str) -> Suite {
    let others = if store == ETCD { ON_GATEWAYS } else { &[] };
    let entries = ON_EVERY_STORE.iter().chain(others);
    let prefixes = entries.filter_map(|entry| entry.strip_prefix(name)?.strip_prefix(' '));
    Suite { prefixes: prefixes.collect(), ..Suite::all(name) }
}

pub(super) const ETCD: &str = "etcd";
pub(super) const POSTGRES: &str = "postgres";

/// The tests whose path differs between the built-in cluster and gateways. They run again on etcd.
const ON_GATEWAYS: &[&str] = &[
    // Sessions open through an `Attach` step, and a one-shot request borrows one (G7).
    "wire ownership::a_client_id_belongs",
    "wire ownership::takeover_notifies",
    "wire ownership::the_same_principal",
    "wire polling::one_shot::a_leave_after",
    "wire polling::one_shot::any_server",
    "wire polling::one_shot::requests_neither",
    "wire sessions::connections_of_one_client",
    "wire sessions::hello_",
    "wire signed_tokens::client_id_of_another_subject",
    "wire operators::end_session",
    // The coordinator expires sessions after a `Detach` step, and a `Suspect` step checks standbys (G7, G8).
    "wire expiry::a_client_without_origin",
    "wire expiry::any_connection",
    "wire expiry::expiry_removes",
    "wire expiry::reconnect_",
    "wire expiry::registrations_outlive",
    "wire heartbeats::standby_connections",
    "wire who::disconnects_have",
    "clients outages::registration_is_renewed_after_an_outage",
    "clients outages::registration_survives_an_outage",
    // Writes are queued, dated, encoded in batches, and answered in bounded rounds when read back (G2).
    "wire batching::",
    "wire bursts::expiry_of_a_large_session",
    "wire chat::reactions_reach",
    "wire edits::an_edit_replaces",
    "wire edits::bytes_keep",
    "wire envelope::pipelined_writes",
    "wire lookup::address_is_optional",
    "wire messages::direct_message_reaches",
    "wire messages::room_messages_are_ordered",
    "wire retries::concurrent_duplicates",
    "wire retries::next_id",
    "wire retries::pipelined_duplicates",
    "wire retries::retry_returns_the_first_result_after",
    "wire slow_networks::a_message_cannot_overtake",
    "wire state::a_commit_applies",
    "wire state::a_retry_on_another_server",
    "wire state::increments::a_retry_on_another_server",
    // Without a lease (`is_readable`), every read and every `Hello` with a JWT waits for a read point (G5).
    "wire authorization::export::each_filter",
    "wire bursts::subscription_started",
    "wire compact::a_subscription_waits",
    "wire event_streams::a_stream_resumes",
    "wire large::changes_during",
    "wire lookup::http_lookup_matches",
    "wire lookup::lookup_is_a_consistent",
    "wire publishing::pipelined_full_pages",
    "wire pusher::channels::members_change",
    "wire pusher::channels::pipelined_frames",
    "wire read_turns::",
    "wire signed_tokens::connection_closes_when",
    "wire slow_reader::requests_with_unread",
    "wire state::following::a_snapshot_is_followed",
    "wire subscriptions::no_event_follows",
    // Revocations and blocks depend on read points and `is_in_contact`.
    "wire authorization::blocks::a_block_applies",
    "wire authorization::revocation::a_request_whose_body",
    "wire authorization::revocation::a_revoked_token",
    "wire authorization::revocation::lagging_server",
    "wire authorization::revocation::revoked_member",
    // The gateway's node publishes the state and its history, and wakes the shards.
    "wire history::resume_beyond",
    "wire history::since_replays",
    "wire state::prefixes::a_commit_ends",
    "wire threads::a_pipelined_request",
    "wire threads::repeated_http",
    "wire threads::server_works",
    "wire threads::write_does_not_wake",
    "clients subscriptions::subscription_resyncs",
    // Without a broker there is no `relay`, so transient messages use the log.
    "wire publishing::transient_messages",
    // `calls` have their own way into the queue, and an erasure also reads sessions from a `backup`.
    "wire erased_rooms::",
    "wire http_api::idempotency_key",
    "wire http_api::messages_are_published",
    "wire import::a_killed_import",
    "wire pusher::isolation::the_prefix_is_ordinary",
    // The coordinator replicates settings and rules, and expires data.
    "wire authorization::blocks::a_block_lasts",
    "wire limits::full_directory",
    "wire limits::the_session_limit",
    "wire messages::message_bytes_limit",
    "wire messages::old_messages_expire",
    "wire retention::a_reload_applies",
    "wire retention::the_usage_listing_has",
    "wire state::following::expiry_by_ttl",
    // The coordinator delivers webhooks.
    "wire webhook_failures::an_operator_skips",
    "wire webhook_failures::every_event_has_the_time",
    "wire webhooks::each_endpoint",
    "wire webhooks::no_event_is_lost",
    "wire webhooks::reloading",
    // `cluster` and `is_starting` feed `Welcome`, the status, probes, metrics and the clients' server lists.
    "wire first_release::status_is_complete",
    "wire http::csp_lets",
    "wire http::healthy_server",
    "wire http::metrics_are_valid",
    "wire metrics::metrics_count",
    "wire polling::a_vanished_client",
    "wire schemas::http_responses",
    "wire sessions::status_describes",
    "wire sessions::welcome_",
    "clients server_urls::",
    "clients spread::",
    // Gateways reach each other with `direct_urls` and `peer_key`.
    "wire polling::forwarding::",
    "wire top::the_command_adds_up",
    "wire who::any_server",
    // `rollcall gateway` has its own start, data directory, `backup`, `hand_over` and shutdown.
    "wire drain::draining_server",
    "wire operators::operator_endpoints",
    "wire operators::operator_key",
    "wire reload::",
    "wire shutdown::server_is_not_ready",
    "wire shutdown::shutdown_sends",
    "wire shutdown::unresponsive_clients",
    "clients drain::drained_clients",
    // Clients resume on another gateway.
    "clients failover::no_request_fails_while_each_server_is_killed",
    "clients herd::",
    "clients outages::registration_survives_killing",
    "clients rooms::no_message_is_lost",
    "clients subscriptions::subscription_started",
    "clients subscriptions::subscription_survives",
    // Pages exchange events through the gateways.
    "end_to_end examples::",
    "end_to_end rooms::",
];

/// The tests whose path also differs by log store, beyond what the suites `gateways` and `log` cover. They run again
/// on etcd and on PostgreSQL.
const ON_EVERY_STORE: &[&str] = &[
    // Log positions and the base record become session numbers, revisions and the cluster id.
    "wire history::resume_from_a_future",
    "wire sessions::restarted_in_memory_server",
    "wire sessions::session_numbers",
    // PostgreSQL is polled without subscribers, and must be read at once for a write, a read or a new subscriber.
    "wire lookup::acknowledged_write",
    "wire sequence::concurrent_clients",
    "wire subscriptions::snapshot_plus_events",
    "wire subscriptions::subscribers_on_every_thread",
    // A gateway follows a stream of large or many batches.
    "wire import::export_import_and_export",
    "wire messages::busy_room",
    // The store's confirmations are timed.
    "wire latency::",
    // No call fails while a gateway releases its lease, or freezes in the middle of a request to the store.
    "clients failover::no_request_fails_during_a_rolling_restart",
    "clients failover::no_request_fails_while_each_server_is_paused",
];
