//! Why a cluster was restored. The choice is part of the replicated state, so that it holds on
//! every server and after restarts, whatever their configuration says.
//!
//! For example, a backup is restored on a test machine, with production's configuration. Its users
//! are not connected there, so their sessions expire. If the test cluster called the webhooks,
//! production's receivers would get a leave for every user who is in fact online.

use serde::{Deserialize, Serialize};

use super::admission::FORMAT_10;
use super::revocations::Cutoff;
use super::webhooks::Webhooks;
use super::{Database, Directory};

/// What a restored cluster is for. The variant order is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// The restore is a test, and the original cluster may still run. The restored cluster calls no
    /// webhook, relays no PostgreSQL outbox and stores no periodic backup.
    Rehearsal,
    /// The restored cluster replaces the original, and takes over relaying writes from its
    /// PostgreSQL outbox.
    TakeOver,
}

impl Database {
    /// Whether this cluster was restored as a rehearsal.
    #[must_use]
    pub fn is_rehearsal(&self) -> bool {
        self.purpose == Some(Purpose::Rehearsal)
    }

    /// Whether this cluster was restored to replace the original, and has yet to take over relaying
    /// writes from the original's PostgreSQL outbox.
    #[must_use]
    pub fn takes_over(&self) -> bool {
        self.purpose == Some(Purpose::TakeOver)
    }
}

impl Directory {
    /// Prepares a backup for a restore with this purpose, which replaces any purpose that the
    /// backup's own cluster had.
    #[must_use]
    pub fn restored_for(mut self, purpose: Purpose) -> Self {
        self.database.format = self.format().max(FORMAT_10);
        self.database.purpose = Some(purpose);

        // A cluster that is restored as a test (a rehearsal) calls no webhook. Its queues of
        // undelivered events would fill up, and then block erasures and imports, so drop the
        // endpoints and their queues.
        if purpose == Purpose::Rehearsal {
            self.database.webhooks = Webhooks::default();
        }
        self
    }

    /// Prepares the state for the new cluster incarnation that starts after the log store (etcd or
    /// PostgreSQL) was rolled back to an earlier state.
    ///
    /// A cluster that was restored as a test (a rehearsal) stays one. A restored cluster's
    /// permission to take over the original cluster's PostgreSQL outbox is dropped, because the
    /// rolled-back store may be a copy of the production cluster's store.
    #[must_use]
    pub fn resumed(mut self) -> Self {
        self.database.purpose.take_if(|purpose| *purpose == Purpose::TakeOver);
        self
    }

    /// Prepares a state for a new incarnation that refuses, until `until_ms`, every JWT that was
    /// issued before `issued_before`, in Unix seconds.
    #[must_use]
    pub fn revoking_tokens(mut self, issued_before: u64, until_ms: u64) -> Self {
        self.database.format = self.format().max(FORMAT_10);
        self.database.revocations.extend_cutoff(Cutoff { issued_before, until_ms });
        self
    }
}
