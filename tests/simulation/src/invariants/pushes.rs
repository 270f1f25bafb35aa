//! Invariant 13: a server publishes exactly the committed changes, once each and in order.

use std::collections::BTreeMap;

use rollcall_shared::id::Revision;

use super::{Event, Invariant, Truth};

/// The revision of the last change that each server has published to its subscribers.
#[derive(Default)]
pub(super) struct Pushes {
    pushed: BTreeMap<u32, Revision>,
}

impl Invariant for Pushes {
    fn name(&self) -> &'static str {
        "13: pushes are the committed changes"
    }

    fn observe(&mut self, truth: &Truth, event: &Event<'_>) -> Result<(), String> {
        match event {
            Event::Published { node, revision } => {
                self.pushed.insert(*node, *revision);
            }
            Event::Changes { node, change } => {
                let before = self.pushed.entry(*node).or_default();
                if change.revision != before.next() {
                    return Err(format!("server {node} pushes {change:?} after {before}"));
                }
                *before = change.revision;
                if truth.change(change.revision) != Some(change) {
                    let known = truth.change(change.revision);
                    return Err(format!(
                        "server {node} pushes {change:?}; committed was {known:?}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
