//! Checks the claims of a JWT whose signature is valid. Each error names the claim, its value and
//! the expected one.

use rollcall_shared::id::Subject;
use serde_json::{Map, Value};

use super::rights::Claimed;
use super::{Cause, Rejection, quoted};

/// The requirements that the `[auth]` configuration table places on a JWT's claims.
#[derive(Clone, Default)]
pub(super) struct Rules {
    pub(super) issuer: Option<String>,
    pub(super) audiences: Vec<String>,
    pub(super) client_ids: Vec<String>,
    /// How many seconds the token issuer backdates the `iat` (issued at) claim.
    pub(super) iat_backdated_s: u64,
    pub(super) rooms_claim: Option<String>,
    pub(super) subject_claim: Option<String>,
    pub(super) rights_claim: Option<String>,
}

/// The claims of an accepted token.
pub(super) struct Claims {
    pub(super) subject: Subject,
    pub(super) rights: Claimed,
    pub(super) issued_at_s: Option<u64>,
    pub(super) expires_at_ms: u64,
}

impl Rules {
    pub(super) fn check(&self, all: &Map<String, Value>, now_ms: u64) -> Result<Claims, Rejection> {
        let claim = |name| Claim { name, value: all.get(name).filter(|value| !value.is_null()) };
        // RFC 7519, section 4.1.1: unlike `aud`, `iss` is a single string.
        if claim("iss").value.is_some_and(Value::is_array) {
            return Err(claim("iss").expected("a string, not a list").into());
        }
        if self.issuer.is_some() {
            claim("iss").one_of(self.issuer.as_slice(), "issuer")?;
        }
        if !self.client_ids.is_empty() {
            claim("client_id").one_of(&self.client_ids, "client_id")?;
        }
        if !self.audiences.is_empty() {
            if claim("aud").value.is_none() && claim("client_id").value.is_some() {
                let fix = "one; for tokens that have only `client_id`, set that instead of `audience` in [auth]";
                return Err(claim("aud").expected(fix).into());
            }
            claim("aud").one_of(&self.audiences, "audience")?;
        } else if claim("aud").value.is_some() {
            // The token names an audience, but this server has none configured. So the token is
            // meant for another service, and must be refused (RFC 7519, section 4.1.3).
            return Err(claim("aud").expected("none, because [auth] sets no `audience`").into());
        }
        let subject = self.subject(all)?;
        let name = self.rights_claim.as_deref().unwrap_or("rollcall");
        let rights = all.get(name).map(Claimed::from_json).transpose();
        let rights = rights.map_err(|cause| format!("claim `{name}`: {cause}"))?;
        let mut rights = rights.unwrap_or_default();
        if let Some(name) = &self.rooms_claim {
            let rooms = all.get(name).unwrap_or(&Value::Null);
            rights.add_rooms(rooms).map_err(|cause| format!("claim `{name}`: {cause}"))?;
        }
        check_time_units(all)?;
        claim("nbf").past_time(now_ms)?;
        let issued_at_s = claim("iat").past_time(now_ms)?.map(|iat| iat + self.iat_backdated_s);
        // Some issuers backdate the `iat` claim, and the setting `iat_backdated_s` gives by how
        // many seconds. The real issue time is the sum of the two. If that sum is in the future,
        // the setting is too high, so refuse the token. Otherwise a token issued before a
        // revocation could seem to be issued after it, and stay valid.
        if issued_at_s > Some((now_ms + CLOCK_SKEW_MS) / 1000) {
            let age =
                format!("a time {} s ago (`iat_backdated_s` in [auth])", self.iat_backdated_s);
            return Err(claim("iat").expected(&age).into());
        }
        // Expiry is checked last, so that a token reported as expired has no other defect.
        let exp = claim("exp");
        let expires_at_ms = exp.time_ms()?.ok_or_else(|| exp.expected(UNIX_TIME))?;
        if expires_at_ms <= now_ms {
            let detail = exp.expected(&format!("a time after {}", now_ms / 1000));
            let detail = format!("token has expired: {detail}");
            return Err(Rejection { cause: Cause::Expired, detail, subject: Some(subject) });
        }
        Ok(Claims { subject, rights, issued_at_s, expires_at_ms })
    }

    pub(super) fn subject(&self, all: &Map<String, Value>) -> Result<Subject, String> {
        let name = self.subject_claim.as_deref().unwrap_or("sub");
        Claim { name, value: all.get(name).filter(|value| !value.is_null()) }.subject()
    }
}

struct Claim<'a> {
    name: &'a str,
    value: Option<&'a Value>,
}

impl Claim<'_> {
    fn expected(&self, what: &str) -> String {
        format!("claim `{}` is {}; expected {what}", self.name, quoted(self.value))
    }

    fn one_of(&self, accepted: &[String], setting: &str) -> Result<(), String> {
        let is_accepted = |value: &Value| accepted.iter().any(|it| value == it);
        match self.value {
            Some(Value::Array(values)) if values.iter().any(is_accepted) => Ok(()),
            Some(value) if is_accepted(value) => Ok(()),
            _ => {
                let accepted: Vec<_> = accepted.iter().map(|it| format!("{it:?}")).collect();
                Err(self.expected(&format!("{} (`{setting}` in [auth])", accepted.join(" or "))))
            }
        }
    }

    fn subject(&self) -> Result<Subject, String> {
        let text = match self.value {
            Some(Value::String(text)) => text.clone(),
            // Accept only numbers that fit into a 64-bit integer. Larger ones are parsed as floats
            // and rounded, which could give two users the same subject.
            Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
            _ => return Err(self.expected("a string or a 64-bit integer that identifies the user")),
        };
        Subject::new(&text).map_err(|why| self.expected(&format!("a valid subject, but it {why}")))
    }

    fn time_ms(&self) -> Result<Option<u64>, String> {
        let seconds = self.value.map(|it| it.as_f64().ok_or_else(|| self.expected(UNIX_TIME)));
        Ok(seconds.transpose()?.map(|seconds| (seconds * 1000.0) as u64))
    }

    /// The claim's value in Unix seconds. Fails if that time is in the future.
    fn past_time(&self, now_ms: u64) -> Result<Option<u64>, String> {
        let latest_ms = now_ms + CLOCK_SKEW_MS;
        match self.time_ms()? {
            Some(time_ms) if time_ms > latest_ms => {
                let detail = self.expected(&format!("at most {}", latest_ms / 1000));
                Err(format!("token is not valid yet: {detail}; check the clocks"))
            }
            time_ms => Ok(time_ms.map(|time_ms| time_ms / 1000)),
        }
    }
}

/// Refuses a time in milliseconds or a smaller unit. With such an `exp`, a token never expires.
pub(super) fn check_time_units(all: &Map<String, Value>) -> Result<(), Rejection> {
    for name in ["exp", "nbf", "iat"] {
        let claim = Claim { name, value: all.get(name) };
        if claim.value.and_then(Value::as_f64).is_some_and(|time| time >= IMPLAUSIBLE_S) {
            let detail = claim.expected(&format!("{UNIX_TIME}, but it looks like milliseconds"));
            return Err(Rejection { cause: Cause::Milliseconds(name), detail, subject: None });
        }
    }
    Ok(())
}

const UNIX_TIME: &str = "a number of seconds since 1970";
/// The threshold above which a JWT time is assumed to be in milliseconds instead of seconds. Read
/// as seconds, such a time is in the year 33658; read as milliseconds, in 2001.
const IMPLAUSIBLE_S: f64 = 1e12;
/// How far the issuer's clock may be ahead.
const CLOCK_SKEW_MS: u64 = 30_000;
