//! Rebuilds a lost archive object from other objects of the same room, which are found in the
//! folders of earlier cluster incarnations (A11).
//!
//! A *stub* is the replicated record of an object, and a *source* is another object that may have
//! the lost data. A [`Search`] finds the sources for each stub, a [`Recovery`] merges them, and the
//! log applies the [`Adoption`]. The caller makes the storage requests.
//!
//! # Example
//!
//! 1. On Monday, an operator takes a disk image. In it, a stub of the room `general` names a
//!    segment with the revisions 100 to 200.
//! 2. On Tuesday, a flush merges that segment with newer messages into one with the revisions 100
//!    to 260. A sweep deletes Monday's object.
//! 3. On Wednesday, the operator returns the cluster to the image. Its stub names an object that no
//!    longer exists, and no stub names Tuesday's.
//! 4. The search reads the old folder, and finds Tuesday's object by the room name inside it. The
//!    recovery stores its revisions 100 to 200 as a new object, which the stub then names.
//!
//! The revisions 201 to 260 are left out. They are either in the image's memory, where they would
//! appear twice, or belong to a history that this cluster has never had. If the only source had
//! begun at revision 150, the revisions 100 to 149 would be recorded as a gap, so that readers
//! learn of the loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_shared::id::{Revision, StateKey};
use serde::{Deserialize, Serialize};

use super::{
    Archived, Condition, Encoded, Folder, Items, Key, Kind, Object, ObjectId, Op, Overlay, Span,
    Stub, Timelines, encode_messages, object,
};
use crate::command::{Call, Called};
use crate::directory::timeline::Timeline::{Direct, Public};
use crate::directory::timeline::{PerTimeline, Ranges, RevisionRange, Timeline};
use crate::directory::{Database, StoredEntry, StoredMessage};
use crate::fault::{Fault, planted};

/// A search of the archive's old folders for *sources*: objects that belong to the same room as a
/// lost object, and from which that one may be rebuilt.
#[derive(Debug)]
pub struct Search {
    /// The storage folders that earlier cluster incarnations wrote to, oldest first.
    folders: Vec<Folder>,
    /// The search skips the objects that were written before this folder and round (sweep number).
    oldest: Age,
    found: BTreeMap<Key, Found>,
    fuller: BTreeSet<Fuller>,
}

/// For one room's lost state or messages: what the lost objects covered, and the objects found so
/// far from which they may be rebuilt.
#[derive(Debug, Default)]
struct Found {
    extents: Vec<Extent>,
    sources: Vec<Source>,
}

/// The revision range and number of the public or the direct messages in a lost object.
///
/// Another object with more messages in that range was written before some of them were deleted.
#[derive(Debug)]
struct Extent {
    lost: ObjectId,
    timeline: Timeline,
    first: Revision,
    span: Span,
}

/// Records that the object `source` has more messages in the revision range of the object `lost`
/// than that one had. It therefore contains messages that were deleted later.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fuller {
    source: ObjectId,
    lost: ObjectId,
}

/// When an archived object was written, as far as its name shows: by which cluster incarnation, and
/// in which round (sweep number). A newer object compares as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Age {
    /// Which cluster incarnation wrote the object. Each has a storage folder of its own, and this
    /// is that folder's index in `Search::folders`, which lists them oldest first.
    incarnation: usize,
    round: u32,
}

/// An object from which a lost one may be rebuilt. A newer source compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    age: Age,
    modified_ms: u64,
    /// The newest revision in the object. It orders objects with the same modification time, which
    /// the storage may record only in whole seconds.
    revision: Revision,
    /// The object's name.
    pub id: ObjectId,
    /// The first and last revision of the object's public messages, and of its direct messages.
    ranges: Ranges,
}

/// The rebuilding of one lost archive object, with the content that has been found for it so far in
/// other objects of its room.
#[derive(Debug)]
pub struct Recovery {
    lost: Archived,
    /// The cluster's current revision. An object that an earlier cluster incarnation wrote may have
    /// later ones, but this cluster will assign those numbers to other changes, so the rebuilt
    /// object must not contain them.
    ceiling: Revision,
    /// A lower bound for the direct messages of the archived object that is being rebuilt: all have
    /// a later revision. It is the revision of the last direct message in the room's preceding
    /// objects, or of the room's last erasure if that is later.
    earlier_direct: Revision,
    /// The revision of the room's last evicted direct message. Direct messages up to that revision
    /// are left out when the missing or corrupt archived object is rebuilt.
    ///
    /// The field is 0, and so excludes nothing, if that revision is at or after the last direct
    /// message that the missing or corrupt object held.
    evicted_direct: Revision,
    /// The edits and deletions (patches) that memory holds for the messages of the object that is
    /// being rebuilt. They are newer than that object was, so they override the copies of those
    /// messages in other objects.
    overlay: Overlay,
    state: Option<FoundState>,
    timelines: PerTimeline<BTreeMap<Revision, Arc<StoredMessage>>>,
    /// The range of revisions in each object that has been merged so far.
    ///
    /// Objects are merged newest first. If an older one has a further message in such a range, that
    /// message was deleted since, and must not return.
    covered: PerTimeline<Vec<RevisionRange>>,
}

/// The newest surviving archived copy of a room's state, from which the room's missing or corrupt
/// state object is rebuilt.
#[derive(Debug)]
struct FoundState {
    object: Object,
    modified_ms: u64,
}

/// A rebuilt object.
#[derive(Debug)]
pub struct Recovered {
    /// The content to store.
    pub bytes: Vec<u8>,
    /// The number of state entries or messages in it.
    pub items: usize,
    /// The call that makes the room use the rebuilt object. Submit it only after the storage has
    /// confirmed the upload, or the state could refer to a missing object (A1).
    pub call: Call,
}

/// The log step that makes a room refer to a rebuilt object instead of a lost one. The field order
/// is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Adoption {
    pub(super) key: Key,
    missing: ObjectId,
    /// The lost object's recorded totals when the recovery began. If they differ when this step is
    /// applied, the room's data has been evicted or loaded meanwhile, and the step changes nothing.
    spans: PerTimeline<Span>,
    /// The ranges of revisions in which public or direct messages could not be recovered. Readers
    /// receive a gap for each.
    gaps: Ranges,
    /// The revision at which the recovery read the changes in memory (patches) that it included in
    /// the rebuilt object.
    as_of: Revision,
    pub(super) new: Stub,
}

impl Search {
    /// Starts a search for archived objects from which those in `lost` can be rebuilt.
    ///
    /// An object's name shows roughly when it was written: by which cluster incarnation, and after
    /// which sweep for unreferenced objects. Unless `wants_older` is set, the search skips the
    /// objects that are older by that measure than every lost one.
    #[must_use]
    pub fn new<'a>(
        database: &Database,
        lost: impl IntoIterator<Item = &'a Archived>,
        wants_older: bool,
    ) -> Self {
        let folders = database.archive.head.old_folders.clone();
        let oldest = Age { incarnation: usize::MAX, round: 0 };
        let mut search = Self { folders, oldest, found: BTreeMap::new(), fuller: BTreeSet::new() };
        for archived in lost {
            let age = if wants_older { Age::default() } else { search.age(archived.id()) };
            search.oldest = search.oldest.min(age);
            let key = archived.room.history();
            let messages = database.messages();
            // If another object has more messages in the lost object's range of revisions than the
            // lost one had, it counts as outdated, because the extra messages were deleted since.
            // For direct messages that can be wrong: the start of their range is not recorded, so
            // the extra ones may just have been evicted. The numbers of direct messages are
            // therefore compared only in a room that has had a direct message deleted.
            let direct = messages.has_deleted_direct(key).then_some(Direct);
            let extents = [Public].into_iter().chain(direct).map(|timeline| Extent {
                lost: archived.id(),
                timeline,
                first: messages.segments(key).first_covered(&archived.stub, timeline),
                span: archived.stub.spans[timeline],
            });
            search.found.entry(archived.key()).or_default().extents.extend(extents);
        }
        search
    }

    /// The storage folders of earlier cluster incarnations, whose objects the caller must list.
    #[must_use]
    pub fn folders(&self) -> &[Folder] {
        self.folders.get(self.oldest.incarnation..).unwrap_or_default()
    }

    /// Whether a listed object must be read and passed to [`Search::note`].
    #[must_use]
    pub fn wants(&self, id: ObjectId) -> bool {
        !id.is_canary() && self.age(id) >= self.oldest
    }

    /// Decodes the fetched object `id`, and remembers it as a source for rebuilding if it holds
    /// data of the same room and kind as a lost object. `modified_ms` is when it was stored, in
    /// Unix milliseconds.
    pub fn note(&mut self, id: ObjectId, modified_ms: u64, bytes: &[u8]) {
        let Some(object) = Object::decode(id, bytes) else { return };
        let age = self.age(id);
        let Some(Found { extents, sources }) = self.found.get_mut(object.key()) else { return };
        let messages = object.timelines.iter().flatten();
        let messages = messages.map(|it| it.last_change().unwrap_or(it.message.revision));
        let entries = object.entries.iter().map(|(_, version)| version.revision());
        let revision = messages.chain(entries).max().unwrap_or_default();
        let ranges = object.timelines.map(|messages| range_of(messages));
        sources.push(Source { age, modified_ms, revision, id, ranges });
        for &mut Extent { lost, timeline, first, span } in extents {
            let messages = &object.timelines[timeline];
            let start = messages.partition_point(|it| it.message.revision < first);
            if messages.get(start + span.items).is_some_and(|it| it.message.revision <= span.last) {
                self.fuller.insert(Fuller { source: id, lost });
            }
        }
    }

    /// The objects of the same room from which the object `lost` may be rebuilt, newest first. With
    /// `are_older`, these are the ones written before the lost object, and otherwise those written
    /// after it.
    #[must_use]
    pub fn sources(&self, lost: &Archived, are_older: bool) -> Vec<Source> {
        let found = self.found.get(&lost.key()).into_iter().flat_map(|it| &it.sources);
        // A lost object that is corrupt, and not missing, still appears in the storage's listing.
        // It must not be used to rebuild itself.
        let is_source = |it: &&Source| it.id != lost.id() && self.is_older(it, lost) == are_older;
        let mut sources: Vec<_> = found.filter(is_source).copied().collect();
        sources.sort_unstable_by(|a, b| b.cmp(a));
        sources
    }

    /// Whether the object `source` was written before the lost object, so that rebuilding from it
    /// may miss changes or bring back deleted data.
    ///
    /// The folder and the round (sweep number) in the two names decide, if they differ. Within one
    /// round, state counts as older if it lacks the last revision that is recorded for the lost
    /// object. It may in fact be newer, because a deletion leaves no revision, but the storage's
    /// clock cannot prove that. Messages count as older if there are more of them in the lost
    /// object's range than it had, because the extra ones were deleted since.
    fn is_older(&self, source: &Source, lost: &Archived) -> bool {
        let age = self.age(lost.id());
        let precedes_last_change =
            lost.kind == Kind::State && source.revision < lost.stub.entries().last;
        let precedes_deletion =
            self.fuller.contains(&Fuller { source: source.id, lost: lost.id() });
        source.age < age || source.age == age && (precedes_last_change || precedes_deletion)
    }

    fn age(&self, id: ObjectId) -> Age {
        let position = self.folders.iter().position(|it| *it == id.folder);
        Age { incarnation: position.unwrap_or(self.folders.len()), round: id.round }
    }
}

impl Recovery {
    /// Starts rebuilding the object `lost`, to which `database` refers.
    #[must_use]
    pub fn new(database: &Database, lost: Archived) -> Self {
        let key = lost.room.history();
        let messages = database.messages();
        let mut earlier_direct = Revision(0);
        let mut overlay = Overlay::default();
        if lost.kind == Kind::Messages {
            let earlier = messages.segments(key).iter().take_while(|it| it.id != lost.id());
            earlier_direct =
                earlier.map(|it| it.spans[Direct].last).fold(messages.last_erasure(key), Ord::max);
            overlay = messages.overlay(key, &lost.stub);
        }
        let ceiling = database.revision();
        let evicted_direct = Some(messages.last_evicted_direct(key));
        let evicted_direct =
            evicted_direct.filter(|it| *it < lost.stub.spans[Direct].last).unwrap_or_default();
        Self {
            lost,
            ceiling,
            earlier_direct,
            evicted_direct,
            overlay,
            state: None,
            timelines: PerTimeline::default(),
            covered: PerTimeline::default(),
        }
    }

    /// Whether the object `source` may have data that is still missing, and so is worth fetching.
    /// Most of a room's message objects cover other revisions.
    #[must_use]
    pub fn wants(&self, source: &Source) -> bool {
        if self.lost.kind == Kind::State {
            return self.state.is_none();
        }
        Timeline::ALL.into_iter().any(|timeline| {
            let gap = self.gap(timeline);
            source.ranges[timeline].zip(gap).is_some_and(|(range, gap)| range.overlaps(gap))
        })
    }

    /// Merges the content `bytes` of another object into the rebuilt one. Objects must be added
    /// newest first, as [`Search::sources`] returns them.
    pub fn add(&mut self, source: &Source, bytes: &[u8]) {
        let Some(object) = Object::decode(source.id, bytes) else { return };
        if self.lost.kind == Kind::State {
            self.state.get_or_insert(FoundState { object, modified_ms: source.modified_ms });
            return;
        }
        for timeline in Timeline::ALL {
            let messages = &object.timelines[timeline];
            let Some(spanned) = range_of(messages) else { continue };
            let range = self.range(timeline);
            for stored in messages {
                let revision = stored.message.revision;
                // Take only messages within the lost object's range. Later ones are still in
                // memory, or belong to a history that this cluster has never had.
                let is_wanted = range.contains(revision) || planted(Fault::AdoptsBeyondRange);
                if is_wanted && !self.covered[timeline].iter().any(|it| it.contains(revision)) {
                    self.timelines[timeline].insert(revision, Arc::clone(stored));
                }
            }
            self.covered[timeline].push(spanned);
        }
        // The revision of the lost object's oldest direct message is not recorded, but the number
        // of its direct messages is. If more were found, the oldest ones had been evicted, so drop
        // them.
        while self.timelines[Direct].len() > self.lost.stub.spans[Direct].items {
            self.timelines[Direct].pop_first();
        }
        debug_assert!(self.is_within_range() || planted(Fault::AdoptsBeyondRange));
    }

    /// Whether all messages recovered so far lie in the revision range of the object that is being
    /// rebuilt. Otherwise the result could overlap the room's other archived objects (A11).
    fn is_within_range(&self) -> bool {
        Timeline::ALL.into_iter().all(|timeline| {
            let range = self.range(timeline);
            self.timelines[timeline].keys().all(|revision| range.contains(*revision))
        })
    }

    /// Encodes the recovered state or messages as a new archived object named `id`. Returns `None`
    /// if nothing was recovered.
    #[must_use]
    pub fn finish(&self, id: ObjectId) -> Option<Recovered> {
        let mut gaps = Ranges::default();
        let Encoded { bytes, stub: new } = if let Some(state) = &self.state {
            self.encode_state(id, &state.object, state.modified_ms)
        } else if self.timelines.iter().all(BTreeMap::is_empty) {
            return None;
        } else {
            gaps = Ranges::from_fn(|timeline| self.gap(timeline));
            let timelines = Timelines::from_fn(|timeline| self.messages(timeline));
            encode_messages(id, &self.lost.room, &timelines)
        };
        let items = new.items();
        let key = self.lost.key();
        let missing = self.lost.id();
        let spans = self.lost.stub.spans;
        let adoption = Adoption { key, missing, spans, gaps, as_of: self.ceiling, new };
        let call = Op::Adopt(Box::new(adoption)).into();
        (items > 0).then_some(Recovered { bytes, items, call })
    }

    /// The range of revisions of the lost object's public or direct messages. If all of those were
    /// evicted, the range is empty and ends at revision 0.
    fn range(&self, timeline: Timeline) -> RevisionRange {
        let stub = &self.lost.stub;
        let first = match timeline {
            Public => stub.first,
            Direct => self.earlier_direct.next(),
        };
        RevisionRange { first: first.max(Revision(1)), last: stub.spans[timeline].last }
    }

    /// The range of revisions in which messages may still be missing.
    ///
    /// It runs from the start of the lost object's range to the last revision that none of the
    /// merged objects spans. Returns `None` if there is no such revision, or if as many messages
    /// were found as the lost object had.
    fn gap(&self, timeline: Timeline) -> Option<RevisionRange> {
        let first = self.range(timeline).first;
        let last = self.last_unspanned(timeline);
        let is_short = self.found(timeline).count() < self.lost.stub.spans[timeline].items;
        (is_short && first <= last).then_some(RevisionRange { first, last })
    }

    /// The last revision in the lost object's range that none of the merged objects spans. If they
    /// span the whole range, the result lies before the range.
    fn last_unspanned(&self, timeline: Timeline) -> Revision {
        let mut last = self.lost.stub.spans[timeline].last;
        while let Some(covered) = self.covered[timeline].iter().find(|it| it.contains(last)) {
            let Some(before) = covered.first.0.checked_sub(1) else { return Revision(0) };
            last = Revision(before);
        }
        last
    }

    /// The public or direct messages that were recovered from the room's other archived objects,
    /// and that belong in the replacement for the missing or corrupt object.
    ///
    /// Those other objects may still contain direct messages that have since been evicted, and
    /// these must not return. `add` normally drops them, by keeping only the newest messages, as
    /// many as the missing object had. But if some newer ones could not be recovered, evicted ones
    /// fill their places in that count. This function therefore also excludes evicted messages by
    /// revision.
    fn found(&self, timeline: Timeline) -> impl Iterator<Item = (&Revision, &Arc<StoredMessage>)> {
        let evicted = match timeline {
            Public => Revision(0),
            Direct => self.evicted_direct,
        };
        self.timelines[timeline].range(evicted.min(self.last_unspanned(timeline)).next()..)
    }

    fn messages(&self, timeline: Timeline) -> Vec<Arc<StoredMessage>> {
        let found = self.found(timeline).map(|(revision, it)| (*revision, Some(Arc::clone(it))));
        let patches = self.overlay[timeline].clone();
        let mut messages: Vec<_> =
            found.chain(patches).collect::<BTreeMap<_, _>>().into_values().flatten().collect();
        for stored in messages.iter_mut().filter(|it| it.last_change() > Some(self.ceiling)) {
            let StoredMessage { message, reactions, .. } = Arc::make_mut(stored);
            let reacted = reactions.as_mut().map(|it| &mut Arc::make_mut(it).revision);
            for revision in message.edit_revision.iter_mut().chain(reacted) {
                if *revision > self.ceiling {
                    *revision = self.lost.stub.spans[timeline].last;
                }
            }
        }
        messages
    }

    fn encode_state(&self, id: ObjectId, source: &Object, modified_ms: u64) -> Encoded {
        let old = &self.lost.stub;
        let mut span = Span { items: source.entries.len(), bytes: source.bytes(), ..old.entries() };
        let mut entries: Vec<(StateKey, StoredEntry)> = Vec::new();
        for (id, version) in &source.entries {
            let mut entry = version.to_stored().without_subject();
            if entry.revision > self.ceiling {
                entry.revision = old.entries().last;
            }
            span.last = span.last.max(entry.revision);
            entries.push((id.key.clone(), entry));
        }
        let expiries = entries.iter().filter_map(|(_, entry)| entry.expires_at_ms());
        let earliest_ms = expiries.min().unwrap_or(u64::MAX);
        let Encoded { bytes, stub } = object::encode(id, &self.lost.room, &Items::State(entries));
        // An object does not record when its state last changed, so assume the latest possible
        // time. An earlier one could make the state expire too soon under `state_age_s`.
        let latest_ms = old.latest_ms.max(modified_ms);
        let spans = PerTimeline::only(Public, span);
        Encoded { bytes, stub: Stub { spans, earliest_ms, latest_ms, ..stub } }
    }
}

impl Database {
    /// A name for a new archive object, made from the current folder, the current round (sweep
    /// number) and a random number. `None` while there is no folder.
    #[must_use]
    pub fn new_object_id(&self, random: u64) -> Option<ObjectId> {
        let head = &self.archive.head;
        // Set the top bit, because small numbers are reserved for canaries, the archiver's empty
        // test objects.
        Some(ObjectId { folder: head.folder?, round: head.round, number: random | 1 << 63 })
    }

    /// Whether an archived object may have to be rebuilt: it is known to be damaged, or it is still
    /// in an earlier incarnation's folder, where it may have been deleted unnoticed.
    pub(in crate::directory) fn may_need_recovery(&self, stub: &Stub) -> bool {
        stub.condition() != Condition::Intact || self.archive.head.folder != Some(stub.id.folder)
    }

    /// Applies [`Op::Adopt`]. Returns `None` if it is outdated.
    pub(super) fn adopt(&mut self, adoption: &Adoption, at_ms: u64) -> Option<Called> {
        let Adoption { key, missing, spans, gaps, as_of, new } = adoption;
        let lost = self.named(key, *missing).filter(|it| it.stub.spans == *spans)?;
        if !self.archive.head.accepts(new.id) {
            return None;
        }
        if key.kind == Kind::Messages {
            self.change_messages(|messages| {
                messages.record_losses(key.room.history(), *gaps);
                messages.drop_folded(key.room.history(), &lost.stub, *as_of, at_ms);
                messages.forget_newest(key.room.history(), spans[Public].last);
            });
        // Before the room switches to the rebuilt state, discard what memory still records about
        // the lost object: the bytes counted toward each member's share, and any partly loaded
        // entries.
        } else if let blocked @ Called::Blocked(_) = self.discard(lost.clone())? {
            return Some(blocked);
        }
        self.set_stub(key, lost.position, new.clone());
        Some(Called::Done)
    }
}

/// The first and last revision of `messages`, which must be sorted by revision. `None` if there are
/// no messages.
fn range_of(messages: &[Arc<StoredMessage>]) -> Option<RevisionRange> {
    let first = messages.first()?.message.revision;
    let last = messages.last()?.message.revision;
    Some(RevisionRange { first, last })
}
