//! `POST /archive/recover`: rebuilds archived objects that are missing or corrupt.
//!
//! A cluster writes its objects under one name prefix (folder) of the storage at a time, and the
//! folders that it used earlier may still hold copies of the data.

use std::cell::Cell;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use hyper::Uri;
use rollcall_replica::archive::{Archived, Search};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{PROGRESS_INTERVAL, describe, unavailable};
use crate::net::reply::Reply;
use crate::service::audit::{Auditor, Defect};
use crate::service::ops::archive::Suspension;
use crate::service::recovery::{Outcome, PARALLEL, Recoverer};
use crate::telemetry::logs::AUDIT;
use crate::transport::http::download::{self, Aborted, Parts};
use crate::transport::http::error::ApiError;
use crate::transport::http::exchange::{Exchange, Operator};
use crate::transport::http::query::Query;

/// Streams lines of JSON, as `POST /archive/verify` does. The line of each missing or corrupt
/// archived object also has the `result` of its recovery.
pub(in crate::transport::http) async fn recover(
    Operator(operator): Operator,
    exchange: Exchange,
    uri: Uri,
) -> Result<Reply, ApiError> {
    Query(&uri).allow_only(&["older", "unreadable"])?;
    let replaces_unreadable = Query(&uri).value("unreadable")?.unwrap_or(false);
    let accepts_older = Query(&uri).value("older")?.unwrap_or(false);
    if !exchange.is_readable().await {
        return Ok(unavailable("no leader"));
    }
    let service = Arc::clone(exchange.service());
    let Some(store) = service.context.archive.clone() else {
        return Ok(unavailable("this server has no `archive` setting"));
    };
    let suspension = match Suspension::begin(&service).await {
        Ok(suspension) => suspension,
        Err(cause) => return Ok(unavailable(cause)),
    };
    let database = service.backend.state().database.clone();
    if let Err(defect) = Auditor::new(&service, &database).check_access(&database).await {
        return Ok(unavailable(&defect.to_string()));
    }
    tracing::info!(name: AUDIT, by = operator, older = accepts_older, "archive recovery requested");
    Ok(download::start("application/x-ndjson", move |parts| async move {
        let _suspension = suspension;
        let recoverer = Recoverer {
            service: &service,
            store: &store,
            accepts_older,
            replaces_unreadable,
            checked: Cell::new(0),
        };
        let last = tokio::select! {
            last = run(&recoverer, &parts) => last.unwrap_or_else(|it| json!({ "error": it })),
            aborted = report_progress(&recoverer, &parts) => return Err(aborted),
        };
        send(&parts, &last).await?;
        parts.finish().await
    }))
}

/// Recovers the archived objects that are missing or corrupt, sends a line of JSON for each, and
/// returns the summary line.
async fn run(recoverer: &Recoverer<'_>, parts: &Parts) -> Result<Value, String> {
    let database = recoverer.service.backend.state().database.clone();
    let mut lost = recoverer.lost(&database).await?;
    let is_unreadable = |defect: &Defect| matches!(defect, Defect::Unreadable(_));
    let skipped = lost.iter().filter(|it| is_unreadable(&it.1)).map(|it| it.0.id()).collect();
    let kept: Vec<_> =
        lost.extract_if(.., |it| is_unreadable(&it.1) && !recoverer.replaces_unreadable).collect();
    for (stub, defect) in &kept {
        send(parts, &describe(stub, defect)).await.map_err(|_| "the client is gone")?;
    }
    let checked = recoverer.checked.get();
    let search = Search::new(&database, lost.iter().map(|it| &it.0), recoverer.accepts_older);
    drop(database);
    let search = &recoverer.search(search, &lost, &skipped).await?;
    let attempts =
        lost.iter().map(|it| async move { (it, recoverer.recover(search, &it.0).await) });
    let (mut attempts, mut recovered) = (stream::iter(attempts).buffer_unordered(PARALLEL), 0);
    while let Some(((stub, defect), outcome)) = attempts.next().await {
        let outcome = outcome?;
        if let Outcome::Recovered { items, is_older } = outcome {
            recovered += 1;
            tracing::warn!(name: AUDIT, room = %stub.room, object = %stub.id(), items, expected = stub.items(), older = is_older,
                "archived data recovered");
        }
        send(parts, &line(stub, defect, &outcome)).await.map_err(|_| "the client is gone")?;
    }
    let damaged = lost.len() + kept.len() - recovered;
    Ok(
        json!({ "done": true, "checked": checked, "recovered": recovered, "damaged": damaged, "unreadable": kept.len() }),
    )
}

fn line(stub: &Archived, defect: &Defect, outcome: &Outcome) -> Value {
    let mut line = describe(stub, defect);
    line["result"] = json!(match outcome {
        Outcome::Recovered { is_older: false, .. } => "recovered",
        Outcome::Recovered { is_older: true, .. } => "recovered_older",
        Outcome::NotFound => "not_found",
        Outcome::Changed => "changed",
    });
    if let Outcome::Recovered { items, .. } = outcome {
        line["items"] = json!(items);
    }
    line
}

async fn report_progress(recoverer: &Recoverer<'_>, parts: &Parts) -> Aborted {
    while send(parts, &json!({ "checked": recoverer.checked.get() })).await.is_ok() {
        sleep(PROGRESS_INTERVAL).await;
    }
    Aborted
}

async fn send(parts: &Parts, line: &Value) -> Result<(), Aborted> {
    parts.send(format!("{line}\n").into_bytes()).await
}
