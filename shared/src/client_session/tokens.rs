//! The token that all connections share, and the calls of the application's token callback.
//!
//! The session waits for one call at a time, but also accepts the late token of an earlier one. A
//! token is used until it is due for renewal, a server refuses it, or the application asks for a
//! refresh. [`super::renewal`] sends a new token on the open connections.

use std::time::Duration;

use super::backoff::Backoff;
use super::{Code, Error, Lifecycle, LinkId, Output, Session, Table, Token};
use crate::id::RoomName;
use crate::limits::TOKEN_BYTES;
use crate::time::Instant;
use crate::wire::{ErrorCode, error_reason};

/// The session's tokens and the state of the application's token callback, for [`Token::Ask`].
#[derive(Debug, Default)]
pub(super) struct Tokens {
    current: Option<CachedToken>,
    /// The last token that a server accepted. It is kept until a server has accepted its successor.
    previous: Option<CachedToken>,
    /// The time from a server's acceptance of the most recently accepted token until that token's
    /// scheduled renewal. It serves as an estimate for a new token whose lifetime is not known yet.
    period: Option<Duration>,
    /// The id of the newest call of the token callback.
    last_call: u64,
    /// The unanswered calls whose token is still wanted, oldest first.
    pub(super) calls: Vec<TokenCall>,
    /// The number of calls of the token callback that have timed out since it last returned a
    /// token, or since the device last woke up.
    timeouts: u32,
    /// Whether the session keeps retrying while its user is blocked, even if it has never been
    /// connected. Otherwise a block at the first connection ends the session.
    is_lazy: bool,
    /// Whether the newest call of the token callback was asked to bypass the application's cache.
    bypasses_cache: bool,
    /// When the running call of the token callback times out.
    deadline: Option<Instant>,
    /// The earliest time at which the token callback may be called again.
    retry_at: Instant,
    /// The number of token callback failures and refused tokens since a server last accepted a
    /// token.
    failures: u32,
    /// Why the last call of the token callback failed, or the server's error if the user is
    /// blocked, so that no token is accepted.
    failure: Option<Error>,
}

/// A call of the token callback.
#[derive(Debug, Default)]
pub(super) struct TokenCall {
    id: u64,
    bypasses_cache: bool,
    /// The rooms that the token should cover, as the token callback has read them from the session.
    /// `None` if the callback has not asked for them.
    pub(super) rooms: Option<Table<RoomName, ()>>,
}

/// A result of the token callback.
#[derive(Debug, Default)]
struct CachedToken {
    /// The token, or `None` if no user is signed in.
    text: Option<String>,
    bypassed_cache: bool,
    fetched_at: Instant,
    is_accepted: bool,
    is_refused: bool,
    renew_at: Option<Instant>,
    expires_at: Option<Instant>,
}

impl CachedToken {
    fn is_usable(&self, now: Instant) -> bool {
        !self.is_refused && self.expires_at.is_none_or(|at| now < at)
    }
}

impl Tokens {
    pub(super) fn text(&self) -> Option<&String> {
        self.current.as_ref()?.text.as_ref()
    }

    fn is_usable(&self, now: Instant) -> bool {
        self.current.as_ref().is_some_and(|it| it.is_usable(now))
    }

    /// Forgets the last accepted token, and the timed-out calls of the token callback that may
    /// still return one. Both belong to a user who has signed out.
    pub(super) fn forget_previous(&mut self) {
        self.previous = None;
        self.calls.retain(|call| call.id == self.last_call && self.deadline.is_some());
    }

    /// Resets the time for which the session waits for the application's token callback. That time
    /// grows whenever a call of the callback times out. After the reset, the running call and the
    /// next one get no more than the default timeout.
    pub(super) fn reset_wait(&mut self, now: Instant) {
        self.timeouts = 0;
        self.deadline = self.deadline.map(|at| at.min(now + CALLBACK_TIMEOUT));
    }

    /// Removes a call of the token callback that has returned, and returns the call if its result
    /// should be used. Once a call supplies a token, the results of all older calls are ignored.
    fn finish_call(&mut self, id: u64, has_token: bool) -> Option<TokenCall> {
        let index = self.calls.iter().position(|call| call.id == id)?;
        let call = self.calls.remove(index);
        if has_token {
            self.calls.retain(|other| other.id > id);
            self.timeouts = 0;
        }
        let is_awaited = id == self.last_call && (self.deadline.is_some() || self.timeouts > 0);
        (has_token || is_awaited).then_some(call)
    }

    /// Records that a server accepted `token`, which expires in `left_ms`. The renewal is due a
    /// quarter of that time, but at most a minute, before the expiry.
    pub(super) fn accept(&mut self, token: Option<&String>, left_ms: Option<u64>, now: Instant) {
        let Some(held) = self.current.as_mut().filter(|it| it.text.as_ref() == token) else {
            return;
        };
        let left = left_ms.map(Duration::from_millis);
        let period =
            left.map(|left| (left - (left / 4).min(MAX_RENEWAL_LEAD)).max(MIN_RENEWAL_INTERVAL));
        if !held.is_accepted {
            held.renew_at = None;
            self.period = period;
        }
        held.is_accepted = true;
        self.previous = None;
        self.failures = 0;

        let Some((left, period)) = left.zip(period) else { return };
        held.renew_at = Some(held.renew_at.map_or(now + period, |at| at.min(now + period)));
        held.expires_at = Some(now + left);
    }

    /// Schedules the renewal of a token whose lifetime is unknown, because an outage delays the
    /// `Welcome` that would state it.
    ///
    /// The server enforces the token's expiry even before it sends that `Welcome`, so the renewal
    /// cannot wait for it. The client assumes that the token lasts as long as the previous one.
    pub(super) fn assume_lifetime(&mut self) {
        if let Some(held) = self.current.as_mut().filter(|held| !held.is_accepted) {
            held.renew_at = self.period.map(|period| held.fetched_at + period);
        }
    }

    fn replace(&mut self, text: Option<String>, bypassed_cache: bool, fetched_at: Instant) {
        let old = self.current.take().filter(|it| it.is_accepted && it.text.is_some());
        self.previous = old.or_else(|| self.previous.take()).filter(|it| it.text != text);
        self.current =
            Some(CachedToken { text, bypassed_cache, fetched_at, ..CachedToken::default() });
    }
}

impl Session {
    /// Sets whether the application starts the client without awaiting the first connection.
    ///
    /// Such an application could not retry if its user is blocked, so the session keeps retrying by
    /// itself.
    #[doc(hidden)]
    #[must_use]
    pub fn lazy(mut self, is_lazy: bool) -> Self {
        self.tokens.is_lazy = is_lazy;
        self
    }

    /// The refusal or token failure that keeps the session from connecting, if any.
    #[doc(hidden)]
    #[must_use]
    pub fn reconnect_cause(&self) -> Option<&Error> {
        if self.primary.is_none() && self.lacks_token() {
            // If the token has merely expired, and no server has refused it, report a failure of
            // the token callback only if that error has a `reason`. A network outage that lasts
            // until the token expires usually makes the callback fail too. An application would
            // wrongly take such an error as a reason to sign the user out.
            let has_only_expired =
                self.tokens.current.as_ref().is_some_and(|it| it.is_accepted && !it.is_refused);
            let is_cause = |failure: &&Error| !has_only_expired || failure.reason.is_some();
            return self.tokens.failure.as_ref().filter(is_cause).or(self.refusal.as_ref());
        }
        self.refusal.as_ref()
    }

    /// Supplies the result of the callback call that [`Output::Token`] requested: a token, no
    /// token, or the error that prevented fetching one.
    pub fn handle_token(
        &mut self,
        now: Instant,
        link: LinkId,
        token: Result<Option<String>, String>,
    ) {
        self.advance(now);
        // A result without a token counts as an answer only from the newest call of the token
        // callback. An older call that returns nothing may simply have failed.
        let has_token =
            token.as_ref().is_ok_and(|it| it.is_some() || link.0 == self.tokens.last_call);
        if !self.is_closed()
            && let Some(call) = self.tokens.finish_call(link.0, has_token)
        {
            self.handle_token_result(&call, token);
        }
        self.reconcile();
    }

    /// Whether the callback must bypass its cache for the latest [`Output::Token`], because the
    /// session needs a newer token than the one it has.
    #[must_use]
    pub fn needs_fresh_token(&self) -> bool {
        self.tokens.bypasses_cache
    }

    /// Whether the token callback returns no token although the servers require one. The session
    /// keeps calling it.
    #[must_use]
    pub fn is_signed_out(&self) -> bool {
        self.tokens.current.as_ref().is_some_and(|it| it.is_refused && it.text.is_none())
    }

    /// Takes the next token failure to report to the application. The session keeps retrying. Call
    /// this after polling the session's other events and actions.
    pub fn poll_error(&mut self) -> Option<Error> {
        self.error.take()
    }

    /// The error that explains why the client is not connected, if it waits for the application's
    /// token callback.
    #[must_use]
    pub fn pending_token(&self) -> Option<Error> {
        let error = || self.tokens.failure.clone().unwrap_or_else(|| callback_error(TIMED_OUT));
        (self.primary.is_none() && self.lacks_token()).then(error)
    }

    /// Whether new connections must wait for the token callback.
    pub(super) fn lacks_token(&self) -> bool {
        matches!(self.config.token, Token::Ask) && !self.tokens.is_usable(self.now)
    }

    /// Whether the session is waiting for a running token callback in order to connect. That wait
    /// counts as a connection attempt.
    pub(super) fn is_fetching_token(&self) -> bool {
        self.tokens.deadline.is_some() && self.lacks_token() && !self.is_signed_out()
    }

    /// Whether tokens come from a callback that has returned a valid one before.
    pub(super) fn retries_tokens(&self) -> bool {
        matches!(self.config.token, Token::Ask) && self.cluster_session.is_some()
    }

    /// Whether the session is retrying the token callback by itself after a failure, and not
    /// because a token refresh was requested.
    ///
    /// The callback can ask which rooms the token should cover. A room that the application has
    /// just requested may have caused the failure. A retry therefore names only the rooms that the
    /// client already uses, and would lose without a token.
    pub(super) fn is_recovering_token(&self) -> bool {
        self.tokens.failure.is_some() && !self.refresh.is_fetching()
    }

    /// When the running call of the token callback times out, or else when the next call is due.
    pub(super) fn token_deadline(&self) -> Option<Instant> {
        if !matches!((&self.config.token, &self.lifecycle), (Token::Ask, Lifecycle::Running)) {
            return None;
        }
        let Tokens { current, deadline, retry_at, .. } = &self.tokens;
        deadline.or_else(|| match current {
            Some(held) if !held.is_refused => Some(held.renew_at?.max(*retry_at)),
            _ => Some(*retry_at),
        })
    }

    /// Ends a call of the token callback that has timed out, and starts a new call if one is due.
    pub(super) fn fetch_token_if_due(&mut self) {
        if self.token_deadline().is_none_or(|at| self.now < at) {
            return;
        }
        if self.tokens.deadline.is_some() {
            self.tokens.timeouts = self.tokens.timeouts.saturating_add(1);
            self.handle_token_result(&TokenCall::default(), Err(TIMED_OUT.to_owned()));
        } else {
            let timeout = match self.tokens.timeouts {
                timeouts @ ..=MAX_DOUBLINGS => CALLBACK_TIMEOUT * (1 << timeouts),
                _ => Backoff::new(MIN_LONG_WAIT, MAX_LONG_WAIT).delay(1, &mut self.random),
            };
            self.fetch_token(self.tokens.text().is_some(), timeout);
        }
    }

    /// Calls the token callback, and waits for it for `timeout` or the default timeout, whichever
    /// is longer.
    pub(super) fn fetch_token(&mut self, bypasses_cache: bool, timeout: Duration) {
        let tokens = &mut self.tokens;
        tokens.last_call = tokens.last_call.max(self.last_link) + 1;
        tokens.bypasses_cache = bypasses_cache;
        if tokens.calls.len() == MAX_CALLS {
            tokens.calls.remove(OLDEST_CALLS);
        }
        tokens.calls.push(TokenCall { id: tokens.last_call, bypasses_cache, rooms: None });
        tokens.deadline = Some(self.now + timeout.max(CALLBACK_TIMEOUT));
        let link = LinkId(tokens.last_call);
        self.output(Output::Token { link });
    }

    /// If no user was signed in, lets the token callback be called again without delay, because a
    /// user may have signed in since.
    pub(super) fn check_for_sign_in(&mut self) {
        if self.is_signed_out() {
            self.tokens.retry_at = self.now;
        }
    }

    fn handle_token_result(&mut self, call: &TokenCall, result: Result<Option<String>, String>) {
        self.tokens.deadline = None;
        let result = result.map_err(|cause| callback_error(&cause));
        let result = match result {
            Ok(Some(token)) if token.len() > TOKEN_BYTES => {
                let error = too_large(token.len());
                self.room_needs.abandon_refused();
                let may_shrink = call.rooms.as_ref().is_some_and(|rooms| !rooms.is_empty());
                if !may_shrink && !self.retries_tokens() {
                    return self.end(error);
                }
                Err(error)
            }
            other => other,
        };
        let has_valid_token = self.tokens.text().is_some() && !self.lacks_token();
        if has_valid_token && matches!(result, Ok(Some(_))) && self.is_token_outdated(call) {
            return self.fetch_token(true, self.config.timeout);
        }
        let is_refresh = self.start_renewing();
        match result {
            Err(error) => {
                if is_refresh {
                    self.room_needs.handle_failed_refresh();
                }
                // Refreshes that keep failing must not postpone the renewal of a valid token.
                if !(is_refresh && has_valid_token) {
                    self.delay_token_call();
                }
                self.refusal.take_if(|it| it.code == UNAUTHENTICATED);
                self.tokens.failure = Some(error.clone());
                self.fail_renewal(error);
            }
            Ok(None) if self.is_signed_out() => {
                self.delay_token_call();
                self.finish_refresh(&Ok("{}".to_owned()));
            }
            // Keep the valid token. Some token callbacks return nothing when their own request
            // fails, so an empty result signs the user out only during a refresh.
            Ok(None) if has_valid_token && !is_refresh => self.delay_token_call(),
            Ok(token) => {
                self.tokens.failure = None;
                self.tokens.replace(token, call.bypasses_cache, self.now);
                self.renew_links();
                if self.tokens.text().is_none() {
                    self.handle_no_user(is_refresh);
                }
            }
        }
    }

    fn delay_token_call(&mut self) {
        self.tokens.failures = self.tokens.failures.saturating_add(1);
        let backoff = self.backoff.delay(self.tokens.failures, &mut self.random);
        let expires_at = self.tokens.current.as_ref().and_then(|it| it.expires_at);
        self.tokens.retry_at = match expires_at {
            Some(at) if !self.lacks_token() => at.min(self.now + RENEWAL_RETRY_DELAY),
            _ => self.now + backoff,
        };
    }

    /// Records that a server refused the token that was last sent on a connection. Returns whether
    /// the session should keep trying with a new token from the application's callback.
    ///
    /// The session gives up only if it has never been connected, and either the user is blocked
    /// (unless `is_lazy` is set) or the callback returned the refused token when asked to bypass
    /// its own cache. A further call would then hardly return a better one. Without a token
    /// callback, the result is always `false`.
    pub(super) fn refuse_token(&mut self, link: LinkId, error: Option<&Error>) -> bool {
        let Some(link) = self.links.get(&link).filter(|_| matches!(self.config.token, Token::Ask))
        else {
            return false;
        };
        let tokens = &mut self.tokens;
        tokens.previous.take_if(|it| it.text == link.token);
        let Some(held) =
            tokens.current.as_mut().filter(|it| it.text == link.token && !it.is_refused)
        else {
            return true;
        };
        held.is_refused = true;
        let (was_accepted, is_final) =
            (held.is_accepted, held.bypassed_cache && held.text.is_some());
        if let Some(previous) = tokens.previous.take().filter(|it| it.is_usable(self.now)) {
            tokens.current = Some(previous);
        }
        if was_accepted {
            self.tokens.retry_at = self.now;
        } else {
            self.delay_token_call();
        }
        if let Some(error) = error {
            self.fail_renewal(error.clone());
        }
        let block = error.filter(|error| is_block(error));
        if block.is_some() && self.lacks_token() {
            // The user is blocked, so no new token would be accepted. The next attempt only finds
            // out whether the block has ended, and can wait longer.
            let backoff = Backoff::new(MIN_BLOCKED_DELAY, MAX_BLOCKED_DELAY);
            self.tokens.retry_at = self.now + backoff.delay(self.tokens.failures, &mut self.random);
            self.tokens.failure = block.cloned();
        }
        self.retries_tokens() || if block.is_some() { self.tokens.is_lazy } else { !is_final }
    }
}

pub(super) fn is_block(error: &Error) -> bool {
    error.reason.as_deref() == Some(error_reason::BLOCKED)
}

pub(super) fn callback_error(cause: &str) -> Error {
    Error::new(UNAUTHENTICATED, &["token callback failed: ", cause].concat())
}

fn too_large(bytes: usize) -> Error {
    let message = format!(
        "token has {bytes} bytes; the limit is {TOKEN_BYTES}, so open fewer rooms or name each once in room_groups"
    );
    let reason = Some(error_reason::TOKEN_TOO_LARGE.to_owned());
    Error { reason, ..Error::invalid("token", message) }
}

pub(super) const UNAUTHENTICATED: Code = Code::Refused(ErrorCode::Unauthenticated);
pub(super) const TIMED_OUT: &str = "timed out";
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(5);
/// How many times the wait for the token callback doubles after consecutive timeouts. After that,
/// the wait is a random time between `MIN_LONG_WAIT` and `MAX_LONG_WAIT`.
///
/// A longer wait would delay the next call if the current one never returns. It would gain nothing,
/// because a token that arrives after the timeout is used anyway.
const MAX_DOUBLINGS: u32 = 2;
const MIN_LONG_WAIT: Duration = Duration::from_secs(15);
const MAX_LONG_WAIT: Duration = Duration::from_secs(20);
const MAX_CALLS: usize = 8;
/// How many of the oldest unanswered calls of the token callback the session keeps waiting for.
/// When `MAX_CALLS` are unanswered, a new call displaces the oldest call after these.
///
/// If the calls wait in a queue, the oldest return first. But the oldest may also never return, so
/// the session keeps waiting for the newest calls too, each for at least 90 s.
const OLDEST_CALLS: usize = 2;
/// The delay before retrying a failed token renewal while the current token is still valid.
pub(super) const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(5);
const MIN_BLOCKED_DELAY: Duration = Duration::from_secs(5);
const MAX_BLOCKED_DELAY: Duration = Duration::from_secs(30);
const MAX_RENEWAL_LEAD: Duration = Duration::from_secs(60);
/// The shortest time from a token's acceptance to its renewal. Without it, a token callback that
/// keeps returning almost expired tokens would be called in a tight loop.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
