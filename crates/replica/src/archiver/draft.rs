//! Builds new *segments* (archived objects with a run of messages) to replace some of a room's
//! segments and in-memory messages. The module `history` decides which ones are replaced.
//!
//! It applies later edits and deletions and the retention limits, and divides the remaining
//! messages among the new segments.

use std::iter::{repeat, successors};
use std::ops::Range;
use std::sync::Arc;

use crate::archive::{
    Archived, Copied, Encoded, Key, Kind, Object, ObjectId, Op, Overlay, Replacement, RoomKey,
    Segments, Stub, Timelines, View, encode_messages,
};
use crate::command::Call;
use crate::directory::timeline::{PerTimeline, Ranges, RevisionRange, Timeline};
use crate::{Rule, StoredMessage};
use rollcall_shared::id::Revision;

/// A planned rewrite of a room's archived messages: the segments (objects with a run of messages)
/// and in-memory messages to replace. `finish` builds the new segments.
#[derive(Debug)]
pub(super) struct Draft {
    step: Replacement,
    /// The position of the first replaced segment.
    pub(super) position: usize,
    /// The replaced segments that must be read, oldest first.
    sources: Vec<Source>,
    copied: Timelines,
    /// The messages to evict from each timeline (the room's public or direct messages).
    ///
    /// It is `None` for a timeline that has messages in earlier segments, because evicting from the
    /// middle would leave a hole in the history.
    excess: PerTimeline<Option<Excess>>,
    layout: Layout,
    closing_bytes: usize,
}

#[derive(Debug)]
struct Source {
    segment: Archived,
    overlay: Overlay,
    /// The segment's retained messages, with later edits and deletions (patches) applied. `None`
    /// until the segment has been read from the storage.
    messages: Option<Arc<Timelines>>,
}

/// Which of a room's segments (archived objects with messages) a rewrite replaces, and how it
/// divides their messages into new segments.
pub(super) struct Choice {
    pub(super) range: Range<usize>,
    pub(super) layout: Layout,
}

/// The objects to store, and the call that records them in the replicated log. The call is
/// submitted only after the storage has confirmed all of them (A1).
pub(super) struct Upload {
    pub(super) objects: Vec<NewObject>,
    pub(super) call: Call,
}

pub(super) struct NewObject {
    pub(super) id: ObjectId,
    pub(super) bytes: Vec<u8>,
}

/// Describes which of a room's oldest public or direct messages must be evicted, because they
/// exceed the room's size limit or age limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excess {
    pub(super) bytes: usize,
    /// Messages that were sent before this time have expired, in Unix milliseconds.
    pub(super) before_ms: u64,
}

/// How the messages that a rewrite keeps are divided into new segments (archived objects).
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    /// All messages of the replaced segments (archived objects) are evicted, so those segments are
    /// not read and no new ones are written.
    Drop,
    /// The messages fill full-size (closed) segments. The remainder forms a smaller, open segment,
    /// which a later flush may merge with newer messages.
    Flush,
    /// The room's oldest public or direct messages, as the `Timeline` selects, are evicted. The
    /// remaining messages form new segments (archived objects), which are closed to newer messages.
    ///
    /// The first new segment is as small as the evicted part, and each next one is twice as large.
    /// The next eviction then only has to rewrite a small segment.
    Cut(Timeline),
    /// The rewritten messages stay together in one segment (archived object). They are split into
    /// several only if that segment would be too large.
    Fold,
}

type Piece<'a> = &'a [Arc<StoredMessage>];

impl Draft {
    /// Plans a rewrite that replaces two things by new segments (archived objects with messages):
    /// the room's segments at the positions `range`, and its oldest in-memory messages, `moved`.
    pub(super) fn new(
        view: View<'_>,
        room: &RoomKey,
        Choice { range, layout }: Choice,
        moved: &[&Arc<StoredMessage>],
        excess: PerTimeline<Excess>,
    ) -> Self {
        let rule = view.rule_of(room);
        let segments = view.segments(room);
        debug_assert!(moved.is_sorted_by_key(|stored| stored.message.revision));
        debug_assert!(moved.is_empty() || range.end == segments.len(), "a flush must append");
        let mut step = Replacement {
            room: room.clone(),
            old: segments[range.clone()].iter().map(|stub| Stub::clone(stub)).collect(),
            newest: segments.last().map(|stub| stub.id),
            copied: moved
                .iter()
                .map(|stored| Copied { revision: stored.message.revision, bytes: stored.bytes() })
                .collect(),
            as_of: view.revision(),
            limits: rule.segment_limits(),
            evicted: Ranges::default(),
            new: Vec::new(),
        };
        let key = Key::new(room.clone(), Kind::Messages);
        let mut sources = Vec::new();
        if matches!(layout, Layout::Drop) {
            for timeline in Timeline::ALL {
                for dropped in step.old.iter().filter_map(|stub| stub.ranges()[timeline]) {
                    step.evicted.append(timeline, dropped);
                }
            }
        } else {
            let replaced = range.clone().filter_map(|position| view.stub_at(&key, position));
            sources.extend(replaced.map(|segment| Source {
                overlay: view.overlay(room, &segment.stub),
                segment,
                messages: None,
            }));
        }
        let is_oldest = |timeline| segments.first_after(timeline, Revision(0)) >= range.start;
        Self {
            step,
            position: range.start,
            sources,
            copied: by_timeline(moved.iter().copied()),
            excess: PerTimeline::from_fn(|timeline| {
                is_oldest(timeline).then_some(excess[timeline])
            }),
            layout,
            closing_bytes: closing_bytes(rule),
        }
    }

    /// The segments to replace that have not been read from the storage yet.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Archived> {
        self.sources.iter().filter(|source| source.messages.is_none()).map(|source| &source.segment)
    }

    /// The approximate memory that this rewrite needs, in bytes: the archived messages that it
    /// reads, plus those that it copies from memory.
    pub(super) fn bytes(&self) -> usize {
        let read: usize = self.sources.iter().map(|source| source.segment.bytes()).sum();
        read + self.step.copied.iter().map(|copied| copied.bytes).sum::<usize>()
    }

    pub(super) fn add(&mut self, object: &Arc<Object>) {
        for source in self.sources.iter_mut().filter(|source| source.segment.id() == object.id()) {
            source.messages = Some(object.retained(&source.segment.stub, &source.overlay));
        }
    }

    /// Encodes the new segments. Call it only after every segment to replace has been read.
    pub(super) fn finish(mut self, mut next_id: impl FnMut() -> ObjectId) -> Upload {
        debug_assert!(self.missing().next().is_none(), "an unread segment would be lost");
        let mut messages = Vec::new();
        let mut removed = PerTimeline::<usize>::default();
        for timeline in Timeline::ALL {
            let excess = self.excess[timeline];
            let read = self
                .sources
                .iter()
                .flat_map(|source| &source.messages)
                .flat_map(|timelines| &timelines[timeline]);
            let mut rest = read.chain(&self.copied[timeline]).peekable();
            while let Some(stored) = rest.next_if(|stored| {
                excess.is_some_and(|excess| excess.has(removed[timeline], stored))
            }) {
                self.step.evicted.append(timeline, RevisionRange::single(stored.message.revision));
                removed[timeline] += stored.bytes();
            }
            messages.extend(rest.cloned());
        }
        messages.sort_by_key(|stored| stored.message.revision);
        let mut objects = Vec::new();
        for piece in self.pieces(&messages, removed) {
            let timelines = by_timeline(piece);
            let Encoded { bytes, stub } = encode_messages(next_id(), &self.step.room, &timelines);
            objects.push(NewObject { id: stub.id, bytes });
            self.step.new.push(stub);
        }
        debug_assert!(Segments::are_in_order(&self.step.new), "out of order: {:?}", self.step.new);
        debug_assert!(self.keeps_all_but(removed), "a message is neither stored nor evicted");
        debug_assert!(objects.len() <= PIECES);
        let stays_open = match self.layout {
            Layout::Flush => true,
            Layout::Fold => self.step.old[0].is_open && self.step.new.len() == 1,
            Layout::Drop | Layout::Cut(_) => false,
        };
        if let Some(last) = self.step.new.last_mut() {
            last.is_open = stays_open && last.bytes() < self.closing_bytes;
        }
        Upload { objects, call: Op::Segments(self.step.into()).into() }
    }

    /// Whether the rewrite has lost no message by accident. The bytes of the new segments plus the
    /// evicted bytes (`removed`) must equal those read from the archive and copied from memory.
    fn keeps_all_but(&self, removed: PerTimeline<usize>) -> bool {
        let read = self.sources.iter().filter_map(|source| source.messages.as_deref());
        let messages = read.chain([&self.copied]).flat_map(Timelines::iter).flatten();
        let before: usize = messages.map(|stored| stored.bytes()).sum();
        let after: usize = self.step.new.iter().map(Stub::bytes).sum();
        before == after + removed.iter().sum::<usize>()
    }

    /// Divides the remaining messages into the new segments. `removed` is the size of the evicted
    /// public and direct messages.
    fn pieces<'a>(&self, messages: Piece<'a>, removed: PerTimeline<usize>) -> Vec<Piece<'a>> {
        let total: usize = messages.iter().map(|stored| stored.bytes()).sum();
        // Log format 6 stored all of a room's messages in one object, which can be huge. One log
        // entry may add at most `PIECES` segments (archived objects), so those made from such an
        // object may exceed the usual size. Later rewrites split them again.
        let size = self.closing_bytes.max(total / (PIECES / 2));
        match self.layout {
            Layout::Fold if !is_oversized(total, self.closing_bytes) => {
                split(messages, repeat(total), 1)
            }
            Layout::Cut(timeline) => {
                let others =
                    messages.iter().take_while(|stored| stored.timeline() != timeline).count();
                let (rest, cut) = messages.split_at(others);
                let first = Some(removed[timeline]).filter(|bytes| *bytes > 0);
                let sizes = successors(first.or(Some(size)), |bytes| Some(bytes.saturating_mul(2)));
                let mut pieces = split(rest, repeat(size), PIECES / 2);
                pieces.extend(split(
                    cut,
                    sizes.map(|bytes| bytes.min(size)),
                    PIECES - pieces.len(),
                ));
                pieces
            }
            Layout::Drop | Layout::Flush | Layout::Fold => split(messages, repeat(size), PIECES),
        }
    }
}

impl Excess {
    /// Whether the message `stored` must be evicted: it has expired, or the room still exceeds its
    /// size limit after `removed` bytes of older messages have been evicted.
    fn has(self, removed: usize, stored: &StoredMessage) -> bool {
        removed < self.bytes || stored.stored_at_ms() < self.before_ms
    }
}

/// The size at which a segment of archived messages is full. It is a small part of the room's
/// limit, so that evicting the oldest messages rewrites little data.
pub(super) fn closing_bytes(rule: &Rule) -> usize {
    (rule.room_message_bytes / 16).clamp(1, SEGMENT_BYTES)
}

pub(super) const fn is_oversized(bytes: usize, closing_bytes: usize) -> bool {
    bytes > 2 * closing_bytes
}

fn by_timeline<'a>(messages: impl IntoIterator<Item = &'a Arc<StoredMessage>>) -> Timelines {
    let mut timelines = Timelines::default();
    for stored in messages {
        timelines[stored.timeline()].push(Arc::clone(stored));
    }
    timelines
}

/// Divides messages into at most `most` consecutive pieces. Each piece is limited to the next value
/// of `sizes`, in bytes, with two exceptions: a piece always has at least one message, and the last
/// allowed piece takes all that remain.
fn split(
    mut rest: Piece<'_>,
    mut sizes: impl Iterator<Item = usize>,
    most: usize,
) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let size = sizes.next().filter(|_| pieces.len() + 1 < most).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|stored| {
            bytes += stored.bytes();
            bytes <= size
        });
        let (piece, after) = rest.split_at(fitting.count().max(1));
        pieces.push(piece);
        rest = after;
    }
    pieces
}

/// The upper limit on the size at which a segment is full, in bytes as the message limits count
/// them.
const SEGMENT_BYTES: usize = 1 << 20;
/// The most segments (archived objects with messages) that one log entry removes from a room, and
/// the most that it adds.
pub(super) const PIECES: usize = 64;
