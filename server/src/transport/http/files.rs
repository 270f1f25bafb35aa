//! Serves the web console and the browser client from the files embedded in the binary.

use std::net::SocketAddr;

use axum::body::Body;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HOST, HeaderMap,
    HeaderName, HeaderValue, IF_NONE_MATCH, LOCATION, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode, Uri};
use ring::digest;

use super::coding::{accepts, file_vary};
use super::drain;
use super::error::{only_get, unknown_route};
use super::exchange::Exchange;
use super::operators::trusts_local_pages;
use crate::net::reply::{Reply, text};
use crate::service::Service;
use crate::service::url_choice::UrlChoice;
use crate::transport::http::assets::{self, Asset};

/// Responds to a request for an embedded file.
pub(super) async fn serve(exchange: Exchange, request: Request<Body>) -> Reply {
    let (local, service) = (exchange.remote.local, exchange.service());
    let path = request.uri().path();
    let is_standalone =
        path == ENTRY && request.uri().query().is_some_and(|query| query.starts_with("standalone"));
    let Some(asset) = assets::find(if is_standalone { STANDALONE } else { path }) else {
        let mut reply = if path.starts_with("/client/") && assets::CLIENT_MISSING {
            text(StatusCode::SERVICE_UNAVAILABLE, assets::CLIENT_MISSING_MESSAGE)
        } else if path.starts_with("/v1/") {
            unknown_route()
        } else {
            text(StatusCode::NOT_FOUND, "not found\n")
        };
        // During an upgrade, a server of another release may have the file that this one lacks. So
        // a proxy must not cache this 404 response.
        reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        return reply;
    };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return only_get();
    }
    if let Some(reply) = redirect_if_draining(asset, &request, local, service) {
        return reply;
    }

    let (coding, content) = representation(asset, request.headers());
    let etag = etag(asset, coding);
    let fresh = request.headers().get_all(IF_NONE_MATCH).iter().any(|known| {
        let known = known.to_str().unwrap_or_default();
        // A proxy that compresses a response marks its tag as weak, with the prefix `W/`.
        known
            .split(',')
            .map(|it| it.trim().trim_start_matches("W/"))
            .any(|it| it == etag || it == "*")
    });
    let mut reply = Response::new(Body::from(if fresh { &[] } else { content }));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(asset.mime));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(caching(asset, request.uri())));
    headers.insert(VARY, file_vary(request.headers()));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    if let Ok(etag) = HeaderValue::try_from(etag) {
        headers.insert(ETAG, etag);
    }
    if let Some(coding) = coding.filter(|_| !fresh) {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding));
    }
    if asset.path.starts_with("client/") {
        // Pages of any origin may load the client.
        let policy = HeaderName::from_static("cross-origin-resource-policy");
        headers.insert(policy, HeaderValue::from_static("cross-origin"));
    }
    if asset.mime.starts_with("text/html")
        && let Ok(policy) = HeaderValue::try_from(policy(request.headers(), local, service, asset))
    {
        headers.insert(CONTENT_SECURITY_POLICY, policy);
    }
    if fresh {
        *reply.status_mut() = StatusCode::NOT_MODIFIED;
    }
    reply
}

/// During a drain, redirects a browser to another server's console. A console at first knows only
/// the server that it was loaded from, which now refuses new clients.
///
/// The example pages are not redirected, because they find the other servers themselves. At another
/// origin they would lose the tab's storage, and with it their session, room and token.
fn redirect_if_draining(
    asset: &Asset,
    request: &Request<Body>,
    local: SocketAddr,
    service: &Service,
) -> Option<Reply> {
    if service.is_accepting() || asset.path != "index.html" {
        return None;
    }

    let status = service.status(UrlChoice::new(local, &service.context, request.headers()), false);
    let own = status.members.iter().find(|member| member.node == status.node)?;
    // Servers that share this one's URL are skipped, because their load balancer already sends the
    // page to another server.
    let other = drain::remaining(&status).find(|member| member.url != own.url)?;
    let (base, _) = other.url.split('?').next()?.strip_prefix("ws")?.rsplit_once('/')?;
    // End the URL with an empty fragment (`#`). A browser would otherwise carry the console's
    // fragment over to the other server, and that fragment may hold this server's operator key.
    let location = format!("http{base}{}#", request.uri().path_and_query()?);

    let mut reply = text(StatusCode::TEMPORARY_REDIRECT, "this server is draining\n");
    reply.headers_mut().insert(LOCATION, HeaderValue::try_from(location).ok()?);
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Some(reply)
}

/// The `Cache-Control` header of a file.
fn caching(asset: &Asset, uri: &Uri) -> &'static str {
    if asset.is_immutable {
        "public, max-age=31536000, immutable"
    } else if uri.path() == ENTRY && uri.query().is_none() {
        // A browser may use its cached copy of the JavaScript client while it revalidates that
        // copy, which saves the next visit a connection and a round trip. Pages that need exactly
        // this server's version of the client, such as the console, add a query string to its URL.
        "max-age=0, stale-while-revalidate=86400"
    } else {
        "no-cache"
    }
}

/// The path from which pages import the browser client.
const ENTRY: &str = "/client/rollcall.js";

/// The bundle of the browser client that includes its WebAssembly module. A page requests it as
/// `rollcall.js?standalone` if the WebAssembly file of its own release is no longer served.
const STANDALONE: &str = "client/rollcall.standalone.js";

/// The smallest form of a file that the client accepts, with its content coding.
fn representation(
    asset: &'static Asset,
    headers: &HeaderMap,
) -> (Option<&'static str>, &'static [u8]) {
    match asset.brotli {
        Some(brotli) if accepts(headers, "br") => (Some("br"), brotli),
        _ if asset.is_gzip && accepts(headers, "gzip") => (Some("gzip"), asset.bytes),
        _ => (None, asset.plain()),
    }
}

/// The ETag of the representation being sent. Each compressed form has its own.
fn etag(asset: &Asset, coding: Option<&str>) -> String {
    let tag = asset.etag.trim_matches('"');
    coding.map_or_else(|| asset.etag.to_owned(), |coding| format!("\"{tag}-{coding}\""))
}

/// Whether a character of a `Host` header could have a special meaning in a Content Security
/// Policy.
const fn is_special_in_policy(c: char) -> bool {
    !matches!(c, 'a'..='z' | 'A'..='Z' | '0'..='9' | '.' | '-' | '_' | ':' | '[' | ']')
}

/// The console's Content Security Policy, which allows connections to this server and the other
/// members.
fn policy(
    headers: &HeaderMap,
    local: SocketAddr,
    service: &Service,
    page: &'static Asset,
) -> String {
    let mut connect = String::from("'self'");
    // The policy also lets the console connect to the origins in the setting `allow_origins`,
    // because those may be other servers that the console can fail over to.
    let access = service.context.access();
    // Skip origins with an IPv6 address or with a wildcard for a part of a label. A policy cannot
    // express them, and browsers would log an error.
    let listed = access
        .allow_origins
        .iter()
        .filter(|origin| !["[", "*-", "-*"].iter().any(|it| origin.contains(it)));
    let others = listed.cloned().chain(service.console_origins(local));
    for origin in others {
        // Each origin is allowed for HTTP as well as WebSockets, because a closing page sends its
        // last requests over HTTP.
        if let Some(rest) = origin.strip_prefix("http") {
            connect.push_str(&format!(" ws{rest} {origin}"));
        }
    }
    if trusts_local_pages(headers, service) {
        connect
            .push_str(" ws://127.0.0.1:* ws://localhost:* http://127.0.0.1:* http://localhost:*");
    }
    // Browsers differ in whether 'self' covers WebSockets to the page's own host.
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.filter(|host| !host.contains(is_special_in_policy));
    if let Some(host) = host.and_then(|host| host.parse::<Authority>().ok()) {
        connect.push_str(&format!(" ws://{host} wss://{host}"));
    }
    let (scripts, styles) = (inline(page, "script type=\"module\""), inline(page, "style"));
    // The example pages join rooms. In Firefox, the client then starts an empty worker from a
    // `blob:` URL, which keeps the browser from aborting a closing page's last request.
    let workers = if page.path.starts_with("examples/") { "; worker-src blob:" } else { "" };
    format!(
        "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'{scripts}; style-src 'self'{styles}; \
         img-src 'self' data:; connect-src {connect}; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'{workers}"
    )
}

/// The CSP hashes that allow a page's inline elements with this tag. The examples are single files
/// with inline code.
fn inline(page: &'static Asset, tag: &str) -> String {
    let text = str::from_utf8(page.plain()).unwrap_or_default();
    let (begin, end) = (format!("<{tag}>"), format!("</{}>", tag.split(' ').next().unwrap_or(tag)));
    let parts = text.split(&begin).skip(1).filter_map(|rest| rest.split_once(&end));
    let digest =
        |part: &str| BASE64_STANDARD.encode(digest::digest(&digest::SHA256, part.as_bytes()));
    parts.map(|(part, _)| format!(" 'sha256-{}'", digest(part))).collect()
}
