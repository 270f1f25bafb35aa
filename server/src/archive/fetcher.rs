//! Fetches archived objects from the storage, and keeps one cache of them for all threads that
//! serve clients (shards). The [`Ledger`] decides what is fetched and what stays cached.
//!
//! A fetch runs as a task on the thread that requested it, which saves two wake-ups of another
//! thread. The storage's I/O itself does not run on that thread.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_replica::Database;
use rollcall_replica::archive::{Archived, Object, ObjectId};

use super::Failure;
use super::ledger::{Item, Ledger, Lookup, Party, Settled};
use super::storage::Storage;
use crate::limits::quotas::{Quotas, Share};
use crate::limits::writes::Payer;
use crate::runtime::clock;
use crate::telemetry::top::Measure;

pub(crate) struct Fetcher {
    storage: Arc<Storage>,
    quotas: Arc<Quotas>,
    inner: Mutex<Inner>,
}

struct Inner {
    ledger: Ledger<Archived>,
    /// Counts the memory of the fetched objects toward the server's limit `buffer_bytes`.
    share: Share,
    workers: usize,
}

/// Objects that were fetched from the archive for one request. Until this is dropped, their memory
/// counts against the limit of the requesting subject or address (`party`).
pub(crate) struct FetchedObjects {
    fetcher: Arc<Fetcher>,
    party: Party,
    objects: Vec<Arc<Object>>,
}

/// The state of a request for objects.
pub(crate) enum Progress {
    Ready(FetchedObjects),
    /// Some objects are still being fetched, and the caller must ask again once this completes. The
    /// fetches continue even if the caller stops waiting.
    Pending(Settled),
}

impl Fetcher {
    pub(super) fn new(storage: Arc<Storage>, quotas: &Arc<Quotas>) -> Self {
        let ledger = Ledger::new(quotas.buffered().1);
        // The cache's memory counts toward `buffer_bytes`, the server's memory limit for connection
        // buffers. That memory is accounted by client IP address, so book the cache under the
        // loopback address, which has no per-address limit. The `Ledger` separately limits the
        // cached bytes of each subject or address.
        let share = quotas.share(Ipv4Addr::LOCALHOST.into());
        Self {
            storage,
            quotas: Arc::clone(quotas),
            inner: Mutex::new(Inner { ledger, share, workers: 0 }),
        }
    }

    /// The memory, in bytes, of the fetched objects: those in the cache, and those kept for a
    /// request that still needs them.
    pub(crate) fn bytes(&self) -> usize {
        self.lock().ledger.bytes()
    }

    /// The most memory that the objects of one request may take.
    pub(crate) fn request_limit(&self) -> usize {
        self.lock().ledger.request_limit()
    }

    /// Returns the `needed` objects, which must be distinct, if all are in memory. Otherwise it
    /// starts or joins their fetches, and charges each new fetch to the rate limit of `payer`.
    pub(crate) fn get(
        self: &Arc<Self>,
        party: &Party,
        payer: &Payer,
        needed: &[Archived],
    ) -> Result<Progress, Failure> {
        let mut inner = self.lock();
        let lookup = inner.ledger.get(party, needed, clock::now(), |missing| {
            let bytes = missing.iter().copied().map(cost).sum();
            self.quotas.charge_load(payer, bytes).map_err(Failure::Overdrawn)?;
            self.count(party, missing);
            Ok(())
        });
        while inner.workers < WORKERS
            && let Some(first) = inner.ledger.next_fetch()
        {
            inner.workers += 1;
            tokio::spawn(Arc::clone(self).work(first));
        }
        evict(inner);
        match lookup {
            Lookup::Ready(objects) => Ok(Progress::Ready(FetchedObjects {
                fetcher: Arc::clone(self),
                party: party.clone(),
                objects,
            })),
            Lookup::Pending(settled) => Ok(Progress::Pending(settled)),
            Lookup::Failed(failure) => {
                // Refund the rate limit's charge for the failed fetches. They transferred nothing,
                // and a client's retries during an outage of the storage must not use up its limit.
                if failure == Failure::Unreachable {
                    let is_outage = !needed.iter().any(Archived::is_unreadable);
                    let failed = needed.iter().filter(|it| is_outage || it.is_unreadable());
                    self.quotas.refund_load(payer, failed.map(cost).sum());
                }
                Err(failure)
            }
        }
    }

    /// Waits for the objects. Dropping the future does not stop their fetches.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        party: &Party,
        payer: &Payer,
        needed: &[Archived],
    ) -> Result<FetchedObjects, Failure> {
        loop {
            match self.get(party, payer, needed)? {
                Progress::Ready(held) => return Ok(held),
                Progress::Pending(settled) => settled.wait().await,
            }
        }
    }

    /// Drops the cached copy of an object to which the replicated state no longer refers.
    pub(super) fn forget(&self, id: ObjectId) {
        let mut inner = self.lock();
        let _object = inner.ledger.forget(id);
        evict(inner);
    }

    /// Frees the objects of abandoned requests and those that were not used recently.
    pub(super) fn expire(&self) {
        let mut inner = self.lock();
        inner.ledger.expire(clock::now());
        evict(inner);
    }

    /// Counts new fetches for `rollcall top`, under the subject or address that started them and
    /// under their rooms.
    fn count(&self, party: &Party, started: &[&Archived]) {
        let mut recorder = self.storage.context.top.recorder();
        let client = recorder.identify(party.clone());
        recorder.add_client(&client, Measure::ArchiveFetches, started.len() as u64);
        for room in started.iter().filter_map(|it| it.room.name()) {
            recorder.add_room(&room, Measure::ArchiveFetches, 1);
        }
    }

    async fn work(self: Arc<Self>, first: Archived) {
        let mut next = Some(first);
        while let Some(archived) = next {
            let id = archived.id();
            let result = self.storage.fetch(archived).await;
            let mut inner = self.lock();
            inner.ledger.settle(id, result);
            next = inner.ledger.next_fetch();
            inner.workers -= usize::from(next.is_none());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many bytes a read is charged, against the rate limit for archived data, for fetching this
/// object.
///
/// A write that needs the object is charged far more, because it must load the object back into
/// memory through the replicated log, and the data must later be uploaded again.
fn cost(archived: &Archived) -> usize {
    (archived.size() as usize / FETCHED_PER_BYTE).max(MIN_FETCH_COST)
}

fn evict(mut inner: MutexGuard<'_, Inner>) {
    let evicted = inner.ledger.evict(clock::now());
    let bytes = inner.ledger.bytes();
    inner.share.set(bytes);
    drop(inner);
    drop(evicted);
}

impl FetchedObjects {
    /// A copy of `database` in which reads also see the room data of these objects, which were
    /// fetched from the archive's storage. `database` itself is not changed.
    pub(crate) fn attach_to(&self, database: &Database) -> Database {
        let mut database = database.clone();
        self.objects.iter().for_each(|object| _ = database.attach(object));
        database
    }

    pub(crate) fn contains(&self, id: ObjectId) -> bool {
        self.objects.iter().any(|object| object.id() == id)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.objects.iter().map(|object| object.bytes()).sum()
    }

    /// Releases the objects that `keeps` rejects.
    pub(crate) fn retain(&mut self, keeps: impl Fn(ObjectId) -> bool) {
        let (kept, objects) = self.objects.drain(..).partition(|object| keeps(object.id()));
        self.objects = kept;
        drop(Self { fetcher: Arc::clone(&self.fetcher), party: self.party.clone(), objects });
    }

    pub(crate) fn objects(&self) -> &[Arc<Object>] {
        &self.objects
    }
}

impl Drop for FetchedObjects {
    fn drop(&mut self) {
        let (mut inner, now) = (self.fetcher.lock(), clock::now());
        self.objects.iter().for_each(|object| inner.ledger.release(&self.party, object.id(), now));
    }
}

impl Item for Archived {
    type Id = ObjectId;
    type Value = Arc<Object>;

    fn id(&self) -> ObjectId {
        self.id()
    }

    fn bytes(&self) -> usize {
        self.bytes()
    }
}

/// The rate limit for archived data counts this many fetched bytes as one byte, so that reading an
/// object costs less than loading it for a write.
const FETCHED_PER_BYTE: usize = 16;
/// The least that one fetch is charged against the rate limit, in bytes. Even a tiny object has a
/// cost, because storage providers bill each request.
const MIN_FETCH_COST: usize = 1024;
/// The most fetches at a time.
const WORKERS: usize = 32;
