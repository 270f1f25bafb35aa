//! The channel on which any thread sends *calls*, the writes that belong to no client session, to
//! the task that owns the replicated state.
//!
//! The channel only carries them. That task's state machine retries them, deduplicates them and
//! enforces their deadlines.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rollcall_replica::command::{Call, CallId, Called, Token};
use rollcall_replica::gate::Share;
use rollcall_replica::operation::{CallContext, Outcome};
use rollcall_replica::sessions::advisory::Advisory;
use rollcall_replica::webhooks::Webhooks;
use rollcall_replica::{Directory, Refused};
use rollcall_shared::id::{ClientId, NodeId, Subject, Username};
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::Config;

/// The callers' end of the channel for sessionless writes.
#[derive(Clone)]
pub(crate) struct Calls {
    requests: mpsc::Sender<Request>,
    webhooks: watch::Receiver<WebhookView>,
    archive_role: watch::Receiver<ArchiveRole>,
    uses_archive: Arc<AtomicBool>,
}

/// What this server does for the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ArchiveRole {
    /// This server has no work for the archive: no room rule allows archiving (by its setting
    /// `archive_bytes`), no room is still archived, and backups are off.
    ///
    /// If the cluster has used the archive before, its leader or coordinator has the role
    /// `Archiver` even then, in order to delete unused objects.
    #[default]
    Unused,
    Reader,
    Archiver,
}

/// The replicated webhook state as applied on this server, and whether this server is the sender.
#[derive(Clone, Debug, Default)]
pub(crate) struct WebhookView {
    /// Whether this server delivers the webhooks, and submits the writes that applications queue in
    /// the PostgreSQL outbox. No server does so in a cluster that was restored only as a test (a
    /// rehearsal).
    pub(crate) is_sender: bool,
    pub(crate) is_rehearsal: bool,
    pub(crate) webhooks: Webhooks,
}

/// The receiving end of the channel for sessionless writes. It belongs to the task that owns the
/// replicated state.
pub(crate) struct CallPort {
    requests: mpsc::Receiver<Request>,
    /// The request that woke the backend's task and has not been processed yet.
    first: Option<Request>,
    origin: u64,
    callers: HashMap<CallId, oneshot::Sender<Result<Called, Refused>>>,
    readers: Vec<oneshot::Sender<Directory>>,
    /// The advisories that [`Self::feed`] has received from other servers, until the state machine
    /// takes them.
    ///
    /// An advisory announces facts that affect the expiry of sessions, such as that a server is
    /// closing its connections.
    pub(super) advisories: Vec<(NodeId, Advisory)>,
    webhooks: watch::Sender<WebhookView>,
    archive_role: watch::Sender<ArchiveRole>,
    takes_backups: bool,
    uses_archive: Arc<AtomicBool>,
}

/// A write without a client session (a call) that has not been submitted to the log yet.
pub(super) struct WaitingCall {
    pub(super) call: Call,
    token: Option<Token>,
    reply: oneshot::Sender<Result<Called, Refused>>,
}

/// A write without a client session (a call) that has been given its id, and is ready to be passed
/// to the replica or gateway.
pub(super) struct StartedCall {
    pub(super) id: CallId,
    pub(super) call: Call,
    pub(super) token: Option<Token>,
}

impl WaitingCall {
    pub(super) fn finish(self, result: Result<Called, Refused>) {
        // Sending the result fails only if the client that made the write has disconnected.
        let _ = self.reply.send(result);
    }
}

impl AsRef<Call> for Box<WaitingCall> {
    fn as_ref(&self) -> &Call {
        &self.call
    }
}

enum Request {
    Call(Box<WaitingCall>, Share),
    Directory(oneshot::Sender<Directory>),
    Advisory(NodeId, Advisory),
}

impl Calls {
    pub(crate) fn channel() -> (Self, CallPort) {
        let (sender, requests) = mpsc::channel(QUEUED);
        let (webhooks, watcher) = watch::channel(WebhookView::default());
        // `RandomState` is seeded by the operating system.
        let origin = RandomState::new().hash_one(std::process::id());
        let (first, callers, readers) = Default::default();
        let archive_role = watch::Sender::default();
        let uses_archive = Arc::default();
        let calls = Self {
            requests: sender,
            webhooks: watcher,
            archive_role: archive_role.subscribe(),
            uses_archive: Arc::clone(&uses_archive),
        };
        (
            calls,
            CallPort {
                requests,
                first,
                origin,
                callers,
                readers,
                advisories: Vec::new(),
                webhooks,
                archive_role,
                takes_backups: false,
                uses_archive,
            },
        )
    }

    /// Applies a write at most once, retrying through elections for up to 3 seconds. On success the
    /// backend's state includes the write.
    ///
    /// The write is refused if an earlier log entry revoked `token`.
    pub(crate) async fn apply(&self, call: Call, token: Option<Token>) -> Result<Outcome, Refused> {
        self.apply_in(Share::Exempt, call, token).await
    }

    /// Like [`Self::apply`], for a client's write. During an overload, the write first waits for
    /// admission. `share` identifies its user, so that users take turns.
    pub(crate) async fn apply_in(
        &self,
        share: Share,
        call: Call,
        token: Option<Token>,
    ) -> Result<Outcome, Refused> {
        let context = CallContext::from(&call);
        context.outcome(self.call_with(share, call, token).await?).ok_or(Refused::OutcomeUnknown)
    }

    /// Like [`Self::apply`] without a token, but returns the raw `Called` result that the log
    /// stores instead of an `Outcome`. The archiver's state machine expects its results in that
    /// form.
    pub(crate) async fn call(&self, call: Call) -> Result<Called, Refused> {
        self.call_with(Share::Exempt, call, None).await
    }

    async fn call_with(
        &self,
        share: Share,
        call: Call,
        token: Option<Token>,
    ) -> Result<Called, Refused> {
        let (reply, result) = oneshot::channel();
        self.requests
            .send(Request::Call(Box::new(WaitingCall { call, token, reply }), share))
            .await
            .map_err(|_| Refused::NoQuorum)?;
        result.await.unwrap_or(Err(Refused::OutcomeUnknown))
    }

    /// Removes each registration of a client's session for whose username `allows` returns false.
    ///
    /// When a subject's tokens are revoked, its client may continue the session with a new token
    /// that permits fewer usernames. This removes the registrations that the new token does not
    /// permit. It does nothing unless there was such a revocation since the session was opened or
    /// last checked.
    pub(crate) async fn restrict(
        &self,
        client: &ClientId,
        subject: &Subject,
        allows: impl Fn(&Username) -> bool,
    ) -> Result<(), Refused> {
        let calls = self.directory().await?.restrictions(client, subject, allows);
        for call in calls {
            self.call(call).await?;
        }
        Ok(())
    }

    /// A copy of the whole applied state. Unlike the copy that `Backend::state` shares with other
    /// threads for reads, it includes the sessions and idempotency keys.
    pub(crate) async fn directory(&self) -> Result<Directory, Refused> {
        let (reply, directory) = oneshot::channel();
        self.requests.send(Request::Directory(reply)).await.map_err(|_| Refused::NoQuorum)?;
        directory.await.map_err(|_| Refused::NoQuorum)
    }

    /// Passes a server's advisory, such as that it is closing its connections, to the state
    /// machine. It is dropped if the state machine has stopped.
    pub(super) async fn advise(&self, node: NodeId, advisory: Advisory) {
        let _ = self.requests.send(Request::Advisory(node, advisory)).await;
    }

    /// Completes once the backend has stopped.
    pub(crate) async fn closed(&self) {
        self.requests.closed().await;
    }

    /// Watches the webhook backlogs and this server's role as their sender.
    pub(crate) fn webhooks(&self) -> watch::Receiver<WebhookView> {
        self.webhooks.clone()
    }

    pub(crate) fn archive_role(&self) -> watch::Receiver<ArchiveRole> {
        self.archive_role.clone()
    }

    pub(super) fn uses_archive(&self) -> bool {
        self.uses_archive.load(Ordering::Relaxed)
    }
}

impl CallPort {
    /// Records whether periodic backups are on. If so, this server needs the archive's storage even
    /// if no room is archived.
    pub(super) const fn configure(&mut self, config: &Config) {
        self.takes_backups = config.tuning.backup_every_s.is_some();
    }

    /// Waits until there is a request. Cancel safe.
    pub(super) async fn ready(&mut self) {
        if self.first.is_none() {
            let Some(request) = self.requests.recv().await else {
                return std::future::pending().await;
            };
            self.first = Some(request);
        }
    }

    /// Passes queued sessionless writes to `take`, up to the limit for one event loop iteration.
    pub(super) fn feed(&mut self, mut take: impl FnMut(Box<WaitingCall>, Share)) {
        for _ in 0..PER_ROUND {
            match self.first.take().or_else(|| self.requests.try_recv().ok()) {
                Some(Request::Call(call, share)) => take(call, share),
                Some(Request::Directory(reply)) => self.readers.push(reply),
                Some(Request::Advisory(node, advisory)) => self.advisories.push((node, advisory)),
                None => return,
            }
        }
    }

    /// Sends a copy of the applied state to each waiting caller of `Calls::directory`. Also updates
    /// what the webhook and archive tasks watch: the webhook state and this server's roles.
    pub(super) fn publish(&mut self, directory: &Directory, is_sender: bool) {
        for reader in self.readers.drain(..) {
            // Sending fails only if the client that requested the read has disconnected.
            let _ = reader.send(directory.clone());
        }
        let uses_archive = directory.database().uses_archive();
        let is_rehearsal = directory.database().is_rehearsal();
        let needs_storage = uses_archive || self.takes_backups && !is_rehearsal;
        let role = match (needs_storage, is_sender) {
            (_, true) if needs_storage || directory.database().has_archive_folder() => {
                ArchiveRole::Archiver
            }
            (true, _) => ArchiveRole::Reader,
            (false, _) => ArchiveRole::Unused,
        };
        if self.uses_archive.load(Ordering::Relaxed) != uses_archive {
            self.uses_archive.store(uses_archive, Ordering::Relaxed);
        }
        if *self.archive_role.borrow() != role {
            self.archive_role.send_replace(role);
        }

        let is_sender = is_sender && !is_rehearsal;
        let webhooks = directory.database().webhooks();
        self.webhooks.send_if_modified(|view| {
            let has_changed = view.is_sender != is_sender
                || view.is_rehearsal != is_rehearsal
                || !view.webhooks.is_clone_of(webhooks);
            if has_changed {
                *view = WebhookView { is_sender, is_rehearsal, webhooks: webhooks.clone() };
            }
            has_changed
        });
    }

    /// Assigns an id to a sessionless write that admission control has let through, so that it can
    /// be submitted to the log.
    pub(super) fn start(&mut self, waiting: WaitingCall, number: u64) -> StartedCall {
        let id = CallId { origin: self.origin, number };
        self.callers.insert(id, waiting.reply);
        StartedCall { id, call: waiting.call, token: waiting.token }
    }

    pub(super) fn complete(&mut self, id: CallId, result: Result<Called, Refused>) {
        if let Some(caller) = self.callers.remove(&id) {
            // Sending the result fails only if the client that made the write has disconnected.
            let _ = caller.send(result);
        }
    }

    /// Fails all pending and future sessionless writes, because the state machine has stopped.
    pub(super) fn close(&mut self) {
        self.requests.close();
        self.callers.clear();
    }
}

/// Capacity of the channel for sessionless writes. Further callers wait for space.
const QUEUED: usize = 256;
/// Maximum sessionless writes per event loop iteration. Bounds the work between two heartbeats; one
/// write can hold 100 messages.
const PER_ROUND: usize = 128;
