//! Simulates the snapshot thread in small, randomly timed steps: it writes snapshots, prepares journal segments and
//! deletes obsolete files.

use std::io::ErrorKind;

use rollcall_storage::memory::Memory;
use rollcall_storage::{Failed, Folder as _, Journal, SnapshotJob, SnapshotWriter};

use super::disk::Disk;

/// Pending background storage work.
#[derive(Default)]
pub(super) struct Keeper {
    /// Whether a step is scheduled.
    pub(super) planned: bool,
    job: Option<SnapshotJob>,
    writing: Option<SnapshotWriter<Memory>>,
    spare: bool,
    obsolete: Vec<String>,
    /// Segment rollovers since the counter was last read. `written` counts snapshots in the same way.
    pub(super) rolled: u64,
    pub(super) written: u64,
}

impl Disk {
    /// Collects background work from the journal. Returns whether a step must be scheduled.
    pub(super) fn plan_step(&mut self) -> bool {
        let Some(journal) = self.journal.as_mut().filter(|_| !self.broken) else { return false };
        let keeper = &mut self.keeper;
        if keeper.job.is_none() && keeper.writing.is_none() {
            keeper.job = journal.poll_snapshot();
        }
        keeper.obsolete.append(&mut journal.take_obsolete());
        if journal.wants_spare() && !keeper.spare {
            keeper.spare = self.random.one_in(8);
        }
        let work = keeper.job.is_some()
            || keeper.writing.is_some()
            || keeper.spare
            || !keeper.obsolete.is_empty();
        work && !std::mem::replace(&mut keeper.planned, true)
    }

    /// Performs one step of background work.
    pub(super) fn step(&mut self) -> Result<(), Failed> {
        self.keeper.planned = false;
        let Some(journal) = self.journal.as_mut().filter(|_| !self.broken) else { return Ok(()) };
        let keeper = &mut self.keeper;
        keeper.obsolete.append(&mut journal.take_obsolete());
        if self.random.one_in(2) {
            for name in keeper.obsolete.drain(..) {
                // The next start removes any file that cannot be removed here.
                let _ = self.folder.remove(&name);
            }
        }
        if let Some(mut writer) = keeper.writing.take() {
            match room_permitting(writer.step())? {
                Some(Some(written)) => {
                    journal.snapshot_written(written);
                    keeper.written += 1;
                }
                Some(None) => keeper.writing = Some(writer),
                None => {
                    // If this cleanup fails, the next start removes the partial snapshot.
                    let _ = writer.give_up();
                    journal.snapshot_given_up();
                }
            }
        } else if keeper.spare && self.random.one_in(2) {
            keeper.spare = false;
            if let Some(file) =
                room_permitting(Journal::make_spare(&self.folder, self.settings, || {}))?
            {
                journal.offer_spare(file);
            }
        } else if let Some(job) = keeper.job.take() {
            keeper.writing = room_permitting(SnapshotWriter::new(self.folder.clone(), job))?;
            if keeper.writing.is_none() {
                journal.snapshot_given_up();
            }
        }
        Ok(())
    }
}

/// Maps a full disk to `None`. It is not fatal, because background work can be retried.
fn room_permitting<T>(done: Result<T, Failed>) -> Result<Option<T>, Failed> {
    match done {
        Ok(done) => Ok(Some(done)),
        Err(failed) if failed.why.kind() == ErrorKind::StorageFull => Ok(None),
        Err(failed) => Err(failed),
    }
}
