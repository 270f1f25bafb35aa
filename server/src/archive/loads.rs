//! Submits archived objects to the log, for the writes that need their rooms in memory.
//!
//! This is called a *load*. It continues even if the write that started it gives up, and later
//! writes for the same object wait for the same load. If this server stops midway, the archiver on
//! the leader or coordinator finishes the load.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use rollcall_replica::archive::{Archived, Object, ObjectId};
use rollcall_replica::command::{Call, Called};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use super::Failure;
use super::fetcher::Fetcher;
use super::ledger::{Party, RETRY_WITHIN};
use crate::backend::Backend;
use crate::limits::writes::Payer;
use crate::memory::Memory;

pub(crate) struct Loads {
    fetcher: Arc<Fetcher>,
    backend: Arc<dyn Backend>,
    running: Mutex<HashMap<ObjectId, watch::Receiver<Outcome>>>,
    /// Limits how many bytes of archived objects have been submitted to the replicated log and are
    /// not applied yet.
    window: Semaphore,
    memory: Arc<Memory>,
    /// The total data size, in bytes, of the archived objects that are being loaded into memory.
    loading_bytes: AtomicUsize,
}

/// A running load, which brings an archived object back into memory through the replicated log.
pub(crate) struct Load(watch::Receiver<Outcome>);

type Outcome = Option<Result<(), Failure>>;

impl Loads {
    pub(super) fn new(
        fetcher: Arc<Fetcher>,
        backend: Arc<dyn Backend>,
        memory: Arc<Memory>,
    ) -> Self {
        Self {
            fetcher,
            backend,
            running: Mutex::default(),
            window: Semaphore::new(WINDOW_BYTES),
            memory,
            loading_bytes: AtomicUsize::new(0),
        }
    }

    /// Whether the memory limit allows loads of this size. A load needs twice its size, because it
    /// holds the fetched object as well as the loaded data.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.memory.has_reserve(2 * bytes)
    }

    /// Whether this object is already being loaded, so that [`Loads::start`] would start no new
    /// load.
    pub(crate) fn is_running(&self, archived: &Archived) -> bool {
        self.running().contains_key(&archived.id())
    }

    /// Starts loading an archived object back into memory through the replicated log. If that
    /// object is already being loaded, this returns the running load instead.
    ///
    /// `refund` gives back what the caller was charged against its rate limit. It is called if no
    /// new load starts, or if the new load fails.
    pub(crate) fn start(
        self: &Arc<Self>,
        party: &Party,
        archived: Archived,
        refund: impl FnOnce() + Send + 'static,
    ) -> Load {
        let (id, mut running) = (archived.id(), self.running());
        if let Some(outcome) = running.get(&id).cloned() {
            if outcome.borrow().is_some() {
                running.remove(&id);
            }
            refund();
            return Load(outcome);
        }
        let (report, outcome) = watch::channel(None);
        running.insert(id, outcome.clone());
        let (loads, party) = (Arc::clone(self), party.clone());
        tokio::spawn(async move {
            let bytes = archived.bytes();
            let others = loads.loading_bytes.fetch_add(bytes, Ordering::Relaxed);
            let result = if loads.fits(others + bytes) {
                loads.run(&party, archived).await
            } else {
                Err(Failure::Busy)
            };
            loads.loading_bytes.fetch_sub(bytes, Ordering::Relaxed);

            // With slow storage, the client's write may time out before the load finds that the
            // object is damaged. The error is then kept for a while, so that the write's retry
            // receives it.
            let is_kept =
                matches!(result, Err(Failure::Damaged(_))) && report.receiver_count() == 1;
            if result.is_err() {
                refund();
            }
            if is_kept {
                report.send_replace(Some(result));
                sleep(RETRY_WITHIN).await;
                loads.running().retain(|_, it| !it.same_channel(&report.subscribe()));
            } else {
                loads.running().remove(&id);
                report.send_replace(Some(result));
            }
        });
        Load(outcome)
    }

    async fn run(&self, party: &Party, archived: Archived) -> Result<(), Failure> {
        // An object is loaded in several log entries, and each takes space in the log even if it is
        // refused when it is applied. So submit none while the room's memory budget is full.
        let has_space = || !self.backend.state().database.blocks_load(&archived);
        let mut held = None;
        for pause_ms in PAUSES_MS {
            if held.is_none() && has_space() {
                // Fetch the object without charging a rate limit. The write that started this load
                // was already charged for all of it, including the fetch.
                let (exempt, needed) = (Payer::default(), std::slice::from_ref(&archived));
                held = Some(self.fetcher.fetch(party, &exempt, needed).await?);
            }
            if let Some(fetched) = held.as_ref().filter(|_| has_space())
                && self.submit(&archived, &fetched.objects()[0]).await
            {
                drop(held);
                self.fetcher.forget(archived.id());
                return Ok(());
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
        Err(Failure::Busy)
    }

    /// Submits the pieces of an archived object that are not loaded yet to the log, in order and
    /// one per entry. Returns whether all were applied.
    async fn submit(&self, archived: &Archived, object: &Arc<Object>) -> bool {
        let mut parts = self.backend.state().database.load_calls(object);
        let bytes = archived.bytes().min(PART_BYTES) as u32;
        // The object is split into parts, one per log entry. Wait for the first part's result
        // before submitting the others. The first part reserves memory for the whole object, so it
        // is the only one that a full budget can refuse.
        if let Some(first) = parts.next()
            && !self.submit_part(first, bytes).await
        {
            return false;
        }
        // Each part waits for the semaphore `window` before it is submitted. That semaphore serves
        // its waiters in order, so the parts keep their order although several are in flight.
        let submitted = stream::iter(parts).map(|part| self.submit_part(part, bytes));
        submitted.buffered(WINDOW_BYTES / PART_BYTES).all(std::future::ready).await
    }

    async fn submit_part(&self, part: Call, bytes: u32) -> bool {
        let _permit = self.window.acquire_many(bytes).await;
        matches!(self.backend.calls().call(part).await, Ok(Called::Done))
    }

    fn running(&self) -> MutexGuard<'_, HashMap<ObjectId, watch::Receiver<Outcome>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Load {
    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(*self.0.borrow(), Some(Ok(())))
    }

    /// Waits for the load. After a success, the object's data is in the backend's state.
    pub(crate) async fn wait(mut self) -> Result<(), Failure> {
        let outcome = self.0.wait_for(Option::is_some).await;
        outcome.ok().and_then(|it| it.clone()).unwrap_or(Err(Failure::Busy))
    }
}

/// The most bytes of archived objects that a server has submitted to the log and not yet seen
/// applied. The limit keeps the loading of archived rooms from delaying other writes.
const WINDOW_BYTES: usize = 1 << 20;
const PART_BYTES: usize = 256 << 10;
/// The pauses between the attempts to load an archived object into memory. An attempt fails if one
/// of its log entries is refused, or if the room's memory budget is full. In that case the archiver
/// must first move other data out.
const PAUSES_MS: [u64; 6] = [10, 20, 40, 80, 160, 320];
