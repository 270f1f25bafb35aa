//! `/v1/commits` and `/v1/state`: writing and reading room state.

use std::sync::Arc;

use axum::body::Body;
use hyper::{HeaderMap, StatusCode, Uri};
use rollcall_replica::Database;
use rollcall_shared::id::Subject;
use rollcall_shared::wire::{GetState, Request, page_size};

use super::body;
use super::error::ApiError;
use super::exchange::{Api, Exchange, ok};
use super::messages::{idempotency, idempotency_key, key_reused};
use super::query::Query;
use super::ranking;
use crate::net::reply::{Reply, in_json};
use crate::protocol::json::bodies;
use crate::service::request_rooms::RequestRooms;
use crate::service::reserved::is_outbox_room;

pub(super) async fn commit(api: Api, headers: HeaderMap, body: Body) -> Result<Reply, ApiError> {
    let key = idempotency_key(&headers)?;
    let body = body::read(&api, &headers, body).await?;
    let key = key.map(|key| idempotency(&api, key, &body));
    let commit = bodies::commit(&body)?;
    drop(body);
    api.note_rooms(RequestRooms::of_commit(&commit));
    let committed = api.run(|caller, shard| caller.commit_state(shard, commit, key)).await?;
    Ok(in_json(StatusCode::OK, &committed.ok_or_else(key_reused)?))
}

pub(super) async fn read(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let page = GetState::new(query.required("room")?)
        .prefix(query.text("prefix")?)
        .after(query.text("after")?)
        .lifetimes(query.value("lifetimes")?)
        .usage(query.value("usage")?)
        .limit(query.value("limit")?);
    ok(api.call(Request::GetState(page)).await?)
}

pub(super) async fn clear(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    // Refuse unknown parameters, because ignoring a misspelled or empty `prefix` would clear the
    // whole room.
    query.allow_only(&["room", "prefix"])?;
    let entries = GetState::new(query.required("room")?).prefix(query.text("prefix")?);
    let [prefix, _] = entries.keys()?;
    let cleared = api.run(|caller, shard| caller.clear_state(shard, entries.room, prefix)).await?;
    Ok(in_json(StatusCode::OK, &cleared))
}

/// Lists the rooms and subjects with the most state in this server's copy, for operators.
pub(super) async fn largest_rooms(exchange: Exchange, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let limit = page_size(query.value("limit")?)?;
    let subject: Option<Subject> = query.name("subject")?;
    let service = Arc::clone(exchange.service());
    let key = format!("{subject:?} {limit}");
    let rank = move |database: &Database| {
        // Ask for one room more than `limit`. The internal room in which the outbox records its
        // progress may be among the largest, and must be left out of the response.
        let mut largest = database.state().largest(limit + 1, subject.as_ref(), database.rules());
        largest.rooms.retain(|room| !is_outbox_room(database, &room.room));

        largest.rooms.truncate(limit);
        if let Some(subjects) = &mut largest.subjects {
            subjects.truncate(limit);
        }
        largest
    };
    ranking::respond(&service, &service.state_rankings, &query, key, rank).await
}
