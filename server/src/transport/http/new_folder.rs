//! `POST /archive/new-folder`: makes the cluster stop writing archived objects under their current
//! name prefix in the storage (its folder), and start a new one.
//!
//! An operator does this after deliberately restoring the storage or a disk.

use hyper::{StatusCode, Uri};
use rollcall_replica::archive::abandon_folder;
use rollcall_replica::command::Called;
use rollcall_shared::wire::MemberState;
use serde_json::json;

use super::error::ApiError;
use super::exchange::{Exchange, Operator};
use super::query::Query;
use crate::net::reply::{Reply, json_text, text};
use crate::service::Service;
use crate::service::audit::Auditor;
use crate::telemetry::logs::AUDIT;

pub(super) async fn leave(
    Operator(operator): Operator,
    exchange: Exchange,
    uri: Uri,
) -> Result<Reply, ApiError> {
    let is_forced = Query(&uri).value::<bool>("force")?.unwrap_or(false);
    let result = if exchange.is_readable().await {
        abandon(exchange.service(), is_forced).await
    } else {
        Err((StatusCode::SERVICE_UNAVAILABLE, "no leader".to_owned()))
    };
    Ok(match result {
        Ok(folder) => {
            tracing::warn!(name: AUDIT, folder, by = operator, "leaving the archive folder on request");
            json_text(StatusCode::OK, json!({ "old_folder": folder }).to_string())
        }
        Err((status, cause)) => text(status, format!("{cause}\n")),
    })
}

/// Makes the cluster start a new folder in the archive's storage, and returns the name of the
/// folder that it used until now.
async fn abandon(service: &Service, is_forced: bool) -> Result<String, (StatusCode, String)> {
    let refused = |cause: &str| (StatusCode::CONFLICT, format!("{cause}; nothing was changed"));
    let unavailable = |cause| (StatusCode::SERVICE_UNAVAILABLE, cause);
    let database = service.backend.state().database.clone();
    let folder = database.archive_status().folder;
    let folder = folder.ok_or_else(|| refused("the archive has no folder"))?;
    let call = abandon_folder(folder);
    let auditor = Auditor::new(service, &database);
    let exists = auditor.has_folder(folder).await;
    let exists = exists.map_err(|it| unavailable(format!("the archive is unreachable: {it}")))?;
    if !is_forced && auditor.probe(folder).await.is_err() {
        let members = service.backend.cluster().members.into_iter().map(|it| it.status);
        let mut others =
            members.filter(|it| it.state == MemberState::Up && it.node != service.context.node());
        if let Some(other) = others.find(|it| database.has_current_storage(it.node) == Some(true)) {
            let (own, other) = (service.context.node(), other.node);
            return Err(refused(&format!(
                "server {other} reads the current storage, so correct the `archive` setting of server {own} instead"
            )));
        }
        if !exists {
            return Err(refused(&format!(
                "folder {folder} is not in the storage: check the `archive` setting and the mount, or add --force if \
                 the folder is lost"
            )));
        }
    }
    match service.submit_once(call).await {
        Some(Called::Done) => Ok(folder.to_string()),
        // The status is 409 and not 503, so that the command does not retry on the next server. If
        // the change was applied after all, a retry would abandon the new folder too.
        _ => Err((
            StatusCode::CONFLICT,
            "the change is not confirmed; run `rollcall status`".to_owned(),
        )),
    }
}
