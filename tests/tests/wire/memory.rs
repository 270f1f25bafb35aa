//! The memory that the idle members of a large room keep on the server.

use futures::{SinkExt as _, StreamExt as _};
use rollcall_tests::{server::Server, tls, wire::within};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use crate::tls::Certificate;

const FLAGS: [&str; 4] = ["--heartbeat-ms", "600000", "--threads", "1"];

#[tokio::test]
async fn a_member_keeps_at_most_12_kib_after_a_large_member_list() {
    let server = Server::with(&FLAGS);
    let connect = async || TcpStream::connect(server.address()).await.unwrap();
    let bytes = bytes_per_member(&server, connect).await;
    assert!(bytes <= 12 << 10, "{bytes} bytes");
}

#[tokio::test]
async fn tls_adds_only_its_keys_and_read_buffer() {
    let certificate = Certificate::new();
    let server = certificate.server_with(&FLAGS);
    let connect = async || tls::dial(server.address(), tls::CLIENTS).await.unwrap();
    let bytes = bytes_per_member(&server, connect).await;
    assert!(bytes <= (12 + 7) << 10, "{bytes} bytes");
}

/// Includes the connection, its session, its registration and its subscription.
async fn bytes_per_member<S: AsyncRead + AsyncWrite + Unpin>(
    server: &Server,
    connect: impl AsyncFn() -> S,
) -> u64 {
    const MEMBERS: u64 = 300;
    let open = async || {
        let config = WebSocketConfig::default().read_buffer_size(8192);
        client_async_with_config(server.url(), connect().await, Some(config)).await.unwrap().0
    };
    let mut filler = open().await;
    for id in 1..=150 {
        let user = json!({ "username": format!("a/{id}"), "meta": { "bio": "x".repeat(1000) } });
        call(&mut filler, id, "ConnectUser", user).await;
    }
    let join = async |count| {
        let mut sockets = Vec::new();
        for n in 0..count {
            let mut socket = open().await;
            call(&mut socket, 1, "ConnectUser", json!({ "username": format!("a/{count}-{n}") }))
                .await;
            sockets.push(socket);
        }
        for socket in &mut sockets {
            assert!(
                call(socket, 2, "Subscribe", json!({ "room": "a", "messages": 0 })).await > 150_000
            );
        }
        sockets
    };
    // The first members load the code and allocate the buffers that all connections share.
    drop(join(10).await);
    let before = server.resident_kib();
    let _members = join(MEMBERS).await;
    server.resident_kib().saturating_sub(before) * 1024 / MEMBERS
}

/// Returns the size of the response, which is too slow to parse in an unoptimized build.
async fn call(
    socket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
    id: u64,
    kind: &str,
    payload: Value,
) -> usize {
    let request = json!({ "type": kind, "id": id, "payload": payload });
    socket.send(request.to_string().into()).await.unwrap();
    let response = within(kind, socket.next()).await.unwrap().unwrap().into_text().unwrap();
    assert!(!response.starts_with(r#"{"type":"Error""#), "{response}");
    response.len()
}
