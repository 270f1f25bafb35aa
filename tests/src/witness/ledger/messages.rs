//! The ledger's rules for messages: their content, and which ones a new or resuming subscriber must receive.
//!
//! Revisions, order and uniqueness are checked by the code shared with registrations.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Act, Feed, Ledger, Step, Verdict, Write, check, name_in, number};

impl Ledger {
    /// Starts the next message from a username.
    pub fn say(&mut self, name: &str) -> Write {
        self.next_write(Act::Says, name)
    }

    /// Number of acknowledged messages.
    pub fn messages(&self) -> usize {
        self.speakers.values().map(|series| series.acknowledged.len()).sum()
    }

    /// Checks a received message and returns its revision.
    pub(super) fn hear(&mut self, message: &Value) -> Result<u64, String> {
        let revision = number(message, "revision")?;
        let value = message["data"][0].as_u64().unwrap_or(0);
        let said = message["data"] == data_of(value)
            && message["device"] == "default"
            && message.get("to").is_none();
        check(said, || format!("nobody said this: {message}"))?;
        self.see(&Step { act: Act::Says, name: name_in(message), value }, revision)?;
        let time = number(message, "sent_at_ms")?;
        let told = *self.times.entry(revision).or_insert(time);
        check(told == time, || format!("said at {told} ms before, and now: {message}"))?;
        Ok(revision)
    }

    /// Checks the messages in a `Subscribed` reply with a snapshot: the newest [`KEPT`] for a new subscriber, and
    /// all missed ones for a resuming subscriber.
    pub(super) fn replay(&mut self, feed: &mut Feed, payload: &Value) -> Verdict {
        let revision = number(payload, "revision")?;
        let (begins, lost) = (feed.since == 0, payload["messages_lost"] == true);
        let mut heard = BTreeSet::new();
        let mut last = feed.since;
        for message in payload["messages"].as_array().into_iter().flatten() {
            let next = self.hear(message)?;
            check(last < next && next <= revision, || {
                format!("after one at {last}, in a picture of {revision}: {message}")
            })?;
            heard.insert(next);
            last = next;
        }
        check(!begins || heard.len() <= KEPT, || format!("{} messages to begin", heard.len()))?;
        // Messages may be missing only if they are older than the `KEPT` newest, which every server retains.
        let may_lack = (begins || lost) && heard.len() >= KEPT;
        let first = heard.first().filter(|_| may_lack);
        let lacking = feed.since + 1..first.copied().unwrap_or(feed.since + 1);
        let said = |range| self.steps.range(range).filter(|(_, step)| step.act == Act::Says);
        let missed = said(lacking.end..revision + 1).rfind(|(at, _)| !heard.contains(at));
        check(missed.is_none(), || {
            format!("{missed:?} is not among {} messages, lost: {lost}", heard.len())
        })?;
        check(!lost || said(lacking.clone()).next().is_some(), || {
            format!("nothing is lost after {}, and yet it says so", feed.since)
        })?;
        feed.gaps.push((Act::Says, lacking));
        feed.told.extend(heard);
        Ok(())
    }
}

/// Encodes a value as message data of varying length. [`KEPT`] of them fit in one reply, because the subscriber
/// does not handle multi-part replies.
pub(super) fn data_of(value: u64) -> Value {
    json!([value, "x".repeat(value as usize % 200)])
}

/// The most messages that a subscriber may request. Every server retains this many test messages, because they stay
/// well below a room's 1 MiB.
pub const KEPT: usize = 1000;
