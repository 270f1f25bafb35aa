//! Groups a batch of the application's SQL calls into Rollcall commits. This module does no I/O,
//! and does not check the room rules, which the service layer does.

use std::collections::HashSet;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use rollcall_replica::command::{Commit, EntryId, Mutation, Provenance, Transaction};
use rollcall_shared::id::{InvalidName, RoomName};
use rollcall_shared::limits::{COMMIT_CHANGES, MAX_DATA_BYTES, MESSAGE_BYTES};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::decode::normalize;
use rollcall_shared::wire::{self, Error, Publish, Request, StateChange, StateOperation};

use super::cursor;
use crate::checks::check_visible;

/// One call of a function in `sql/calls.sql`.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// The id of the application's transaction. It is `None` for a key that the outbox sends again
    /// by itself, after a loss of data or after the cluster refused the key.
    pub(crate) tx: Option<u64>,
    /// When the transaction committed, in Unix microseconds. It is 0 if the call was put into its
    /// batch by version 1 of the outbox's SQL schema.
    pub(crate) committed_us: u64,
    pub(crate) kind: Kind,
    /// The room, or the subject of a `notify`.
    pub(crate) target: String,
    /// The event name of a message, or the key of a `set` or `delete`.
    pub(crate) name: Option<String>,
    pub(crate) data: Data,
    /// Whether the call's SQL transaction may be spread over several Rollcall commits. This cannot
    /// be derived from the size of the transaction's calls in this batch, because the batch may
    /// have only some of them.
    pub(crate) is_split: bool,
    /// The time since the call was first parked, which means set aside in the database because it
    /// could not be applied. `None` if it was never parked.
    pub(crate) waited: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Publish,
    Notify,
    Set,
    Delete,
}

/// Divides the calls after `offset` into *units*, ranges of calls that must be in one commit. A
/// transaction that fits into a commit is one unit. In a larger one, each call is a unit.
pub(crate) fn units(calls: &[Call], offset: usize) -> Vec<Range<usize>> {
    let mut units = Vec::new();
    let mut start = 0;
    for transaction in calls.chunk_by(|one, next| one.tx.is_some() && one.tx == next.tx) {
        let end = start + transaction.len();
        if !transaction[0].is_split && Size::default().plus(transaction).fits() {
            units.push(start..end);
        } else {
            units.extend((start..end).map(|at| at..at + 1));
        }
        start = end;
    }

    units.retain(|unit| unit.start >= offset);
    units
}

/// The rooms and users whose calls share a unit with the calls of another room or user. A unit is a
/// range of calls that must be in one commit.
///
/// If a call is parked (set aside for a later retry), later calls for its room or user are parked
/// behind it. For the targets returned here, that could divide a unit, because the unit's calls for
/// other targets would be applied first.
pub(crate) fn linked_targets<'a>(calls: &'a [Call], units: &[Range<usize>]) -> HashSet<&'a str> {
    // A room and a user may have the same name.
    let recipient = |call: &'a Call| (call.kind == Kind::Notify, call.target.as_str());

    units
        .iter()
        .map(|unit| &calls[unit.clone()])
        .filter(|unit| unit.iter().any(|call| recipient(call) != recipient(&unit[0])))
        .flatten()
        .map(|call| call.target.as_str())
        .collect()
}

/// How many of the first `units` can go into one Rollcall commit, which is at least one. A unit is
/// a range of `calls` that must be applied atomically, normally one SQL transaction.
///
/// A commit applies all its state changes before its messages. So a transaction that changes state
/// must not share a commit with an earlier one that has a message. The later transaction may have
/// waited for the earlier one's lock, and readers would see them in the wrong order.
pub(crate) fn sharing(calls: &[Call], units: &[Range<usize>]) -> usize {
    let mut size = Size::default();
    let mut has_messages = false;
    let mut count = 0;
    let is_one_transaction =
        |one: &Range<usize>, next: &Range<usize>| calls[one.start].tx == calls[next.start].tx;

    for units in units.chunk_by(is_one_transaction) {
        let transaction = &calls[units[0].start..units[units.len() - 1].end];
        if has_messages && !transaction.iter().all(Call::is_message) {
            break;
        }

        for unit in units {
            size = size.plus(&calls[unit.clone()]);
            if !size.fits() {
                return count.max(1);
            }
            count += 1;
        }
        has_messages |= transaction.iter().any(Call::is_message);
    }
    count
}

/// Builds a Rollcall commit from the application's SQL calls. The commit is validated like a
/// client's, except that the size of each message or value is checked only against the highest
/// limit (`data_bytes`) that any room can have.
pub(crate) fn commit(calls: &[Call]) -> Result<Commit, Error> {
    let mut changes = Vec::new();
    let mut messages = Vec::new();
    for call in calls {
        match call.kind {
            Kind::Publish | Kind::Notify => messages.push(call.message()?),
            Kind::Set => changes.push(call.change(StateOperation::Set(call.data.clone()))?),
            Kind::Delete => changes.push(call.change(StateOperation::Delete)?),
        }
    }

    let mut commit = wire::Commit::new();
    if !changes.is_empty() {
        let request = normalize(Request::Commit(commit.changes(changes)))?;
        let Request::Commit(checked) = request else { unreachable!("a request keeps its kind") };
        commit = checked;
    }
    let commit: Commit = commit.messages(messages).try_into()?;

    for (_, mutation) in &commit.changes {
        if let Mutation::Set { value, .. } = mutation {
            check_size("value", value)?;
        }
    }
    for message in &commit.messages {
        check_size("data", &message.data)?;
    }
    Ok(commit)
}

/// The batch time and transaction ids that the cluster stores with the data that these calls write.
/// After a restore of the database, they show which messages the database has lost.
pub(super) fn provenance(calls: &[Call], batch_us: u64) -> Box<Provenance> {
    let transaction =
        |call: &Call| Transaction { id: call.tx.unwrap_or(0), committed_us: call.committed_us };
    let transactions = calls.iter().filter(|call| call.is_message()).map(transaction).collect();
    Box::new(Provenance { batch_us, transactions })
}

fn check_size(field: &str, data: &Data) -> Result<(), Error> {
    let bytes = data.as_str().len();
    if bytes <= MAX_DATA_BYTES {
        return Ok(());
    }

    let message =
        format!("{field} has {bytes} bytes as JSON; no room accepts more than {MAX_DATA_BYTES}");
    Err(Error::in_field(field, message))
}

impl Call {
    pub(super) const fn is_message(&self) -> bool {
        matches!(self.kind, Kind::Publish | Kind::Notify)
    }

    fn message(&self) -> Result<Publish, Error> {
        let event = self.name.as_deref().map(|name| parse("event", name)).transpose()?;
        let mut message = Publish::new(self.data.clone()).event(event);
        if self.kind == Kind::Notify {
            message.user = Some(parse("subject", &self.target)?);
        } else {
            message.room = Some(self.room()?);
        }

        let request = normalize(Request::Publish(message))?;
        let Request::Publish(message) = request else { unreachable!("a request keeps its kind") };
        Ok(message)
    }

    fn change(&self, operation: StateOperation) -> Result<StateChange, Error> {
        let key = parse("key", self.name.as_deref().unwrap_or_default())?;
        Ok(StateChange::new(self.room()?, key, operation))
    }

    /// The entry that the call changes, unless it is a message or has an invalid name.
    pub(super) fn entry(&self) -> Option<EntryId> {
        if self.is_message() {
            return None;
        }
        Some(EntryId { room: self.room().ok()?, key: self.name.as_ref()?.parse().ok()? })
    }

    fn room(&self) -> Result<RoomName, Error> {
        if cursor::is_reserved(&self.target) {
            return Err(Error::in_field("room", "room is reserved for the outbox"));
        }

        check_visible("room", &self.target)?;
        parse("room", &self.target)
    }
}

fn parse<T: FromStr<Err = InvalidName>>(field: &str, name: &str) -> Result<T, Error> {
    name.parse().map_err(|why| Error::in_field(field, format!("{field} {why}")))
}

#[derive(Clone, Copy, Default)]
struct Size {
    changes: usize,
    messages: usize,
    bytes: usize,
}

impl Size {
    fn plus(mut self, calls: &[Call]) -> Self {
        for call in calls {
            self.changes += usize::from(!call.is_message());
            self.messages += usize::from(call.is_message());
            self.bytes += call.target.len() + call.name.as_ref().map_or(0, String::len);
            self.bytes += call.data.as_str().len() + ENVELOPE_BYTES;
        }
        self
    }

    const fn fits(self) -> bool {
        self.changes <= COMMIT_CHANGES
            && self.messages <= MAX_MESSAGES
            && self.bytes <= MESSAGE_BYTES
    }
}

/// The most messages in one of the outbox's commits. The limit is higher than for a client's
/// commit, because each commit waits for a disk write, so larger commits deliver faster. A request
/// to the Pusher API can already put this many messages into one log entry.
const MAX_MESSAGES: usize = 250;
/// The bytes that a call takes in a commit besides its names and data.
const ENVELOPE_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::Kind::{Delete, Notify, Publish, Set};
    use super::*;

    fn call(tx: u64, kind: Kind, target: &str) -> Call {
        let name = Some("name".to_owned());
        let tx = (tx > 0).then_some(tx);
        let data = Data::trusted("[1, 2]");
        let target = target.to_owned();
        Call { tx, committed_us: 0, kind, target, name, data, is_split: false, waited: None }
    }

    /// The number of calls in each commit.
    fn commits(calls: &[Call], offset: usize) -> Vec<usize> {
        let units = units(calls, offset);
        let mut rest = &units[..];
        let mut sizes = Vec::new();
        while !rest.is_empty() {
            let shared = rest.split_off(..sharing(calls, rest)).unwrap();
            sizes.push(shared.iter().map(Range::len).sum());
        }
        sizes
    }

    #[test]
    fn only_targets_that_share_a_transaction_are_linked() {
        let calls = [
            call(1, Set, "a"),
            call(2, Set, "a"),
            call(2, Publish, "b"),
            call(3, Set, "alone"),
            call(3, Publish, "alone"),
            call(4, Set, "42"),
            call(4, Notify, "42"),
        ];

        assert_eq!(linked_targets(&calls, &units(&calls, 0)), HashSet::from(["a", "b", "42"]));
        assert_eq!(linked_targets(&calls, &units(&calls, 3)), HashSet::from(["42"]));
    }

    #[test]
    fn a_transaction_is_split_only_if_it_exceeds_a_commit() {
        let after_another =
            |kind, count| [vec![call(1, kind, "a")], vec![call(2, kind, "b"); count]].concat();
        assert_eq!(commits(&after_another(Publish, 249), 0), [250]);
        assert_eq!(commits(&after_another(Publish, 250), 0), [1, 250]);
        assert_eq!(commits(&after_another(Publish, 550), 0), [250, 250, 51]);
        assert_eq!(commits(&after_another(Publish, 550), 500), [51]);
        assert_eq!(commits(&after_another(Set, 1000), 0), [1, 1000]);
        assert_eq!(commits(&after_another(Delete, 1001), 0), [1000, 2]);

        let large = |bytes| Call { data: Data::trusted(&"1".repeat(bytes)), ..call(1, Set, "a") };
        assert_eq!(commits(&vec![large(100_000); 3], 0), [2, 1]);
        assert_eq!(commits(&[large(300_000)], 0), [1]);
    }

    #[test]
    fn a_change_does_not_overtake_an_earlier_transactions_message() {
        let bid = |tx, room| [call(tx, Set, room), call(tx, Notify, "ann")];
        assert_eq!(commits(&[bid(1, "a"), bid(2, "a")].concat(), 0), [2, 2]);
        assert_eq!(commits(&[call(1, Publish, "a"), call(2, Set, "a")], 0), [1, 1]);
        assert_eq!(commits(&[call(1, Publish, "a"), call(2, Set, "b")], 0), [1, 1]);
        assert_eq!(commits(&[call(1, Notify, "ann"), call(2, Delete, "b")], 0), [1, 1]);
        assert_eq!(commits(&[call(1, Publish, "a"), call(1, Set, "b")], 0), [2]);
        assert_eq!(commits(&[call(1, Set, "a"), call(2, Publish, "a")], 0), [2]);
    }

    #[test]
    fn each_key_of_a_refill_is_a_unit() {
        assert_eq!(units(&[call(0, Set, "a"), call(0, Delete, "a")], 0), [0..1, 1..2]);
    }

    #[test]
    fn each_call_in_the_rest_of_a_split_transaction_is_a_unit() {
        let mut calls = vec![Call { is_split: true, ..call(1, Publish, "a") }; 2];
        calls.extend([call(2, Publish, "a"), call(2, Publish, "a")]);
        assert_eq!(units(&calls, 0), [0..1, 1..2, 2..4]);
    }

    #[test]
    fn calls_are_validated_and_compacted() {
        let valid = commit(&[call(1, Notify, "Ann Lee"), call(1, Set, "$outboxes")]).unwrap();
        assert_eq!(valid.messages[0].data.as_str(), "[1,2]");

        for room in ["inbox/Ann Lee", "a\u{200d}b", "$outbox", "$outbox/a"] {
            assert!(commit(&[call(1, Publish, room)]).is_err(), "{room}");
            assert!(commit(&[call(1, Delete, room)]).is_err(), "{room}");
        }
    }
}
