//! Ctrl-C, SIGTERM and SIGHUP: how a user, a supervisor or a closed terminal asks a command to end.

use std::io;

use rollcall_server::platform::sighup_is_ignored;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output::failure::Failure;

/// Listens for requests to end; from its creation on they no longer kill the process.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// None under `nohup`.
    hang_up: Option<Signal>,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let fault = |error: io::Error| Failure::Refused(format!("cannot handle signals: {error}"));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).map_err(fault)?,
            terminate: signal(SignalKind::terminate()).map_err(fault)?,
            hang_up: match sighup_is_ignored() {
                true => None,
                false => Some(signal(SignalKind::hangup()).map_err(fault)?),
            },
        })
    }

    /// From now on SIGHUP asks for something else than to end: it comes here.
    pub(crate) fn take_hang_ups(&mut self) -> Result<Signal, Failure> {
        self.hang_up = None;
        signal(SignalKind::hangup())
            .map_err(|error| Failure::Refused(format!("cannot handle signals: {error}")))
    }

    /// Waits for the next request to end.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = async { self.hang_up.as_mut()?.recv().await }, if self.hang_up.is_some() => {}
        }
    }
}
