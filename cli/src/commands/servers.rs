//! The one loop in which operator commands try the servers of `--server`.
//!
//! A request goes only to a server that has responded to a health check. So a frozen server costs
//! little time, and holds no request that it could apply later. [`Setback`] classifies the
//! failures, and the commands read the responses.

mod setback;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rollcall_client::Roots;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::setback::{Cause, NO_ROUTE, Setback, accept, accept_lines, has_type};
use super::client::{self, Operator, OperatorError};
use crate::settings::flags::ClientArgs;

/// The servers of a command, and which one gets the next request.
pub(super) struct Servers {
    args: ClientArgs,
    roots: Roots,
    credential: Credential,
    retry: Retry,
    /// The time for one attempt on one server.
    limit: Duration,
    /// The error for an attempt that exceeds the limit.
    timeout_text: &'static str,
    /// The position of the server to try first.
    first: usize,
    /// The credential for the server at position `first`, if that server served the last request.
    current: Option<Operator>,
    has_succeeded: bool,
}

/// What a request does, which decides whether a second server may get it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// A cheap read, which several servers may serve at once.
    Report,
    Read,
    /// A write that is safe to repeat.
    Idempotent,
    /// A write that is safe to repeat for this long, because of its idempotency key.
    Keyed(Duration),
    /// A write that is not repeated once it may have been applied.
    Once,
}

/// How a command authenticates without `--token`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Credential {
    Key,
    KeyIfReadable,
    Anonymous,
}

/// For how long a request keeps trying the list of servers again after all of them have failed
/// temporarily.
#[derive(Clone, Copy)]
pub(super) enum Retry {
    Never,
    For(Duration),
    /// Retries for this long, like `For`, but fails at once if no server has ever responded, which
    /// suggests a wrong address.
    OnceReached(Duration),
}

/// The failures of one request so far.
struct Failures {
    started: Instant,
    /// The failure that explains the most.
    best: Option<Setback>,
    /// The errors of the unreachable servers, by position.
    unreachable: BTreeMap<usize, String>,
    may_be_applied: bool,
    /// How long to pause before trying the list of servers again: the longest pause that any
    /// temporary failure requires in the current pass over that list.
    retry_after: Option<Duration>,
}

impl Servers {
    pub(super) fn new(args: &ClientArgs) -> Self {
        Self {
            args: args.clone(),
            roots: args.roots(),
            credential: Credential::Key,
            retry: Retry::Never,
            limit: args.timeout_ms.0,
            timeout_text: "timed out",
            first: 0,
            current: None,
            has_succeeded: false,
        }
    }

    /// Replaces `--timeout` as the time for one attempt.
    pub(super) fn limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Adds the time that a server may work before it responds.
    pub(super) fn allow(self, work: Duration) -> Self {
        Self { limit: self.limit + work, ..self }
    }

    pub(super) fn timeout_text(self, timeout_text: &'static str) -> Self {
        Self { timeout_text, ..self }
    }

    pub(super) fn credential(self, credential: Credential) -> Self {
        Self { credential, ..self }
    }

    pub(super) fn retry(self, retry: Retry) -> Self {
        Self { retry, ..self }
    }

    /// Starts the next request with the following server.
    pub(super) fn advance(&mut self) {
        self.first = (self.first + 1) % self.args.servers.len();
        self.current = None;
    }

    /// Returns the result of the first server on which `attempt` succeeds.
    pub(super) async fn request<T>(
        &mut self,
        effect: Effect,
        attempt: impl AsyncFn(&Operator) -> Result<T, Setback>,
    ) -> Result<T, Setback> {
        self.stream(effect, attempt, async |result| Ok(result)).await
    }

    /// Like [`Self::request`], with a second step that has no time limit, for reading a long
    /// response.
    pub(super) async fn stream<R, T>(
        &mut self,
        effect: Effect,
        start: impl AsyncFn(&Operator) -> Result<R, Setback>,
        read: impl AsyncFn(R) -> Result<T, Setback>,
    ) -> Result<T, Setback> {
        if !matches!(effect, Effect::Report | Effect::Read) {
            super::signals::announce(
                "the change may have been applied in full, in part or not at all",
            );
        }

        let limit = self.limit;
        let timeout_text = self.timeout_text;
        let attempt = async |operator: &Operator| {
            let started = timeout(limit, start(operator)).await;
            read(started.map_err(|_| Setback::lost(timeout_text))??).await
        };
        let mut failures = Failures {
            started: Instant::now(),
            best: None,
            unreachable: BTreeMap::new(),
            may_be_applied: false,
            retry_after: None,
        };
        let mut backoff = FIRST_PAUSE;
        loop {
            if let Some(result) = self.round(effect, &attempt, &mut failures).await {
                return Ok(result);
            }
            let pause = failures.retry_after.take().map(|pause| pause.max(backoff));
            match pause {
                Some(pause) if self.may_retry(&failures, pause) => sleep(pause).await,
                _ => return Err(failures.conclude(effect, &self.args.servers)),
            }
            backoff = LONGEST_PAUSE.min(2 * backoff);
        }
    }

    /// Tries each server at most once.
    async fn round<T>(
        &mut self,
        effect: Effect,
        attempt: &impl AsyncFn(&Operator) -> Result<T, Setback>,
        failures: &mut Failures,
    ) -> Option<T> {
        let mut current = self.current.take();
        let urls = &self.args.servers;
        let turn = Mutex::new(());
        let visit = async |position: usize, known: Option<Operator>| {
            let is_known = known.is_some();
            let located = |setback: Setback| setback.at(&urls[position]);
            let operator = match known {
                Some(operator) => operator,
                None => self.probe(&urls[position]).await.map_err(located)?,
            };
            let _turn = if effect == Effect::Report { None } else { Some(turn.lock().await) };
            match attempt(&operator).await {
                Ok(result) => Ok((position, operator, result)),
                // If the credential of the last request is denied, find it again and retry at once,
                // because a restarted server has a new operator key.
                Err(setback) if is_known && setback.cause == Cause::Denied => {
                    Err(Setback { retry_after: Some(Duration::ZERO), ..setback })
                }
                Err(setback) => Err(located(setback)),
            }
        };
        let mut positions = (self.first..urls.len()).chain(0..self.first);
        let mut visits = FuturesUnordered::new();
        let (position, operator, result) = loop {
            visits.extend(positions.next().map(|position| {
                visit(position, current.take()).map_err(move |setback| (position, setback))
            }));
            let Ok(finished) = timeout(HEAD_START, visits.next()).await else { continue };
            match finished? {
                Ok(success) => break success,
                Err((position, setback)) => failures.add(position, setback),
            }
            // Stop if no further server may get the request. Returning cancels the attempts on
            // other servers, which have been waiting for this attempt to end and have sent no
            // request yet.
            if failures.is_final(effect) {
                failures.retry_after = None;
                return None;
            }
        };
        drop(visits);
        self.first = position;
        self.current = Some(operator);
        self.has_succeeded = true;
        Some(result)
    }

    /// Checks that a server responds, and finds the credential for it.
    async fn probe(&self, server: &str) -> Result<Operator, Setback> {
        let token = self.args.token.clone();
        let needs_key = token.is_none() && self.credential != Credential::Anonymous;
        let keyless = Operator::new(&self.roots, server, token);
        let check = async {
            if needs_key {
                return client::operator(&self.roots, server, None).await;
            }
            if self.args.servers.len() > 1 {
                // Any HTTP status counts as a sign of a responding server, because a proxy in front
                // of the server may not forward `/healthz`.
                client::get(&self.roots, server, "/healthz").await?;
            }
            Ok(keyless.clone())
        };
        let checked = timeout(self.limit.min(self.args.timeout_ms.0), check).await;
        match checked.map_err(|_| Setback::unreachable("timed out"))? {
            Ok(operator) => Ok(operator),
            Err(OperatorError::Unreachable(error)) => Err(Setback::unreachable(error)),
            Err(OperatorError::Key(_)) if self.credential == Credential::KeyIfReadable => {
                Ok(keyless)
            }
            Err(OperatorError::Key(failure)) => Err(Setback::new(Cause::UnreadableKey, failure)),
        }
    }

    fn may_retry(&self, failures: &Failures, pause: Duration) -> bool {
        let Some(best) = &failures.best else { return false };
        let window = match self.retry {
            Retry::Never => return false,
            Retry::OnceReached(_) if !self.has_succeeded && best.is_silence() => return false,
            Retry::For(window) | Retry::OnceReached(window) => window,
        };
        // If an earlier request of this command has succeeded, retry even after a failure that is
        // not temporary, such as a denied credential. The only server that accepts the credential
        // may be down for a moment, while the others deny it.
        (self.has_succeeded || best.retry_after.is_some())
            && failures.started.elapsed() + pause < window
    }
}

impl Failures {
    fn add(&mut self, position: usize, setback: Setback) {
        if setback.cause == Cause::Unreachable {
            self.unreachable.insert(position, setback.text.clone());
        } else {
            self.unreachable.remove(&position);
        }
        self.may_be_applied |= setback.may_be_applied;
        self.retry_after = self.retry_after.max(setback.retry_after);
        if self.best.as_ref().is_none_or(|best| setback.replaces(best)) {
            self.best = Some(setback);
        }
    }

    /// Whether no further server may get the request.
    fn is_final(&self, effect: Effect) -> bool {
        let is_repeatable = match effect {
            Effect::Report | Effect::Read | Effect::Idempotent => true,
            Effect::Keyed(window) => self.started.elapsed() < window,
            Effect::Once => false,
        };
        self.may_be_applied && !is_repeatable
            || self.best.as_ref().is_some_and(|best| best.cause == Cause::Final)
    }

    fn conclude(self, effect: Effect, urls: &[String]) -> Setback {
        let mut best = self.best.expect("--server has at least one URL");
        best.text = match (best.cause, self.unreachable.values().next()) {
            (Cause::Unreachable, _) => client::no_server_reachable(urls, &best.text).to_string(),
            (Cause::Lost, _) => format!("no valid response from {}", best.text),
            // One server has rejected the request, and another was unreachable. Report both,
            // because the unreachable server may be the only one that would accept the command.
            (Cause::Denied | Cause::Foreign | Cause::Refused, Some(error)) => {
                format!("{}; also cannot reach {error}", best.text.trim_end_matches('.'))
            }
            _ => best.text,
        };
        let advice = match effect {
            Effect::Report | Effect::Read => return best,
            Effect::Idempotent => "but it is safe to repeat the command",
            Effect::Keyed(_) => "so read the state before you repeat the command",
            Effect::Once => "so run `rollcall status` before you repeat the command",
        };
        if self.may_be_applied {
            best.may_be_applied = true;
            best.text += &format!("; the outcome of an attempt is unknown, {advice}");
        }
        best
    }
}

/// How long a server may be silent before the next one is checked as well.
const HEAD_START: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
