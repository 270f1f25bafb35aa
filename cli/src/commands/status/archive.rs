//! The archive lines of `rollcall status`.

use std::time::Duration;

use futures::future::join_all;
use http_body_util::{BodyExt as _, Limited};
use hyper::Method;
use rollcall_io::units::Unit;
use rollcall_shared::wire::{MemberState, Status};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::folders::Folders;
use super::held::HeldRule;
use super::{MAX_BODY_BYTES, SERVER_TIMEOUT, uptime};
use crate::commands::client;
use crate::output::counted;
use crate::output::escape::Escaped;
use crate::settings::flags::ClientArgs;

/// The archive's status as one server reports it, together with whether each server of the cluster
/// can reach the archive.
#[derive(Serialize)]
pub(super) struct Archive {
    folder: Option<String>,
    objects: u64,
    bytes: u64,
    #[serde(flatten)]
    folders: Folders,
    held_rules: Vec<HeldRule>,
    servers: Vec<Access>,
    backup_every_s: Option<u64>,
    backup_keep_s: Option<u64>,
}

#[derive(Serialize)]
struct Access {
    node: u32,
    location: Option<String>,
    /// Whether this server can reach the archive. `None` if the server itself was not reached, or
    /// if the cluster has no folder (its own part of the archive) to read yet.
    reachable: Option<bool>,
    error: Option<String>,
}

/// The response to `GET /archive`.
#[derive(Deserialize)]
struct Report {
    node: u32,
    in_use: bool,
    backup_every_s: Option<u64>,
    backup_keep_s: Option<u64>,
    location: Option<String>,
    folder: Option<String>,
    objects: u64,
    bytes: u64,
    error: Option<String>,
    #[serde(flatten)]
    folders: Folders,
    held_rules: Vec<HeldRule>,
}

/// Asks `server`, which reported `status`, and then the other members. Returns `None` if the
/// cluster has no archive.
pub(super) async fn fetch(args: &ClientArgs, server: &str, status: &Status) -> Option<Archive> {
    // A server reports its version only to operators. Without a version, the caller is no operator,
    // and would not get the archive's status either.
    status.version.as_ref()?;
    let own = ask(args, server)
        .await
        .filter(|it| it.in_use || !it.folders.is_empty() || !it.held_rules.is_empty())?;
    let others = status.members.iter().filter(|it| it.node != status.node).map(async |member| {
        // If the token was sent over TLS, do not send it to a member whose URL has no TLS.
        let is_safe = member.url.starts_with("wss:") || !server.starts_with("wss:");
        let is_up = member.state == MemberState::Up;
        let report = if is_up && is_safe { ask(args, &member.url).await } else { None };
        // Ignore a report from another server, because members can share the URL of a load
        // balancer.
        access(member.node.0, report.as_ref().filter(|it| it.node == member.node.0))
    });
    let mut servers = join_all(others).await;
    servers.push(access(own.node, Some(&own)));
    servers.sort_by_key(|it| it.node);
    let Report {
        folder, objects, bytes, folders, held_rules, backup_every_s, backup_keep_s, ..
    } = own;
    let folders = folders.assessed();
    Some(Archive {
        folder,
        objects,
        bytes,
        folders,
        held_rules,
        servers,
        backup_every_s,
        backup_keep_s,
    })
}

/// Describes the folders of other clusters in the archive, as far as `server` can list them.
pub(crate) async fn other_folders(args: &ClientArgs, server: &str) -> Vec<String> {
    ask(args, server).await.map(|report| report.folders.others().collect()).unwrap_or_default()
}

async fn ask(args: &ClientArgs, server: &str) -> Option<Report> {
    let request = async {
        let response = client::request_as_operator(args, server, Method::GET, "/archive").await;
        let body = response.ok().filter(|it| it.status().is_success())?.into_body();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.ok()?;
        serde_json::from_slice(&body.to_bytes()).ok()
    };
    timeout(args.timeout_ms.0.min(SERVER_TIMEOUT), request).await.ok()?
}

fn access(node: u32, report: Option<&Report>) -> Access {
    Access {
        node,
        location: report.and_then(|it| it.location.clone()),
        reachable: report.filter(|it| it.folder.is_some()).map(|it| it.error.is_none()),
        error: report.and_then(|it| it.error.clone()),
    }
}

/// The age of the last periodic backup and the retention, if backups are on.
pub(super) fn backup_row(age_ms: Option<u64>, archive: Option<&Archive>) -> Option<Vec<String>> {
    let text = match age_ms {
        Some(age_ms) => format!("{} ago", uptime(Duration::from_millis(age_ms))),
        None if archive?.backup_every_s.is_some() => "none known".to_owned(),
        None => return None,
    };
    let retention = match archive.and_then(|archive| archive.backup_keep_s) {
        Some(0) => "; earlier ones are not kept".to_owned(),
        Some(keep_s) => format!("; earlier ones are kept for {}", Unit::Retention.format(keep_s)),
        None => String::new(),
    };
    Some(vec!["backup".to_owned(), text + &retention])
}

pub(super) fn rows(archive: &Archive) -> Vec<Vec<String>> {
    let Archive { folder, objects, bytes, folders, held_rules, servers, .. } = archive;
    let folder =
        folder.as_ref().map_or_else(|| "no folder yet".to_owned(), |it| format!("folder {it}"));
    let total = format!("{}, {bytes} bytes, {folder}", counted(*objects, "object"));
    let servers = servers.iter().map(|Access { node, location, reachable, error }| {
        let at = location.as_deref().unwrap_or("the archive");
        match (error, reachable, location) {
            (Some(error), ..) => format!("server {node} cannot read {at}: {error}"),
            (None, Some(_), _) => format!("server {node} can read {at}"),
            (None, None, Some(_)) => format!("server {node} uses {at}"),
            (None, None, None) => format!("server {node} did not report its access"),
        }
    });
    let lines = std::iter::once(total).chain(servers).chain(folders.lines());
    let held = held_rules.iter().filter(|it| it.lacks_warning());
    let lines = lines.chain(held.map(ToString::to_string));
    lines.map(|line| vec!["archive".to_owned(), Escaped::new(&line).to_string()]).collect()
}
