//! The memory guard, which watches this process's memory so that a server refuses growth before the
//! kernel kills it. Not a stable API.
//!
//! A server runs in a container of 1,000 MiB, and its rooms keep growing. Without the guard, the
//! kernel would kill it at the limit. Its peers hold the same data, so they would die too. Instead:
//!
//! 1. At 700 MiB, the memory is *low*. The server warns, and forgets its oldest ended sessions.
//! 2. At 800 MiB, the memory is *full*. Say that room state and messages then have 600 MiB. The
//!    server refuses every write that would take them beyond that size. If a back end deletes
//!    50 MiB, writes may add 50 MiB again, even before the memory has been freed.
//! 3. The memory above 800 MiB is the *reserve*, for work that a full server continues, such as
//!    accepting users and writing snapshots. At 880 MiB it is used up, and the server also refuses
//!    new users, joins, loads from the archive and events for webhooks that are behind.
//! 4. At 920 MiB, the memory is *exhausted*. The server refuses even returning clients, before
//!    their WebSocket upgrade.
//!
//! The first three stages end 20 MiB below their start, so that they do not flap. A server with at
//! most 100 users still admits more, because a back end must be able to connect and delete data.
//!
//! `limit` finds the limit, `pressure` decides what the samples mean, and `budgets` checks the
//! settings against the limit. `service/capacity.rs` refuses the requests.

pub(crate) mod budgets;
mod limit;
mod pressure;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_replica::consensus::config::Headroom;
use rollcall_replica::{Database, Directory};

use crate::config::Tuning;
use crate::platform::anonymous_bytes;
pub(crate) use limit::Limit;
use limit::Limits;
pub(crate) use pressure::{Level, Usage};
use pressure::{Pressure, Sample};

/// Hooks into the global allocator. The program must supply them, because a library cannot know
/// which allocator it runs on.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Allocator {
    live_bytes: fn() -> u64,
    release: fn(),
}

impl Allocator {
    /// Registers the functions that measure the live allocations and return freed memory to the
    /// kernel.
    ///
    /// Without them, a server cannot distinguish memory that holds data from memory that is free
    /// for reuse. It then warns when memory is low, but refuses no writes.
    pub fn declare(live_bytes: fn() -> u64, release: fn()) {
        ALLOCATOR.get_or_init(|| Self { live_bytes, release });
    }
}

/// The memory of this process, as last sampled.
pub(crate) struct Memory {
    limits: Limits,
    /// Whether the level is [`Level::Full`]. While it is not, writes need not lock `pressure`.
    is_full: AtomicBool,
    pressure: Mutex<Pressure>,
}

impl Memory {
    /// Finds the memory limit and takes the first sample.
    pub(crate) fn new(tuning: &Tuning) -> Arc<Self> {
        let limits = Limits::find(tuning.memory_limit_bytes);
        let pressure = Mutex::new(Pressure::new(tuning.memory_guard));
        let memory = Self { limits, is_full: AtomicBool::new(false), pressure };
        memory.sample(memory.limits.read(), 0);
        Arc::new(memory)
    }

    /// Keeps sampling until this is dropped. Sampling has its own thread, because the caller's
    /// thread is blocked while it loads the state, which is when the memory grows fastest.
    pub(crate) fn watch(self: &Arc<Self>, count_sockets: impl Fn() -> u64 + Send + 'static) {
        let Some(Usage { limit, .. }) = self.usage() else { return };
        if limit.bytes() < SMALLEST_LIMIT_MIB << 20 {
            tracing::warn!(
                "{limit} may not hold a full server's buffers; allow at least {SMALLEST_LIMIT_MIB} MiB, \
                 or use a machine with 512 MiB"
            );
        }

        let memory = Arc::downgrade(self);
        let thread = thread::Builder::new().name("memory".into());
        if let Err(error) = thread.spawn(move || run(&memory, count_sockets)) {
            tracing::warn!(%error, "cannot watch the memory; raise the limit of threads");
        }
    }

    /// The latest memory use, or `None` if the limit is unknown, as on macOS.
    pub(crate) fn usage(&self) -> Option<Usage> {
        self.pressure().usage()
    }

    /// Whether the memory is full, so that each write must be checked with [`Self::admits`].
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether a write may add `growth` bytes to the room state and messages, which now have
    /// `stored` bytes.
    pub(crate) fn admits(&self, stored: usize, growth: usize) -> bool {
        self.pressure().admits(stored, growth)
    }

    /// Records that room state and messages of `stored` bytes in total have fitted into memory. It
    /// does nothing while the memory is full.
    ///
    /// If the memory becomes full later and data is then deleted, writes may grow the data back to
    /// the recorded size.
    pub(crate) fn observe(&self, stored: usize) {
        self.pressure().observe(stored);
    }

    /// How many bytes the records of ended sessions may occupy while the memory is low. Returns
    /// `None` while there is no need to evict any of them.
    pub(crate) fn ended_session_bytes(&self) -> Option<u64> {
        self.pressure().ended_session_bytes()
    }

    /// Whether the reserve is used up: the memory use has reached 88% of the limit, or the resident
    /// size 92%. The server must then also refuse new users, joins, and events for a webhook that
    /// is behind. These take memory without adding state or messages, so [`Self::admits`] would let
    /// them grow until the kernel kills the server.
    pub(crate) fn lacks_reserve(&self) -> bool {
        self.is_full() && self.pressure().lacks_reserve
    }

    /// Whether the only memory left is the part that the kernel and the program's code need. The
    /// server then refuses new connections before their upgrade.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_full() && self.pressure().is_exhausted()
    }

    /// Drops the records of ended sessions from a restored backup if memory is short.
    ///
    /// A restored state is written to the replicated log as entries, so for a while the server
    /// holds two copies of it. This warns if both copies may still not fit.
    pub(crate) fn prepare_restore(&self, restored: &mut Directory) {
        self.sample(self.limits.read(), 0);
        if !self.headroom().fits_copy {
            restored.drop_ended_sessions();
            self.sample(self.limits.read(), 0);
        }

        if let Some(needed) = self.restore_shortfall(restored.database()) {
            warn_of_restore(needed);
        }
    }

    /// The memory limit that this server would need to start from a backup that holds the
    /// replicated state `database`. Returns `None` if the present limit is enough.
    pub(crate) fn restore_shortfall(&self, database: &Database) -> Option<u64> {
        self.pressure().shortfall(database.restore_overhead_bytes() as u64)
    }

    /// How many of the `stored` bytes of state and messages to move to the archive next.
    ///
    /// This is more than 0 only if the server already refuses new data for lack of memory, and its
    /// memory use has still grown. Loading archived rooms and fragmentation can cause that.
    pub(crate) fn surplus(&self, stored: usize) -> usize {
        self.pressure().surplus(stored)
    }

    /// The most bytes that one segment of the journal (the replicated log on disk), or the log
    /// between two snapshots, may hold. It is a 64th of the memory limit. It is `None` if the
    /// memory guard, which refuses writes when memory is full, is off.
    pub(crate) fn step_bytes(&self) -> Option<u64> {
        self.pressure().step_bytes()
    }

    /// Caps the default of `history_bytes`, the memory for each queue of changes that are retained
    /// for resuming subscribers, at a sixteenth of the memory limit. That lowers the default only
    /// if the memory limit is below 512 MiB.
    pub(crate) fn fit_history(&self, tuning: &mut Tuning) {
        if let (None, Some(bytes)) = (tuning.history_bytes, self.pressure().history_bytes()) {
            tuning.history_bytes = Some(tuning.history_bytes().min(bytes as usize));
        }
    }

    /// The size of the journal (the replicated log on disk) at which a snapshot must start. A
    /// restart holds the journal in memory beside the state, so a larger one might not fit.
    pub(crate) fn journal_bytes(&self) -> Option<u64> {
        self.pressure().journal_bytes()
    }

    pub(crate) fn headroom(&self) -> Headroom {
        self.pressure().headroom()
    }

    /// Whether this many more bytes would keep the memory use below 88% of the limit, and the
    /// resident size below its own maximum.
    ///
    /// A server refuses new data at 80%. The memory between the two levels is the *reserve* for
    /// work that must continue, such as loading an archived room. Such work calls this first.
    pub(crate) fn has_reserve(&self, bytes: usize) -> bool {
        self.pressure().has_reserve(bytes as u64)
    }

    /// The bytes that can be allocated before the memory use reaches 88% of the limit, where the
    /// reserve ends. Allocating them may make the server refuse writes, which begins at 80%.
    pub(crate) fn reserve(&self) -> u64 {
        self.pressure().reserve()
    }

    /// The bytes that can be allocated before the memory use reaches 70% of the limit, where the
    /// server starts to warn. Allocating them causes no warning and no refused write.
    pub(crate) fn spare(&self) -> u64 {
        self.pressure().spare()
    }

    /// By how many bytes the memory use exceeds 90% of the limit, or 0 if it does not. Above that
    /// level, the copy of the state that a running backup holds must stop growing.
    pub(crate) fn shortage(&self) -> u64 {
        self.pressure().shortage()
    }

    /// Takes a sample, and returns the time until the next.
    fn sample(&self, limit: Option<Limit>, sockets: u64) -> Duration {
        let measure = |limit| measure(limit, sockets * SOCKET_BYTES);
        let Some(mut sample) = limit.and_then(measure) else { return LIMIT_INTERVAL };
        let should_release = self.pressure().should_release(sample);
        if should_release && let Some(allocator) = ALLOCATOR.get() {
            (allocator.release)();
            sample = measure(sample.limit).unwrap_or(sample);
            self.pressure().released(sample);
        }

        let mut pressure = self.pressure();
        let before = pressure.usage().map_or(Level::Normal, |usage| usage.level);
        let usage = pressure.update(sample);
        self.is_full.store(usage.level == Level::Full, Ordering::Relaxed);
        let pause = pressure.pause();
        drop(pressure);

        if before == Level::Full && usage.level != Level::Full {
            tracing::info!("memory use has fallen; accepting writes that add data again");
        }
        if usage.level != before {
            log(usage);
        }
        pause.min(LIMIT_INTERVAL)
    }

    fn pressure(&self) -> MutexGuard<'_, Pressure> {
        self.pressure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Warns how much memory a server needs to start from the backup `database`, which this process has
/// loaded.
///
/// That server may have a lower memory limit than this process, so every large backup gets the
/// warning, even if it fits here.
pub(crate) fn describe_restore(database: &Database) {
    let Some(sample) = Limits::find(None).read().and_then(|limit| measure(limit, 0)) else {
        return;
    };
    let needed = sample.needed_for(database.restore_overhead_bytes() as u64);
    if needed > sample.limit.bytes().min(LARGE_RESTORE_BYTES) {
        warn_of_restore(needed);
    }
}

fn warn_of_restore(needed: u64) {
    let mib = needed.div_ceil(1 << 20);
    tracing::warn!(
        "a server needs a memory limit of about {mib} MiB for its first start from this backup"
    );
}

fn run(memory: &Weak<Memory>, count_sockets: impl Fn() -> u64) {
    let mut limit = None;
    let mut read_at = Instant::now();
    while let Some(memory) = memory.upgrade() {
        // The limit is read again regularly, because a container can be resized, and a process can
        // be moved to another cgroup.
        if limit.is_none() || read_at.elapsed() >= LIMIT_INTERVAL {
            limit = memory.limits.read().or(limit);
            read_at = Instant::now();
        }

        let pause = memory.sample(limit, count_sockets());
        drop(memory);
        thread::sleep(pause);
    }
}

/// Samples the process's memory. `kernel_bytes` is memory that counts toward the limit but not
/// toward the resident size, such as that of sockets.
fn measure(limit: Limit, kernel_bytes: u64) -> Option<Sample> {
    let live = ALLOCATOR.get().map(|allocator| (allocator.live_bytes)() + kernel_bytes);
    let resident = anonymous_bytes().map(|bytes| bytes + kernel_bytes);
    Some(Sample { limit, live, resident: resident.or(live)? })
}

fn log(Usage { used, limit, level }: Usage) {
    let used_mib = used >> 20;
    let limit_mib = limit.bytes() >> 20;
    match level {
        Level::Normal => tracing::info!(used_mib, limit_mib, "memory is no longer low"),
        Level::Low => {
            tracing::warn!(used_mib, limit_mib, "memory is low; add memory or delete data")
        }
        Level::Full => tracing::warn!(
            used_mib,
            limit_mib,
            "memory is nearly full; refusing writes that add data until memory is added or data is deleted"
        ),
    }
}

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();
/// The server warns if its memory limit is lower than this. The queues of writes and of replication
/// have fixed sizes, which would not fit into the memory that a full server keeps free.
const SMALLEST_LIMIT_MIB: u64 = 256;
/// A restore that needs less memory than this fits the smallest machines, and gets no warning.
const LARGE_RESTORE_BYTES: u64 = 100 << 20;
/// The kernel's memory for an idle TCP socket, with its file and its entry in an epoll set.
const SOCKET_BYTES: u64 = 4 << 10;
/// How often the limit is read again.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);
