//! `/v1/rooms`, `/v1/presence` and `/v1/counts`: the occupied rooms, their members and their new messages.

use axum::body::Body;
use hyper::{HeaderMap, Uri};
use rollcall_shared::wire::{GetRooms, Request, page_size};

use super::body;
use super::error::ApiError;
use super::exchange::{Api, ok};
use super::query::Query;
use crate::net::reply::Reply;
use crate::protocol::json::bodies;
use crate::service::reads::GetMembers;

pub(super) async fn list(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let page = GetRooms::new()
        .prefix(query.name("prefix")?)
        .after(query.name("after")?)
        .limit(query.value("limit")?)
        .usage(query.value("usage")?);
    ok(api.call(Request::GetRooms(page)).await?)
}

pub(super) async fn count(api: Api, headers: HeaderMap, body: Body) -> Result<Reply, ApiError> {
    let request = bodies::counts(&body::read(&api, &headers, body).await?)?;
    ok(api.call(request).await?)
}

pub(super) async fn members(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let page = GetMembers {
        room: query.required("room")?,
        after: query.name("after")?,
        limit: query.value("limit")?,
    };
    page_size(page.limit)?;
    ok(api.run(|caller, shard| caller.members(shard, page)).await?)
}
