//! `/v1/messages` and `/v1/reactions`: publishing, history, edits, reactions and deletion.

use axum::body::Body;
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode, Uri};
use ring::digest::{SHA256, digest};
use rollcall_replica::command::Idempotency;
use rollcall_shared::id::Revision;
use rollcall_shared::limits::IDEMPOTENCY_KEY_BYTES;
use rollcall_shared::wire::{
    DeleteMessage, EditMessage, Error, GetMessages, MessagePatch, Published, PublishedBatch, React,
    Request, Target,
};

use super::body;
use super::error::ApiError;
use super::exchange::{Api, ok};
use super::query::{self, Query};
use crate::net::reply::{Reply, in_json};
use crate::protocol::json::bodies::{self, Publishing};
use crate::protocol::json::narrowing::refusal;
use crate::service::error_texts::in_batch;
use crate::service::request_rooms::RequestRooms;

pub(super) async fn publish(api: Api, request: hyper::Request<Body>) -> Result<Reply, ApiError> {
    let (Parts { uri, headers, .. }, body) = request.into_parts();

    // Refuse a recipient (`user` or `to`) in the query string. If the parameter were ignored, a
    // message meant for one user would reach the whole room.
    let mut parameters = query::pairs(uri.query().unwrap_or_default());
    if let Some((name, _)) = parameters.find(|(name, _)| name == "user" || name == "to") {
        return Err(refusal(&name, "query").into());
    }

    let key = idempotency_key(&headers)?;
    let body = body::read(&api, &headers, body).await?;
    let key = key.map(|key| idempotency(&api, key, &body));
    let (messages, is_batch) = match bodies::publishing(&body)? {
        Publishing::One(message) => (vec![message], false),
        Publishing::Batch(messages) => (messages, true),
    };
    drop(body);
    api.note_rooms(RequestRooms::of_batch(&messages));
    let locate = if is_batch { in_batch } else { |_, error| error };
    let published = api.run(|caller, shard| caller.publish(shard, messages, key, locate)).await?;
    let revisions = published.ok_or_else(key_reused)?;
    let ordered = revisions.contains(&Revision(0)).then_some(false);
    Ok(if is_batch {
        in_json(StatusCode::OK, &PublishedBatch::new(revisions).ordered(ordered))
    } else {
        in_json(StatusCode::OK, &Published::new(revisions[0]).ordered(ordered))
    })
}

pub(super) async fn history(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let query = Query(&uri);
    let page = GetMessages::new(target(&query)?)
        .after(query.value::<Revision>("after")?)
        .before(query.value::<Revision>("before")?)
        .reactions(query.value::<bool>("reactions")?)
        .reaction_summary(query.value::<bool>("reaction_summary")?)
        .by(query.name("by")?)
        .limit(query.value::<u32>("limit")?);
    ok(api.call(Request::GetMessages(page).checked()?).await?)
}

pub(super) async fn edit(
    api: Api,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Reply, ApiError> {
    let (revision, room) = (revision(&uri)?, Query(&uri).required("room")?);
    let body = body::read(&api, &headers, body).await?;
    let body = bodies::text(&body)?;
    let patch = MessagePatch::from_members(&bodies::object(&body, MessagePatch::FIELDS)?)
        .map_err(Error::from)?;
    drop(body);
    let edit =
        EditMessage::new(room, revision, patch.data).encoding(patch.encoding).lock(patch.lock);
    ok(api.call(Request::EditMessage(edit)).await?)
}

pub(super) async fn react(api: Api, headers: HeaderMap, body: Body) -> Result<Reply, ApiError> {
    let body = body::read(&api, &headers, body).await?;
    let body = bodies::text(&body)?;
    let react = React::from_members(&bodies::object(&body, React::FIELDS)?).map_err(Error::from)?;
    drop(body);
    ok(api.call(Request::React(react).checked()?).await?)
}

pub(super) async fn delete(api: Api, uri: Uri) -> Result<Reply, ApiError> {
    let (revision, target) = (revision(&uri)?, target(&Query(&uri))?);
    ok(api.call(Request::DeleteMessage(DeleteMessage::new(target, revision))).await?)
}

fn revision(uri: &Uri) -> Result<Revision, Error> {
    query::parse("revision", uri.path().rsplit('/').next().unwrap_or_default())
}

fn target(query: &Query<'_>) -> Result<Target, Error> {
    match (query.text("room")?, query.name("user")?) {
        (_, None) => query.required("room").map(Target::Room),
        (None, Some(user)) => Ok(Target::User(user)),
        (Some(_), Some(_)) => Err(Error::in_field("user", "user cannot be combined with room")),
    }
}

pub(super) fn idempotency(api: &Api, key: &[u8], body: &[u8]) -> Idempotency {
    Idempotency {
        subject: api.caller.grant.as_ref().and_then(|grant| grant.subject.clone()),
        key: key.to_vec(),
        digest: digest(&SHA256, body).as_ref().try_into().expect("SHA-256 has 32 bytes"),
    }
}

pub(super) fn key_reused() -> ApiError {
    let message = "this Idempotency-Key was used with a different body; use a new key";
    ApiError::invalid(StatusCode::CONFLICT, KEY, message)
}

pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&[u8]>, Error> {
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
