//! `POST /outbox/hand-over`: lets an operator make this cluster the owner of the outbox.

use hyper::{StatusCode, Uri};
use send_wrapper::SendWrapper;

use super::error::ApiError;
use super::exchange::{Exchange, Operator};
use super::query::pairs;
use crate::net::reply::{Reply, text};
use crate::telemetry::logs::AUDIT;

pub(super) async fn hand_over(
    Operator(operator): Operator,
    exchange: Exchange,
    uri: Uri,
) -> Result<Reply, ApiError> {
    let is_confirmed = pairs(uri.query().unwrap_or_default())
        .any(|(name, value)| name == "yes" && value == "true");

    // Catch up with the log first. A hand-over is refused without confirmation if it would remove
    // keys or messages from this cluster, and that check must see every acknowledged write.
    SendWrapper::new(exchange.host.shard.current_database()).await?;
    let cluster = exchange.service().take_over_outbox(is_confirmed).await?;
    tracing::info!(name: AUDIT, cluster, is_confirmed, by = operator, "outbox handed over");
    Ok(text(StatusCode::OK, format!("handed over to {cluster}\n")))
}
