//! Tests of `client_address_header` on each transport.

use rollcall_tests::{
    http::{self, Response, fetch, request},
    pusher::{Socket, app, refusal, trigger_target},
    raw::{RawLink, upgrade_request},
    server::Server,
    wire::eventually,
};
use serde_json::json;

use crate::wire::quotas::send_request;

const TRUST: &str = "--trust-proxy=127.0.0.0/8";
const NAMED: &str = "--client-address-header=X-Real-IP";
const ANN: &str = "X-Real-IP: 203.0.113.7\r\nX-Forwarded-For: 198.51.100.1\r\n";
const BOB: &str = "X-Real-IP: 203.0.113.8\r\nX-Forwarded-For: 198.51.100.1\r\n";

fn start(flags: &[&str]) -> Server {
    Server::with_auth(&app(1, ""), &[], &[&[TRUST, NAMED], flags].concat())
}

/// Sends a Pusher trigger whose signature is wrong.
async fn trigger(server: &Server, headers: &str) -> Response {
    fetch(server.address(), &format!("POST {}0", trigger_target(1, "0")), headers, "{}").await
}

#[tokio::test]
async fn the_header_is_read_only_when_named_and_from_a_trusted_proxy() {
    for (flags, seen) in [
        (&[TRUST, NAMED][..], "203.0.113.7"),
        (&[TRUST], "198.51.100.1"),
        (&["--trust-proxy=10.0.0.0/8", NAMED], "127.0.0.1"),
    ] {
        let server = Server::with(flags);
        let mut link = RawLink::connect(&server).await;
        link.send(upgrade_request(ANN).as_bytes()).await;
        assert!(link.head().await.starts_with("HTTP/1.1 101"));
        let welcome = send_request(&mut link, 1, "Hello", json!({})).await;
        assert_eq!(welcome["payload"]["observed"]["ip"], seen, "{flags:?}");
    }
}

#[tokio::test]
async fn every_transport_refuses_a_client_without_exactly_one_address() {
    let server = start(&[]);
    let (missing, twice) = ("X-Forwarded-For: 198.51.100.1\r\n", [ANN, BOB].concat());
    for headers in [missing, "X-Real-IP: unknown\r\n", &twice] {
        assert_eq!(http::upgrade(&server, headers).await.status, 400);
        assert_eq!(refusal(&server, "key-1?protocol=7", headers).await, 4100);
        for reply in [
            request(&server, "GET", "/v1/events?room=a", headers).await,
            request(&server, "POST", "/v1/sequence", headers).await,
            trigger(&server, headers).await,
        ] {
            assert!(reply.status == 400 && reply.text().contains("X-Real-IP"), "{reply:?}");
        }
        let health = request(&server, "GET", "/health", headers).await;
        assert_eq!(health.status, if headers == missing { 200 } else { 400 });
    }
    assert_eq!(http::get_as_operator(&server, "/metrics").await.status, 200);
}

#[tokio::test]
async fn connections_are_limited_by_the_named_address() {
    let server = start(&["--address-connections=1"]);
    let _open = Socket::open_with(&server, 1, ANN).await;
    assert_eq!(http::upgrade(&server, ANN).await.status, 429);
    let stream = request(&server, "GET", "/v1/events?room=a", ANN).await;
    assert!(stream.text().starts_with("retry: "), "{stream:?}");
    assert_eq!(http::upgrade(&server, BOB).await.status, 101);
}

#[tokio::test]
async fn requests_are_limited_by_the_named_address() {
    let server = start(&["--address-requests-s=1"]);
    let statuses = async |headers| {
        let native = request(&server, "POST", "/v1/sequence", headers).await;
        [native.status, trigger(&server, headers).await.status]
    };
    eventually("the address is limited", async || {
        let found = statuses(ANN).await;
        if found == [429, 429] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    assert_eq!(statuses(BOB).await, [200, 401]);
}

#[tokio::test]
async fn a_request_with_the_named_header_is_not_local() {
    let server = Server::with(&[TRUST, "--client-address-header=Client-IP"]);
    let reply = request(&server, "GET", "/backup", "Client-IP: 203.0.113.7\r\n").await;
    assert_eq!((reply.status, reply.header("rollcall-key-file")), (401, None));
}
