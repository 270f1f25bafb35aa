//! What is typed or piped in, line by line. It is read by a thread of its own, for which the end of the process does not
//! wait.

use std::io::BufRead as _;
use std::thread;

use tokio::sync::mpsc;

use crate::output::failure::Failure;

/// The lines of standard input.
pub(crate) fn lines() -> Result<mpsc::Receiver<String>, Failure> {
    let next = || {
        let mut line = Vec::new();
        let count = std::io::stdin().lock().read_until(b'\n', &mut line).ok()?;
        // What is no text is shown as such, and does not end it.
        let text = String::from_utf8_lossy(&line);
        (count > 0).then(|| text.trim_end_matches(['\n', '\r']).to_owned())
    };
    lines_of(move || std::iter::from_fn(next))
}

/// What this gives, made by the thread that reads it.
pub(crate) fn lines_of<I: Iterator<Item = String>>(
    read: impl FnOnce() -> I + Send + 'static,
) -> Result<mpsc::Receiver<String>, Failure> {
    let (sender, receiver) = mpsc::channel(1);
    let pass_on = move || {
        // An error says that nobody waits for more.
        read().take_while(|line| sender.blocking_send(line.clone()).is_ok()).for_each(drop);
    };
    let started = thread::Builder::new().name("input".to_owned()).spawn(pass_on);
    started.map_err(|error| Failure::Refused(format!("cannot start the input thread: {error}")))?;
    Ok(receiver)
}
