//! The service as a protocol adapter uses it, for clients that neither number nor retry their requests.
//!
//! The adapter authorizes its clients and confines them to reserved names. Rate limits and quotas apply as usual.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rollcall_replica::command::{MessageOptions, Write};
use rollcall_shared::close::CloseCode;
use rollcall_shared::id::{Device, RequestId, Revision, SubscriptionId, Username};
use rollcall_shared::limits::WINDOW;
use rollcall_shared::message::api::SendMessage;
use rollcall_shared::message::{Error, ErrorCode, Presence, Unsubscribe};
use rollcall_shared::meta::Meta;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::call::Unlink;
use super::hub::Position;
use super::link::{Closing, Link, Sink, Ticket};
use super::output::Response;
use super::shard::Shard;
use super::url_choice::UrlChoice;
use super::{error_texts, limits, writes};

/// The operations of one link. They run one at a time.
pub(crate) struct Adapter<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) link: &'a Rc<Link>,
    pub(crate) requests: &'a Requests,
}

/// A link's writes in flight. The adapter's sink passes its responses on to this one.
#[derive(Default)]
pub(crate) struct Requests {
    last_id: Cell<u64>,
    waiting: RefCell<Vec<(RequestId, oneshot::Sender<Outcome>)>>,
}

type Outcome = Result<Response, Error>;

impl Adapter<'_> {
    /// Waits until this server has a leader and the reserved prefix.
    pub(crate) async fn ready(&self, deadline: Duration) -> Result<(), Error> {
        within(deadline, async {
            self.read_point().await?;
            self.shard.service.reserve().await
        })
        .await
    }

    /// Waits for a revision that includes every acknowledged write.
    pub(crate) async fn read_point(&self) -> Result<Revision, Error> {
        within(DEADLINE, async {
            while !self.shard.is_readable().await {
                self.pause().await?;
            }
            Ok(self.shard.service.backend.state().users.revision())
        })
        .await
    }

    /// Runs `step` between two events, once the shard has applied `revision`.
    pub(crate) async fn at<T: 'static>(
        &self,
        revision: Revision,
        step: impl FnOnce(Position<'_>, &Rc<Link>) -> T + 'static,
    ) -> Result<T, Error> {
        let (sender, result) = oneshot::channel();
        let link = Rc::clone(self.link);
        self.shard.hub.at(revision, move |position| {
            if !sender.is_closed() && link.state().closing.is_none() {
                let _ = sender.send(step(position, &link));
            }
        });
        within(DEADLINE, async { result.await.map_err(|_| unavailable()) }).await
    }

    pub(crate) fn unsubscribe(&self, subscription: SubscriptionId) {
        // The subscriptions of a closing link may have been dropped.
        let _ = self.shard.hub.unsubscribe(self.link, Unsubscribe { subscription });
    }

    /// Registers a device and returns the revision. An error without `retry` means that a limit is reached.
    pub(crate) async fn register(
        &self,
        username: Username,
        device: Device,
        meta: Option<Meta>,
    ) -> Result<Revision, Error> {
        limits::permit_to_register(&self.shard.service, self.link, &username, &device)?;
        let presence = Presence { meta, ..Presence::default() };
        match self
            .write(vec![Write::Connect { username, device, presence, issued_at_s: None }])
            .await?
        {
            Response::Connected(registered) => Ok(registered.revision),
            _ => Err(error_texts::unexpected()),
        }
    }

    pub(crate) async fn unregister(&self, username: Username, device: Device) -> Result<(), Error> {
        self.write(vec![Write::Disconnect { username, device }]).await.map(drop)
    }

    /// Charges a message to the session's rate limit.
    pub(crate) fn admit(&self, message: &SendMessage) -> Result<(), Error> {
        limits::permit_to_speak(&self.shard.service, self.link, message, Instant::now())
    }

    /// Sends up to [`WINDOW`] admitted messages in order, each to all subscribers except its own device.
    pub(crate) async fn send(&self, messages: Vec<SendMessage>) -> Result<(), Error> {
        if messages.is_empty() {
            return Ok(());
        }
        let previous_ids = self.requests.last_id.get()..;
        let writes =
            messages.into_iter().zip(previous_ids).enumerate().map(|(index, (it, previous))| {
                let SendMessage { username, device, data, to, event, store } = it;
                let options = MessageOptions {
                    except: Some(device.clone()),
                    ..MessageOptions::new(event, store)
                };
                let after = (index > 0).then_some(RequestId(previous));
                Write::Say { username, device, to, data, sent_at_ms: 0, after, options }
            });
        self.write(writes.collect()).await.map(drop)
    }

    /// Ends the link's session, if it has one. After a failure the session expires instead.
    pub(crate) async fn close_session(&self) {
        if self.link.state().linked {
            let _ = self.write(vec![Write::Close]).await;
        }
    }

    /// Whether the server is closing the link without waiting for its requests.
    pub(crate) fn is_cancelled(&self) -> bool {
        !matches!(self.link.state().closing, None | Some(Closing::AfterQueue(CloseCode::Shutdown)))
    }

    /// Applies writes at most once, retrying through an election. Returns the result of the last one.
    async fn write(&self, all: Vec<Write>) -> Outcome {
        assert!((1..=WINDOW).contains(&all.len()), "the session must remember every retried write");
        self.shard.sessions().bind(self.link, None)?;
        self.shard.sessions().announce_link(self.link);
        let first_id = self.requests.last_id.get() + 1;
        self.requests.last_id.update(|id| id + all.len() as u64);
        let attempts = async {
            loop {
                let results = (first_id..).zip(&all).map(|(id, it)| self.submit(RequestId(id), it));
                // Each write follows the previous one, so the last result stands for all.
                match join_all(results).await.pop().and_then(Result::ok).ok_or_else(unavailable)? {
                    Err(error) if error.message == error_texts::NO_ROOM => {
                        return Err(Error { retry: false, ..error });
                    }
                    Err(error) if error.retry => self.pause().await?,
                    result => return result,
                }
            }
        };
        let result = within(DEADLINE, attempts).await;
        self.requests.waiting.take();
        result
    }

    fn submit(&self, id: RequestId, write: &Write) -> oneshot::Receiver<Outcome> {
        let (sender, result) = oneshot::channel();
        self.requests.waiting.borrow_mut().push((id, sender));
        let ticket = Ticket { id, kind: write.kind(), after: None, started: Instant::now() };
        writes::submit(&self.shard.outbox, self.link, ticket, write.clone());
        result
    }

    /// Waits before a retry, and fails if the link is closing.
    async fn pause(&self) -> Result<(), Error> {
        sleep(RETRY_DELAY).await;
        if self.link.state().closing.is_some() { Err(unavailable()) } else { Ok(()) }
    }
}

impl Sink for Requests {
    fn respond(&self, _: &Link, id: RequestId, result: Outcome) {
        let mut waiting = self.waiting.borrow_mut();
        if let Some(at) = waiting.iter().position(|(it, _)| *it == id) {
            let _ = waiting.swap_remove(at).1.send(result);
        }
    }

    fn is_connection(&self) -> bool {
        false
    }
}

impl Shard {
    /// Runs an adapter's operations in a task. A graceful close of the link waits for it.
    pub(crate) fn spawn(
        &self,
        link: &Rc<Link>,
        work: impl AsyncFnOnce(&Self, &Rc<Link>) + 'static,
    ) {
        let (shard, link) = (self.shared(), Rc::clone(link));
        link.state().waiting += 1;
        spawn_local(async move {
            work(&shard, &link).await;
            let mut state = link.state();
            state.waiting -= 1;
            if state.closing.is_some() {
                state.wake();
            }
        });
    }

    /// Ends the sessions that hold a device of this name, if there are any.
    pub(crate) async fn end_sessions(
        &self,
        peer: SocketAddr,
        way: UrlChoice,
        name: &Username,
    ) -> Result<(), Error> {
        let requests = Rc::new(Requests::default());
        let link = self.links.open(peer, way, Rc::<Requests>::clone(&requests));
        let _unlink = Unlink(self, &link);
        let adapter = Adapter { shard: self, link: &link, requests: &requests };
        // The session that this write opens holds nothing, and expires.
        match adapter.write(vec![Write::EndSession { username: name.clone(), device: None }]).await
        {
            Err(error) if error.code != ErrorCode::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

async fn within<T>(
    deadline: Duration,
    operation: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(deadline, operation).await.unwrap_or_else(|_| Err(unavailable()))
}

fn unavailable() -> Error {
    let message = "this server has no contact with a leader; the request may have been applied";
    Error::new(ErrorCode::OutcomeUnknown, message)
}

/// How long an operation is retried.
const DEADLINE: Duration = Duration::from_secs(5);
/// The pause between its attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
