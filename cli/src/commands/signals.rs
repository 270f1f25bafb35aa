//! Handles the termination signals SIGINT (Ctrl-C), SIGTERM and SIGHUP.

use std::io;

use rollcall_server::platform::sighup_is_ignored;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output::failure::Failure;

/// Listens for termination signals. Once it has been created, they no longer kill the process.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if SIGHUP is ignored, as under `nohup`, or is handled separately.
    hang_up: Option<Signal>,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let to_failure =
            |error: io::Error| Failure::Refused(format!("cannot handle signals: {error}"));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).map_err(to_failure)?,
            terminate: signal(SignalKind::terminate()).map_err(to_failure)?,
            hang_up: match sighup_is_ignored() {
                true => None,
                false => Some(signal(SignalKind::hangup()).map_err(to_failure)?),
            },
        })
    }

    /// Stops treating SIGHUP as a termination signal, and returns a stream of it for the caller to handle.
    pub(crate) fn take_sighup(&mut self) -> Result<Signal, Failure> {
        self.hang_up = None;
        signal(SignalKind::hangup())
            .map_err(|error| Failure::Refused(format!("cannot handle signals: {error}")))
    }

    /// Waits for the next termination signal.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = async { self.hang_up.as_mut()?.recv().await }, if self.hang_up.is_some() => {}
        }
    }
}
