//! The list of a room's archived message objects, and the log steps that change it. Each object is
//! an immutable *segment* of the room's history. In log format 6, a room has at most one segment.
//!
//! The order of fields in the steps is part of the stored format.

use std::ops::{Deref, Range};
use std::sync::Arc;

use rollcall_shared::id::Revision;
use serde::{Deserialize, Serialize};

use super::stubs::{ObjectId, RoomKey, Span, Stub};
use super::timeline::Timeline::{Direct, Public};
use super::timeline::{MessageId, PerTimeline, Ranges, Timeline};
use crate::Format;

/// The records (stubs) of a room's archived message objects (segments), oldest first. Cloning
/// copies one pointer.
///
/// All public messages of a segment are older than those of the next segment. The same holds for
/// the direct messages, separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Segments {
    #[default]
    None,
    /// Most rooms have one segment, which needs no list.
    One(Arc<Stub>),
    Many(Arc<List>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct List {
    stubs: Vec<Arc<Stub>>,
    spans: PerTimeline<Span>,
}

/// The log step that archives or rewrites a room's messages. It replaces adjacent segments
/// (archived message objects), and the room's oldest messages in memory, by newly uploaded
/// segments.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) room: RoomKey,
    pub(crate) old: Vec<Stub>,
    /// The room's newest archived segment at the time when the archiver copied messages from memory
    /// for the upload.
    ///
    /// If the room has a different newest segment when this step is applied, the copied messages
    /// cannot be appended to the archive.
    pub(crate) newest: Option<ObjectId>,
    /// The messages that were copied from memory, oldest first.
    pub(crate) copied: Vec<Copied>,
    /// The revision of the state from which the archiver built the new segments. They include the
    /// messages, and the edits and deletions of archived messages, up to this revision, and no
    /// later change.
    pub(crate) as_of: Revision,
    pub(crate) limits: Limits,
    /// The revision ranges of the public and of the direct messages that were left out of the newly
    /// uploaded objects, because they exceed the retention limits in the field `limits`.
    pub(crate) evicted: Ranges,
    pub(crate) new: Vec<Stub>,
}

/// The log step that archives a room's messages in format 6, where a room has one message object.
/// It replaces that object and the room's oldest messages in memory by a new object.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rewrite {
    pub(crate) room: RoomKey,
    pub(crate) previous: Option<Stub>,
    /// The revision of the last message that the archiver copied from memory for the upload. The
    /// field `copied` is the number of those messages, and `as_of` is the revision of the state
    /// that they were copied from.
    pub(crate) through: Revision,
    pub(crate) copied: usize,
    pub(crate) as_of: Revision,
    pub(crate) limits: Limits,
    /// The revision ranges of the public and of the direct messages that were left out of the new
    /// object, because they exceed `limits`.
    pub(crate) evicted: Ranges,
    /// The record of the new object, or `None` if no message remains to be archived.
    pub(crate) stub: Option<Stub>,
}

/// The revision and size of a message when the archiver copied it from memory for an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) revision: Revision,
    pub(crate) bytes: usize,
}

/// The retention limits that the archiver applied when it chose which messages to keep in an
/// upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(super) message_age_ms: u64,
    pub(super) room_message_bytes: usize,
}

impl Segments {
    /// The first log format in which a room can have several archived message objects, and in which
    /// an archived message can be changed through a copy in memory (a patch).
    pub(crate) const SINCE: Format = Format(7);

    /// The totals of the room's archived public messages and of its archived direct ones. They
    /// ignore edits and deletions that are so far only in memory.
    pub(crate) fn spans(&self) -> PerTimeline<Span> {
        match self {
            Self::None => Default::default(),
            Self::One(stub) => stub.spans,
            Self::Many(list) => list.spans,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.spans().iter().map(|span| span.bytes).sum()
    }

    /// The position of the segment with this id. The search starts at the newest one, which is read
    /// and replaced most often.
    pub(crate) fn position(&self, id: ObjectId) -> Option<usize> {
        self.iter().rposition(|stub| stub.id == id)
    }

    /// The position of the room's oldest segment (archived message object) that has a message of
    /// `timeline` (public or direct) after `revision`. If none has, returns the number of segments.
    pub(crate) fn first_after(&self, timeline: Timeline, revision: Revision) -> usize {
        let span = |at: usize| self[at].spans[timeline];
        let mut found = self.len();
        let mut rest = 0..self.len();
        if self.spans()[timeline].last <= revision {
            return found;
        }
        // A binary search. A segment may have only public or only direct messages, so each probe
        // moves on to the next segment that has messages of the wanted kind.
        while !rest.is_empty() {
            let middle = rest.start.midpoint(rest.end);
            match (middle..rest.end).find(|at| span(*at).items > 0) {
                Some(at) if span(at).last <= revision => rest.start = at + 1,
                holder => {
                    found = holder.unwrap_or(found);
                    rest.end = middle;
                }
            }
        }
        debug_assert!(found == self.len() || span(found).items > 0 && span(found).last > revision);
        found
    }

    /// The position of the segment that may hold this message.
    pub(crate) fn covering(&self, id: impl Into<MessageId>) -> Option<usize> {
        let MessageId { timeline, revision } = id.into();
        let at = self.first_after(timeline, Revision(revision.0.checked_sub(1)?));
        let stub = self.get(at)?;
        (timeline == Direct || stub.covers(revision)).then_some(at)
    }

    /// The lowest revision that a message of `timeline` (public or direct) can have in the segment
    /// `stub`.
    ///
    /// The revision of a segment's oldest direct message is not recorded. For direct messages, the
    /// result is therefore the revision after the last direct message of the earlier segments.
    pub(crate) fn first_covered(&self, stub: &Stub, timeline: Timeline) -> Revision {
        if timeline == Public {
            return stub.first;
        }
        let position = self.covering(MessageId::new(Direct, stub.spans[Direct].last));
        let mut earlier = self[..position.unwrap_or(0)].iter().map(|it| it.spans[Direct]);
        earlier.rfind(|it| it.items > 0).unwrap_or_default().last.next()
    }

    /// Replaces the records (stubs) of the archived message objects at the positions `range` by
    /// `new`, and returns the removed records.
    pub(super) fn splice(&mut self, range: Range<usize>, new: &[Arc<Stub>]) -> Vec<Arc<Stub>> {
        let was_exact = cfg!(debug_assertions) && self.has_exact_totals() == Some(true);
        let mut list = match std::mem::take(self) {
            Self::Many(list) => Arc::unwrap_or_clone(list),
            few => List { stubs: few.to_vec(), spans: few.spans() },
        };
        let old: Vec<_> = list.stubs.splice(range, new.iter().cloned()).collect();
        for timeline in Timeline::ALL {
            let total = &mut list.spans[timeline];
            let mut was_last = false;
            let last = total.last;
            for span in old.iter().map(|it| it.spans[timeline]).filter(|it| it.items > 0) {
                total.items -= span.items;
                total.bytes -= span.bytes;
                was_last |= span.last == last;
            }
            for span in new.iter().map(|it| it.spans[timeline]) {
                total.include(span);
            }
            if was_last {
                let newest =
                    list.stubs.iter().map(|it| it.spans[timeline]).rfind(|it| it.items > 0);
                total.last = newest.unwrap_or_default().last;
            }
        }
        *self = match &list.stubs[..] {
            [] => Self::None,
            [only] => Self::One(Arc::clone(only)),
            _ => Self::Many(Arc::new(list)),
        };
        debug_assert!(
            !was_exact || self.has_exact_totals() != Some(false),
            "wrong totals: {self:?}"
        );
        old
    }

    /// Whether the cached totals equal a recount of the segments, for debug assertions.
    ///
    /// Returns `None` if the list is too long to recount at every change, or is out of order. A log
    /// entry or snapshot is external input and may contain an unordered list, which must not make
    /// an assertion panic.
    fn has_exact_totals(&self) -> Option<bool> {
        let stubs = self.iter().map(Arc::as_ref);
        let can_recount = self.len() <= RECOUNTED_SEGMENTS && Self::are_in_order(stubs.clone());
        can_recount.then(|| self.spans() == Self::recount(stubs))
    }

    /// Whether the segments are ordered oldest first, as far as their records show. Public and
    /// direct messages are compared separately.
    ///
    /// A segment without messages of one of these kinds must have no bytes and no revision for that
    /// kind.
    pub(crate) fn are_in_order<'a>(stubs: impl IntoIterator<Item = &'a Stub>) -> bool {
        let mut newest = PerTimeline::<Revision>::default();
        stubs.into_iter().all(|stub| {
            Timeline::ALL.into_iter().all(|timeline| {
                let span = stub.spans[timeline];
                if span.items == 0 {
                    return span == Span::default();
                }
                // Each segment must start no earlier than the previous one ends. The revision of a
                // segment's oldest direct message is not recorded, so its newest direct message
                // stands in for the start.
                let first = if timeline == Public { stub.first } else { span.last };
                let previous = std::mem::replace(&mut newest[timeline], span.last);
                previous <= first && first <= span.last
            })
        })
    }

    /// The totals of these segments.
    fn recount<'a>(stubs: impl IntoIterator<Item = &'a Stub>) -> PerTimeline<Span> {
        let mut totals = PerTimeline::<Span>::default();
        for stub in stubs {
            for timeline in Timeline::ALL {
                totals[timeline].include(stub.spans[timeline]);
            }
        }
        totals
    }
}

impl Deref for Segments {
    type Target = [Arc<Stub>];

    fn deref(&self) -> &Self::Target {
        match self {
            Self::None => &[],
            Self::One(stub) => std::slice::from_ref(stub),
            Self::Many(list) => &list.stubs,
        }
    }
}

/// The longest list whose totals a debug build verifies after each change.
const RECOUNTED_SEGMENTS: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::stubs::Folder;
    use crate::name_filter::NameFilter;

    fn stub(timeline: Timeline, first: u64, last: u64) -> Stub {
        Stub {
            id: ObjectId { folder: Folder(1), round: 0, number: first },
            checksum: 0,
            size: 1,
            spans: PerTimeline::only(timeline, Span { items: 2, bytes: 10, last: Revision(last) }),
            first: Revision(first),
            earliest_ms: 0,
            latest_ms: 0,
            loaded: None,
            has_evicted: false,
            is_lost: false,
            is_open: false,
            is_unreadable: false,
            names: NameFilter::ANY,
            marks: 0,
        }
    }

    #[test]
    fn each_timeline_has_its_own_order() {
        assert!(Segments::are_in_order(&[
            stub(Public, 3, 5),
            stub(Direct, 1, 2),
            stub(Public, 6, 7)
        ]));
        assert!(!Segments::are_in_order(&[stub(Public, 3, 5), stub(Public, 4, 7)]));
        assert!(!Segments::are_in_order(&[stub(Direct, 3, 5), stub(Direct, 1, 2)]));
    }

    #[test]
    fn a_recount_finds_wrong_totals() {
        let stubs = vec![Arc::new(stub(Public, 1, 2)), Arc::new(stub(Public, 3, 4))];
        let mut segments = Segments::None;
        segments.splice(0..0, &stubs);
        assert_eq!(segments.has_exact_totals(), Some(true));
        let wrong = List { spans: stubs[1].spans, stubs };
        assert_eq!(Segments::Many(Arc::new(wrong)).has_exact_totals(), Some(false));
    }

    #[test]
    fn unordered_stubs_fail_no_assertion() {
        let stubs = [5, 7, 3, 9].map(|first| Arc::new(stub(Public, first, first + 1)));
        let mut segments = Segments::None;
        segments.splice(0..0, &stubs);
        for last in (0..stubs.len()).rev() {
            segments.splice(last..last + 1, &[]);
            assert_eq!(segments.spans()[Public].items, 2 * last);
        }
    }
}
