//! `/v1/messages`: publishing, history and deletion.

use axum::body::Body;
use hyper::{HeaderMap, StatusCode, Uri};
use ring::digest::{SHA256, digest};
use rollcall_replica::command::Idempotency;
use rollcall_shared::id::Revision;
use rollcall_shared::limits::IDEMPOTENCY_KEY_BYTES;
use rollcall_shared::wire::{
    DeleteMessage, Error, GetMessages, Published, PublishedBatch, Request, Target,
};

use super::body;
use super::error::ApiError;
use super::exchange::{Api, ok};
use super::query::{self, Query};
use crate::net::reply::{Reply, in_json};
use crate::protocol::json::bodies::{self, Publishing};
use crate::service::error_texts::in_batch;

pub(super) async fn publish(api: Api, headers: HeaderMap, body: Body) -> Result<Reply, ApiError> {
    let key = idempotency_key(&headers)?;
    let body = body::read(&api, &headers, body).await?;
    let key = key.map(|key| Idempotency {
        subject: api.caller.grant.as_ref().and_then(|grant| grant.subject.clone()),
        key: key.to_vec(),
        digest: digest(&SHA256, &body).as_ref().try_into().expect("SHA-256 has 32 bytes"),
    });
    let (messages, is_batch) = match bodies::publishing(&body)? {
        Publishing::One(message) => (vec![message], false),
        Publishing::Batch(messages) => (messages, true),
    };
    drop(body);
    let locate = if is_batch { in_batch } else { |_, error| error };
    match api.run(|caller, shard| caller.publish(shard, messages, key, locate)).await? {
        Some(revisions) if is_batch => Ok(in_json(StatusCode::OK, &PublishedBatch::new(revisions))),
        Some(revisions) => Ok(in_json(StatusCode::OK, &Published::new(revisions[0]))),
        None => {
            let message = "this Idempotency-Key was used with a different body; use a new key";
            Err(ApiError::invalid(StatusCode::CONFLICT, KEY, message))
        }
    }
}

pub(super) async fn history(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let page = GetMessages::new(Target::Room(query.required("room")?))
        .before(query.value::<Revision>("before")?)
        .limit(query.value::<u32>("limit")?);
    ok(api.call(Request::GetMessages(page)).await?)
}

pub(super) async fn delete(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let revision = query::parse("revision", uri.path().rsplit('/').next().unwrap_or_default())?;
    let room = Query(&uri).required("room")?;
    ok(api.call(Request::DeleteMessage(DeleteMessage::new(Target::Room(room), revision))).await?)
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<&[u8]>, Error> {
    let mut keys = headers.get_all(KEY).iter();
    let problem = match (keys.next(), keys.next()) {
        (None, _) => return Ok(None),
        (Some(key), None) if (1..=IDEMPOTENCY_KEY_BYTES).contains(&key.len()) => {
            return Ok(Some(key.as_bytes()));
        }
        (Some(key), None) => {
            format!("must have 1 to {IDEMPOTENCY_KEY_BYTES} bytes, got {}", key.len())
        }
        _ => "appears twice; remove one".to_owned(),
    };
    Err(Error::in_field(KEY, format!("{KEY} {problem}")))
}

const KEY: &str = "Idempotency-Key";
