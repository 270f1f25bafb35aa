//! The replicated state of webhook endpoints and their undelivered events (R46 of
//! docs/internals/replication.md).
//!
//! The server crate handles the endpoints' URLs and secrets, and the delivery itself.

mod backlog;
mod event;
mod growth;

use std::sync::Arc;

use imbl::OrdSet;
use rollcall_shared::id::{Prefix, Revision, RoomName};
use serde::{Deserialize, Serialize};

use super::{Change, Directory};
use crate::Format;
use crate::command::{Called, Command};
use crate::consensus::ids::ClusterId;
pub(super) use backlog::Progress;
pub use backlog::{Backlog, Batch};
pub(super) use event::Recorded;
pub use event::{EventType, EventTypes, QueuedEvent};

/// The replicated part of a webhook endpoint's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// The endpoint's unique name.
    pub name: String,
    /// The event types to deliver.
    pub events: EventTypes,
    /// Restricts events to usernames, recipients and rooms with this prefix.
    pub prefix: Option<Prefix>,
    /// The memory limit for undelivered events, in bytes.
    pub backlog_bytes: u64,
}

impl Endpoint {
    /// Whether the endpoint receives Rollcall's own webhook format, which has an event (a gap
    /// notice) for reporting missed events.
    ///
    /// The formats of other protocols, such as Pusher's, have no such event. Their endpoints are
    /// recognized by a colon in the name.
    fn is_native(&self) -> bool {
        !self.name.contains(':')
    }
}

/// The backlogs of all endpoints, by name. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Webhooks {
    backlogs: Arc<Vec<Backlog>>,
    /// The timestamp of the latest timestamped log entry, in Unix milliseconds. New webhook events
    /// get this time. It advances only while there are webhook endpoints, from log format 5 on.
    pub(super) date_ms: Option<u64>,
}

impl Webhooks {
    /// The backlog of the endpoint with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Backlog> {
        self.position(name).ok().map(|at| &self.backlogs[at])
    }

    /// The backlogs of all webhook endpoints, including those that are missing from the
    /// configuration.
    pub fn iter(&self) -> impl Iterator<Item = &Backlog> {
        self.backlogs.iter()
    }

    /// Whether the replicated webhook configuration consists of exactly these endpoints.
    #[must_use]
    pub fn is_configured(&self, endpoints: &[Endpoint]) -> bool {
        let active = || self.iter().filter(|backlog| backlog.missing_since_ms().is_none());
        active().count() == endpoints.len() && active().all(|it| endpoints.contains(it.endpoint()))
    }

    /// Whether `self` and `other` are unchanged clones of each other, in constant time.
    #[must_use]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.backlogs, &other.backlogs)
            || self.backlogs.is_empty() && other.backlogs.is_empty()
    }

    /// Queues the events of a change for the endpoints that select them.
    pub(super) fn record(&mut self, change: &Change, reserved: &OrdSet<Prefix>) {
        if self.backlogs.is_empty() {
            return;
        }
        if let Some(recorded) = Recorded::new(change, self.date_ms) {
            self.queue(recorded, reserved);
        }
    }

    /// Queues a gap notice for the endpoints that receive a room's state changes. It tells them
    /// that the state was erased, without an event for each entry.
    pub(super) fn record_state_gap(
        &mut self,
        room: &RoomName,
        revision: Revision,
        reserved: &OrdSet<Prefix>,
    ) {
        self.queue(Recorded::state_gap(room, revision, self.date_ms), reserved);
    }

    fn queue(&mut self, recorded: Recorded, reserved: &OrdSet<Prefix>) {
        let recorded = Arc::new(recorded);
        for at in 0..self.backlogs.len() {
            if let Some(types) = recorded.select(self.backlogs[at].endpoint(), reserved) {
                Arc::make_mut(&mut self.backlogs)[at].push(types, Arc::clone(&recorded));
            }
        }
    }

    /// Applies the list of endpoints that is configured on the server that delivers webhooks. A new
    /// endpoint receives only the events after `revision`.
    pub(super) fn configure(
        &mut self,
        endpoints: Vec<Endpoint>,
        revision: Revision,
        now_ms: u64,
    ) -> Called {
        let added = endpoints.iter().filter(|it| self.get(&it.name).is_none()).count();
        if endpoints.len() > MAX_ENDPOINTS || self.backlogs.len() + added > MAX_BACKLOGS {
            return Called::Full;
        }
        for backlog in Arc::make_mut(&mut self.backlogs) {
            backlog.mark_missing(now_ms);
        }
        for endpoint in endpoints {
            match self.get_mut(&endpoint.name) {
                Some(backlog) => backlog.configure(endpoint),
                None => self.insert(endpoint, Progress::starting_after(revision)),
            }
        }
        Called::Done
    }

    pub(super) fn acknowledge(&mut self, name: &str, through: Revision) {
        if let Some(backlog) = self.get_mut(name) {
            backlog.acknowledge(through);
        }
    }

    pub(super) fn skip(&mut self, name: &str, revision: Revision) -> Called {
        let is_queued = self.get_mut(name).is_some_and(|backlog| backlog.skip(revision));
        if is_queued { Called::Done } else { Called::NotFound }
    }

    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.iter().filter_map(expiry_ms).min()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        if self.next_expiry_ms().is_some_and(|at| at <= now_ms) {
            Arc::make_mut(&mut self.backlogs)
                .retain(|it| expiry_ms(it).is_none_or(|at| at > now_ms));
        }
    }

    pub(super) fn insert(&mut self, endpoint: Endpoint, progress: Progress) {
        if let Err(at) = self.position(&endpoint.name) {
            Arc::make_mut(&mut self.backlogs).insert(at, Backlog::new(endpoint, progress));
        }
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Backlog> {
        self.position(name).ok().map(|at| &mut Arc::make_mut(&mut self.backlogs)[at])
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.backlogs.binary_search_by(|backlog| backlog.endpoint().name.as_str().cmp(name))
    }
}

impl Directory {
    /// If `command` has a timestamp, makes it the time of the webhook events that follow.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn advance_date(&mut self, command: &Command) {
        let date_ms = match command {
            Command::Write { write, .. } => write.date_ms(),
            Command::Call(submitted) => Some(submitted.at_ms),
            Command::ExpireRecords(now_ms) => Some(*now_ms),
            Command::Open { .. }
            | Command::Expire { .. }
            | Command::Begin
            | Command::Bounds(_)
            | Command::Load(_)
            | Command::Grace(_)
            | Command::Format(_)
            | Command::SetMessageRetention(_)
            | Command::EvictMessages(_)
            | Command::Members(_)
            | Command::Rules(_)
            | Command::Configure(_)
            | Command::TrimAfter(_)
            | Command::Trim(_) => None,
        };
        if date_ms.is_some() && self.dates_events() {
            self.database.webhooks.date_ms = date_ms;
        }
    }

    /// The command that sets the timestamp for new webhook events to `date_ms`, or `None` if none
    /// is needed. It goes into the replicated log before a command that has no timestamp of its
    /// own, such as a leave, so that the resulting event gets the current time.
    pub(crate) fn date_command(&self, date_ms: Option<u64>) -> Option<Command> {
        let is_needed = self.dates_events() && date_ms != self.database.webhooks.date_ms;
        date_ms.filter(|_| is_needed).map(Command::ExpireRecords)
    }

    fn dates_events(&self) -> bool {
        self.format() >= Format(5) && !self.database.webhooks.backlogs.is_empty()
    }

    /// Prepares a backup of `cluster` for a restore. Its undelivered webhook events keep the id of
    /// that original cluster, because receivers use the id to recognize events that they already
    /// have.
    #[must_use]
    pub fn taken_from(mut self, cluster: ClusterId) -> Self {
        for backlog in Arc::make_mut(&mut self.database.webhooks.backlogs) {
            backlog.set_origin(cluster);
        }
        self
    }

    /// Prepares a restored state for the cluster that starts at the revision `first`.
    ///
    /// Webhook receivers may have seen changes that the backup lacks. Each endpoint with Rollcall's
    /// own format therefore gets a *gap notice*, an event that reports missing events, behind its
    /// undelivered ones.
    ///
    /// The notice takes the revision `first`, which no change has. Call this after
    /// [`Self::taken_from`], so that the notice has the new cluster's id.
    #[must_use]
    pub fn with_webhook_gaps(mut self, first: Revision) -> Self {
        let webhooks = &mut self.database.webhooks;
        if webhooks.backlogs.is_empty() {
            return self;
        }

        let notice = Arc::new(Recorded::restore_gap(first, webhooks.date_ms));
        let backlogs = Arc::make_mut(&mut webhooks.backlogs);
        for backlog in backlogs.iter_mut().filter(|backlog| backlog.endpoint().is_native()) {
            backlog.push_gap(Arc::clone(&notice));
        }
        // The gap notice that was just queued for the webhook endpoints has the revision `first`.
        // Raise the state's revision to match, because loading a snapshot refuses a queued event
        // that is newer than the state.
        self.database.set_revision(first);
        self
    }

    /// Prepares a backup for a restore by dropping the data that the log format `format` is too old
    /// to store.
    ///
    /// That can be the times of undelivered webhook events, the id of the cluster in which those
    /// events arose ([`Self::taken_from`]), and the times of backups ([`Self::taken_at`]).
    #[must_use]
    pub fn limited_to(mut self, format: Format) -> Self {
        self.database.archive.limit_to(format);
        if format < Format(5) {
            self.database.webhooks.date_ms = None;
            let backlogs = Arc::make_mut(&mut self.database.webhooks.backlogs);
            backlogs.iter_mut().for_each(Backlog::limit_to_format_4);
        }
        self
    }
}

fn expiry_ms(backlog: &Backlog) -> Option<u64> {
    Some(backlog.missing_since_ms()?.saturating_add(MISSING_MS))
}

/// Maximum number of configured endpoints.
pub const MAX_ENDPOINTS: usize = 64;
/// Maximum number of webhook endpoints, including those no longer configured that still have a
/// backlog.
const MAX_BACKLOGS: usize = 4 * MAX_ENDPOINTS;
/// How long a webhook endpoint's undelivered events are kept after the endpoint has disappeared
/// from the configuration of the server that delivers webhooks, in milliseconds.
const MISSING_MS: u64 = 60 * 60 * 1000;
