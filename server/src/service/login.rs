//! Turns the token of a `Hello` or an HTTP request into a *grant* (its subject, permissions and
//! expiry), and checks whether the token behind a grant has been revoked.

use std::time::Duration;

use rollcall_replica::Database;
use rollcall_shared::id::Subject;
use rollcall_shared::wire::{Error, ErrorCode, error_reason};
use tokio::time::{Instant, sleep, timeout};

use super::{Service, error_texts};
use crate::auth::{Auth, Cause, Grant, Rejection};
use crate::runtime::clock;
use crate::telemetry::requests::{AUTHENTICATION, Arrival};

impl Service {
    /// Authenticates a token. Returns no grant if authentication is off. A token renewal
    /// (`is_known`) is exempt from the per-address limit on refused tokens. The check for
    /// revocations uses this server's state, which may be stale.
    ///
    /// # Errors
    /// Fails if the token is refused, and logs and records the details. `overloaded` means that the
    /// token's signing key is not available yet.
    pub(crate) fn log_in(
        &self,
        from: Arrival,
        token: Option<&str>,
        is_known: bool,
    ) -> Result<Option<Grant>, Error> {
        self.authenticate(from, token, is_known, Some(Instant::now()))
    }

    /// Authenticates a token, but only returns `overloaded` if its JWT signing key is unknown.
    /// Unlike [`Self::log_in`], it then neither fetches the keys nor counts the token as refused.
    /// The caller continues with [`Self::log_in_when_keys_arrive`], which waits for the keys.
    pub(crate) fn try_log_in(
        &self,
        from: Arrival,
        token: Option<&str>,
        is_known: bool,
    ) -> Result<Option<Grant>, Error> {
        self.authenticate(from, token, is_known, None)
    }

    /// Verifies a token and returns its grant. An unknown signing key causes a permanent error only
    /// if the JWKS keys were fetched after the token `arrived`. Otherwise the error is retryable.
    fn authenticate(
        &self,
        from: Arrival,
        token: Option<&str>,
        is_known: bool,
        arrived: Option<Instant>,
    ) -> Result<Option<Grant>, Error> {
        if token.is_some_and(|token| self.operator_key.matches(token)) {
            return Ok(Some(Grant::of_operator()));
        }
        let access = self.context.access();
        let Some(auth) = &access.auth else { return Ok(None) };
        let unsigned = match token {
            Some(token) => auth.check_static(token),
            None => auth.anonymous().filter(|_| !is_known),
        };
        if unsigned.is_some() {
            return Ok(unsigned);
        }
        if !is_known && let Err(wait) = self.quotas.may_authenticate(from.address) {
            self.context.metrics.limited("refused_tokens");
            return Err(error_texts::rate_limited("refused_tokens_s", wait));
        }
        let outdated =
            auth.remote_keys().filter(|it| arrived.is_none_or(|at| !it.is_current_at(at)));
        let checked =
            token.ok_or_else(|| "no token was sent".to_owned().into()).and_then(|token| {
                let grant = auth.check(token, clock::unix_millis())?;
                grant.check_revocation(&self.backend.state().database).map(|()| grant)
            });
        let grant = checked.map_err(|Rejection { cause, detail, subject }| {
            let outdated = outdated.filter(|_| matches!(cause, Cause::UnknownKey | Cause::NoKeys));
            if outdated.as_ref().is_some_and(|keys| arrived.is_none() || keys.demand()) {
                return refusal(Cause::NoKeys);
            }
            self.quotas.refused_token(from.address);
            let text = format!("authentication failed for a client at {}: {detail}", from.address);
            self.context.throttled_log.warn("token", &text);
            let explained = Error::new(ErrorCode::Unauthenticated, detail);
            self.context.refusals.record(from, AUTHENTICATION, subject.as_ref(), &explained);
            match outdated.filter(|_| cause == Cause::UnknownKey) {
                Some(keys) => {
                    let message = "the token's signing key is not known yet; retry after the next fetch of the keys";
                    let wait_ms = keys.demand_delay().as_millis() as u64 + 1;
                    Error::new(ErrorCode::Overloaded, message).retry_after_ms(wait_ms)
                }
                None if cause == Cause::Revoked => {
                    refusal(cause).retry_after_ms(self.cutoff_in_ms(subject.as_ref()))
                }
                None => refusal(cause),
            }
        })?;
        if let Some(warning) = grant.warning() {
            let text = format!("accepted a token of {}, but {warning}", grant.name());
            self.context.throttled_log.warn("token_rights", &text);
        }
        Ok(Some(grant))
    }

    /// The time until the subject's latest revocation stops covering newly issued tokens, if it
    /// still does. A revocation refuses all tokens issued before its cutoff time, which can be
    /// slightly in the future.
    pub(crate) fn cutoff_in_ms(&self, subject: Option<&Subject>) -> Option<u64> {
        let cutoff_s = self.backend.state().database.revocations().issued_before(subject?)?;
        let wait_ms = (cutoff_s * 1000).checked_sub(clock::unix_millis())?;
        (wait_ms > 0).then_some(wait_ms.min(MAX_CUTOFF_WAIT_MS))
    }

    /// Whether blocking a subject has any effect on this server. A block refuses only JWTs, so the
    /// server must verify some.
    pub(crate) fn enforces_blocks(&self) -> bool {
        self.context.access().auth.as_ref().is_some_and(Auth::verifies_jwts)
    }

    /// The short hashes of the subject's static tokens, or `None` if it has none. Revocations and
    /// blocks do not affect such tokens.
    pub(crate) fn static_tokens_of(&self, subject: &Subject) -> Option<Vec<String>> {
        let names = self.context.access().auth.as_ref()?.static_tokens_of(subject);
        (!names.is_empty()).then_some(names)
    }

    /// Like [`Self::log_in`], but waits while the token's key is being fetched.
    pub(crate) async fn log_in_when_keys_arrive(
        &self,
        from: Arrival,
        token: Option<&str>,
        is_known: bool,
    ) -> Result<Option<Grant>, Error> {
        let arrived = Instant::now();
        let attempts = async {
            loop {
                match self.try_log_in(from, token, is_known) {
                    Err(error) if error.code == ErrorCode::Overloaded => {}
                    result => return Some(result),
                }
                let keys = self.context.access().auth.as_ref()?.remote_keys()?;
                if keys.is_current_at(arrived) || !keys.demand() {
                    return None;
                }
                keys.wait_for_fetch().await;
            }
        };
        let result = timeout(KEYS_DEADLINE, attempts).await.ok().flatten();
        let mut login =
            result.unwrap_or_else(|| self.authenticate(from, token, is_known, Some(arrived)));
        outlast_cutoff(&mut login).await;
        login
    }
}

/// Whether a token was refused for a revocation whose cutoff is still in the future. All tokens
/// issued before the cutoff are revoked, so a new token would not help yet.
pub(crate) fn precedes_cutoff<T>(login: &Result<T, Error>) -> bool {
    let is_early = |error: &Error| is_expired_or_revoked(error) && error.retry_after_ms.is_some();
    login.as_ref().is_err_and(is_early)
}

/// Delays the refusal of a revoked token until the revocation's cutoff has passed. Say that the
/// outbox revokes at 12:00:00.2, with the cutoff 12:00:01. A client that was refused at once would
/// fetch a token within the same second, be refused again, and give up. After the delay, the next
/// token that it fetches is valid.
pub(crate) async fn outlast_cutoff<T>(login: &mut Result<T, Error>) {
    if precedes_cutoff(login)
        && let Err(error) = login
    {
        sleep(Duration::from_millis(error.retry_after_ms.take().unwrap_or(0))).await;
    }
}

/// Returns an error if the token behind `grant` is revoked or blocked in the replicated state
/// `database`.
pub(crate) fn check_revocation(grant: Option<&Grant>, database: &Database) -> Result<(), Error> {
    grant.map_or(Ok(()), |grant| grant.check_revocation(database).map_err(|it| refusal(it.cause)))
}

/// The error for a rejected token. Already released clients know only one error code for all such
/// rejections, so the error's `field` distinguishes the causes, such as `exp` for an expired token
/// and `iat` for a revoked one.
pub(crate) fn refusal(cause: Cause) -> Error {
    let (field, message) = match cause {
        Cause::Expired => ("exp", "token expired; send a new one"),
        Cause::Revoked => ("iat", "token revoked; send a new one with a current `iat` claim"),
        Cause::Restored => (
            "iat",
            "token revoked, because it was issued before the cluster was restored or has no `iat` \
             claim; send a new one with a current `iat`",
        ),
        // The error for a blocked subject names the field `iat`, as that for a revoked token does,
        // so that already released clients handle a block like a revocation.
        Cause::Blocked => {
            ("iat", "account blocked; every token is refused until the block expires or is lifted")
        }
        Cause::Invalid | Cause::UnknownKey => (
            "token",
            "token invalid or missing; send a valid one in Hello or as `Authorization: Bearer …`. \
             The server logs show why a token was rejected",
        ),
        // This error names the field `token`, and not the faulty claim. Clients take an error in
        // the field `exp` or `iat` to mean that the token is expired or revoked.
        Cause::Milliseconds(claim) => {
            let message = format!(
                "token invalid: claim `{claim}` looks like milliseconds; sign it in Unix seconds"
            );
            return Error::new(ErrorCode::Unauthenticated, message).field("token".to_owned());
        }
        Cause::NoKeys => {
            let message = "the identity provider's keys are not available yet; retry later";
            let error = Error::new(ErrorCode::Overloaded, message);
            return error.retry_after_ms(1000);
        }
    };
    let reason = (cause == Cause::Blocked).then(|| error_reason::BLOCKED.to_owned());
    Error::new(ErrorCode::Unauthenticated, message).field(field.to_owned()).reason(reason)
}

/// Whether `error` is the [`refusal`] of a blocked subject.
pub(crate) fn is_block(error: &Error) -> bool {
    error.reason.as_deref() == Some(error_reason::BLOCKED)
}

/// Whether `error` is the [`refusal`] of an expired or revoked token.
pub(crate) fn is_expired_or_revoked(error: &Error) -> bool {
    matches!(error.field.as_deref(), Some("exp" | "iat"))
}

/// The longest wait for a revocation's cutoff, the time from which newly issued tokens are valid
/// again. A cutoff is at most a second ahead, plus the difference between the servers' clocks.
const MAX_CUTOFF_WAIT_MS: u64 = 2000;
/// How long a login waits for JWT signing keys to be fetched.
const KEYS_DEADLINE: Duration = Duration::from_secs(3);
