//! A Rollcall server, and a web application whose responses a test can change.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};

use rollcall_tests::{
    api,
    browser::Browser,
    server::Server,
    tokens::{Issuer, now},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

use crate::browser_apps::target;

pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Turbo,
    Htmx2,
    Htmx4,
}

pub(super) struct App {
    pub(super) server: Server,
    pub(super) library: Library,
    /// The part of each page's head that loads and configures the elements.
    pub(super) head: String,
    address: SocketAddr,
    site: Arc<Mutex<Site>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Site {
    /// By path, the status with any further headers, and the body.
    responses: BTreeMap<String, (String, String)>,
    requests: Vec<String>,
}

impl App {
    /// Starts with ann signed in. Rooms under `unretained/` keep no messages.
    pub(super) async fn start(library: Library) -> Self {
        let config = "allow_origins = ['http://127.0.0.1:*']\n[auth]\nsecret_file = 'secret'\n\
                      [[rooms]]\nprefix = 'unretained/'\nroom_message_bytes = 0\n";
        let flags = ["--heartbeat-ms", "120000", "--session-grace-ms", "600000"];
        let server = Server::with_auth(config, &[("secret", SECRET)], &flags);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("the socket is bound");
        let site = Arc::<Mutex<Site>>::default();
        let task = tokio::spawn(serve(listener, Arc::clone(&site)));
        let head = format!(
            "<script type=module src='http://{}/client/elements.js'></script>
             <meta name=rollcall-token-url content=/token>",
            server.address()
        );
        let app = Self { server, library, head, address, site, task };

        let script = target("tools/javascript/node_modules").join(match library {
            Library::Turbo => "@hotwired/turbo/dist/turbo.es2017-umd.js",
            Library::Htmx2 => "htmx-2/dist/htmx.js",
            Library::Htmx4 => "htmx.org/dist/htmx.js",
        });
        app.put("/library.js", &fs::read_to_string(script).expect("the tools are installed"));
        app.put("/recorder.js", include_str!("recorder.js"));
        app.put("/token", &user_token("ann"));
        app
    }

    pub(super) fn put(&self, path: &str, body: &str) {
        self.respond(path, "200 OK", body);
    }

    pub(super) fn respond(&self, path: &str, status: &str, body: &str) {
        let mut site = self.site.lock().expect("no holder panics");
        site.responses.insert(path.to_owned(), (status.to_owned(), body.to_owned()));
    }

    pub(super) fn page(&self, path: &str, body: &str) {
        let head = &self.head;
        let page = format!(
            "<!doctype html><html><head><link rel=icon href=data:,>{head}
             <meta name=turbo-refresh-method content=morph><meta name=turbo-prefetch content=false>
             <script src=/library.js></script><script src=/recorder.js></script></head>
             <body>{body}</body></html>"
        );
        self.put(path, &page);
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(super) async fn open(&self, name: &str, path: &str) -> Browser {
        Browser::open(&format!("elements-{name}-{:?}", self.library), &self.url(path)).await
    }

    /// The number of requests whose path and query start with this text.
    pub(super) fn requests(&self, start: &str) -> usize {
        let site = self.site.lock().expect("no holder panics");
        site.requests.iter().filter(|request| request.starts_with(start)).count()
    }

    /// Calls the HTTP API as a back end.
    pub(super) async fn call(&self, request: &str, body: &Value) -> Value {
        let token = sign("backend", &json!({ "publish": ["*"], "watch": ["*"], "revoke": true }));
        let headers =
            format!("Content-Type: application/json\r\nAuthorization: Bearer {token}\r\n");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        api::send(&self.server, request, &headers, &body).await.expect(200)
    }

    /// Returns the message's revision.
    pub(super) async fn publish(&self, message: Value) -> u64 {
        self.call("POST /v1/messages", &message).await["revision"].as_u64().expect("a revision")
    }

    /// Publishes a fragment that appends `row` to the element `rows`.
    pub(super) async fn append(&self, room: &str, row: &str) -> u64 {
        self.publish(json!({ "room": room, "event": "html", "data": self.fragment(row) })).await
    }

    pub(super) fn fragment(&self, row: &str) -> String {
        if self.library == Library::Turbo {
            format!(
                "<turbo-stream action=append target=rows><template>{row}</template></turbo-stream>"
            )
        } else {
            format!("<ul hx-swap-oob='beforeend:#rows'>{row}</ul>")
        }
    }
}

impl Drop for App {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A token for every room but those under `private`.
pub(super) fn user_token(subject: &str) -> String {
    let rights = json!({
        "watch": ["rooms/*", "unretained/*"], "register": ["rooms/*/{sub}"], "edit": ["rooms/*"],
    });
    sign(subject, &rights)
}

pub(super) fn sign(subject: &str, rights: &Value) -> String {
    let claims = json!({ "sub": subject, "iat": now(), "exp": now() + 3600, "rollcall": rights });
    Issuer::with_secret("test", SECRET.as_bytes()).sign(&claims)
}

/// Waits until the elements' attributes `state`, joined by `|`, are as expected.
pub(super) async fn has_states(page: &Browser, expected: &str) {
    page.wait_equal("the states", "return states()", expected).await;
}

/// Waits until the elements fire no more, and returns the number of events since the last call.
pub(super) async fn take_changes(page: &Browser) -> u64 {
    page.value("return takeChanges()").await.as_u64().expect("a number")
}

async fn serve(listener: TcpListener, site: Arc<Mutex<Site>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(answer(stream, Arc::clone(&site)));
    }
}

async fn answer(mut stream: TcpStream, site: Arc<Mutex<Site>>) -> std::io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader).lines();
    let first = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let request = first.split(' ').nth(1).unwrap_or_default();
    let path = request.split('?').next().unwrap_or_default();

    let found = {
        let mut site = site.lock().expect("no holder panics");
        site.requests.push(request.to_owned());
        site.responses.get(path).cloned()
    };
    let (status, body) = found.unwrap_or_else(|| ("404 Not Found".to_owned(), String::new()));
    let kind = if path.rsplit('.').next() == Some("js") { "javascript" } else { "html" };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/{kind}; charset=utf-8\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    writer.write_all(response.as_bytes()).await?;
    writer.shutdown().await
}
