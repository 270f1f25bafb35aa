//! The global allocator: jemalloc or the system's, with a count of the live allocations for
//! `memory_guard`.

#[cfg(not(feature = "jemalloc"))]
use std::alloc::System as Inner;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering};

#[cfg(feature = "jemalloc")]
use tikv_jemallocator::Jemalloc as Inner;

/// The size of the live allocations, give or take [`BATCH_BYTES`] per thread.
pub(crate) fn live_bytes() -> u64 {
    LIVE.load(Ordering::Relaxed).try_into().unwrap_or(0)
}

/// Turns transparent huge pages off for this process, unless an allocator's options ask for them.
///
/// Many kernels give them unasked, and each thread then takes several pages of 2 MiB. jemalloc's
/// `thp:never` does not prevent that.
pub(crate) fn avoid_huge_pages() {
    let mut options = ["_RJEM_MALLOC_CONF", "GLIBC_TUNABLES"].into_iter().flat_map(std::env::var);
    if !options.any(|options| asks_for_huge_pages(&options)) {
        // If a sandbox refuses the call, the memory guard still counts the pages.
        let _ = nix::sys::prctl::set_thp_disable(true);
    }
}

fn asks_for_huge_pages(options: &str) -> bool {
    let choices = ["thp:always", "thp:default", "metadata_thp:auto", "glibc.malloc.hugetlb=1"];
    choices.iter().any(|choice| options.contains(choice))
}

/// Returns freed pages to the kernel.
#[cfg(feature = "jemalloc")]
#[expect(unsafe_code, reason = "the safe wrapper has no call without a value")]
pub(crate) fn release() {
    // The index 4096 stands for all arenas.
    let name = c"arena.4096.purge";
    let none = std::ptr::null_mut();
    // SAFETY: the name is a static C string, and this control neither reads nor writes a value.
    unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), none, none.cast(), none, 0) };
}

/// Returns freed pages to the kernel.
#[cfg(all(not(feature = "jemalloc"), target_env = "gnu"))]
#[expect(unsafe_code, reason = "no crate wraps this glibc function")]
pub(crate) fn release() {
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
    }
    malloc_trim(0);
}

/// musl returns freed pages by itself.
#[cfg(all(not(feature = "jemalloc"), not(target_env = "gnu")))]
pub(crate) fn release() {}

struct Counting;

// SAFETY: each method passes its arguments to `Inner` and returns its result. Counting and
// releasing neither allocate nor panic.
#[expect(unsafe_code, reason = "an allocator has no safe interface")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        counted(unsafe { Inner.alloc(layout) }, footprint(layout.size()))
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        counted(unsafe { Inner.alloc_zeroed(layout) }, footprint(layout.size()))
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let change = footprint(size).wrapping_sub(footprint(layout.size()));
        let pointer = counted(unsafe { Inner.realloc(pointer, layout, size) }, change);

        // Recovery shrinks a journal segment while it decodes it, faster than the memory guard
        // samples.
        if size < layout.size() && layout.size() >= LARGE_BYTES {
            release();
        }
        pointer
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(footprint(layout.size()).wrapping_neg());
        unsafe { Inner.dealloc(pointer, layout) }
    }
}

/// The most memory that jemalloc takes for an allocation: it has four sizes per doubling, at most a
/// page apart, and adds a page to large ones. The requested size can be a fifth lower, which is all
/// the reserve of a full server.
#[inline]
fn footprint(size: usize) -> isize {
    // Most allocations are this small.
    if size <= 128 {
        return ((size + 15) & !15).cast_signed();
    }

    let step = (1_usize << (size.ilog2() - 2)).min(PAGE_BYTES);
    let padding = if size > 14 << 10 { 4096 } else { 0 };
    (((size + step - 1) & !(step - 1)) + padding).cast_signed()
}

#[inline]
fn counted(pointer: *mut u8, change: isize) -> *mut u8 {
    if !pointer.is_null() {
        count(change);
    }
    pointer
}

#[inline]
fn count(change: isize) {
    // An exiting thread may already have dropped its batch.
    if BATCH.try_with(|batch| batch.add(change)).is_err() {
        LIVE.fetch_add(change, Ordering::Relaxed);
    }
}

/// A thread's changes that [`LIVE`] does not include yet. All threads would otherwise contend for
/// one cache line.
struct Batch(Cell<isize>);

impl Batch {
    #[inline]
    fn add(&self, change: isize) {
        let sum = self.0.get().wrapping_add(change);
        if sum.unsigned_abs() < BATCH_BYTES {
            self.0.set(sum);
        } else {
            self.0.set(0);
            LIVE.fetch_add(sum, Ordering::Relaxed);
        }
    }
}

/// Helper threads come and go, so their remainders would add up over the years.
impl Drop for Batch {
    fn drop(&mut self) {
        LIVE.fetch_add(self.0.get(), Ordering::Relaxed);
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;
static LIVE: AtomicIsize = AtomicIsize::new(0);
thread_local! {
    static BATCH: Batch = const { Batch(Cell::new(0)) };
}
const BATCH_BYTES: usize = 64 << 10;
/// Shrinking an allocation of this size returns the freed pages at once.
const LARGE_BYTES: usize = 4 << 20;
/// jemalloc's page size, as `.cargo/config.toml` sets it.
const PAGE_BYTES: usize = if cfg!(target_arch = "aarch64") { 64 << 10 } else { 4 << 10 };

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::sync::Mutex;

    use super::*;

    /// Held by the tests that measure the whole process.
    static MEASURING: Mutex<()> = Mutex::new(());

    fn resident_mib() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
    }

    #[test]
    fn shrinking_a_large_allocation_returns_its_pages_at_once() {
        let _measuring = MEASURING.lock();
        let mut buffer = black_box(vec![1_u8; 128 << 20]);
        let before = resident_mib();

        buffer.truncate(64 << 20);
        buffer.shrink_to_fit();
        let after = resident_mib();
        black_box(buffer);

        assert!(after + 32 < before, "{before} MiB became {after} MiB");
    }

    #[test]
    fn a_footprint_is_a_size_class() {
        let sizes = [1, 16, 17, 129, 10_240, 10_241, 14_336, 16_000];
        assert_eq!(sizes.map(footprint), [16, 16, 32, 160, 10_240, 12_288, 14_336, 20_480]);
        assert_eq!(footprint((1 << 20) + 1).cast_unsigned(), (1 << 20) + PAGE_BYTES + 4096);
    }

    /// Other tests allocate at the same time, so the sizes are far above theirs. No page is
    /// touched.
    #[test]
    fn allocations_count_until_they_are_freed_even_if_their_thread_has_exited() {
        const UNIT: usize = 128 << 20;
        let _measuring = MEASURING.lock();
        let before = live_bytes() as f64;
        let units = || ((live_bytes() as f64 - before) / UNIT as f64).round() as i64;

        let mut buffer = black_box(vec![0_u8; UNIT]);
        assert_eq!(units(), 1);
        buffer.clear();
        buffer.shrink_to(1);
        assert_eq!(units(), 0);

        let allocate = || black_box(Vec::<u8>::with_capacity(32 << 10));
        let threads = (0..UNIT / (36 << 10)).map(|_| std::thread::spawn(allocate).join().unwrap());
        let buffers: Vec<_> = threads.collect();
        assert_eq!(units(), 1);
        drop(buffers);
        release();
        assert_eq!(units(), 0);
    }
}
