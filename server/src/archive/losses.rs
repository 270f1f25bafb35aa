//! Records in the log which objects are lost, so that every server reports them.
//!
//! A reader only names an object whose result contradicts its stub. This module reads that object again on storage
//! that is proven current, because the reader may have met an outage or an outdated copy.

use std::convert::Infallible;

use futures::{StreamExt as _, stream};
use rollcall_archive::Error;
use rollcall_replica::archive::Archived;
use tokio::sync::{Mutex, mpsc};

use super::Storage;
use crate::backend::Backend;

/// The queue of objects to read again.
pub(crate) struct Losses {
    sender: mpsc::Sender<Archived>,
    receiver: Mutex<mpsc::Receiver<Archived>>,
}

impl Losses {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED);
        Self { sender, receiver: Mutex::new(receiver) }
    }

    /// Notes the result of a read. A full queue drops it, and the object's next read repeats it.
    pub(super) fn note(&self, archived: &Archived, is_lost: bool) {
        if archived.is_lost() != is_lost {
            let _ = self.sender.try_send(archived.clone());
        }
    }

    /// Like [`Losses::note`], but waits for space, so that a verification counts every object.
    pub(crate) async fn note_all(&self, archived: &Archived, is_lost: bool) {
        if archived.is_lost() != is_lost {
            let _ = self.sender.send(archived.clone()).await;
        }
    }
}

/// Runs until dropped.
pub(super) async fn run(storage: &Storage, backend: &dyn Backend) -> Infallible {
    let mut receiver = storage.losses.receiver.lock().await;
    let queued = stream::poll_fn(|task| receiver.poll_recv(task));
    queued.for_each_concurrent(READS, async |it| _ = record(storage, backend, it).await).await;
    unreachable!("the storage owns a sender")
}

async fn record(storage: &Storage, backend: &dyn Backend, archived: Archived) -> Option<()> {
    // An earlier entry of the queue may have recorded the change.
    let is_lost = !archived.is_lost();
    let call = backend.state().database.report_loss(&archived, is_lost)?;
    let probe = backend.state().database.archive_probe()?;
    storage.check(probe).await.ok()?;
    let is_intact = match storage.get(&archived.id().to_string()).await {
        Ok(bytes) => archived.check(&bytes).is_ok(),
        Err(Error::Missing) => false,
        Err(Error::Unreachable(_)) => return None,
    };
    if is_intact != is_lost {
        backend.calls().call(call).await.ok()?;
    }
    Some(())
}

const QUEUED: usize = 256;
const READS: usize = 8;
