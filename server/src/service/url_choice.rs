//! Chooses the server URLs to give to a client, based on the URL that it connected to. Browsers may
//! come through a proxy with `wss://` and internal services by another name, and each needs URLs
//! that it can reach.

use std::net::SocketAddr;

use hyper::header::{HOST, HeaderMap};
use hyper::http::uri::{Authority, Uri};

use crate::context::Context;

/// How a client reached this server, which determines the URLs that it is given.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UrlChoice {
    /// The local address that the client connected to.
    local: SocketAddr,
    /// Whether this server uses TLS for clients.
    tls: bool,
    /// The index of this server's URL that matches the request's `Host` header, or 0 if none does.
    url_index: usize,
}

impl UrlChoice {
    /// Chooses which advertised URLs suit a client, from its request's `Host` header.
    pub(crate) fn new(local: SocketAddr, context: &Context, headers: &HeaderMap) -> Self {
        // Most servers have one URL, which leaves nothing to parse and compare.
        let host = headers.get(HOST).filter(|_| context.urls.len() > 1);
        let host = host.and_then(|host| host.to_str().ok()?.parse().ok());
        let tls = context.config.tls_cert.is_some();
        Self { local, tls, url_index: host.map_or(0, |host| url_index(&context.urls, &host)) }
    }

    /// The choice of advertised URL for a request without a `Host` header.
    #[cfg(test)]
    pub(crate) const fn at(local: SocketAddr) -> Self {
        Self { local, tls: false, url_index: 0 }
    }

    pub(super) const fn local(self) -> SocketAddr {
        self.local
    }

    /// Picks the URL to give to the client from any server's advertised `urls`: the one at the same
    /// index as the URL by which the client reached this server, or else the first. If the list is
    /// empty, uses the local address that the client connected to.
    pub(crate) fn choose(self, urls: &[String]) -> String {
        let url = urls.get(self.url_index).or_else(|| urls.first());
        url.cloned().unwrap_or_else(|| url_at(self.local, self.tls))
    }
}

/// The default client URL for an address.
pub(crate) fn url_at(address: SocketAddr, tls: bool) -> String {
    format!("{}://{address}/ws", if tls { "wss" } else { "ws" })
}

/// The index of the first URL with this host and port, or else with this host, because the external
/// port may differ.
fn url_index(urls: &[String], host: &Authority) -> usize {
    let found = |with_port: bool| {
        urls.iter().position(|url| {
            let uri: Option<Uri> = url.parse().ok();
            let default = if url.starts_with("wss:") { 443 } else { 80 };
            let port = |it: &Authority| it.port_u16().unwrap_or(default);
            uri.as_ref().and_then(Uri::authority).is_some_and(|it| {
                let same_port = !with_port || port(it) == port(host);
                it.host().eq_ignore_ascii_case(host.host()) && same_port
            })
        })
    };
    found(true).or_else(|| found(false)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn the_host_header_selects_the_url() {
        let urls = [
            "wss://rollcall.example/ws",
            "ws://one.internal:7101/ws",
            "ws://10.0.0.1:7101/ws",
            "ws://10.0.0.1:8101/ws",
        ];
        let urls = urls.map(str::to_owned);
        let context = Context::new(Config::default(), urls.to_vec()).unwrap();
        for (host, expected) in [
            ("rollcall.example", 0),
            ("Rollcall.example:443", 0),
            ("one.internal:7101", 1),
            ("one.internal:9000", 1),
            ("10.0.0.1:8101", 3),
            ("10.0.0.1", 2),
            ("elsewhere.example", 0),
            ("no host", 0),
        ] {
            let headers = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);
            let url_choice = UrlChoice::new("127.0.0.1:7101".parse().unwrap(), &context, &headers);
            assert_eq!(url_choice.choose(&urls), urls[expected], "{host}");
            // Another server may advertise fewer URLs.
            assert_eq!(url_choice.choose(&urls[..1]), urls[0]);
            assert_eq!(url_choice.choose(&[]), "ws://127.0.0.1:7101/ws");
        }
    }
}
