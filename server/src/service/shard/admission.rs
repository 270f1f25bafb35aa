//! Admits connections with `Hello`, and closes them when their token is revoked.
//!
//! A `Hello` may have to wait for a helper thread, for JWT signing keys, or until this server's
//! state is known to be current. It then continues in a task. Its connection is not read meanwhile,
//! so requests keep their order and a connection has at most one such task.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_replica::{ClientOutput, Database, Refused};
use rollcall_shared::close::CloseCode;
use rollcall_shared::id::{RequestId, Username};
use rollcall_shared::wire::{Error, ErrorCode, Hello};
use tokio::task::{spawn_blocking, spawn_local};

use super::Shard;
use crate::auth::{Grant, is_costly};
use crate::service::authorize::may_register;
use crate::service::error_texts;
use crate::service::link::{Closing, Link, Ticket};
use crate::service::login::{check_revocation, is_block, outlast_cutoff, precedes_cutoff};
use crate::service::output::Notice;
use crate::service::reserved::is_reserved_in;
use crate::service::sessions::{Sessions, identity};
use crate::telemetry::requests::{Arrival, Transport};

/// The most tokens that helper threads verify at a time for the one shard that shares its thread
/// with replication.
pub(super) const VERIFIERS: usize = 2;

type Login = Result<Option<Grant>, Error>;

fn needs_keys(login: &Login) -> bool {
    login.as_ref().is_err_and(|error| error.code == ErrorCode::Overloaded)
}

impl Shard {
    pub(super) fn hello(&self, link: &Rc<Link>, ticket: Ticket, hello: Hello) {
        let is_restore_unknown =
            self.former_sessions_below.get() == u64::MAX && self.may_follow_restore(link, &hello);
        if !is_restore_unknown && !self.sessions().lacks_memory(link) {
            return self.admit_hello(link, ticket, hello);
        }

        // Two facts are needed first: whether the client's session may date from before a restore
        // from backup, and whether it is live, in which case the client is admitted even if memory
        // is short. Look them up in this server's own state, so that a client's ordinary failover
        // does not wait for a linearizable read.
        link.state().is_logging_in = true;
        let shard = self.shared();
        let link = Rc::clone(link);
        spawn_local(async move {
            if let Ok(directory) = shard.service.backend.calls().directory().await {
                shard.former_sessions_below.set(directory.former_sessions_below().0);
                Sessions::admit_if_resuming(&link, &directory);
            }
            link.state().is_logging_in = false;
            link.state().wake();

            if shard.can_submit(&link) {
                shard.admit_hello(&link, ticket, hello);
            }
        });
    }

    fn admit_hello(&self, link: &Rc<Link>, ticket: Ticket, hello: Hello) {
        let is_known = link.state().grant.as_ref().is_some_and(|grant| !grant.is_anonymous());
        let from = link.transport().unwrap_or(Transport::WebSocket).at(link.peer.ip());
        let token = hello.token.as_deref();
        let needs_helper = self.verifiers.is_some()
            && self.context().access().auth.is_some()
            && token.is_some_and(is_costly);
        let login = (!needs_helper).then(|| self.service.try_log_in(from, token, is_known));
        let is_unconfirmed =
            |login: &Login| matches!(login, Ok(Some(grant)) if self.needs_confirmation(grant));
        let follows_restore = self.may_follow_restore(link, &hello);
        let must_wait =
            |login: &Login| needs_keys(login) || is_unconfirmed(login) || precedes_cutoff(login);
        let login = match login {
            Some(login) if !must_wait(&login) && !follows_restore => {
                let result = self.sessions().accept(link, login);
                link.state().is_unconfirmed &= result.is_err();
                return self.sessions().open(link, ticket, &hello, result);
            }
            unfinished => unfinished,
        };
        link.state().is_logging_in = true;
        let (shard, link) = (self.shared(), Rc::clone(link));
        spawn_local(async move {
            let mut login = match login {
                Some(login) => login,
                None => shard.log_in_on_helper(from, hello.token.clone(), is_known).await,
            };
            if needs_keys(&login) {
                let token = hello.token.as_deref();
                login = shard.service.log_in_when_keys_arrive(from, token, is_known).await;
            }
            outlast_cutoff(&mut login).await;
            if !shard.links.contains(&link) {
                return;
            }
            let mut result = shard.sessions().accept(&link, login);
            if result.is_ok() {
                link.state().is_unconfirmed = true;
            }
            if result.is_ok() && follows_restore {
                // End the session's registrations that come from a restored backup. Every failure
                // is reported as `no_quorum`, because the client must retry whatever the cause, and
                // this step is safe to repeat.
                let ended = shard.end_restored(&link, ticket.id, &hello).await;
                result = ended.map_err(|_| error_texts::not_applied(Refused::NoQuorum));
            }
            if result.is_ok() {
                result = shard.confirm_login(&link).await;
            }
            // Check the token for a revocation again. When a revocation arrives, `expel_revoked`
            // closes the affected connections, but it skips those that are still logging in, like
            // this one.
            let state = shard.service.backend.state();
            let current = check_revocation(link.state().grant.as_ref(), &state.database);
            if current.is_err() {
                shard.hub.drop_subscriptions(&link);
                link.close(Closing::AfterQueue(CloseCode::Unauthenticated));
            }
            link.state().is_logging_in = false;
            link.state().wake();
            if shard.can_submit(&link) {
                shard.sessions().open(&link, ticket, &hello, current.and(result));
            }
        });
    }

    /// Whether the session that the client names may date from before a restore from backup.
    ///
    /// This is false for the last requests that a closing browser page sends over HTTP. The
    /// restored registrations are ended so that the client registers them again, which that page
    /// will not do.
    fn may_follow_restore(&self, link: &Link, hello: &Hello) -> bool {
        let former = 1..self.former_sessions_below.get();
        !link.state().borrows_session
            && hello.session.is_some_and(|session| former.contains(&session.0))
    }

    /// Ends the registrations that the client's session has from a restored backup, because they
    /// may be outdated (rule R33 of docs/internals/replication.md).
    ///
    /// This must run before the client's token is checked for revocation. That check marks the
    /// session as checked, and the restored registrations of a checked session are no longer ended.
    async fn end_restored(&self, link: &Link, id: RequestId, hello: &Hello) -> Result<(), Refused> {
        if link.state().grant.as_ref().is_some_and(Grant::is_anonymous) {
            return Ok(());
        }
        let Some((client, principal)) = identity(link) else { return Ok(()) };
        if !self.is_readable().await {
            return Err(Refused::NoQuorum);
        }

        let calls = self.service.backend.calls();
        let directory = calls.directory().await?;
        self.former_sessions_below.set(directory.former_sessions_below().0);
        if !self.may_follow_restore(link, hello) || !self.can_submit(link) {
            return Ok(());
        }

        let leaves = directory.restored_leaves(&client, &principal, id);
        drop(directory);
        for call in leaves {
            calls.call(call).await?;
        }
        Ok(())
    }

    /// Verifies a token on a helper thread instead of the thread that runs replication, so that a
    /// reconnect storm does not delay replication.
    pub(super) async fn log_in_on_helper(
        &self,
        from: Arrival,
        token: Option<String>,
        is_known: bool,
    ) -> Login {
        let _permit = self.verifiers.as_ref().expect("the caller has checked").acquire().await;
        loop {
            let (service, token) = (Arc::clone(&self.service), token.clone());
            let changes = self.context().access_changes();
            let login =
                spawn_blocking(move || service.try_log_in(from, token.as_deref(), is_known));
            let login = login.await.unwrap_or_else(|_| Err(error_texts::unexpected()));
            // If the keys or settings have changed meanwhile, verify the token again. Such a change
            // rechecks only the grants that connections already have, so it has missed this one.
            if !changes.has_changed().unwrap_or(false) {
                return login;
            }
        }
    }

    /// Whether a `Hello` must wait for a linearizable read, to check its token for revocation. An
    /// anonymous `Hello` waits too: it writes nothing, so only a read shows that this server can
    /// serve the client.
    fn needs_confirmation(&self, grant: &Grant) -> bool {
        (grant.is_signed() || grant.is_anonymous())
            && self.service.readable().is_none_or(|state| has_revocation(grant, &state.database))
    }

    /// Checks the connection's token for revocation against a state that includes every
    /// acknowledged write. If the user's earlier tokens were revoked, also ends the session's
    /// registrations that the current token does not permit.
    pub(in crate::service) async fn confirm(&self, link: &Link) -> Result<(), Error> {
        self.check_and_restrict(link).await.inspect(|()| link.state().is_unconfirmed = false)
    }

    /// Like [`Self::confirm`], but delays the error for a revoked token until the revocation's
    /// cutoff has passed.
    ///
    /// Tokens issued before the cutoff are revoked too, so only then is the client's next token
    /// valid.
    async fn confirm_login(&self, link: &Link) -> Result<(), Error> {
        let mut result = self.confirm(link).await;
        if let Err(error) = &mut result
            && error.code == ErrorCode::Unauthenticated
        {
            let subject = link.state().grant.as_ref().and_then(|grant| grant.subject.clone());
            error.retry_after_ms = self.service.cutoff_in_ms(subject.as_ref());
        }
        outlast_cutoff(&mut result).await;
        result
    }

    /// Whether a task that has waited may still submit its request: the connection is open and the
    /// shard has not stopped.
    pub(in crate::service) fn can_submit(&self, link: &Link) -> bool {
        self.links.contains(link) && !*self.stopped.borrow()
    }

    async fn check_and_restrict(&self, link: &Link) -> Result<(), Error> {
        if !self.is_readable().await {
            return Err(error_texts::not_applied(Refused::NoQuorum));
        }
        let state = self.service.backend.state();
        check_revocation(link.state().grant.as_ref(), &state.database)?;
        let grant = link.state().grant.clone().filter(|it| has_revocation(it, &state.database));
        drop(state);
        let client = link.state().client.clone();
        let (Some(client), Some(grant @ Grant { subject: Some(subject), .. })) = (client, &grant)
        else {
            return Ok(());
        };
        let isolation = self.service.isolation(Some(grant));
        let allows = |name: &Username| {
            may_register(grant, "username", name).is_ok()
                && isolation.register("username", name).is_ok()
        };
        self.service.backend.calls().restrict(&client, subject, allows).await.map_err(|why| {
            // The registrations that the token no longer permits could not be removed. Close the
            // connection, which would otherwise keep them alive.
            link.close(Closing::AfterQueue(CloseCode::TryLater));
            error_texts::not_applied(why)
        })
    }

    /// Closes the connections whose tokens a batch of backend output revokes. This runs before the
    /// batch's events go to subscribers, so event delivery needs no revocation check.
    pub(super) fn expel_revoked(&self, outputs: &[ClientOutput], database: &Database) {
        let subjects = outputs.iter().filter_map(|output| match output {
            ClientOutput::Revoked { subject } => Some(subject.as_ref()),
            _ => None,
        });
        let subjects: HashSet<_> = subjects.collect();
        if subjects.is_empty() {
            return;
        }

        // `None` means that a snapshot was installed. It may have revoked any subject, so all
        // connections are checked.
        let links = if subjects.contains(&None) {
            self.links.all()
        } else {
            subjects.iter().flatten().flat_map(|subject| self.links.of_subject(subject)).collect()
        };

        // Skip HTTP requests and connections whose `Hello` is still pending. They get an error
        // response instead of being closed.
        for link in links.into_iter().filter(|link| link.sink.is_connection()) {
            let state = link.state();
            let Some(grant) = state.grant.as_ref().filter(|it| it.is_signed()) else { continue };
            let is_named = subjects.contains(&grant.subject.as_ref());
            if state.is_logging_in && state.subscriptions.is_empty() {
                continue;
            }
            let checked = check_revocation(Some(grant), database);
            drop(state);
            if let Err(error) = checked {
                self.expel(&link, error);
            } else if is_named {
                // The subject's tokens were revoked, but this connection's token is newer and stays
                // valid: the client renewed it just before the revocation committed. It will send
                // no further `Hello`, so end the registrations that the new token does not permit
                // now.
                let shard = self.shared();
                spawn_local(async move { shard.confirm(&link).await });
            }
        }
    }

    fn expel(&self, link: &Rc<Link>, error: Error) {
        if !is_block(&error) || link.sink.is_http() {
            return link.close(Closing::Now(CloseCode::Unauthenticated));
        }
        // A message tells the client that it is blocked. A new close code cannot, because released
        // clients would never reconnect after a code that they do not know.
        self.hub.drop_subscriptions(link);
        link.sink.notify(link, Notice::Closing(error));
        link.close(Closing::AfterQueue(CloseCode::Unauthenticated));
    }

    /// When the Pusher name prefix becomes reserved, closes the connections whose subscriptions now
    /// need a permission for it.
    pub(super) fn isolate(&self, database: &Database) {
        let is_reserved = is_reserved_in(database);
        if self.is_isolated.replace(is_reserved) || !is_reserved {
            return;
        }
        for link in self.links.all().into_iter().filter(|link| !link.is_adapted) {
            let state = link.state();
            let isolation = self.service.isolation(state.grant.as_ref());
            if !state.subscriptions.values().all(|it| isolation.covers(&it.topic)) {
                drop(state);
                self.hub.drop_subscriptions(&link);
                link.close(Closing::AfterQueue(CloseCode::RightLost));
            }
        }
    }

    pub(crate) fn shared(&self) -> Rc<Self> {
        self.this.upgrade().expect("the shard is borrowed from its Rc")
    }
}

fn has_revocation(grant: &Grant, database: &Database) -> bool {
    grant.subject.as_ref().is_some_and(|subject| database.revocations().contains(subject))
}
