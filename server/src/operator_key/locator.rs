//! Tells the processes of this machine where the operator key's file is.
//!
//! An HTTP response must not reveal that path. A remote caller could get it through a local proxy,
//! which looks like a local client if it adds no header. So the response names a Unix socket, which
//! only local processes can reach, and that socket sends the path.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;

use crate::platform::local_socket;

/// A Unix socket that sends a path to every connection.
#[derive(Debug)]
pub(super) struct Locator {
    pub(super) name: String,
    socket: Socket,
}

impl Locator {
    pub(super) fn bind() -> io::Result<Self> {
        let name = super::random()?;
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&address(&name)?)?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(Self { name, socket })
    }

    pub(super) async fn serve(&self, file: &Path) -> Infallible {
        loop {
            // Accepting usually fails for lack of file descriptors, which is temporary, so try
            // again.
            let Err(error) = self.accept(file).await;
            tracing::debug!(%error, "cannot send the operator key's path");
            tokio::time::sleep(ERROR_PAUSE).await;
        }
    }

    async fn accept(&self, file: &Path) -> io::Result<Infallible> {
        let listener = UnixListener::from_std(self.socket.try_clone()?.into())?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            // The path fits into a new socket's buffer, so this write completes even if the
            // connected process never reads.
            stream.write_all(file.as_os_str().as_bytes()).await.ok();
        }
    }
}

impl Drop for Locator {
    fn drop(&mut self) {
        let address = self.socket.local_addr().ok();
        if let Some(file) = address.as_ref().and_then(SockAddr::as_pathname) {
            std::fs::remove_file(file).ok();
        }
    }
}

/// Reads the path from the socket with this name. Neither the name nor the path can be trusted,
/// because the server has not been authenticated yet.
pub(super) fn ask(name: &[u8]) -> io::Result<PathBuf> {
    let name = str::from_utf8(name).ok().filter(|it| it.bytes().all(|it| it.is_ascii_hexdigit()));
    let name = name.ok_or_else(|| io::Error::other("the socket's name is invalid"))?;

    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // The write timeout also limits `connect`.
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(&address(name)?)?;

    let mut path = Vec::new();
    socket.take(PATH_BYTES).read_to_end(&mut path)?;
    Ok(OsString::from_vec(path).into())
}

fn address(name: &str) -> io::Result<SockAddr> {
    SockAddr::unix(local_socket(&format!("rollcall-key-{name}")))
}

const BACKLOG: i32 = 128;
const ERROR_PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);
const PATH_BYTES: u64 = 4096;
