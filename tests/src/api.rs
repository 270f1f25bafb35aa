//! Helpers for the HTTP API on top of [`crate::http`]: JSON requests and event streams.

use serde_json::{Value, json};

use crate::{
    http::{Connection, Response},
    schema,
    server::Server,
    wire::within,
};

/// The header line of a JSON body.
pub const JSON: &str = "Content-Type: application/json\r\n";

/// Sends one request on a new connection.
pub async fn send(server: &Server, request: &str, headers: &str, body: &str) -> Response {
    Connection::open(server).await.send(request, headers, body).await
}

/// Sends `POST /v1/messages`.
pub async fn publish(server: &Server, headers: &str, body: &Value) -> Response {
    send(server, "POST /v1/messages", &format!("{JSON}{headers}"), &body.to_string()).await
}

impl Response {
    /// The JSON body of an API response, which must have this status.
    #[track_caller]
    pub fn expect(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.text());
        assert_eq!(self.header("cache-control"), Some("no-store"));
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }
}

/// An open event stream.
#[derive(Debug)]
pub struct Events(pub Connection);

#[derive(Debug)]
pub struct Event {
    pub name: String,
    pub data: Value,
    pub id: Option<String>,
}

impl Events {
    pub async fn open(server: &Server, query: &str, headers: &str) -> Self {
        let mut connection = Connection::open(server).await;
        let response = connection.send(&format!("GET /v1/events?{query}"), headers, "").await;
        assert_eq!((response.status, response.text().as_str()), (200, ""));
        assert_eq!(response.header("content-type"), Some("text/event-stream; charset=utf-8"));
        Self(connection)
    }

    /// The next event, or `None` at the end of the stream. The server sends one event per chunk.
    pub async fn event(&mut self) -> Option<Event> {
        let skip_comments = async {
            loop {
                let chunk = self.0.chunk().await;
                if !chunk.starts_with(':') {
                    return chunk;
                }
            }
        };
        let text = within("an event", skip_comments).await;
        let field = |name| text.split(['\r', '\n']).find_map(|line| line.strip_prefix(name));
        let name = field("event: ")?.to_owned();
        let data: Value = serde_json::from_str(field("data: ").expect("data")).expect("JSON");
        let mut message = json!({ "type": name, "origin": "server/1", "payload": data });
        if ["Subscribed", "Users"].contains(&name.as_str()) {
            message["id"] = json!(1);
        }
        schema::check(&message);
        Some(Event { name, data, id: field("id: ").map(str::to_owned) })
    }

    /// The next event, which must have this name.
    pub async fn expect(&mut self, name: &str) -> Event {
        let event = self.event().await.expect("the stream is open");
        assert_eq!(event.name, name, "{event:?}");
        event
    }
}
