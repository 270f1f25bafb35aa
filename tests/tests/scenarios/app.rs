//! An application that issues tokens for private rooms, and passes them to a driver in a file.

use std::fs;

use rollcall_tests::{
    cluster::Cluster,
    command::run,
    server::new_directory,
    tokens::{self, Issuer},
    wire::Client,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::scenarios::{driver::Driver, launch::Language};

/// A cluster with private rooms, and the application that issues its tokens.
pub(crate) struct App {
    pub(crate) cluster: Cluster,
    pub(crate) issuer: Issuer,
    pub(crate) directory: TempDir,
}

impl App {
    pub(crate) async fn start(servers: u64) -> Self {
        let (issuer, directory) = (Issuer::new("app"), new_directory());
        let config = directory.path().join("rollcall.toml");
        let keys = config.with_file_name("keys.json");
        fs::write(&config, format!("{CONFIG}keys = {}\n", json!(keys)))
            .expect("the directory is writable");
        fs::write(keys, tokens::keys(&[&issuer])).expect("the directory is writable");
        let cluster = Cluster::with(servers, &["--config", &config.to_string_lossy()]).await;
        Self { cluster, issuer, directory }
    }

    pub(crate) async fn log_in(&self, language: Language, rooms: &[&str]) -> Driver {
        self.grant(rooms);
        let (url, file) = (self.cluster.url(1), self.directory.path().join("token"));
        let options = json!({ "servers": [url], "token_file": file });
        Driver::connect_with(language, options).await
    }

    pub(crate) async fn backend(&self) -> Client {
        let mut backend = Client::new(self.cluster.server(1)).await;
        backend.call("Hello", json!({ "token": self.backend_token() })).await;
        backend
    }

    pub(crate) async fn revoke(&self) {
        self.command("revoke").await;
    }

    /// Runs a command on the subject `ann`.
    pub(crate) async fn command(&self, name: &str) {
        let (url, token) = (self.cluster.url(1), self.backend_token());
        let done = run(&[name, "ann", "--server", &url, "--token", &token]).await;
        assert_eq!(done.code, Some(0), "{}", done.stderr);
    }

    fn backend_token(&self) -> String {
        let all = ["*"];
        self.token(
            "backend",
            &json!({ "register": all, "watch": all, "publish": all, "publish_users": all, "revoke": true }),
        )
    }

    pub(crate) fn grant(&self, rooms: &[&str]) {
        self.provide(&self.token("ann", &json!({ "rooms": rooms })));
    }

    /// Replaces the client's token with one for only these rooms.
    pub(crate) async fn narrow(&self, client: &mut Driver, rooms: &[&str]) {
        self.grant(rooms);
        client.call("refresh_token", json!({})).await;
    }

    pub(crate) fn token(&self, subject: &str, rights: &Value) -> String {
        let now = tokens::now();
        self.issuer
            .sign(&json!({ "sub": subject, "iat": now, "exp": now + 3600, "rollcall": rights }))
    }

    /// Sets the result of the token callback, atomically.
    pub(crate) fn provide(&self, token: &str) {
        let next = self.directory.path().join("next");
        fs::write(&next, token).expect("the directory is writable");
        fs::rename(&next, next.with_file_name("token")).expect("the directory is writable");
    }
}

const CONFIG: &str = r#"
[[rooms]]
prefix = "moderated/"
members_edit = true

[auth]
default_rights = "none"
public_rooms = ["scores/*"]
"#;
