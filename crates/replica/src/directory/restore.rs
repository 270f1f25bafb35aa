//! Restores a backup through the log, in chunks, as the start of a new cluster incarnation.

use std::sync::Arc;

use rollcall_shared::id::{ClientId, RequestId, Revision, SessionNumber};

use super::call_results::CallResults;
use super::snapshot::{Cursor, Piece};
use super::{Bounds, Directory, LOAD_BYTES};
use crate::command::{Call, Principal};
use crate::consensus::ids::Index;

impl Directory {
    /// Creates an empty replicated state that waits to be restored from a backup by
    /// [`Load`](crate::command::Command::Load).
    #[must_use]
    pub fn to_be_loaded(first: Revision, bounds: Bounds) -> Self {
        Self { loading: Some(Box::default()), ..Self::new(first, bounds) }
    }

    /// Raises a backup's revision by `count`, so that a cluster restored from it skips that many
    /// revisions.
    #[must_use]
    pub const fn skipping_revisions(mut self, count: u64) -> Self {
        self.database.set_revision(Revision(self.revision().0.saturating_add(count)));
        self
    }

    /// Whether the cluster is unused apart from sessions: it was never restored from a backup, has
    /// no messages, room state, archived objects or token revocations, and has issued no sequence
    /// number.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        let database = &self.database;
        let is_original = !self.is_restored() && self.loading.is_none();
        let items =
            database.messages().len() + database.state().len() + database.archive_status().objects;
        is_original && items == 0 && database.revocations().is_empty() && self.next_number == 1
    }

    /// Splits the state into chunks for [`Load`](crate::command::Command::Load).
    pub fn pieces(&self) -> impl Iterator<Item = Piece> + '_ {
        let mut next = Some(Cursor::start());
        std::iter::from_fn(move || {
            let piece = self.piece(&next.take()?, LOAD_BYTES);
            next.clone_from(&piece.next);
            Some(piece)
        })
    }

    /// The session number below which a session may have been opened in the original cluster, whose
    /// backup this cluster was restored from. It is 0 if this cluster was not restored.
    ///
    /// Until this cluster's initial state is complete, any session may come from the original
    /// cluster, so the result is the largest possible number.
    #[must_use]
    pub const fn former_sessions_below(&self) -> SessionNumber {
        if self.first.0 == 0 || self.loading.is_some() {
            return SessionNumber(u64::MAX);
        }
        SessionNumber(if self.is_restored() { self.first.0 } else { 0 })
    }

    /// The calls that remove all registrations of a session that was restored from a backup. This
    /// happens once for each session (R33).
    ///
    /// The client may have removed some registrations after the backup was taken, so none can be
    /// trusted. When its `hello` request is answered, the client registers again those that it
    /// still wants.
    #[must_use]
    pub fn restored_leaves(
        &self,
        client: &ClientId,
        principal: &Principal,
        hello: RequestId,
    ) -> Vec<Call> {
        // If a later request of this client has already been applied, end nothing. Since it sent
        // this `Hello`, the client may have registered again, from the tab's next page or through a
        // server of an older release. Those new registrations must stay.
        let is_overtaken = self.next_id(client).is_some_and(|next| hello < next);
        if is_overtaken {
            return Vec::new();
        }
        self.restrictions_at(self.generation_at(Index(1)), client, principal, |_| false)
    }

    /// Adds a chunk of the state being restored, and returns whether the restore is complete.
    /// Inconsistent chunks abort the restore, identically on every server.
    pub(super) fn load(&mut self, piece: Piece) -> bool {
        let Some(mut builder) = self.loading.take() else { return false };
        if builder.push(piece).is_err() {
            return false;
        }
        if !builder.is_complete() {
            self.loading = Some(builder);
            return false;
        }
        let Ok(loaded) = builder.finish() else { return false };
        self.load_whole(loaded);
        true
    }

    /// Restores the backup `loaded` in one step, with the same result as loading it in chunks. The
    /// restored state shares all memory with `loaded`.
    pub fn load_whole(&mut self, loaded: Self) {
        let earlier_entries = loaded.earlier_entries.saturating_add(loaded.applied.0);
        let mut database = loaded.database.clone();
        database.set_revision(self.first);
        database.change_messages(|it| it.restart_records(self.first));
        database.format = self.format();
        database.archive.restart();
        // Drop the room rules that the original cluster's servers reported from their
        // configurations, because the new cluster has other servers. Archived rooms keep the limits
        // that the backup has for them until every new server has reported its configured rules.
        database.reports = Arc::default();
        let Self { first, bounds, grace, .. } = *self;
        let (applied, members) = (Index(0), None);
        *self =
            Self { database, applied, first, earlier_entries, bounds, grace, members, ..loaded };
        // Drop the results kept for retries of sessionless writes. Only servers of the cluster that
        // was backed up could retry them.
        self.call_results = CallResults::default();
        self.clear_attachments();
    }

    /// After a restore from a backup, forgets which gateways each session was connected to.
    /// Gateways are identified by log positions, which are meaningless in the new log.
    fn clear_attachments(&mut self) {
        let linked = self.sessions.iter().filter(|(_, session)| session.attached_at > Index(0));
        let linked: Vec<ClientId> = linked.map(|(client, _)| client.clone()).collect();
        for client in &linked {
            if let Some(session) = self.session_mut(client) {
                (session.attached, session.attached_at) = Default::default();
            }
        }
    }
}
