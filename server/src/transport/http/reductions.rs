//! The operator's routes for *reductions*: lower limits of archived rooms, which are announced and
//! apply only after a delay. The routes list them, and apply them without that delay.

use std::time::Duration;

use hyper::{StatusCode, Uri};
use rollcall_replica::Database;
use rollcall_replica::archive::{ConfiguredRules, Reduction};
use rollcall_replica::command::Called;
use rollcall_shared::id::NodeId;
use rollcall_shared::wire::Error;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::error::ApiError;
use super::exchange::{Exchange, Operator};
use super::query::Query;
use crate::archive::reductions::{Notice, estimate, is_in_force};
use crate::config::access::Access;
use crate::context::Context;
use crate::net::reply::{Reply, json_text, text};
use crate::service::Service;
use crate::telemetry::logs::AUDIT;

/// `GET /archive/limits`: lists the lower limits that are announced but do not apply yet. The
/// response's `version` identifies this list in a request to apply it.
pub(super) async fn list(_: Operator, exchange: Exchange) -> Reply {
    if !exchange.is_readable().await {
        return no_leader();
    }
    let service = exchange.service();
    let database = match current_database(service).await {
        Ok(database) => database,
        Err(cause) => return outdated(cause),
    };
    let version = database.reductions_version();
    let announced: Vec<_> =
        estimate(database, &service.context).await.iter().map(Notice::to_json).collect();
    json_text(StatusCode::OK, json!({ "version": version, "announced": announced }).to_string())
}

/// `POST /archive/limits/apply?listed=`: applies the announced lower limits at once.
///
/// `listed` is the `version` of the list that the operator has seen, and limits that were announced
/// after it keep waiting.
pub(super) async fn apply(
    Operator(operator): Operator,
    exchange: Exchange,
    uri: Uri,
) -> Result<Reply, ApiError> {
    let missing = || {
        Error::in_field("listed", "listed is missing; pass the version from GET /archive/limits")
    };
    let version: u64 = Query(&uri).value("listed")?.ok_or_else(missing)?;
    if !exchange.is_readable().await {
        return Ok(no_leader());
    }
    let service = exchange.service();
    let database = match current_database(service).await {
        Ok(database) => database,
        Err(cause) => return Ok(outdated(cause)),
    };
    let refused =
        |cause: &str| Ok(text(StatusCode::CONFLICT, format!("{cause}; run `rollcall status`\n")));
    let Some(call) = database.end_delay_call(version) else {
        return refused("none of the listed limits is still announced, so nothing was changed");
    };
    let reductions: Vec<_> = database.reductions_as_of(version).cloned().collect();
    for reduction in &reductions {
        tracing::warn!(name: AUDIT, prefix = reduction.prefix(), key = reduction.key(), to = reduction.to, by = operator, "applying a lower limit on request");
    }
    if service.submit_once(call).await != Some(Called::Done) {
        return refused("the change is not confirmed");
    }
    match timeout(APPLY_TIMEOUT, outcome(service, &reductions)).await {
        Ok(true) => {
            Ok(json_text(StatusCode::OK, json!({ "applied": reductions.len() }).to_string()))
        }
        Ok(false) => refused(
            "a configuration changed meanwhile, so not every limit is in force, but each may have applied \
             briefly and deleted data",
        ),
        Err(_) => {
            refused("the delay has ended, but the limits apply only once every server has reported")
        }
    }
}

/// Waits until the replicated state reflects the room rules in this server's configuration files,
/// including the lowered limits that wait to be applied. Returns that state.
///
/// If the operator has corrected a limit in the file, the mistaken one must not be applied just
/// because the reload is still in flight, has failed or was forgotten.
async fn current_database(service: &Service) -> Result<Database, &'static str> {
    let context = &service.context;
    let mut obstacle = "reading the configuration timed out; check the server's file system";
    let wait = async {
        let written = written_rules(context).await?;
        loop {
            let database = service.backend.state().database.clone();
            obstacle = if written != context.access().rooms {
                "the server has not loaded the rules in its configuration; send SIGHUP and check its log"
            } else if is_derived_from(&database, context.node(), &written) {
                return Ok(database);
            } else {
                "the leader has not processed the reloaded rules yet; try again"
            };
            sleep(POLL_INTERVAL).await;
        }
    };
    let waited = timeout(RELOAD_TIMEOUT, wait).await;
    waited.unwrap_or(Err(obstacle))
}

/// The room rules that the configuration files contain now, which a reload would load. A server
/// without such files returns the rules that it uses.
async fn written_rules(context: &Context) -> Result<ConfiguredRules, &'static str> {
    let Some(source) = context.config_source.get().cloned() else {
        return Ok(context.access().rooms.clone());
    };
    let load = move || Access::load(&(source.read)()?.0).ok();
    let loaded = spawn_blocking(load).await.expect("a panic ends the process");
    // The error can quote a file with secrets, so it stays out of the response.
    loaded.map(|access| access.rooms).ok_or(
        "the server's configuration is invalid; run `rollcall check-config`, fix it and send SIGHUP")
}

/// Whether server `node` has reported the configured rules `own` to the replicated state, and the
/// leader has updated the replicated rules for the reports of all servers.
fn is_derived_from(database: &Database, node: NodeId, own: &ConfiguredRules) -> bool {
    let current =
        || database.configurations().filter(|(reporter, _)| reporter.left_at_ms.is_none());
    let servers: Vec<_> = current().map(|(reporter, _)| reporter.server).collect();
    let is_reported =
        current().any(|(reporter, rules)| reporter.server.node == node && rules == Some(own));
    // The leader derives the replicated room rules from the configurations that the servers have
    // reported. The reports do not show which server is the leader. So the rules count as up to
    // date if at least one server, were it the leader, would leave them unchanged.
    let is_at_rest = current().any(|(reporter, rules)| {
        rules.is_some_and(|rules| {
            database.derive_rules(rules, reporter.server, &servers, 0).is_none()
        })
    });
    is_reported && is_at_rest
}

fn outdated(cause: &str) -> Reply {
    text(StatusCode::CONFLICT, format!("nothing was changed, because {cause}\n"))
}

/// Waits until none of the lowered limits in `reductions` is still waiting for its delay to end,
/// and returns whether all of them are now in force.
async fn outcome(service: &Service, reductions: &[Reduction]) -> bool {
    loop {
        let database = service.backend.state().database.clone();
        if !reductions.iter().any(|reduction| reduction.is_among(database.reductions())) {
            return reductions.iter().all(|reduction| is_in_force(&database, reduction));
        }
        // Poll the replicated state, because a change of the room rules gets no revision, and so
        // causes no event that this task could wait for.
        sleep(POLL_INTERVAL).await;
    }
}

fn no_leader() -> Reply {
    text(StatusCode::SERVICE_UNAVAILABLE, "no leader\n".to_owned())
}

const RELOAD_TIMEOUT: Duration = Duration::from_secs(5);
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
