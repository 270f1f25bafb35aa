//! The Linux implementation of the platform calls.

mod clock;

use std::ffi::CStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc;
use nix::unistd::Gid;
use rustix::fs::{Advice, FallocateFlags, MemfdFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::io::Interest;
use tokio::net::TcpStream;

pub(crate) use clock::now;

/// The directory that lists this process's file descriptors.
pub(crate) const OPEN_FILES: &str = "/proc/self/fd";

/// The address of the Unix socket `name` in Linux's abstract namespace. Such a socket needs no
/// file, and is visible to exactly the processes that share this one's loopback interface.
pub(crate) fn local_socket(name: &str) -> PathBuf {
    format!("\0{name}").into()
}

/// A file that only this user can read. It is in memory and disappears with the process.
#[derive(Debug)]
pub(crate) struct PrivateFile(File);

impl PrivateFile {
    pub(crate) fn new(name: &str, content: &[u8]) -> io::Result<Self> {
        let mut file = File::from(rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC)?);
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.write_all(content)?;
        Ok(Self(file))
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }
}

/// Opens an untrusted path only if its metadata is acceptable: opening a device can have side
/// effects.
pub(crate) fn open_if(path: &Path, accept: impl Fn(&Metadata) -> bool) -> io::Result<Option<File>> {
    let found = File::from(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
    let reopen = || File::open(format!("{OPEN_FILES}/{}", found.as_raw_fd()));
    accept(&found.metadata()?).then(reopen).transpose()
}

/// Makes a file's content survive a power failure.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Extends a file to `bytes` and reserves the disk space.
pub(crate) fn preallocate(file: &File, bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Without `fallocate`, a full disk is detected only at the write.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(bytes),
        reserved => Ok(reserved?),
    }
}

/// Asks the kernel to serve the next reads of a file from the disk. Best effort.
pub(crate) fn drop_cache(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

/// Completes when the other side has closed the connection. Unread input stays readable.
pub(crate) async fn closed(stream: &TcpStream) {
    // `PRIORITY` waits for TCP urgent data, but the wait also ends when the other side closes.
    // Tokio does not register a `TcpStream` for urgent data, so only a close ends this wait.
    let _ = stream.ready(Interest::PRIORITY).await;
}

/// Sets the calling thread's nice value. Without permission to lower it, it stays unchanged.
pub(crate) fn set_thread_nice(nice: i32) {
    let _ = rustix::process::setpriority_process(None, nice);
}

/// The highest limit of open files that this process may set; `None` is unlimited.
pub(crate) fn max_open_files() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// This process's resident memory.
pub(crate) fn resident_bytes() -> Option<u64> {
    Some(status_field("VmRSS:")?.parse::<u64>().ok()? * 1024)
}

/// The part of this process's resident memory that the kernel cannot reclaim without swap.
pub(crate) fn anonymous_bytes() -> Option<u64> {
    Some(status_field("RssAnon:")?.parse::<u64>().ok()? * 1024)
}

/// Whether SIGHUP is ignored, as under `nohup`. Installing a handler would undo that.
#[must_use]
pub fn sighup_is_ignored() -> bool {
    let ignored = status_field("SigIgn:").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
    // SIGHUP is signal 1, so it is the lowest bit of the mask of ignored signals.
    ignored.is_some_and(|mask| mask & 1 == 1)
}

pub(super) fn init_groups(user: &CStr, group: Gid) -> bool {
    nix::unistd::initgroups(user, group).is_ok()
}

fn status_field(name: &str) -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next().map(str::to_owned)
}

/// Limits the unsent bytes in a socket's kernel buffer, or with `None` restores the system default.
/// Errors are ignored, because the socket also works without the limit.
pub(crate) fn limit_unsent(stream: &tokio::net::TcpStream, bytes: Option<u32>) {
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes.unwrap_or(0));
}

/// The time since the peer's last TCP acknowledgement, if the kernel is retransmitting without a
/// response. A peer that reads slowly or not at all still acknowledges window probes, so it does
/// not count as silent. `TCP_USER_TIMEOUT` is not used, because it would close such a connection
/// too.
pub(crate) fn peer_silence(stream: &TcpStream) -> Option<Duration> {
    let info = tcp_info(stream)?;

    let misses_data =
        info.tcpi_retransmits > 0 && info.tcpi_last_data_sent < info.tcpi_last_ack_recv;
    // Require two unanswered TCP probes, because the response to a single one may still be in
    // flight.
    let misses_probes = info.tcpi_probes > 1;
    (misses_data || misses_probes).then(|| Duration::from_millis(info.tcpi_last_ack_recv.into()))
}

#[expect(unsafe_code, reason = "no safe wrapper reads `TCP_INFO`")]
fn tcp_info(stream: &TcpStream) -> Option<libc::tcp_info> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    let target = (&raw mut info).cast();

    // SAFETY: the kernel writes at most `length` bytes to `target`.
    let status = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            target,
            &raw mut length,
        )
    };
    (status == 0).then_some(info)
}
