//! The operator's routes for the archive: its status, the verification of all objects, and
//! recovering or discarding lost ones.

mod recover;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryFutureExt as _};
use hyper::{StatusCode, Uri};
use rollcall_replica::Database;
use rollcall_replica::archive::{Archived, Condition, Folder};
use rollcall_shared::id::RoomName;
use rollcall_shared::wire::Error;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};

pub(super) use self::recover::recover;
use super::download::{self, Aborted, Parts};
use super::error::ApiError;
use super::exchange::{Exchange, Operator};
use super::query::Query;
use crate::archive::{Folders, is_in_use};
use crate::net::reply::{Reply, json_text, text};
use crate::runtime::clock;
use crate::service::Service;
use crate::service::audit::{Auditor, Defect, PROBE_TIMEOUT, kind_name};
use crate::service::ops::archive::Suspension;
use crate::telemetry::logs::AUDIT;

/// `GET /archive`: the totals, and whether this server can read the storage.
pub(super) async fn status(exchange: Exchange) -> Reply {
    let service = exchange.service();
    let database = service.backend.state().database.clone();
    let (status, auditor) = (database.archive_status(), &Auditor::new(service, &database));
    let check = |folder: Folder| auditor.probe(folder);
    let folders = Folders::within(PROBE_TIMEOUT, &service.context);
    let old = folders.old(&status);
    let others = folders.others(&*service.backend);
    let (access, old, others) = tokio::join!(join_all(status.folder.map(check)), old, others);
    let store = service.context.archive.as_ref();
    let held = database.held_rules(service.context.node(), &service.context.access().rooms);
    let body = json!({
        "node": service.context.node().0,
        "in_use": is_in_use(&database, &service.context),
        "backup_every_s": service.context.backup_every().map(|every| every.as_secs()),
        "backup_keep_s": service.archive.backups.keep_s(&service.context),
        "location": store.map(|it| it.location().map_or_else(|| "memory".to_owned(), ToString::to_string)),
        "folder": status.folder.map(|it| it.to_string()),
        "objects": status.objects,
        "bytes": status.bytes,
        "error": access.into_iter().find_map(Result::err),
        "old_folders": old,
        "other_folders": others.as_deref().unwrap_or_default(),
        "listing_error": others.as_ref().err().map(ToString::to_string),
        "held_rules": held.iter().map(crate::archive::rules::to_json).collect::<Vec<_>>(),
    });
    json_text(StatusCode::OK, body.to_string())
}

/// `POST /archive/verify`: reads every object. The response has a line of JSON for each damaged
/// one, a line with the progress each second, and a last line with `done` or `error`.
pub(super) async fn verify(Operator(operator): Operator, exchange: Exchange) -> Reply {
    if !exchange.is_readable().await {
        return unavailable("no leader");
    }
    let service = exchange.service();
    let suspension = match Suspension::begin(service).await {
        Ok(suspension) => suspension,
        Err(cause) => return unavailable(cause),
    };
    tracing::info!(name: AUDIT, by = operator, "archive verification requested");
    let database = service.backend.state().database.clone();
    let auditor = Auditor::new(service, &database);
    if let Err(defect) = auditor.check_access(&database).await {
        return unavailable(&defect.to_string());
    }
    let service = Arc::clone(service);
    download::start("application/x-ndjson", move |parts| async move {
        let _suspension = suspension;
        report(&database, &auditor, &service, &parts).await
    })
}

async fn report(
    database: &Database,
    auditor: &Auditor,
    service: &Service,
    parts: &Parts,
) -> Result<(), Aborted> {
    let send = async |line: Value| parts.send(format!("{line}\n").into_bytes()).await;
    let (mut objects, mut ticks) = (pin!(auditor.scan(database)), interval(PROGRESS_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut checked, mut damaged) = (0_u64, 0_u64);
    let mut unreadable = 0_u64;
    let last = loop {
        let object = tokio::select! {
            object = objects.next() => object,
            _ = ticks.tick() => {
                send(json!({ "checked": checked })).await?;
                continue;
            }
        };
        let Some(object) = object else {
            if let Some(call) = database.report_verification().filter(|_| unreadable == 0) {
                // Record in the replicated log that all objects were verified. That clears the
                // fault in the cluster's status which asks the operator for a verification. If this
                // write fails, the status just keeps asking.
                service.submit_once(call).await;
            }
            break json!({ "done": true, "checked": checked, "damaged": damaged, "unreadable": unreadable });
        };
        match &object.bytes {
            Ok(_) => {}
            Err(defect @ Defect::Unreachable(_)) => break json!({ "error": defect.to_string() }),
            Err(defect) => {
                damaged += 1;
                unreadable += u64::from(matches!(defect, Defect::Unreadable(_)));
                send(describe(&object.stub, defect)).await?;
            }
        }
        checked += 1;
    };
    send(last).await?;
    parts.finish().await
}

/// `POST /archive/discard?room=`: makes the cluster forget the room's archived objects that are
/// missing or corrupt, and lists them. Objects that are only unreadable are dropped with
/// `unreadable=true`, and otherwise listed as `kept`.
pub(super) async fn discard(
    Operator(operator): Operator,
    exchange: Exchange,
    uri: Uri,
) -> Result<Reply, ApiError> {
    // An empty `room` is valid. The messages of users such as `ann`, whose names have no room, are
    // archived under the empty name.
    let room = Query(&uri).list::<String>("room")?.pop();
    let room =
        room.ok_or_else(|| Error::in_field("room", "room is missing; add it to the query"))?;
    let drops_unreadable = Query(&uri).value("unreadable")?.unwrap_or(false);
    if !exchange.is_readable().await {
        return Ok(unavailable("no leader"));
    }
    let service = exchange.service();
    let database = service.backend.state().database.clone();
    let auditor = Auditor::new(service, &database);
    if let Err(defect) = auditor.check_access(&database).await {
        return Ok(unavailable(&defect.to_string()));
    }
    let stubs = stubs_of(database, room.clone()).await;
    let is_given_up = |it: &Defect| drops_unreadable || !matches!(it, Defect::Unreadable(_));
    // If a room has many objects in the archive, one request cannot read them all. In that case,
    // check only the objects that an earlier read or verification has found damaged.
    let is_long = stubs.len() > CHECKED_STUBS;
    let checked: Vec<_> =
        stubs.iter().filter(|stub| !is_long || stub.condition() != Condition::Intact).collect();
    let Findings { lost, kept, unchecked } = match find(&auditor, &checked, is_given_up).await {
        Ok(findings) => findings,
        Err(outage) => return Ok(unavailable(&outage.to_string())),
    };
    if lost.is_empty() {
        let cause = match stubs.len() {
            0 => "is not archived",
            _ if !kept.is_empty() => {
                "has unreadable objects, which may still exist; restore them in the storage, or add --unreadable"
            }
            _ if is_long => "has no object that `rollcall archive verify` has found damaged",
            _ => "has no damaged object",
        };
        let message = format!("room {room:?} {cause}; nothing was discarded\n");
        return Ok(text(StatusCode::CONFLICT, message));
    }
    for (stub, _) in &lost {
        if !service.discard_stub(stub).await {
            return Ok(unavailable("the discard is not confirmed; run the command again"));
        }
        tracing::warn!(name: AUDIT, room, object = %stub.id(), by = operator, "archived data discarded");
    }
    let lines = lost.iter().map(|(stub, defect)| describe(stub, defect));
    Ok(json_text(
        StatusCode::OK,
        json!({ "discarded": lines.collect::<Vec<_>>(), "kept": kept, "unchecked": unchecked })
            .to_string(),
    ))
}

/// The objects of a room that cannot be used.
#[derive(Default)]
struct Findings {
    lost: Vec<(Archived, Defect)>,
    kept: Vec<Value>,
    /// The number of objects that were not read, because the check ran out of time.
    unchecked: usize,
}

/// Reads the objects, to find those that cannot be used. If the reads are slow, it stops early with
/// what it has found, so that each run of the command makes progress before its timeout.
async fn find(
    auditor: &Auditor,
    stubs: &[&Archived],
    is_given_up: impl Fn(&Defect) -> bool,
) -> Result<Findings, Defect> {
    let started = clock::now();
    let mut found = Findings { unchecked: stubs.len(), ..Findings::default() };
    for stubs in stubs.chunks(CHECKED_AT_ONCE) {
        let reads = join_all(stubs.iter().map(|stub| auditor.read(stub).map_ok(drop))).await;
        for (&stub, read) in stubs.iter().zip(reads) {
            match read {
                Ok(()) => {}
                Err(outage @ Defect::Unreachable(_)) => return Err(outage),
                Err(defect) if is_given_up(&defect) => found.lost.push((stub.clone(), defect)),
                Err(defect) => found.kept.push(describe(stub, &defect)),
            }
        }
        found.unchecked -= stubs.len();
        if clock::now().since(started) >= CHECK_TIME && found.lost.len() + found.kept.len() > 0 {
            break;
        }
    }
    Ok(found)
}

/// The replicated state's records (stubs) of the archived objects of `room`, which is a name as
/// `POST /archive/verify` lists it. That is not always a valid room name: the messages of the
/// username `docs//ann` are listed under `docs/`.
async fn stubs_of(database: Database, room: String) -> Vec<Archived> {
    let named = RoomName::new(&room).map(|it| database.archived_room(&it).collect::<Vec<_>>());
    let search = move || database.archived().filter(|it| it.room.as_str() == room).collect();
    match named {
        Ok(stubs) => stubs,
        Err(_) => spawn_blocking(search).await.expect("a panic ends the process"),
    }
}

fn describe(stub: &Archived, defect: &Defect) -> Value {
    let mut line = json!({
        "room": stub.room.as_str(),
        "kind": kind_name(stub.kind),
        "object": stub.id().to_string(),
        "defect": defect.to_string(),
        "expected": stub.items(),
    });
    if let Defect::Unreadable(cause) = defect {
        line["cause"] = json!(cause);
    }
    line
}

fn unavailable(cause: &str) -> Reply {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{cause}\n"))
}

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// If a room has at most this many objects in the archive, `POST /archive/discard` reads all of
/// them to find the missing and corrupt ones.
const CHECKED_STUBS: usize = 64;
const CHECK_TIME: Duration = Duration::from_secs(15);
const CHECKED_AT_ONCE: usize = 32;
