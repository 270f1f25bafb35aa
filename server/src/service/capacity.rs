//! This server's memory and disk: the refusal of growth, and the warnings and metrics that precede it.

use rollcall_replica::operation::Operation;
use rollcall_shared::wire::{Error, StatusWarning};

use super::{Service, error_texts};
use crate::health::{LOW_DISK, LOW_MEMORY};
use crate::memory::{Level, Usage};
use crate::telemetry::metrics::Scrape;

impl Service {
    /// Whether these writes add data while the memory is full. What other servers have admitted is always applied.
    pub(super) fn exceeds_memory<'a>(
        &self,
        writes: impl IntoIterator<Item = Operation<'a>>,
    ) -> bool {
        if !self.context.memory.is_full() {
            return false;
        }

        let database = &self.backend.state().database;
        self.lacks_memory_for(writes.into_iter().map(|write| database.growth(write)).sum())
    }

    /// Counts a refusal, and returns its error.
    pub(super) fn refuse_growth(&self) -> Error {
        self.context.metrics.limited("memory_guard");
        error_texts::memory_full()
    }

    /// Whether a write that adds this many bytes would be refused.
    pub(super) fn lacks_memory_for(&self, bytes: usize) -> bool {
        let memory = &self.context.memory;
        memory.is_full() && !memory.admits(self.backend.state().database.stored_bytes(), bytes)
    }

    pub(super) fn capacity_warnings(&self) -> impl Iterator<Item = StatusWarning> {
        self.memory_warning().into_iter().chain(self.disk_warning())
    }

    pub(super) fn add_memory(&self, now: &mut Scrape) {
        let Some(Usage { used, limit, .. }) = self.context.memory.usage() else { return };
        let help =
            "Memory in use by this process, without the page cache and freed memory, in bytes";
        now.gauge("memory_used_bytes", help, used);
        let help = "Memory limit of this process's cgroup, or else the machine's memory, in bytes";
        now.gauge("memory_limit_bytes", help, limit.bytes());
    }

    fn memory_warning(&self) -> Option<StatusWarning> {
        let Usage { used, limit, level } = self.context.memory.usage()?;
        if level == Level::Normal {
            return None;
        }
        let message = format!(
            "Server {} uses {} MiB of {limit}; add memory or delete data",
            self.context.node(),
            used >> 20
        );
        Some(StatusWarning::new(LOW_MEMORY.to_owned(), message))
    }

    fn disk_warning(&self) -> Option<StatusWarning> {
        let free = self.context.free_space.bytes()?;
        let (snapshot, journal) = self.context.metrics.storage().sizes();

        // See "Disk space" in docs/operations/storage.md.
        let largest = 4 * snapshot.max(self.context.config.tuning.journal_bytes);
        let needed = largest.saturating_sub(snapshot + journal) + DISK_RESERVE_BYTES;
        if free >= needed {
            return None;
        }
        let message = format!(
            "Server {} has {} MiB of disk space left, and its data directory can grow by {} MiB; free space or \
             enlarge the volume",
            self.context.node(),
            free >> 20,
            needed >> 20
        );
        Some(StatusWarning::new(LOW_DISK.to_owned(), message))
    }
}

/// The space for preallocated journal segments and for a restart.
const DISK_RESERVE_BYTES: u64 = 44 << 20;
