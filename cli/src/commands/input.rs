//! Reads input lines on a dedicated thread, so that a blocked read does not delay process exit.

use std::io::BufRead as _;
use std::thread;

use tokio::sync::mpsc;

use crate::output::failure::Failure;

/// Returns a channel with the lines of standard input.
pub(crate) fn lines() -> Result<mpsc::Receiver<String>, Failure> {
    let next = || {
        let mut line = Vec::new();
        let count = std::io::stdin().lock().read_until(b'\n', &mut line).ok()?;
        // Invalid UTF-8 becomes replacement characters instead of ending the input.
        let text = String::from_utf8_lossy(&line);
        (count > 0).then(|| text.trim_end_matches(['\n', '\r']).to_owned())
    };
    lines_of(move || std::iter::from_fn(next))
}

/// Calls `read` on a new thread, and returns a channel with the lines that it yields.
pub(crate) fn lines_of<I: Iterator<Item = String>>(
    read: impl FnOnce() -> I + Send + 'static,
) -> Result<mpsc::Receiver<String>, Failure> {
    let (sender, receiver) = mpsc::channel(1);
    let forward = move || {
        // Sending fails once the receiver has been dropped.
        read().take_while(|line| sender.blocking_send(line.clone()).is_ok()).for_each(drop);
    };
    let started = thread::Builder::new().name("input".to_owned()).spawn(forward);
    started.map_err(|error| Failure::Refused(format!("cannot start the input thread: {error}")))?;
    Ok(receiver)
}
