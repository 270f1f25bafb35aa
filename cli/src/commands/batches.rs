//! Groups the lines of standard input into atomic writes, so that they share a round trip.
//!
//! A batch takes only the lines that are already waiting, and the next starts after its result. So
//! a lone line goes at once, and no line follows a failed one. If line 7 of a batch is too large,
//! the server applies none of it. The lines are then repeated singly, which writes lines 1 to 6.

use std::time::Duration;

use rollcall_shared::limits::BATCH_MESSAGES;
use tokio::time::Instant;

use super::input::{self, Lines};
use crate::output::failure::Failure;

/// Why a batch failed.
pub(super) enum BatchError {
    /// No line was applied, and the cause may be a single line or the size of the batch.
    Rejected(Failure),
    /// The batch's lines must not be sent again, because that would not help or could apply a line
    /// twice.
    Fatal(Failure),
}

impl From<Failure> for BatchError {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Self {
        let (BatchError::Rejected(failure) | BatchError::Fatal(failure)) = error;
        failure
    }
}

/// Passes the lines of standard input to `write`, at most `max_lines` at once. It must apply all of
/// them or none.
pub(super) async fn for_each_batch(
    max_lines: usize,
    mut write: impl AsyncFnMut(&[String]) -> Result<(), BatchError>,
) -> Result<(), Failure> {
    let mut lines = input::lines(max_lines)?;
    let mut limit = 1;
    let mut finished = 0;
    while let Some(line) = lines.recv().await {
        let mut batch = vec![line?];
        let read = add_waiting(&mut batch, &mut lines, limit);

        let started = Instant::now();
        match write(&batch).await {
            Err(BatchError::Rejected(_)) if batch.len() > 1 => {
                for (number, line) in (finished + 1..).zip(batch.chunks(1)) {
                    let written = write(line).await;
                    written.map_err(|error| naming_lines(error.into(), number, number))?;
                }
            }
            Err(error) => {
                return Err(naming_lines(error.into(), finished + 1, finished + batch.len()));
            }
            Ok(()) => {}
        }

        read?;
        finished += batch.len();
        limit = next_limit(batch.len(), started.elapsed()).min(max_lines);
    }
    Ok(())
}

/// Adds the batch's input line numbers to a failure. After a timeout, a script must know which
/// lines may have been applied, or it would repeat some. A batch of only line 1 gets no number,
/// because that line is often the whole input.
fn naming_lines(mut failure: Failure, first: usize, last: usize) -> Failure {
    let lines = match (first, last) {
        (1, 1) => return failure,
        _ if first == last => format!("this concerns input line {first}"),
        _ => format!("input lines {first} to {last} were applied together or not at all"),
    };

    if let Failure::Refused(text) | Failure::Unreachable(text) = &mut failure {
        *text = format!("{text}; {lines}, and no later line was applied");
    }
    failure
}

/// Adds the input lines that are already waiting to `batch`, until it is full. Fails at a line that
/// cannot be read, and the lines before it are then in `batch`.
fn add_waiting(batch: &mut Vec<String>, lines: &mut Lines, limit: usize) -> Result<(), Failure> {
    while batch.len() < limit && batch.iter().map(String::len).sum::<usize>() < FULL_BYTES {
        let Ok(line) = lines.try_recv() else { break };
        batch.push(line?);
    }
    Ok(())
}

/// Batches grow only while they are quick. Under a rate limit of 10 messages a second, a batch of
/// 100 would exceed `--timeout`, although each of its lines alone would not.
fn next_limit(lines: usize, took: Duration) -> usize {
    if took < SLOW_BATCH { lines + lines.div_ceil(2) } else { lines.div_ceil(2) }
}

pub(super) const MAX_LINES: usize = BATCH_MESSAGES;
/// A batch of this size takes no further line. Even with JSON escapes, it then fits in a request.
const FULL_BYTES: usize = 32 << 10;
const SLOW_BATCH: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_while_they_are_quick_and_shrink_otherwise() {
        assert_eq!([1, 2, 60].map(|lines| next_limit(lines, Duration::ZERO)), [2, 3, 90]);
        assert_eq!([1, 2, 60].map(|lines| next_limit(lines, SLOW_BATCH)), [1, 1, 30]);
    }

    #[test]
    fn a_failed_batch_names_its_lines_and_keeps_its_exit_status() {
        let failure = naming_lines(Failure::Unreachable("timed out".to_owned()), 4, 6);

        assert!(matches!(failure, Failure::Unreachable(_)));
        assert!(failure.to_string().starts_with("timed out; input lines 4 to 6 were applied"));
    }

    #[test]
    fn a_single_failed_line_is_named_unless_it_is_the_first() {
        let text = |line| naming_lines(Failure::Refused("no".to_owned()), line, line).to_string();

        assert_eq!(text(1), "no");
        assert!(text(7).starts_with("no; this concerns input line 7"));
    }
}
