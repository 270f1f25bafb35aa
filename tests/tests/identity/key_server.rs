//! An identity provider's JWKS endpoint on loopback, whose response a test can change.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

/// A mock JWKS endpoint that runs until its test ends.
pub(crate) struct KeyServer {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    response: String,
    requests: usize,
}

impl KeyServer {
    pub(crate) async fn start(jwks: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        server.respond(200, jwks);
        let state = Arc::clone(&server.state);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (reader, mut writer) = stream.split();
                let mut lines = BufReader::new(reader).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    if line.is_empty() {
                        state.lock().unwrap().requests += 1;
                        let response = state.lock().unwrap().response.clone();
                        let _ = writer.write_all(response.as_bytes()).await;
                    }
                }
            }
        });
        server
    }

    pub(crate) fn respond(&self, status: u16, body: &str) {
        self.state.lock().unwrap().response =
            format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}", body.len());
    }

    /// Makes the server send incomplete responses, so that fetches time out.
    pub(crate) fn stall(&self) {
        self.respond(200, "{}");
        self.state.lock().unwrap().response.pop();
    }

    pub(crate) fn requests(&self) -> usize {
        self.state.lock().unwrap().requests
    }

    pub(crate) fn config(&self) -> String {
        format!("[auth]\nkeys = 'http://{}/jwks.json?key=hunter2'\n", self.address)
    }
}
