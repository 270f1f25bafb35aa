//! Decides which of a room's *segments* (archived objects with a run of messages) are rewritten.
//! The module `draft` builds the new ones.
//!
//! A *flush* moves messages from memory into segments. A *drop* removes whole segments that are
//! beyond the retention limits, and a *cut* removes the oldest part of one. A *fold* rewrites a
//! segment with its patches, which are the edits and deletions that memory holds for its messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_shared::id::Revision;

use super::draft::{Choice, Draft, Excess, Layout, PIECES, closing_bytes, is_oversized};
use crate::StoredMessage;
use crate::archive::{Condition, ObjectId, RoomKey, Segments, Stub, View};
use crate::directory::timeline::Timeline::{Direct, Public};
use crate::directory::timeline::{MessageId, PerTimeline, Timeline};
use crate::fault::{Fault, planted};

/// A view of one room's segments (archived objects with messages), from which the archiver plans
/// the room's next job.
#[derive(Clone, Copy)]
pub(super) struct History<'a> {
    pub(super) view: View<'a>,
    pub(super) room: &'a RoomKey,
    /// The objects that the archiver has just failed to read.
    pub(super) damaged: &'a BTreeMap<ObjectId, u64>,
}

/// A *visit* is a series of jobs that brings one room's archived messages within the retention
/// limits.
///
/// It uses the time and the room's size from when it began. Otherwise it would never end in a room
/// whose messages keep arriving and expiring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visit {
    at_ms: u64,
    /// The bytes of the public and direct messages in memory.
    in_memory: PerTimeline<usize>,
    /// For public and for direct messages, how many messages the room had archived before the last
    /// job that evicted part of a segment (a cut). If the number has not fallen, the cut is not
    /// repeated.
    items_at_cut: PerTimeline<usize>,
    /// For public and for direct messages, the revision up to which edits and deletions (patches)
    /// have been written into the archived segments. `None` if the visit only applies the retention
    /// limits.
    pub(super) folded: Option<PerTimeline<Revision>>,
    /// Whether this visit's next job may start before the room's next flush (a move of messages
    /// from memory to the archive). The two take turns, so that neither starves.
    has_turn: bool,
    /// Whether the last job in this series evicted messages to apply the retention limits. If so,
    /// other work, such as writing edits into the archive, goes first next time.
    pub(super) has_cut: bool,
}

impl Visit {
    /// Records that this series of maintenance jobs (visit) has started a job. Its next job must
    /// first let the room move messages from memory to the archive (a flush). `has_cut` is whether
    /// the started job evicts messages to apply the retention limits.
    pub(super) const fn after_job(self, has_cut: bool) -> Self {
        Self { has_turn: false, has_cut, ..self }
    }

    /// Whether the visit may start a job now. After each job this returns `false` once, so that a
    /// flush of the room can go first.
    pub(super) const fn take_turn(&mut self) -> bool {
        std::mem::replace(&mut self.has_turn, true)
    }
}

impl<'a> History<'a> {
    /// Starts a *visit*, a series of jobs that brings the room's archived messages within the
    /// retention limits as of `at_ms`, in Unix milliseconds.
    ///
    /// With `folded`, the visit also writes the edits and deletions of messages after that revision
    /// into the archive.
    pub(super) fn visit(self, at_ms: u64, folded: Option<Revision>) -> Visit {
        let in_memory = self.view.message_bytes(self.room);
        Visit {
            at_ms,
            in_memory,
            items_at_cut: PerTimeline::from_fn(|_| usize::MAX),
            folded: folded.map(|revision| PerTimeline::from_fn(|_| revision)),
            has_turn: true,
            has_cut: false,
        }
    }

    /// The room's oldest messages in memory up to the revision `through`, limited to as many as one
    /// job may move to the archive.
    pub(super) fn flushed(self, through: Revision) -> Vec<&'a Arc<StoredMessage>> {
        let mut moved = self.view.oldest_messages(self.room, through);
        let most = self.closing_bytes() * PIECES / 2;
        let mut bytes = 0;
        let fitting = moved.iter().take_while(|stored| {
            bytes += stored.bytes();
            bytes <= most
        });
        moved.truncate(fitting.count().max(1));
        moved
    }

    /// Plans a flush, which moves the messages `moved` from memory into archived segments and
    /// merges small recent segments with them. It is the first job of `visit`.
    pub(super) fn flush(self, moved: &[&Arc<StoredMessage>], visit: &mut Visit) -> Draft {
        let segments = self.segments();
        let excess = self.excess(visit);
        let is_open = |stub: &Stub| stub.is_open && self.is_readable(stub);
        let open = segments.iter().rev().take_while(|stub| is_open(stub)).count();
        let bytes = moved.iter().map(|stored| stored.bytes()).sum();
        let absorbed = if planted(Fault::MergesEverything) {
            segments.len()
        } else if planted(Fault::NeverMerges) {
            0
        } else {
            // Recent segments (archived objects) that are not full yet are normally merged by
            // comparing their sizes. Writing edits or deletions into a segment changes its size, so
            // that alone could leave any number of small ones. Those beyond `OPEN_SEGMENTS` are
            // therefore merged whatever their size.
            let smaller = absorbed(&segments[segments.len() - open..], bytes, |_| true);
            smaller.max((open + 1).saturating_sub(OPEN_SEGMENTS)).min(PIECES)
        };
        for stored in moved {
            visit.in_memory[stored.timeline()] -= stored.bytes();
        }
        let range = segments.len() - absorbed..segments.len();
        Draft::new(self.view, self.room, Choice { range, layout: Layout::Flush }, moved, excess)
    }

    /// Whether the room's newest archived messages arrived so fast that, at this rate, new messages
    /// would fill its size limit and evict its whole history within 17 hours.
    pub(super) fn is_flooded(self) -> bool {
        let rule = self.view.rule_of(self.room);
        let segments = self.segments();
        let since_ms = segments.last().map_or(0, |stub| stub.latest_ms.saturating_sub(FLOOD_MS));
        let mut rest = (rule.room_message_bytes / 100).max(FLOOD_BYTES);
        rule.message_age_ms > DAY_MS
            && segments.iter().rev().take_while(|stub| stub.earliest_ms >= since_ms).any(|stub| {
                rest = rest.saturating_sub(stub.bytes());
                rest == 0
            })
    }

    /// Plans the next job that applies the room's retention limits: dropping whole segments, or
    /// else cutting the oldest messages out of one. `None` if no such job is due.
    pub(super) fn next_cut(self, visit: &mut Visit) -> Option<Draft> {
        let excess = self.excess(visit);
        let oldest =
            PerTimeline::from_fn(|timeline| self.segments().first_after(timeline, Revision(0)));
        let dropped = oldest.iter().find_map(|start| self.dropped(*start, oldest, excess));
        if let Some(Choice { range, .. }) = &dropped
            && !planted(Fault::DroppedEarly)
        {
            debug_assert!(
                self.may_drop(&self.segments()[range.clone()], visit.at_ms),
                "a segment goes before its limit"
            );
        }
        let cut = |timeline| self.cut(timeline, oldest[timeline], excess[timeline], visit);
        let choice = dropped.or_else(|| Timeline::ALL.into_iter().find_map(cut))?;
        Some(Draft::new(self.view, self.room, choice, &[], excess))
    }

    pub(super) fn next_fold(self, visit: &mut Visit) -> Option<Draft> {
        let choice = self.fold(visit.folded.as_mut()?)?;
        Some(Draft::new(self.view, self.room, choice, &[], self.excess(visit)))
    }

    /// The position of the room's oldest segment (archived object with messages) that is readable
    /// and for which `is_due` returns true.
    pub(super) fn find(self, is_due: impl Fn(&Stub) -> bool) -> Option<usize> {
        self.segments().iter().position(|stub| is_due(stub) && self.is_readable(stub))
    }

    pub(super) fn is_readable(self, stub: &Stub) -> bool {
        stub.condition() == Condition::Intact && !self.damaged.contains_key(&stub.id)
            || planted(Fault::UnreadableAbsorbed)
    }

    /// Chooses the consecutive segments from position `start` that can be dropped whole, because
    /// all their messages are beyond a retention limit.
    ///
    /// `oldest` has the positions of the first segment with public messages and of the first with
    /// direct ones.
    fn dropped(
        self,
        start: usize,
        oldest: PerTimeline<usize>,
        mut excess: PerTimeline<Excess>,
    ) -> Option<Choice> {
        let is_beyond = |stub: &&Arc<Stub>| {
            let sent_ms =
                if planted(Fault::DroppedEarly) { stub.earliest_ms } else { stub.latest_ms };
            let bytes = self.view.patched_bytes(self.room, Some(stub));
            Timeline::ALL.into_iter().filter(|timeline| stub.spans[*timeline].items > 0).all(
                |timeline| {
                    let excess = &mut excess[timeline];
                    let has_expired = sent_ms < excess.before_ms;
                    let is_displaced = bytes[timeline].max(1) <= excess.bytes;
                    excess.bytes = excess.bytes.saturating_sub(bytes[timeline]);
                    oldest[timeline] >= start && (has_expired || is_displaced)
                },
            )
        };
        let count = self.segments()[start..].iter().take(PIECES).take_while(is_beyond).count();
        (count > 0).then_some(Choice { range: start..start + count, layout: Layout::Drop })
    }

    /// Whether the retention limits allow evicting every message in the segments `dropped`.
    ///
    /// This must hold for public and for direct messages separately: either the newest of them has
    /// expired at `at_ms`, or the room's remaining ones still reach its size limit.
    fn may_drop(self, dropped: &[Arc<Stub>], at_ms: u64) -> bool {
        let rule = self.view.rule_of(self.room);
        Timeline::ALL.into_iter().all(|timeline| {
            let bytes = |stub: Option<&Stub>| self.view.patched_bytes(self.room, stub)[timeline];
            let total = bytes(None) + self.view.message_bytes(self.room)[timeline];
            let removed: usize = dropped.iter().map(|stub| bytes(Some(stub))).sum();
            let newest = dropped.iter().rfind(|stub| stub.spans[timeline].items > 0);
            newest.is_none_or(|stub| stub.latest_ms < at_ms.saturating_sub(rule.message_age_ms))
                || total.saturating_sub(removed) >= rule.room_message_bytes
        })
    }

    /// Chooses to rewrite the segment at `position`, the oldest of a timeline (the public or the
    /// direct messages), if some of its messages are beyond a retention limit.
    fn cut(
        self,
        timeline: Timeline,
        position: usize,
        excess: Excess,
        visit: &mut Visit,
    ) -> Option<Choice> {
        let stub = self.segments().get(position).filter(|stub| self.is_readable(stub))?;
        let has_expired = stub.earliest_ms < excess.before_ms && !planted(Fault::ExpiredNeverCut);
        let items = self.segments().spans().iter().map(|span| span.items).sum();
        let is_due = (has_expired || excess.bytes > 0) && items < visit.items_at_cut[timeline];
        is_due.then(|| {
            visit.items_at_cut[timeline] = items;
            self.with_rests(timeline, position)
        })
    }

    /// Chooses the segments (archived objects) to rewrite when messages of one timeline, public or
    /// direct, are evicted from the segment at `position`.
    ///
    /// That segment's messages of the other timeline remain, and form a tiny segment called a
    /// *rest*. To keep every eviction from leaving one behind, the new rest is merged with the
    /// earlier rests of similar or smaller size.
    fn with_rests(self, timeline: Timeline, position: usize) -> Choice {
        let earlier = &self.segments()[..position];
        let rest = self.segments()[position].spans[timeline.other()];
        let is_rest = |stub: &Stub| {
            stub.spans[timeline].items == 0
                && stub.bytes() < self.closing_bytes()
                && self.is_readable(stub)
        };
        let absorbed = absorbed(earlier, rest.bytes, is_rest).min(PIECES - 1);
        Choice { range: position - absorbed..position + 1, layout: Layout::Cut(timeline) }
    }

    /// Chooses the next segment to rewrite: one that still stores evicted messages, has an edit or
    /// deletion (patch) for a message after the revision `folded`, or is too large.
    fn fold(self, folded: &mut PerTimeline<Revision>) -> Option<Choice> {
        let segments = self.segments();
        if let Some(position) = self.find(|stub| stub.has_evicted) {
            let evicted = if segments[position].spans[Public].items > 0 { Direct } else { Public };
            return Some(self.with_rests(evicted, position));
        }
        for timeline in Timeline::ALL {
            while !planted(Fault::PatchNeverFolded)
                && let after = MessageId::new(timeline, folded[timeline])
                && let Some(patch) = self.view.next_changed_patch(self.room, after)
                && let Some(position) = segments.covering(patch)
            {
                folded[timeline] = segments[position].spans[timeline].last;
                if self.is_readable(&segments[position]) {
                    return Some(Choice { range: position..position + 1, layout: Layout::Fold });
                }
            }
        }
        let closing_bytes = self.closing_bytes();
        let position =
            self.find(|stub| stub.items() > 1 && is_oversized(stub.bytes(), closing_bytes))?;
        Some(Choice { range: position..position + 1, layout: Layout::Fold })
    }

    fn excess(self, visit: &Visit) -> PerTimeline<Excess> {
        let rule = self.view.rule_of(self.room);
        let archived = self.view.patched_bytes(self.room, None);
        // Count the messages in memory at their present size or at their size when this series of
        // jobs (visit) began, whichever is smaller. Some may have been deleted or archived since,
        // and counting those would evict too much.
        let in_memory = self.view.message_bytes(self.room);
        PerTimeline::from_fn(|timeline| Excess {
            bytes: (archived[timeline] + in_memory[timeline].min(visit.in_memory[timeline]))
                .saturating_sub(rule.room_message_bytes),
            before_ms: visit.at_ms.saturating_sub(rule.message_age_ms),
        })
    }

    fn segments(self) -> &'a Segments {
        self.view.segments(self.room)
    }

    fn closing_bytes(self) -> usize {
        closing_bytes(self.view.rule_of(self.room))
    }
}

/// How many of the newest `segments` (archived objects) are merged with `bytes` of newer messages.
///
/// Going from newest to oldest, a segment joins if it is no larger than everything gathered so far,
/// with both sizes rounded down to a power of two. A message is therefore rewritten about once each
/// time the size of its segment doubles.
fn absorbed(segments: &[Arc<Stub>], mut bytes: usize, may_join: impl Fn(&Stub) -> bool) -> usize {
    let joining = segments.iter().rev().take_while(|stub| {
        let is_smaller = stub.bytes().checked_ilog2() <= bytes.checked_ilog2();
        bytes += stub.bytes();
        is_smaller && may_join(stub)
    });
    joining.count()
}

/// The most open segments that a room may have. A segment is open while it is not full, and a later
/// flush may still merge it with newer messages.
const OPEN_SEGMENTS: usize = 12;
/// A room counts as flooded if it fills a hundredth of its size limit within this time.
const FLOOD_MS: u64 = 600_000;
/// A room that receives fewer bytes than this is never flooded. That is an ordinary conversation,
/// even under a small limit.
const FLOOD_BYTES: usize = 1 << 20;
/// A room that keeps its messages for no longer than this is never flooded, because it has no long
/// history to lose.
const DAY_MS: u64 = 86_400_000;
