//! This server's access to archived rooms, whose data is kept in *objects* in the archive's
//! storage.
//!
//! A read fetches the objects that it needs, and a write first loads them back into the replicated
//! state. The leader or coordinator also runs the *archiver*, which moves data to the storage.
//! `rollcall_replica::archive` decides which objects a request needs and what is archived.

mod backups;
mod budgets;
mod captures;
pub(crate) mod driver;
mod fetcher;
mod final_backup;
mod folders;
mod ledger;
mod loads;
mod losses;
mod other_backups;
mod probe;
pub(crate) mod reductions;
pub(crate) mod rules;
mod storage;
pub(crate) mod stored_backups;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rollcall_replica::Database;
use rollcall_replica::archive::RoomKey;
use rollcall_replica::operation::Operation;

pub(crate) use fetcher::{FetchedObjects, Fetcher, Progress};
pub(crate) use folders::Folders;
pub(crate) use ledger::{Party, Settled};
pub(crate) use loads::{Load, Loads};
pub(crate) use storage::Storage;

use crate::backend::Backend;
use crate::context::Context;
use crate::limits::quotas::Quotas;
use crate::limits::writes::Exceeded;

/// The archive's parts that all threads share.
pub(crate) struct Archive {
    pub(crate) storage: Arc<Storage>,
    pub(crate) fetcher: Arc<Fetcher>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) budgets: budgets::Budgets,
    pub(crate) backups: backups::Backups,
    pub(crate) captures: captures::Captures,
    pub(crate) other_backups: other_backups::OtherBackups,
    /// Whether a backup that ran out of memory is being repeated. During that attempt, this server
    /// refuses writes that would take the memory that the backup needs.
    needs_reserve: AtomicBool,
    pub(crate) final_backup: final_backup::FinalBackup,
    pub(crate) sweeps: driver::Sweeps,
    pub(crate) estimates: reductions::Estimates,
}

/// Why an object is not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The storage did not deliver the object, and there is no proof that the object is lost. The
    /// storage may be down, or may be an outdated copy. It may also lack the marker file that
    /// identifies the object's folder, as a wrong bucket would.
    Unreachable,
    /// The object of this room is missing or corrupt.
    Damaged(RoomKey),
    /// A limit, or a concurrent change of the room, prevents the request for now.
    Busy,
    /// The client has exceeded its rate limit for archived data. It must wait before the server
    /// fetches another object from the archive's storage for it.
    Overdrawn(Exceeded),
}

/// Whether this server needs the storage, for archived rooms or for backups.
pub(crate) fn is_in_use(database: &Database, context: &Context) -> bool {
    database.uses_archive() || context.backup_every().is_some()
}

impl Archive {
    pub(crate) fn new(
        context: &Arc<Context>,
        backend: &Arc<dyn Backend>,
        quotas: &Arc<Quotas>,
    ) -> Self {
        let storage = Arc::new(Storage::new(Arc::clone(context), Arc::clone(backend)));
        let fetcher = Arc::new(Fetcher::new(Arc::clone(&storage), quotas));
        let memory = Arc::clone(&context.memory);
        let loads = Arc::new(Loads::new(Arc::clone(&fetcher), Arc::clone(backend), memory));
        Self {
            storage,
            fetcher,
            loads,
            budgets: budgets::Budgets::default(),
            backups: backups::Backups::default(),
            captures: captures::Captures::default(),
            other_backups: other_backups::OtherBackups::default(),
            needs_reserve: AtomicBool::new(false),
            final_backup: final_backup::FinalBackup::default(),
            sweeps: driver::Sweeps::default(),
            estimates: reductions::Estimates::default(),
        }
    }

    /// Whether these writes must be refused, because they would take the memory that the running
    /// backup needs to complete (rule A23 of docs/internals/archive.md).
    pub(crate) fn starves_backup<'a>(
        &self,
        mut writes: impl Iterator<Item = Operation<'a>>,
    ) -> bool {
        self.needs_reserve.load(Ordering::Relaxed)
            && !self.storage.context.memory.has_reserve(0)
            && writes.any(Operation::stores_data)
    }
}
