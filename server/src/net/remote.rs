//! What the connection reveals about the sender of an HTTP request.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::header::HeaderName;

use crate::limits::connections::Slot;
use crate::limits::quotas::ConnectionPermit;

/// The addresses and properties of a request's connection.
#[derive(Clone)]
pub(crate) struct Remote {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    /// Whether the connection arrived at `listen_inside`, the address for peers and operators.
    pub(crate) is_inside: bool,
    pub(crate) channel: Channel,
    /// Whether the connection has waited for a handshake's turn before its first request was read.
    pub(crate) had_turn: bool,
    /// Keeps this connection counted against the limit on HTTP connections.
    pub(crate) slot: Arc<Slot>,
    /// Counts the connection against its address's limit.
    pub(crate) permit: Arc<Option<ConnectionPermit>>,
}

/// The header in which proxies pass on the client's address.
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// How a connection is encrypted and authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    /// No TLS.
    Plain,
    /// TLS with this server's certificate.
    Tls,
    /// TLS with a peer that has proved the cluster secret.
    Peer,
}
