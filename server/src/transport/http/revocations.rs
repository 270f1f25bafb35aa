//! `POST /v1/revocations`: revokes all JWTs issued so far for one token subject (`sub`).

use axum::body::Body;
use hyper::{HeaderMap, StatusCode};
use rollcall_shared::wire::{Error, Revoke};

use super::body;
use super::error::ApiError;
use super::exchange::Api;
use crate::net::reply::{Reply, in_json};
use crate::protocol::json::bodies;

pub(super) async fn create(api: Api, headers: HeaderMap, body: Body) -> Result<Reply, ApiError> {
    let body = body::read(&api, &headers, body).await?;
    let revoke =
        Revoke::from_members(&bodies::object(&body, Revoke::FIELDS)?).map_err(Error::from)?;
    let revoked = api.run(|caller, shard| caller.revoke(shard, revoke)).await?;
    Ok(in_json(StatusCode::OK, &revoked))
}
