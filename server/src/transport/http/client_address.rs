//! Determines a client's address behind trusted proxies, from `X-Forwarded-For`.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{HeaderMap, HeaderValue};
use ipnet::IpNet;

use crate::net::remote::FORWARDED_FOR;

/// The client's address: the last one in the proxy chain that is not itself a trusted proxy. Earlier entries can be
/// forged. Returns `None` if a trusted proxy sent an invalid address.
pub(super) fn client(
    headers: &HeaderMap,
    peer: SocketAddr,
    trusted: &[IpNet],
) -> Option<SocketAddr> {
    let is_trusted = |ip: IpAddr| trusted.iter().any(|net| net.contains(&ip.to_canonical()));
    let lines = headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
    let forwarded: Vec<&[u8]> = lines.flat_map(|line| line.split(|byte| *byte == b',')).collect();
    let mut client = peer.ip();
    for forwarded in forwarded.iter().rev() {
        if !is_trusted(client) {
            break;
        }
        let forwarded = address(std::str::from_utf8(forwarded).ok()?.trim())?;
        // A loopback address from a remote proxy means the proxy's machine. It must not get the exemptions of this
        // machine's loopback.
        if forwarded.to_canonical().is_loopback() && !client.to_canonical().is_loopback() {
            break;
        }
        client = forwarded;
    }
    Some(SocketAddr::new(client, peer.port()))
}

/// Parses an address from `X-Forwarded-For`, to which some proxies add a port.
fn address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    text.trim_matches(['[', ']']).parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_can_set_the_client_address() {
        let trusted = ["10.0.0.0/8", "127.0.0.1/32"].map(|net| net.parse().unwrap());
        let client = |peer: &str, forwarded: &str| {
            let headers = HeaderMap::from_iter([(
                FORWARDED_FOR,
                HeaderValue::from_bytes(forwarded.as_bytes()).unwrap(),
            )]);
            let peer = SocketAddr::new(peer.parse().unwrap(), 7);
            super::client(&headers, peer, &trusted)
                .map_or_else(String::new, |it| it.ip().to_string())
        };
        assert_eq!(client("127.0.0.1", "203.0.113.7"), "203.0.113.7");
        assert_eq!(client("::ffff:127.0.0.1", "2001:db8::1"), "2001:db8::1");
        assert_eq!(client("127.0.0.1", "203.0.113.7, 10.1.1.1"), "203.0.113.7");
        // The first forwarded address is ignored, because the untrusted client at the second one supplied it.
        assert_eq!(client("127.0.0.1", "192.0.2.1, 203.0.113.7"), "203.0.113.7");
        assert_eq!(client("203.0.113.9", "192.0.2.1"), "203.0.113.9");
        assert_eq!(client("127.0.0.1", "192.0.2.1:5, [2001:db8::1]:7"), "2001:db8::1");
        // If a proxy on another machine forwards a loopback address, the client gets that proxy's address.
        assert_eq!(client("10.1.1.1", "127.0.0.1"), "10.1.1.1");
        assert_eq!(client("127.0.0.1", "::1, 10.1.1.1"), "10.1.1.1");
        assert_eq!(client("127.0.0.1", "127.0.0.1"), "127.0.0.1");
        // An invalid `X-Forwarded-For` entry must not cause the proxy's own address to be used as the client's.
        assert_eq!(client("127.0.0.1", "unknown, 10.1.1.1"), "");
        assert_eq!(client("127.0.0.1", "\u{ff}, 203.0.113.7"), "203.0.113.7");
    }
}
