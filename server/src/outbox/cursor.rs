//! The cursor: an entry of room state that records how much of the outbox database's current batch
//! of calls the cluster has applied. Each commit of the relay, the task that delivers those calls,
//! applies only if the cursor still has the revision that the relay last saw.
//!
//! The relay must await a commit that replaces the cursor, because the next commit needs the new
//! revision. To have several commits in flight (a *pipeline*), it instead lets each append its
//! offset to a second entry, the *trail*. Each append is conditional on the length that the
//! previous one leaves, so no commit is applied after one that has failed.

use rollcall_replica::Database;
use rollcall_replica::command::{Commit, EntryId, Mutation};
use rollcall_shared::id::Revision;
use rollcall_shared::limits::OUTBOX_ROOM;
use rollcall_shared::meta::Data;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// A random number that identifies one sequence of batches. The database stores it too. If the
    /// two copies differ, the cursor's batch number cannot be compared with the database's.
    pub(crate) series: i64,
    pub(crate) batch: i64,
    /// How many of the batch's calls are done, because they were applied or refused.
    pub(crate) offset: usize,
    /// When the newest SQL transaction in this batch or an earlier one committed, in Unix
    /// microseconds of the database's clock.
    pub(crate) through_us: i64,
}

/// The revisions of the two state entries that record the relay's progress: the cursor and its
/// trail of appended offsets. The next commit is conditional on them. The revision of a missing
/// entry is 0.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Revisions {
    pub(crate) cursor: Revision,
    pub(crate) trail: Revision,
}

impl Cursor {
    pub(crate) fn read(database: &Database) -> (Option<Self>, Revisions) {
        let [cursor, trail] = [CURSOR, TRAIL].map(|key| {
            let EntryId { room, key } = id(key);
            database.state().entries(&room, Some(&key), None).find(|it| it.key == key)
        });
        let revisions = Revisions {
            cursor: cursor.as_ref().map_or(Revision(0), |it| it.revision),
            trail: trail.as_ref().map_or(Revision(0), |it| it.revision),
        };

        let trail = trail.as_ref().map_or("", |it| it.value.as_str());
        (cursor.and_then(|it| Self::decode(it.value.as_str(), trail)), revisions)
    }

    /// Whether delivery can continue from this cursor when the outbox database is at batch number
    /// `batch` of the sequence `series`. The cursor must be in that batch or the previous one.
    /// Otherwise the cluster or the database has lost data.
    pub(crate) fn continues(self, series: i64, batch: i64) -> bool {
        self.series == series && (batch - 1..=batch).contains(&self.batch)
    }

    /// Adds changes to `commit` that store this cursor and delete the trail, the state entry in
    /// which commits since the last stored cursor have recorded their offsets. The commit applies
    /// only if both entries still have the `stored` revisions.
    pub(crate) fn store(self, commit: &mut Commit, stored: Revisions) {
        let value = Data::trusted(&self.encode());
        let set = Mutation::Set { value, is_bytes: false, ttl_s: None, is_ephemeral: false };
        commit.conditions.extend([(id(CURSOR), stored.cursor), (id(TRAIL), stored.trail)]);
        commit.changes.push((id(CURSOR), set));
        if stored.trail != Revision(0) {
            commit.changes.push((id(TRAIL), Mutation::Delete));
        }
    }

    /// Like [`Self::store`], but leaves the cursor unchanged and appends the offset to the trail
    /// entry, so that several commits can be in flight.
    ///
    /// `index` is this commit's position among those commits, which must all belong to the stored
    /// cursor's batch.
    pub(crate) fn append(self, commit: &mut Commit, stored: Revisions, index: usize) {
        let text = format!(" {:08x}", self.offset);
        let offset = Some((index * text.len()) as u64);
        commit.conditions.push((id(CURSOR), stored.cursor));
        commit.changes.push((id(TRAIL), Mutation::Append { text: text.into(), offset }));
    }

    /// Encodes the cursor with a fixed length. When the memory budget for room state is full, the
    /// cluster refuses only commits that add bytes, so the relay can still replace its cursor.
    fn encode(self) -> String {
        let Self { series, batch, offset, through_us } = self;
        format!("\"{series:016x} {batch:016x} {offset:016x} {through_us:016x}\"")
    }

    fn decode(cursor: &str, trail: &str) -> Option<Self> {
        let number = |field| u64::from_str_radix(field, 16).ok();
        let appended = trail.trim_matches('"').rsplit(' ').next().and_then(number);
        let mut fields = cursor.trim_matches('"').split(' ').map(number);
        Some(Self {
            series: fields.next()??.cast_signed(),
            batch: fields.next()??.cast_signed(),
            offset: appended.or(fields.next()?)?.try_into().ok()?,
            through_us: fields.next()??.cast_signed(),
        })
    }
}

fn id(key: &str) -> EntryId {
    EntryId {
        room: OUTBOX_ROOM.parse().expect("the room's name is valid"),
        key: key.parse().expect("the key is valid"),
    }
}

/// Whether `name` is the reserved room in which the outbox stores its delivery progress (the
/// cursor), or a name within that room.
pub(crate) fn is_reserved(name: &str) -> bool {
    name == OUTBOX_ROOM || name.starts_with(PREFIX)
}

const CURSOR: &str = "cursor";
const TRAIL: &str = "trail";
/// The prefix of the room that holds the outbox's cursor. The relay marks it as reserved in the
/// replicated state, which hides the cursor from webhooks and listings.
pub(crate) const PREFIX: &str = "$outbox/";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cursor_round_trips_with_the_same_length() {
        let large = Cursor { series: -1, batch: i64::MAX, offset: 4500, through_us: 1 << 51 };
        assert_eq!(Cursor::decode(&large.encode(), ""), Some(large));
        assert_eq!(large.encode().len(), Cursor::default().encode().len());
        assert_eq!(Cursor::decode("{}", ""), None);
    }

    #[test]
    fn the_end_of_the_trail_is_the_offset() {
        let cursor = Cursor { series: 7, batch: 5, offset: 2, through_us: 9 };
        let decoded = Cursor::decode(&cursor.encode(), "\" 00000004 00000010\"");
        assert_eq!(decoded, Some(Cursor { offset: 16, ..cursor }));
    }

    #[test]
    fn a_cursor_continues_only_into_its_own_batch_and_the_next() {
        let cursor = Cursor { series: 7, batch: 5, ..Cursor::default() };
        assert_eq!([4, 5, 6, 7].map(|it| cursor.continues(7, it)), [false, true, true, false]);
        assert!(!cursor.continues(8, 5));
    }
}
