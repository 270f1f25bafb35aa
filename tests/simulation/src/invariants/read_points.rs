//! Invariant 9: the read point (read index, R19) of a server with a read lease covers every acknowledged write. The
//! check is stronger: it must cover every entry committed on any server, because an entry commits only after all
//! lease holders have received it (R13).

use super::{Event, Invariant, Truth};

#[derive(Default)]
pub(super) struct ReadPoints;

impl Invariant for ReadPoints {
    fn name(&self) -> &'static str {
        "9: read points cover what was acknowledged"
    }

    fn observe(&mut self, truth: &Truth, event: &Event<'_>) -> Result<(), String> {
        match event {
            Event::ReadPoint { node, point } if *point < truth.last() => Err(format!(
                "server {node} may answer reads from entry {point}, committed is {}",
                truth.last()
            )),
            _ => Ok(()),
        }
    }
}
