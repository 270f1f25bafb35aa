//! `GET /backup`. Only operators may use it, because a backup contains the secret client ids.

use hyper::StatusCode;

use super::exchange::{Exchange, Operator};
use crate::net::reply::{Reply, in_parts, text};

/// Streams a backup that includes every write acknowledged before the request.
pub(super) async fn serve(Operator(operator): Operator, exchange: Exchange) -> Reply {
    let unavailable = || text(StatusCode::SERVICE_UNAVAILABLE, "no leader\n");
    if !exchange.is_readable().await {
        return unavailable();
    }
    tracing::info!("backup requested by {operator}");
    let Some(parts) = exchange.service().backend.backup().await else { return unavailable() };
    in_parts("application/octet-stream", parts)
}
