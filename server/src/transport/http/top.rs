//! `GET /top` and `GET /top/rooms`: the sources of the last minute's load, and the most active or
//! largest rooms.

use std::sync::Arc;

use hyper::{StatusCode, Uri};
use rollcall_replica::Database;
use rollcall_shared::id::Prefix;
use rollcall_shared::wire::{Error, Room, RoomUsage, page_size};
use serde_json::json;

use super::error::ApiError;
use super::exchange::Exchange;
use super::query::Query;
use super::ranking;
use crate::net::reply::{Reply, json_text};
use crate::service::reports::survey;
use crate::service::reserved::without_outbox_room;
use crate::telemetry::top::{Ranking, WINDOW_MS};

/// Lists the busiest subjects and rooms of all servers.
pub(super) async fn load(exchange: Exchange, uri: Uri) -> Result<Reply, ApiError> {
    let limit = Query(&uri).value("limit")?.unwrap_or(DEFAULT_NAMES);
    if !(1..=MAX_NAMES).contains(&limit) {
        let message = format!("limit must be 1 to {MAX_NAMES}, got {limit}");
        return Err(Error::in_field("limit", message).into());
    }
    let survey = exchange.service().survey::<Ranking>(&survey::Query::Top).await;
    let rankings = survey.reports.into_iter().map(|report| report.body);
    let mut body = json!(Ranking::merge(rankings, limit as usize));
    body["window_ms"] = json!(WINDOW_MS);
    body["servers"] = json!(survey.servers);
    Ok(json_text(StatusCode::OK, body.to_string()))
}

/// Ranks all rooms in this server's copy of the state. Among equal rooms, the most recently active
/// is first.
pub(super) async fn rooms(exchange: Exchange, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let limit = page_size(query.value("limit")?)?;
    let prefix: Option<Prefix> = query.name("prefix")?;
    let by = query.text("by")?;
    let field = field(by.as_deref())?;
    let service = Arc::clone(exchange.service());
    let key = format!("{by:?} {prefix:?} {limit}");
    let rank = move |database: &Database| {
        without_outbox_room(database, limit, |limit| {
            database.usage_ranking(prefix.as_ref().map_or("", Prefix::as_str), limit, |room| {
                room.usage.as_ref().map(|usage| (field(database, room, usage), usage.last_revision))
            })
        })
    };
    ranking::respond(&service, &service.usage_rankings, &query, key, rank).await
}

type Field = fn(&Database, &Room, &RoomUsage) -> u64;

fn field(name: Option<&str>) -> Result<Field, Error> {
    let found = FIELDS.iter().find(|(known, _)| name.is_none_or(|name| name == *known));
    found.map(|(_, field)| *field).ok_or_else(|| {
        let names = FIELDS.map(|(name, _)| name).join(", ");
        Error::in_field("by", format!("by is not a field of a room; use one of {names}"))
    })
}

/// The values of the query parameter `by`, which selects the quantity that ranks the rooms. The
/// first is the default.
const FIELDS: [(&str, Field); 7] = [
    ("last_revision", |_, _, usage| usage.last_revision.0),
    ("members", |_, room, _| room.members),
    ("state_bytes", |database, room, _| database.state().room_bytes(&room.room) as u64),
    ("last_message_ms", |_, _, usage| usage.last_message_ms.unwrap_or(0)),
    ("messages", |_, _, usage| usage.messages),
    ("message_bytes", |_, _, usage| usage.message_bytes),
    ("archived_bytes", |_, _, usage| usage.archived_bytes.unwrap_or(0)),
];
const DEFAULT_NAMES: u32 = 10;
const MAX_NAMES: u32 = 100;
