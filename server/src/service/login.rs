//! Turns the token of a `Hello` or an HTTP request into a grant, and checks grants against revocations.

use std::net::IpAddr;
use std::time::Duration;

use rollcall_replica::Users;
use rollcall_shared::wire::{Error, ErrorCode};
use tokio::time::timeout;

use super::{Service, error_texts};
use crate::auth::{Cause, Grant, Rejection};
use crate::runtime::clock;

impl Service {
    /// Authenticates a token. Returns no grant if authentication is off. A token renewal (`is_known`) is exempt
    /// from the per-address limit on refused tokens. The check for revocations uses this server's state, which may
    /// be stale.
    ///
    /// # Errors
    /// Fails if the token is refused, and logs the details. `overloaded` means that the token's signing key is not
    /// available yet.
    pub(crate) fn log_in(
        &self,
        from: IpAddr,
        token: Option<&str>,
        is_known: bool,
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
        if !is_known && let Err(wait) = self.quotas.may_authenticate(from) {
            self.context.metrics.limited("refused_tokens");
            return Err(error_texts::rate_limited("refused_tokens_s", wait));
        }
        let checked =
            token.ok_or_else(|| "no token was sent".to_owned().into()).and_then(|token| {
                let grant = auth.check(token, clock::unix_millis())?;
                grant.check_revocation(&self.backend.state().users).map(|()| grant)
            });
        let grant = checked.map_err(|Rejection { cause, detail }| {
            if matches!(cause, Cause::UnknownKey | Cause::NoKeys) && auth.demand_keys() {
                return refusal(Cause::NoKeys);
            }
            self.quotas.refused_token(from);
            let text = format!("authentication failed for a client at {from}: {detail}");
            self.context.throttled_log.warn("token", &text);
            refusal(cause)
        })?;
        if let Some(warning) = grant.warning() {
            let text = format!("accepted a token of {}, but {warning}", grant.name());
            self.context.throttled_log.warn("token_expiry", &text);
        }
        Ok(Some(grant))
    }

    /// Like [`Self::log_in`], but waits while the token's key is being fetched.
    pub(crate) async fn log_in_when_keys_arrive(
        &self,
        from: IpAddr,
        token: Option<&str>,
        is_known: bool,
    ) -> Result<Option<Grant>, Error> {
        let attempts = async {
            let mut has_waited = true;
            loop {
                match self.log_in(from, token, is_known) {
                    // If the signing key fetch ended before the wait for it began, try the login once more.
                    Err(error) if error.code == ErrorCode::Overloaded && has_waited => {}
                    result => return result,
                }
                let access = self.context.access();
                has_waited = match &access.auth {
                    Some(auth) => auth.wait_for_keys().await,
                    None => false,
                };
            }
        };
        timeout(KEYS_DEADLINE, attempts).await.unwrap_or_else(|_| Err(refusal(Cause::NoKeys)))
    }
}

/// Returns an error if the token behind `grant` is revoked in the replicated state `users`.
pub(crate) fn check_revocation(grant: Option<&Grant>, users: &Users) -> Result<(), Error> {
    grant.map_or(Ok(()), |grant| grant.check_revocation(users).map_err(|it| refusal(it.cause)))
}

/// The error for a rejected token. Released clients know only one error code for this, so `field` distinguishes the
/// causes.
pub(crate) fn refusal(cause: Cause) -> Error {
    let (field, message) = match cause {
        Cause::Expired => ("exp", "token expired; send a new one"),
        Cause::Revoked => ("iat", "token revoked; send a new one with a current `iat` claim"),
        Cause::Invalid | Cause::UnknownKey => (
            "token",
            "token invalid or missing; send a valid one in Hello or as `Authorization: Bearer …`. \
             The server logs show why a token was rejected",
        ),
        Cause::NoKeys => {
            let message = "the identity provider's keys are not available yet; retry later";
            let error = Error::new(ErrorCode::Overloaded, message);
            return error.retry_after_ms(1000);
        }
    };
    Error::new(ErrorCode::Unauthenticated, message).field(field.to_owned())
}

/// Whether `error` is the [`refusal`] of an expired or revoked token.
pub(crate) fn is_expired_or_revoked(error: &Error) -> bool {
    matches!(error.field.as_deref(), Some("exp" | "iat"))
}

/// How long a login waits for JWT signing keys to be fetched.
const KEYS_DEADLINE: Duration = Duration::from_secs(3);
