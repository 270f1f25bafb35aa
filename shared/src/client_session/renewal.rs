//! Replaces the token of open connections with another `Hello`: before the token expires, or on demand.

use super::calls::Stage;
use super::link::{Link, Phase, Renewal, Step, StepDeadline};
use super::tokens::callback_error;
use super::{CallId, Error, LinkId, Output, Session, Token, round_trips};
use crate::id::RequestId;
use crate::json::Object;
use crate::time::Instant;

/// The progress of [`Session::refresh_token`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Refresh {
    #[default]
    Idle,
    /// The application's token callback is running. The connection id is a placeholder that only identifies this
    /// token fetch.
    Fetching(LinkId),
    /// The new token has been sent on the connections. The refresh waits for unresponsive servers only until this
    /// time.
    Renewing(Instant),
}

impl Refresh {
    pub(super) fn awaits(self, id: LinkId) -> bool {
        matches!(self, Self::Fetching(awaited) if awaited == id)
    }

    pub(super) fn deadline(self, now: Instant) -> Option<Instant> {
        match self {
            Self::Renewing(at) if at > now => Some(at),
            _ => None,
        }
    }
}

impl Link {
    /// The permissions that the server has confirmed for the current token, as JSON text.
    fn rights(&self) -> Option<&str> {
        Object::read(&self.ready().filter(|_| !self.is_renewing())?.welcome).ok()?.text("rights")
    }

    pub(super) fn is_renewing(&self) -> bool {
        self.ready().is_some() && self.renewal != Renewal::Done
    }
}

impl Session {
    /// Calls the token callback once and renews all connections with its result.
    /// Overlapping calls all get the outcome of the newest.
    pub fn refresh_token(&mut self, now: Instant) -> CallId {
        self.now = now;
        let call = self.calls.next_id();
        if !matches!(self.config.token, Token::Ask) {
            let message = "the token cannot be refreshed; connect with a token callback";
            self.done(call, Err(Error::invalid("token", message.to_owned())));
        } else if self.admit(call, &[]) {
            self.calls.insert(call, now, self.config.timeout, Stage::Refreshing);
            let link = self.next_link();
            self.last_link = link.0;
            self.refresh = Refresh::Fetching(link);
            self.output(Output::Token { link });
        }
        call
    }

    pub(super) fn handle_refreshed_token(&mut self, token: Result<Option<String>, String>) {
        self.refresh = Refresh::Renewing(self.now + round_trips::MAX_TIMEOUT);
        match token {
            Ok(token) => {
                for id in self.link_ids() {
                    self.set_token(id, token.clone());
                }
            }
            Err(cause) => self.fail_renewal(callback_error(&cause)),
        }
    }

    /// Handles the token that the token callback returned for one connection. A refresh may have supplied a newer
    /// one in the meantime.
    pub(super) fn token_ready(&mut self, id: LinkId, token: Option<String>) {
        if self.links.get(&id).is_some_and(|link| link.wants_token) {
            self.set_token(id, token);
        }
    }

    fn set_token(&mut self, id: LinkId, token: Option<String>) {
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        (link.token, link.token_fetched_at, link.wants_token) = (token, self.now, false);
        match link.phase {
            Phase::Starting { step: Step::Token, .. } => {
                link.phase =
                    Phase::Starting { step: Step::Opening, limit: StepDeadline::new(self.now) };
                let url = link.url.clone();
                self.output(Output::Open { link: id, url });
            }
            Phase::Starting { step: Step::Opening, .. } => {}
            _ => link.renewal = Renewal::Due,
        }
    }

    /// Sends the newest token on every connection whose permissions differ from that token's. Each connection
    /// fetches its own token, so a failover to one with an older token could otherwise lose access to a room.
    pub(super) fn share_newest_token(&mut self) {
        let confirmed = self.links.iter().filter_map(|(_, link)| Some((link, link.rights()?)));
        let newest = confirmed.max_by_key(|(link, _)| link.token_fetched_at);
        let Some((newest, rights)) = newest.filter(|_| self.retries_tokens()) else {
            return;
        };
        let (token, at, rights) =
            (newest.token.clone(), newest.token_fetched_at, rights.to_owned());
        for (_, link) in self.links.iter_mut() {
            if link.token_fetched_at < at && link.rights().is_some_and(|it| it != rights) {
                (link.token, link.token_fetched_at, link.renewal) =
                    (token.clone(), at, Renewal::Due);
            }
        }
    }

    pub(super) fn send_renewals(&mut self) {
        let is_due = |link: &Link| link.is_renewing() && link.renewal == Renewal::Due;
        if !self.links.iter().any(|(_, link)| is_due(link)) {
            return;
        }
        for id in self.link_ids() {
            if let Some(link) = self.links.get_mut(&id).filter(|link| is_due(link)) {
                link.renewal = Renewal::Sent(RequestId(self.next_request));
                self.send_hello(id);
            }
        }
    }

    /// Handles a server's refusal of a token renewal. The connection keeps its previous token.
    pub(super) fn handle_refused_renewal(&mut self, id: LinkId, error: Error, is_temporary: bool) {
        if !is_temporary {
            self.fail_renewal(error);
        } else if matches!(self.refresh, Refresh::Renewing(_)) {
            // The replacement connection fetches a new token.
            self.drop_link(id, error.code.as_str());
        }
    }

    fn fail_renewal(&mut self, error: Error) {
        if matches!(self.refresh, Refresh::Renewing(_)) {
            self.finish_refresh(&Err(error.clone()));
        }
        self.error = Some(error);
    }

    pub(super) fn settle_refresh(&mut self) {
        let Refresh::Renewing(deadline) = self.refresh else {
            return;
        };
        let waiting = self.links.iter().filter(|(_, link)| link.is_renewing()).count();
        if waiting < self.ready_links().count() && (waiting == 0 || deadline <= self.now) {
            self.finish_refresh(&Ok("{}".to_owned()));
        }
    }

    fn finish_refresh(&mut self, result: &Result<String, Error>) {
        self.refresh = Refresh::Idle;
        while let Some(call) = self.calls.first_refresh() {
            self.finish_call(call, result.clone());
        }
    }
}
