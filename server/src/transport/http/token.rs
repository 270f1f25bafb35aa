//! Finds a request's token in its headers, without checking it.
//!
//! A proxy with basic authentication uses `Authorization` for its own password, so a token can also
//! be sent in `Rollcall-Token`.

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE};

use crate::net::reply::Reply;

/// The token in the header `Authorization: Bearer …`, or else in the header `Rollcall-Token`.
pub(super) fn find(headers: &HeaderMap) -> Option<&str> {
    let bearer = headers.get_all(AUTHORIZATION).iter().find_map(bearer);
    let second = || headers.get(HEADER)?.to_str().ok().filter(|token| !token.is_empty());
    bearer.or_else(second)
}

fn bearer(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some(token)
}

/// Turns a 401 response into a 403, for a request that had its token in the header `Rollcall-Token`
/// instead of `Authorization`.
pub(super) fn adapt_refusal(reply: &mut Reply) {
    // The caller is probably behind a proxy with basic authentication. After any 401, a browser
    // forgets the proxy's password and asks the user for it again.
    if reply.status() == StatusCode::UNAUTHORIZED {
        *reply.status_mut() = StatusCode::FORBIDDEN;
        reply.headers_mut().remove(WWW_AUTHENTICATE);
    }
}

pub(super) const HEADER: HeaderName = HeaderName::from_static("rollcall-token");
