//! A request without a connection, as HTTP sends it.
//!
//! It runs on a short-lived link, so it passes the same checks as a request on a WebSocket.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rollcall_replica::Refused;
use rollcall_replica::command::{Call, Called, Idempotency, Publication};
use rollcall_shared::id::{RequestId, Revision};
use rollcall_shared::limits::{DEFAULT_REVOCATION_S, REVOCATION_S};
use rollcall_shared::message::api::{
    DeleteMessage, Deleted, Filter, Publish, Request, RequestKind, Revoke, Revoked,
};
use rollcall_shared::message::{Error, ErrorCode, SequenceNumber};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::link::{Link, Sink, Ticket};
use super::output::Response;
use super::reads::{GetMembers, Query};
use super::shard::Shard;
use super::url_choice::UrlChoice;
use super::{authorize, error_texts, limits};
use crate::auth::Grant;
use crate::runtime::clock;

/// A client whose token, if one is required, has been verified.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    pub(crate) way: UrlChoice,
    pub(crate) grant: Option<Grant>,
}

impl Caller {
    /// Opens a link with the caller's current permissions. A reload reaches only open links, and may have
    /// happened since the token was verified.
    pub(crate) fn open(&self, shard: &Shard, sink: Rc<dyn Sink>) -> Rc<Link> {
        let link = shard.links.open(self.address, self.way, sink);
        link.state().grant = match &shard.context().access().auth {
            Some(auth) => self.grant.as_ref().and_then(|grant| auth.renew(grant)),
            None => self.grant.clone(),
        };
        link
    }

    /// Executes a read, `GetSequenceNumber` or `DeleteMessage`.
    pub(crate) async fn call(&self, shard: &Shard, request: Request) -> Result<Response, Error> {
        let ticket = first_ticket(request.kind());
        let call = match &request {
            Request::GetSequenceNumber(take) => Call::Sequence { count: take.count.unwrap_or(1) },
            Request::DeleteMessage(DeleteMessage { room, revision }) => {
                Call::Delete { room: room.clone(), revision: *revision }
            }
            _ => {
                return self
                    .read(shard, |link| _ = shard.handle(link, ticket, request.clone()))
                    .await;
            }
        };
        self.check(shard, |link| shard.admit(link, ticket, &request))?;
        match commit(shard, call).await? {
            Called::Numbers { first, count } => {
                Ok(Response::SequenceNumber(SequenceNumber { first, count }))
            }
            Called::Deleted { revision } => Ok(Response::Deleted(Deleted { revision })),
            Called::NotFound => Err(error_texts::no_such_message()),
            _ => Err(error_texts::unexpected()),
        }
    }

    /// Reads a page of members, which needs the permission to subscribe to them.
    pub(crate) async fn members(&self, shard: &Shard, page: GetMembers) -> Result<Response, Error> {
        let request = Request::Subscribe(Filter::Room(page.room.clone()).into());
        let ticket = first_ticket(request.kind());
        self.check(shard, |link| shard.admit(link, ticket, &request))?;
        self.read(shard, |link| shard.read(link, ticket, Query::Members(page.clone()))).await
    }

    /// Publishes all messages or none. Returns their revisions, or `None` if the key was used for other
    /// content. `locate` adds a message's index to its error.
    pub(crate) async fn publish(
        &self,
        shard: &Shard,
        messages: Vec<Publish>,
        key: Option<Idempotency>,
        locate: fn(usize, Error) -> Error,
    ) -> Result<Option<Vec<Revision>>, Error> {
        let messages = self.check(shard, |link| {
            let admit = |publish: Publish| {
                authorize::check(&shard.service, link, &Request::Publish(publish.clone()))?;
                limits::check_sender(&publish)?;
                Publication::try_from(publish)
            };
            let mut admitted = Vec::with_capacity(messages.len());
            for (index, publish) in messages.into_iter().enumerate() {
                admitted.push(admit(publish).map_err(|error| locate(index, error))?);
            }
            limits::charge_publish(&shard.service, link, admitted.len()).map(|()| admitted)
        })?;
        match commit(shard, Call::Publish { messages, key }).await? {
            Called::Published { first, count } => {
                Ok(Some((first.0..).take(count as usize).map(Revision).collect()))
            }
            Called::Conflict => Ok(None),
            Called::Full => Err(Error::new(
                ErrorCode::Overloaded,
                "too many idempotency keys in the last 10 minutes; request not applied, retry \
                 later or publish in batches",
            )),
            _ => Err(error_texts::unexpected()),
        }
    }

    pub(crate) async fn revoke(&self, shard: &Shard, revoke: Revoke) -> Result<Revoked, Error> {
        let (subject, ttl_s) = (revoke.sub, revoke.ttl_s.unwrap_or(DEFAULT_REVOCATION_S));
        self.check(shard, |link| authorize::check_revoke(&shard.service, link, &subject))?;
        if !(1..=REVOCATION_S).contains(&ttl_s) {
            let message = format!("ttl_s must be 1 to {REVOCATION_S} seconds, got {ttl_s}");
            return Err(Error::in_field("ttl_s", message));
        }
        // `iat` has whole seconds, so a replacement token differs from a revoked one only from the next one on.
        let now_ms = clock::unix_millis();
        let issued_before = now_ms / 1000 + 1;
        sleep(Duration::from_millis(issued_before * 1000 - now_ms)).await;
        let until_ms = (issued_before + ttl_s) * 1000;
        let call = Call::Revoke { subject: subject.clone(), issued_before, until_ms };
        if matches!(commit(shard, call).await?, Called::Full) {
            let message = "too many revoked subjects; request not applied, retry when some have \
                           expired, and use a shorter ttl_s";
            return Err(Error::new(ErrorCode::Overloaded, message));
        }
        let (by, address) = (self.grant.as_ref().map(Grant::name), self.address.ip());
        tracing::info!(subject = subject.as_str(), issued_before, ttl_s, by, %address, "tokens revoked");
        Ok(Revoked { issued_before })
    }

    fn check<T>(&self, shard: &Shard, check: impl FnOnce(&Link) -> T) -> T {
        let link = self.open(shard, Rc::new(Once(Cell::new(None))));
        let _unlink = Unlink(shard, &link);
        check(&link)
    }

    /// Repeats a read while the cluster has no leader, up to [`DEADLINE`].
    async fn read(&self, shard: &Shard, start: impl Fn(&Rc<Link>)) -> Result<Response, Error> {
        let attempts = async {
            loop {
                let (sender, result) = oneshot::channel();
                let link = self.open(shard, Rc::new(Once(Cell::new(Some(sender)))));
                let _unlink = Unlink(shard, &link);
                start(&link);
                match result.await.expect("the link holds the sender") {
                    Err(error) if error.code == ErrorCode::NoQuorum => sleep(RETRY_DELAY).await,
                    result => return result,
                }
            }
        };
        let no_quorum = |_| Err(Error::new(ErrorCode::NoQuorum, error_texts::NOT_READABLE));
        timeout(DEADLINE, attempts).await.unwrap_or_else(no_quorum)
    }
}

/// The ticket of a link's only request.
pub(crate) fn first_ticket(kind: RequestKind) -> Ticket {
    Ticket { id: RequestId(1), kind, after: None, started: Instant::now() }
}

/// Applies a write at most once. The backend retries it through an election.
async fn commit(shard: &Shard, call: Call) -> Result<Called, Error> {
    shard.service.backend.calls().call(call).await.map_err(|why| {
        let (code, message) = error_texts::not_done(why);
        let unknown = "lost contact with the leader, so the request may have been applied; a \
                       publish is safe to retry if it has an Idempotency-Key";
        Error::new(code, if why == Refused::OutcomeUnknown { unknown } else { message })
    })
}

/// Passes one result on without encoding it.
struct Once(Cell<Option<oneshot::Sender<Result<Response, Error>>>>);

impl Sink for Once {
    fn respond(&self, _: &Link, _: RequestId, result: Result<Response, Error>) {
        if let Some(sender) = self.0.take() {
            let _ = sender.send(result);
        }
    }

    fn is_connection(&self) -> bool {
        false
    }
}

/// Removes the link even if the call is cancelled.
pub(super) struct Unlink<'a>(pub(super) &'a Shard, pub(super) &'a Link);

impl Drop for Unlink<'_> {
    fn drop(&mut self) {
        self.0.unlink(self.1);
    }
}

/// How long a read waits for a leader.
const DEADLINE: Duration = Duration::from_secs(3);
/// The pause between its attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
