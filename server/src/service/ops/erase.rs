//! Erases a user's data, or whole rooms, with a series of commands in the replicated log.
//!
//! An erasure succeeds only once the results of those commands have confirmed that every item which
//! matched at its start is gone. It stores no progress, because a repeated erasure scans the data
//! again and finds only what remains.

mod entries;
mod leftovers;
pub(super) mod marked;
mod matches;
mod pace;
mod retry;
mod rooms;
mod sessions;
mod tally;
mod targets;
#[cfg(test)]
mod tests;
mod user;

use std::sync::Arc;

use rollcall_replica::Database;
use rollcall_replica::command::{AnnouncedErasure, Call};
use rollcall_replica::scan::{Filter, Rooms};
use rollcall_shared::wire::{Error, ErrorCode};
use tokio::runtime::Handle;

pub(crate) use self::entries::Entries;
use self::entries::EntryEraser;
pub(crate) use self::tally::{Mode, Tally};
use crate::service::Service;
use crate::service::scan::Scan;

/// An erasure that has been accepted, and has deleted nothing yet.
pub(crate) struct Erasure {
    service: Arc<Service>,
    filter: Filter,
    entries: Entries,
    mode: Mode,
    /// The state at which the erasure began.
    start: Database,
    /// The search for a user's data. Whole rooms are erased without reading them.
    scan: Option<Scan>,
    runtime: Handle,
}

impl Erasure {
    /// Validates an erasure and records the state from which it starts. The caller must first wait
    /// until this server's state includes every acknowledged write, or the erasure would miss data.
    pub(crate) async fn begin(
        service: &Arc<Service>,
        filter: Filter,
        entries: Entries,
        mode: Mode,
    ) -> Result<Self, Error> {
        if filter.is_empty() {
            return Err(Error::in_field("body", "the filter is empty; set user, room or prefix"));
        }
        if filter.sent_since_ms.is_some() && filter.user.is_none() {
            return Err(Error::in_field(
                "sent_since_ms",
                "sent_since_ms needs a user; rooms are only erased whole",
            ));
        }
        let start = service.backend.state().database.clone();
        let unavailable = |cause| Error::new(ErrorCode::Overloaded, cause);
        let scan = match filter.user {
            Some(_) => Some(Scan::begin(service, filter.clone()).await.map_err(unavailable)?),
            None => None,
        };
        let start = scan.as_ref().map_or(start, |scan| scan.database().clone());
        Ok(Self {
            service: Arc::clone(service),
            filter,
            entries,
            mode,
            start,
            scan,
            runtime: Handle::current(),
        })
    }

    pub(crate) const fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Creates the empty record in which [`Self::run`] counts the erased items and collects its
    /// warnings.
    pub(crate) fn tally(&self) -> Tally {
        Tally::new(self.mode, self.service.context.config.tuning.erase_within_s)
    }

    /// Performs the erasure. It decodes archived objects, which would delay a shard's clients, and
    /// so must run on another thread. It may be cancelled at any point.
    pub(crate) async fn run(self, tally: &Tally) -> Result<(), String> {
        self.announce(tally).await?;
        let Self { service, filter, entries, start, scan, runtime, .. } = self;
        if filter.user.as_ref().is_some_and(|user| user.as_str().contains('/')) {
            tally.warn("a member name has no slash; for general/ann, erase the user ann");
        }
        if let Rooms::Prefix(prefix) = &filter.rooms
            && prefix.as_str().ends_with(char::is_alphanumeric)
        {
            tally.warn(format!(
                "the prefix also selects longer names such as {prefix}0; for only that room and its nested \
                 rooms, use `room` with `nested`"
            ));
        }
        let matches = match scan {
            Some(scan) => {
                let state = EntryEraser::new(&service, &scan, entries, runtime, tally);
                user::erase(&service, scan, state, tally).await?
            }
            None => rooms::erase(&service, &start, &filter, tally).await?,
        };
        if let Filter { user: Some(user), rooms: Rooms::All, sent_since_ms: None, .. } = &filter {
            sessions::erase(&service, user, &filter, tally).await?;
        }
        if let Some(outbox) = service.context.outbox.as_ref().filter(|_| !tally.is_dry_run()) {
            let erased = outbox.erase_presence(&*service, &filter).await;
            let warning = erased.map_err(|why| format!("table rollcall_outbox.presence: {why}"))?;
            if let Some(text) = warning {
                tally.warn(text);
            }
        }
        matches.report(&start, &filter, tally).await;
        leftovers::report(&service, start.revision(), tally).await;
        Ok(())
    }

    /// Announces the erasure in the log, which reports it to webhooks and keeps resuming
    /// subscriptions from replaying the erased content.
    ///
    /// This comes before the deletions, so that it still happens if they fail because an archived
    /// object is missing or corrupt.
    async fn announce(&self, tally: &Tally) -> Result<(), String> {
        if !tally.is_dry_run() {
            let erasure = AnnouncedErasure {
                filter: self.filter.clone(),
                has_state: self.entries == Entries::Erase,
                began: self.start.revision(),
            };
            retry::apply(&self.service, Call::AnnounceErasure(Arc::new(erasure))).await?;
        }
        Ok(())
    }
}
