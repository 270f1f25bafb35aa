//! Handles the authentication failures that do not end the client session: the application's token callback fails,
//! or a server refuses a token.

use super::{Code, Error, LinkId, Session, Token};
use crate::wire::ErrorCode;

impl Session {
    /// Takes the next token failure to report to the application. The session keeps retrying. Call this after
    /// polling the session's other events and actions.
    pub fn poll_error(&mut self) -> Option<Error> {
        self.error.take()
    }

    /// Whether to retry after a server refuses a token. True if tokens come from a callback that has returned a
    /// valid one before.
    pub(super) fn retries_tokens(&self) -> bool {
        matches!(self.config.token, Token::Ask) && self.cluster_session.is_some()
    }

    /// The token callback failed, or did not return in time.
    pub(super) fn handle_token_failure(&mut self, id: LinkId, cause: &str) {
        let Some(link) = self.links.get(&id).filter(|link| link.wants_token) else {
            return;
        };
        let error = callback_error(cause);
        // An established connection lasts until its current token expires.
        if link.ready().is_none() {
            self.refused_by = self.servers.position(id);
            self.handle_link_lost(id, cause);
            self.refusal = self.primary.is_none().then(|| error.clone());
        }
        self.error = Some(error);
    }

    /// The error that explains why the client is not connected, if all connection attempts are waiting for the
    /// application's token callback.
    #[must_use]
    pub fn pending_token(&self) -> Option<Error> {
        let waits =
            !self.links.is_empty() && self.links.iter().all(|(_, link)| link.awaits_token());
        waits.then(|| callback_error(TIMED_OUT))
    }
}

pub(super) fn callback_error(cause: &str) -> Error {
    Error::new(UNAUTHENTICATED, &["token callback failed: ", cause].concat())
}

pub(super) const UNAUTHENTICATED: Code = Code::Refused(ErrorCode::Unauthenticated);
pub(super) const TIMED_OUT: &str = "timed out";
