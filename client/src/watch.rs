//! A subscription: who is there, and a stream of what changes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::Stream;
use rollcall_shared::client_session::{self, ChangeKind, WatchId, WatchQueue};
use rollcall_shared::id::Revision;
use rollcall_shared::message::{self, Address, User};
use rollcall_shared::wire;
use tokio::sync::oneshot;

use crate::driver::Command;
use crate::inbox::{Feed, Inbox};
use crate::{Client, Cursor, Error, WatchChange, WatchEvent};

/// A change of who is there, or something that was said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// What happened.
    pub kind: ChangeKind,
    /// To whom; `subscription` is the number of the watch within its client.
    pub change: message::Change,
    /// The server that told, as `server/2`.
    pub origin: String,
    /// It was said before the watch began.
    pub history: bool,
    /// Something that was said between the last message and this one is missing.
    pub lost: bool,
}

/// A subscription. It is a [`Stream`] of changes, gap-free over lost links and servers: where the
/// cluster no longer has what was missed, the differences come as changes.
///
/// The stream ends when the client is closed or the cluster refuses the subscription
/// ([`Watch::ended`] says which). Dropping a watch ends its subscription.
#[derive(Debug)]
pub struct Watch {
    id: WatchId,
    pub(crate) inbox: Arc<Inbox>,
    users: Vec<User>,
    revision: Revision,
    client: Client,
}

impl Watch {
    pub(crate) fn new(feed: Feed, client: Client) -> Self {
        let Feed { id, inbox, users, revision } = feed;
        Self { id, inbox, users, revision, client }
    }

    /// Who is there, in order of names: the set at the start with every change carried out that
    /// the stream has yielded.
    #[must_use]
    pub fn users(&self) -> &[User] {
        &self.users
    }

    /// The revision of the last change the stream has yielded, or of the set at the start.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The position after the last change the stream has yielded. Store it for [`Client::subscribe_since`].
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        self.inbox.inspect(|queue| queue.cursor().clone())
    }

    /// Whether the stream has every event after `since`; `None` without `since`.
    #[must_use]
    pub fn recovered(&self) -> Option<bool> {
        self.inbox.inspect(WatchQueue::recovered)
    }

    /// How often events were missed: by a failed resume, a resync, or reading too slowly.
    #[must_use]
    pub fn gaps(&self) -> u32 {
        self.inbox.inspect(WatchQueue::gaps)
    }

    /// Why the stream has ended, once it has.
    #[must_use]
    pub fn ended(&self) -> Option<Error> {
        self.inbox.ended()
    }

    /// Ends the watch. It does not wait for the server, which is told.
    ///
    /// # Errors
    /// `closed` if the client was. The watch is over in any case.
    pub async fn unsubscribe(self) -> Result<(), Error> {
        let (done, answer) = oneshot::channel();
        let client = self.client.clone();
        client.send(Command::Unsubscribe { watch: self.id, done: Some(done) }).await?;
        Ok(answer.await.unwrap_or(Ok(()))?)
    }

    /// The next event. Unlike the stream, this includes deletions and the `event` and `published` fields of messages.
    pub async fn next_event(&mut self) -> Option<WatchEvent> {
        std::future::poll_fn(|cx| self.poll_event(cx)).await
    }

    fn poll_event(&mut self, cx: &Context<'_>) -> Poll<Option<WatchEvent>> {
        while let Some((event, is_replayed)) = ready!(self.inbox.poll_next(cx)) {
            if !event.is_history() {
                self.revision = event.revision();
            }
            if let client_session::WatchEvent::Change(it) = &event
                && !is_replayed
            {
                self.apply(it.kind, &it.change);
            }
            if let Some(event) = WatchEvent::from_current(event) {
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(None)
    }

    fn apply(&mut self, kind: ChangeKind, change: &wire::Change) {
        let at = self.users.binary_search_by(|user| user.username.cmp(&change.username));
        let at = match at {
            Ok(at) => at,
            Err(_) if matches!(kind, ChangeKind::Disconnected | ChangeKind::Message) => return,
            Err(at) => {
                self.users
                    .insert(at, User { username: change.username.clone(), addresses: Vec::new() });
                at
            }
        };
        apply_to_user(&mut self.users[at], kind, change);
        if self.users[at].addresses.is_empty() {
            self.users.remove(at);
        }
    }
}

/// Applies a change to the devices of one user.
pub(crate) fn apply_to_user(user: &mut User, kind: ChangeKind, change: &wire::Change) {
    let address = || Address {
        device: change.device.clone(),
        presence: change.presence.clone(),
        revision: change.revision,
    };
    match (kind, user.addresses.binary_search_by(|known| known.device.cmp(&change.device))) {
        (ChangeKind::Message, _) | (ChangeKind::Disconnected, Err(_)) => {}
        (ChangeKind::Disconnected, Ok(at)) => drop(user.addresses.remove(at)),
        (_, Ok(at)) => user.addresses[at] = address(),
        (_, Err(at)) => user.addresses.insert(at, address()),
    }
}

impl Stream for Watch {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change>> {
        while let Some(event) = ready!(self.poll_event(cx)) {
            if let Some(WatchChange { kind, change, origin, history, lost }) = event.into_change() {
                let origin = origin.as_ref().to_owned();
                return Poll::Ready(Some(Change { kind, change, origin, history, lost }));
            }
        }
        Poll::Ready(None)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.client.try_send(Command::Unsubscribe { watch: self.id, done: None });
    }
}
