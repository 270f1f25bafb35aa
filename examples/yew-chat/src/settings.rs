//! The settings from `main.js` and the page's query string, and the client that they describe.

use std::time::Duration;

use gloo::net::http::Request;
use rollcall_client::{Client, Error};
use web_sys::UrlSearchParams;
use yew::Properties;

#[derive(Clone, PartialEq, Properties)]
pub(crate) struct Settings {
    pub(crate) room: String,
    pub(crate) name: String,
    server: String,
    token_url: Option<String>,
}

impl Settings {
    pub(crate) fn new(server: String, token_url: Option<String>, query: &str) -> Self {
        let query = UrlSearchParams::new_with_str(query).expect("any text is a query string");
        let get = |name, default: &str| query.get(name).unwrap_or_else(|| default.to_owned());
        Self { room: get("room", "general"), name: get("name", "ann"), server, token_url }
    }

    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        let mut builder = Client::builder().servers([&self.server]).timeout(TIMEOUT);
        if let Some(url) = self.token_url.clone() {
            builder = builder.get_token(move || fetch_token(url.clone()));
        }
        builder.connect().await
    }
}

/// This future holds JavaScript values, so it is not `Send`. In a browser, the client accepts that.
async fn fetch_token(url: String) -> Result<String, gloo::net::Error> {
    let response = Request::get(&url).send().await?;
    if !response.ok() {
        return Err(gloo::net::Error::GlooError(format!("{url}: HTTP {}", response.status())));
    }
    response.text().await
}

/// How long a message may wait for a connection.
const TIMEOUT: Duration = Duration::from_secs(60);
