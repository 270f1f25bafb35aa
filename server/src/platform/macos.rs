//! The macOS implementation of the platform calls; `linux.rs` documents what each is for.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use nix::libc;
use nix::time::ClockId;
use nix::unistd::Gid;
use rollcall_shared::time::Instant;
use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tempfile::NamedTempFile;
use tokio::io::Interest;
use tokio::net::TcpStream;

pub(crate) const OPEN_FILES: &str = "/dev/fd";

/// On macOS, `CLOCK_MONOTONIC_RAW` keeps counting during sleep and is never slewed.
pub(crate) fn now() -> Instant {
    let time = ClockId::from_raw(libc::CLOCK_MONOTONIC_RAW).now().expect("macOS has this clock");
    Instant::from_micros(u64::try_from(Duration::from(time).as_micros()).unwrap_or(u64::MAX))
}

/// The address of a named Unix socket, which only processes with the same `TMPDIR` find.
pub(crate) fn local_socket(name: &str) -> PathBuf {
    std::env::temp_dir().join(name)
}

/// A temporary file that only this user can read. It stays behind if the process is killed.
#[derive(Debug)]
pub(crate) struct PrivateFile(NamedTempFile);

impl PrivateFile {
    pub(crate) fn new(name: &str, content: &[u8]) -> io::Result<Self> {
        let mut file = NamedTempFile::with_prefix(format!("rollcall-{name}-"))?;
        file.write_all(content)?;
        Ok(Self(file))
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().to_owned()
    }
}

/// Opens a file if `accept` approves its metadata. macOS has no `O_PATH`, so the metadata is
/// checked again after opening, in case the file was swapped.
pub(crate) fn open_if(path: &Path, accept: impl Fn(&Metadata) -> bool) -> io::Result<Option<File>> {
    if !accept(&path.metadata()?) {
        return Ok(None);
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    Ok(accept(&file.metadata()?).then_some(file))
}

/// Uses `F_FULLFSYNC`, as `File::sync_all` does, because on macOS `fsync` leaves data in the
/// drive's cache.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fcntl_fullfsync(file)?)
}

pub(crate) fn preallocate(file: &File, bytes: u64) -> io::Result<()> {
    // Skip a file that is already long enough. On macOS, rustix emulates `fallocate` with
    // `F_PREALLOCATE` and `ftruncate`, which would shorten it.
    if file.metadata()?.len() >= bytes {
        return Ok(());
    }
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::NOTSUP) => file.set_len(bytes),
        reserved => Ok(reserved?),
    }
}

/// Does nothing, because macOS has no `posix_fadvise`.
pub(crate) fn drop_cache(_: &File) {}

/// Completes when the other side has closed the connection. If there is unread input, the close is
/// noticed only when this future is polled again.
pub(crate) async fn closed(stream: &TcpStream) {
    if !matches!(stream.peek(&mut [0]).await, Ok(1)) {
        return;
    }
    poll_fn(|cx| match ready!(pin!(stream.ready(Interest::READABLE)).poll(cx)) {
        Ok(state) if !state.is_read_closed() => Poll::Pending,
        _ => Poll::Ready(()),
    })
    .await;
}

/// Does nothing, because on macOS a nice value would apply to the whole process instead of one
/// thread.
pub(crate) fn set_thread_nice(_: i32) {}

/// The highest open file limit that this process may set. The hard limit on macOS is usually
/// unlimited, but `setrlimit` may reject more than `OPEN_MAX`.
pub(crate) fn max_open_files() -> Option<u64> {
    const OPEN_MAX: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    Some(limit.current?.max(limit.maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX)))
}

/// Resident memory is not reported on macOS.
pub(crate) fn resident_bytes() -> Option<u64> {
    None
}

/// Anonymous memory is not reported on macOS.
pub(crate) fn anonymous_bytes() -> Option<u64> {
    None
}

/// Whether SIGHUP is ignored, as under `nohup`. Installing a handler would undo that.
#[must_use]
#[expect(unsafe_code, reason = "no safe wrapper reads a signal's action")]
pub fn sighup_is_ignored() -> bool {
    let mut action = libc::sigaction { sa_sigaction: libc::SIG_DFL, sa_mask: 0, sa_flags: 0 };
    // SAFETY: with a null new action, the call only writes to `action`.
    unsafe { libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) };
    action.sa_sigaction == libc::SIG_IGN
}

#[expect(unsafe_code, reason = "nix has no `initgroups` for macOS")]
pub(super) fn init_groups(user: &CStr, group: Gid) -> bool {
    // SAFETY: `user` is NUL-terminated and outlives the call.
    unsafe { libc::initgroups(user.as_ptr(), group.as_raw().cast_signed()) == 0 }
}

/// Limits a socket's unsent bytes. On macOS this sets the size of the whole send buffer, which also
/// holds bytes that are sent but not acknowledged. So the limit is raised to at least 128 KiB.
pub(crate) fn limit_unsent(stream: &tokio::net::TcpStream, bytes: Option<u32>) {
    let bytes = bytes.map_or(2 << 20, |bytes| bytes.max(128 << 10));
    let _ = socket2::SockRef::from(stream).set_send_buffer_size(bytes as usize);
}

/// macOS does not report the time of a connection's last acknowledgement.
pub(crate) fn peer_silence(_: &TcpStream) -> Option<Duration> {
    None
}
