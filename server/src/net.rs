//! Sockets, TLS and HTTP primitives, shared by the client transports and the peer connections.

pub(crate) mod buffers;
pub(crate) mod cluster_secret;
pub(crate) mod deflate;
pub(crate) mod http_client;
pub(crate) mod metered_stream;
pub(crate) mod outbound_files;
pub(crate) mod peer_pool;
pub(crate) mod pipe;
pub(crate) mod remote;
pub(crate) mod reply;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod upgrade;

use axum::extract::Request;
use futures::future::LocalBoxFuture;

/// Serves `/peer`, where other servers of the same backend connect.
pub(crate) trait PeerEndpoint: Send + Sync {
    fn link_server(
        &self,
        request: Request,
        remote: remote::Remote,
    ) -> LocalBoxFuture<'_, reply::Reply>;
}
