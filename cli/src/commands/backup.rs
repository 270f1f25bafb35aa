//! `rollcall backup`: saves the state of a running cluster to a file.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use rollcall_server::data;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};

use super::client;
use super::client::OperatorError;
use super::signals::Signals;
use crate::output;
use crate::output::counted;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;

/// Back up a running cluster to a file
///
/// Downloads a consistent snapshot from the first reachable server in --server: registrations, sessions with their
/// stored results, and the sequence counter. The snapshot includes every acknowledged write, and the cluster stays
/// available. A backup contains client ids, so it requires a token with the `admin` permission. Alternatively, run
/// this command on the server's machine, as the server's user, with a loopback address. An existing file is
/// replaced only after the new backup is complete on disk.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Backup {
    /// Write the backup to this file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    client: ClientArgs,
}

/// What `--json` prints.
#[derive(Serialize)]
struct BackupSummary {
    file: String,
    cluster: String,
    revision: u64,
    users: usize,
    next_number: u64,
    bytes: u64,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        // Handle signals, so that an interrupt also removes the partial file.
        let mut signals = Signals::listen()?;
        let taken = client::unless_interrupted(self.take(), &mut signals).await?;
        taken.ok_or_else(|| Failure::Refused("interrupted; no backup was written".to_owned()))
    }

    async fn take(self) -> Result<(), Failure> {
        let Self { file, client: args } = self;
        let deadline = Instant::now() + args.timeout_ms.0;
        let mut error = None;
        for server in &args.servers {
            let request = client::request_as_operator(&args, server, Method::GET, PATH);
            let response = match timeout_at(deadline, request).await {
                Ok(Ok(response)) => response,
                Ok(Err(OperatorError::Key(cause))) => return Err(cause),
                Ok(Err(OperatorError::Unreachable(cause))) => {
                    let cause = format!("{server}: {cause}");
                    error.get_or_insert_with(|| client::no_server_reachable(&args.servers, &cause));
                    continue;
                }
                Err(_) => break,
            };
            match response.status() {
                StatusCode::OK => return save(response, &file, &args).await,
                StatusCode::SERVICE_UNAVAILABLE => {
                    let cause = format!("{server} has no leader (no_quorum)");
                    error = Some(Failure::Refused(cause));
                }
                StatusCode::UNAUTHORIZED => return Err(client::refusal(server, response).await),
                // The error response may come from another program listening at that address, so try the next
                // server.
                _ => error = Some(client::refusal(server, response).await),
            }
        }
        Err(error.unwrap_or_else(|| client::no_server_reachable(&args.servers, "timed out")))
    }
}

/// Downloads the backup to a temporary file next to `file`, verifies it, and only then renames it.
async fn save(
    response: Response<Incoming>,
    file: &Path,
    client: &ClientArgs,
) -> Result<(), Failure> {
    let failed = |cause: &dyn std::fmt::Display| {
        Failure::Refused(format!("{}: {cause}; no backup was written", file.display()))
    };
    let mut unfinished = data::Unfinished::create(file).map_err(|error| failed(&error))?;
    let mut body = response.into_body();
    loop {
        // The timeout applies to each chunk, not to the whole download.
        let frame = timeout(client.timeout_ms.0, body.frame()).await;
        let frame = frame.map_err(|_| failed(&"the server stopped sending data"))?;
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| failed(&format_args!("download failed: {error}")))?;
        if let Ok(part) = frame.into_data() {
            unfinished.write_all(&part).map_err(|error| failed(&error))?;
        }
    }
    let taken = unfinished.finish().map_err(|error| failed(&error))?;
    if client.json {
        return output::json(&BackupSummary {
            file: file.display().to_string(),
            cluster: format!("{:016x}", taken.head.cluster.0),
            revision: taken.head.revision.0,
            users: taken.users,
            next_number: taken.head.next_number,
            bytes: taken.bytes,
        });
    }
    print_summary(file, &taken)
}

/// Prints a summary of a written backup file.
pub(super) fn print_summary(file: &Path, taken: &data::Taken) -> Result<(), Failure> {
    output::line(format_args!(
        "{}: {} at revision {}, next number {}, {} bytes",
        file.display(),
        counted(taken.users, "user"),
        taken.head.revision,
        taken.head.next_number,
        taken.bytes
    ))
}

/// The HTTP path that serves backups.
const PATH: &str = "/backup";

const EXAMPLES: &str = "\
EXAMPLES
  Back up on a server's machine:
    rollcall backup rollcall-2026-11-25.backup

  Back up a server on another port:
    rollcall backup today.backup --server ws://127.0.0.1:7201/ws

  To restore a backup, see rollcall help restore";
