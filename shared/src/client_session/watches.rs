//! The subscriptions: what each asked for, who is there, and up to which revision that is true.
//!
//! A watch outlives links; on each it has another number. While it moves it is subscribed on two: each
//! of them tells every change after where it began, in order, so whoever tells one first is believed.
//! Owns no request and no link.

use std::sync::Arc;

use super::cursor::{Baseline, Cursor};
use super::event::{CallId, ChangeKind, Event, LinkId, Output, WatchChange, WatchId};
use super::table::Table;
use super::view::View;
use super::watch_event::WatchEvent;
use crate::id::{Revision, SubscriptionId, Username};
use crate::limits;
use crate::meta::Data;
use crate::wire::{Change, Filter, MessageDeleted, Part, Subscribe};

/// By what a subscription is known: the number is of its link only.
pub(super) type Number = (LinkId, SubscriptionId);

/// All watches.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watches: Table<WatchId, Watch>,
    /// The current cluster incarnation.
    cluster: Arc<str>,
    last: u64,
}

#[derive(Debug)]
struct Watch {
    /// What the application asked for.
    wanted: Subscribe,
    /// The call that waits for the first answer.
    call: Option<CallId>,
    /// Its subscription.
    number: Option<Number>,
    /// The link on which it was asked for, while that is not answered.
    asked: Option<LinkId>,
    /// A link whose server did not know any more what came after this revision. The one that the watch is
    /// subscribed with does.
    cannot_resume: Option<(LinkId, Revision)>,
    view: View,
    baseline: Baseline,
    progress: Progress,
    /// Something that was said is missing before the next message.
    lost: bool,
    /// Its inbox ended with the name, which is held again.
    renews: bool,
}

/// What comes of a granted subscription.
#[derive(Debug)]
pub(super) struct Subscribed {
    /// What to tell.
    pub(super) events: Vec<Output>,
    /// The call that it ends.
    pub(super) call: Option<CallId>,
    /// The subscription before, which is not needed any more.
    pub(super) before: Option<Number>,
}

/// How far a watch has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// It never had an answer.
    New,
    /// It resumes after this revision. The server replays events without a snapshot, so that is fetched first.
    Resuming(Revision),
    /// Its view is true at this revision.
    At(Revision),
    /// Its view is of a cluster that has begun anew since, whose revisions mean nothing now.
    Outdated(Revision),
}

impl Watch {
    /// After which revision changes can be asked for.
    fn since(&self) -> Option<Revision> {
        match self.progress {
            Progress::At(revision) => Some(revision),
            Progress::New | Progress::Resuming(_) | Progress::Outdated(_) => None,
        }
    }

    /// Up to where the application was told everything, in whatever life of the cluster.
    fn revision(&self) -> Option<Revision> {
        match self.progress {
            Progress::New | Progress::Resuming(_) => None,
            Progress::At(revision) | Progress::Outdated(revision) => Some(revision),
        }
    }

    /// Whether it is neither subscribed on the primary link nor about to be, and should be. Where it would
    /// lose changes by moving, it stays with a server that serves well until its next change.
    fn is_misplaced(
        &self,
        primary: LinkId,
        serves_well: &impl Fn(LinkId) -> bool,
        is_busy: &impl Fn(LinkId) -> bool,
    ) -> bool {
        let link = self.number.map(|number| number.0);
        let resume = self.since().map(|since| (primary, since));
        let loses = resume.is_some() && self.cannot_resume == resume;
        // Moving during a snapshot or a replay would download it twice.
        let replays =
            self.since() < Some(self.baseline.snapshot.revision) && link.is_some_and(is_busy);
        let stays =
            (loses || replays || link.is_none()) && link.or(self.asked).is_some_and(serves_well);
        (link != Some(primary) || self.renews) && self.asked != Some(primary) && !stays
    }

    /// What to ask for now. `holds` says whether the session holds a name, or is about to; as long as the name of an
    /// inbox is not registered again, it is too early to ask.
    fn subscribe(&self, holds: impl Fn(&Username) -> Option<bool>) -> Option<Subscribe> {
        let mut subscribe = Subscribe { since: self.since(), ..self.wanted.clone() };
        match subscribe.inbox.as_ref().map(holds) {
            Some(Some(false)) => return None,
            // The inbox ended with the name; the rest goes on. One that is asked for the first time is refused.
            Some(None) if self.call.is_none() && !subscribe.filter.is_empty() => {
                subscribe.inbox = None;
            }
            _ => {}
        }
        if matches!(self.progress, Progress::Outdated(_)) {
            // All that was said since the cluster began anew.
            subscribe.messages = subscribe.messages.map(|_| limits::MESSAGES);
        }
        if matches!(self.progress, Progress::Resuming(_)) {
            subscribe.messages = None;
        }
        Some(subscribe)
    }

    /// Compares the position with the cluster incarnation, once that is known and whenever it changes.
    fn enter_cluster(&mut self, cluster: &Arc<str>) {
        match (self.progress, &mut self.baseline.since) {
            (Progress::Resuming(_), Some(since))
                if since.cluster.is_empty() || since.cluster == *cluster =>
            {
                since.cluster = Arc::clone(cluster);
            }
            (Progress::Resuming(revision) | Progress::At(revision), _) => {
                self.progress = Progress::Outdated(revision);
            }
            _ => {}
        }
    }

    /// Replaces the view with a snapshot, and returns the events that lead to it.
    fn restart(
        &mut self,
        id: WatchId,
        snapshot: Cursor,
        answer: Part,
        origin: &Arc<str>,
    ) -> Vec<Output> {
        let revision = snapshot.revision;
        let mut view = View::default();
        view.extend(answer.users);
        let (mut events, mut changes, mut gone) = (Vec::new(), Vec::new(), Vec::new());
        if self.call.is_none() {
            events.push(Output::Event(Event::Resync { watch: id }));
            (changes, gone) = self.view.changes_to(&view, revision);
        }
        self.lost |= answer.messages_lost || matches!(self.progress, Progress::Outdated(_));
        // A restored cluster still has messages that the application has received.
        let received = self.revision().filter(|it| *it <= revision).unwrap_or_default();
        let start = events.len();
        // Joins come first and leaves last, so that the sender of a message is present.
        for (kind, change) in changes {
            events.push(self.tell(id, kind, change, origin));
        }
        for message in answer.messages.into_iter().filter(|it| it.revision > received) {
            events.push(self.tell(id, ChangeKind::Message, message, origin));
        }
        for (kind, change) in gone {
            events.push(self.tell(id, kind, change, origin));
        }
        self.baseline.snapshot = snapshot;
        self.baseline.gap = (self.progress != Progress::New).then_some(events.len() - start);
        self.view = view;
        self.progress = Progress::At(revision);
        events
    }

    /// What happened, as the application is told it.
    fn tell(
        &mut self,
        watch: WatchId,
        kind: ChangeKind,
        mut change: Change,
        origin: &Arc<str>,
    ) -> Output {
        change.subscription = Some(SubscriptionId(watch.0));
        let said = kind == ChangeKind::Message;
        if said {
            change.online = true;
            change.data.get_or_insert_with(|| Data::trusted("null"));
        }
        let history = said && self.progress == Progress::New;
        let lost = said && change.store != Some(false) && std::mem::take(&mut self.lost);
        let change = WatchChange { kind, change, origin: Arc::clone(origin), history, lost };
        Output::Event(Event::Change { watch, change: WatchEvent::Change(change) })
    }
}

impl Watches {
    /// Whether a subscription is on this connection, or is requested there.
    pub(super) fn uses(&self, link: LinkId) -> bool {
        let is_on = |it: &Watch| it.asked == Some(link) || it.number.is_some_and(|it| it.0 == link);
        self.watches.iter().any(|(_, watch)| is_on(watch))
    }

    pub(super) fn insert(
        &mut self,
        mut wanted: Subscribe,
        since: Option<Cursor>,
        call: CallId,
    ) -> WatchId {
        if matches!(wanted.filter, Filter::User(_)) {
            wanted.messages.get_or_insert(0);
        }
        self.last += 1;
        let id = WatchId(self.last);
        let mut watch = Watch {
            wanted,
            call: Some(call),
            number: None,
            asked: None,
            cannot_resume: None,
            view: View::default(),
            progress: since.as_ref().map_or(Progress::New, |it| Progress::Resuming(it.revision)),
            baseline: Baseline { since, ..Baseline::default() },
            lost: false,
            renews: false,
        };
        if !self.cluster.is_empty() {
            watch.enter_cluster(&self.cluster);
        }
        self.watches.insert(id, watch);
        id
    }

    /// Takes a watch out. Returns its subscription and the call that waits for it.
    pub(super) fn remove(&mut self, id: WatchId) -> Option<(Option<Number>, Option<CallId>)> {
        let watch = self.watches.remove(&id)?;
        Some((watch.number, watch.call))
    }

    /// Takes all watches out; returns those that had been granted.
    pub(super) fn clear(&mut self) -> Vec<WatchId> {
        let watches = std::mem::take(&mut self.watches);
        watches.iter().filter(|(_, watch)| watch.call.is_none()).map(|(id, _)| *id).collect()
    }

    /// The watches that are to be subscribed on the primary link now, with what to ask for.
    pub(super) fn take_misplaced(
        &mut self,
        primary: LinkId,
        serves_well: impl Fn(LinkId) -> bool,
        is_busy: impl Fn(LinkId) -> bool,
        holds: impl Fn(&Username) -> Option<bool>,
    ) -> Vec<(WatchId, Subscribe)> {
        let watches = self.watches.iter_mut();
        let misplaced =
            watches.filter(|(_, watch)| watch.is_misplaced(primary, &serves_well, &is_busy));
        let subscribe = misplaced.filter_map(|(id, watch)| {
            let subscribe = watch.subscribe(&holds)?;
            watch.asked = Some(primary);
            watch.renews = false;
            Some((*id, subscribe))
        });
        subscribe.collect()
    }

    /// A link is gone, and its subscriptions with it.
    pub(super) fn handle_link_lost(&mut self, link: LinkId) {
        for (_, watch) in self.watches.iter_mut() {
            watch.asked.take_if(|asked| *asked == link);
            watch.number.take_if(|number| number.0 == link);
        }
    }

    /// The cluster lost its memory: its revisions begin anew.
    pub(super) fn handle_new_cluster(&mut self, cluster: &str) {
        self.cluster = cluster.into();
        for (_, watch) in self.watches.iter_mut() {
            watch.enter_cluster(&self.cluster);
        }
    }

    /// What was asked for on `link` was answered, or will not be asked for again.
    pub(super) fn handle_answered(&mut self, id: WatchId, link: LinkId) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.asked.take_if(|asked| *asked == link);
        }
    }

    pub(super) fn contains(&self, id: WatchId) -> bool {
        self.watches.get(&id).is_some()
    }

    /// The link on which a watch is subscribed.
    pub(super) fn place(&self, id: WatchId) -> Option<LinkId> {
        self.watches.get(&id)?.number.map(|number| number.0)
    }

    /// Whether this request only fetched the snapshot for a watch that resumes from a cursor.
    pub(super) fn is_snapshot_only(&self, id: WatchId, asked: &Subscribe) -> bool {
        self.watches.get(&id).is_some_and(|watch| match watch.progress {
            Progress::New => false,
            Progress::Resuming(_) => true,
            // The request was repeated on another connection, which answered first.
            Progress::At(_) => watch.baseline.since.is_some() && asked.since.is_none(),
            Progress::Outdated(_) => asked.messages.is_some() != watch.wanted.messages.is_some(),
        })
    }

    /// Takes in the snapshot for a watch that resumes from a cursor.
    pub(super) fn handle_snapshot(&mut self, id: WatchId, answer: Part) {
        if let Some(watch) = self.watches.get_mut(&id)
            && let Progress::Resuming(since) = watch.progress
        {
            let revision = answer.revision.unwrap_or_default();
            watch.view.extend(answer.users);
            watch.baseline.snapshot = Cursor { cluster: Arc::clone(&self.cluster), revision };
            watch.progress =
                if since <= revision { Progress::At(since) } else { Progress::Outdated(since) };
        }
    }

    /// The call that waits for the first response.
    pub(super) fn call(&self, id: WatchId) -> Option<CallId> {
        self.watches.get(&id)?.call
    }

    pub(super) fn baseline(&self, id: WatchId) -> Option<Baseline> {
        Some(self.watches.get(&id)?.baseline.clone())
    }

    /// Takes in the complete answer to a `Subscribe`. Nothing if the watch is gone, or does not move:
    /// where it is subscribed elsewhere and well served, `stays` is the revision that was asked for,
    /// and it does not take a set for the changes after that.
    pub(super) fn handle_subscribed(
        &mut self,
        id: WatchId,
        (link, number): Number,
        answer: Part,
        origin: &Arc<str>,
        stays: Option<Revision>,
    ) -> Option<Subscribed> {
        let watch = self.watches.get_mut(&id)?;
        let revision = answer.revision.unwrap_or_default();
        let goes_on = match watch.progress {
            // Where the other subscription was ahead, what is told again is not carried out again.
            Progress::At(done) => answer.recovered == Some(true) || done >= revision,
            Progress::New | Progress::Resuming(_) | Progress::Outdated(_) => false,
        };
        if !goes_on && stays.is_some() && matches!(watch.progress, Progress::At(_)) {
            // As at a server that has just begun anew. After the next change it knows as much.
            watch.cannot_resume = stays.map(|since| (link, since));
            return None;
        }
        let before = watch.number.replace((link, number));
        let snapshot = Cursor { cluster: Arc::clone(&self.cluster), revision };
        let events = if goes_on { Vec::new() } else { watch.restart(id, snapshot, answer, origin) };
        Some(Subscribed { events, call: watch.call.take(), before })
    }

    /// Takes in a push. Nothing if it is of no watch or was carried out before.
    pub(super) fn handle_change(
        &mut self,
        link: LinkId,
        kind: ChangeKind,
        change: Change,
        origin: &Arc<str>,
    ) -> Option<Output> {
        let (id, watch) = self.advance((link, change.subscription?), change.revision)?;
        if change.revision > watch.baseline.snapshot.revision {
            watch.view.apply(kind, &change);
        }
        Some(watch.tell(id, kind, change, origin))
    }

    pub(super) fn handle_deletion(
        &mut self,
        number: Number,
        deletion: MessageDeleted,
    ) -> Option<Output> {
        let (id, _) = self.advance(number, deletion.revision)?;
        Some(Output::Event(Event::Change { watch: id, change: WatchEvent::Deleted(deletion) }))
    }

    /// Moves a subscription's watch to `revision`, unless the push is a duplicate or from an earlier incarnation.
    fn advance(&mut self, number: Number, revision: Revision) -> Option<(WatchId, &mut Watch)> {
        // There are a few; an index would weigh more than looking at each.
        let (id, watch) =
            self.watches.iter_mut().find(|(_, watch)| watch.number == Some(number))?;
        if revision <= watch.since()? {
            return None;
        }
        watch.progress = Progress::At(revision);
        Some((*id, watch))
    }

    /// The session holds a name that it did not hold before: what is said to it is to be heard again.
    pub(super) fn handle_registered(&mut self, username: &Username) {
        for (_, watch) in self.watches.iter_mut() {
            watch.renews |= watch.number.is_some() && watch.wanted.inbox.as_ref() == Some(username);
        }
    }

    pub(super) fn view(&self, id: WatchId) -> Option<(&View, Revision)> {
        let watch = self.watches.get(&id)?;
        Some((&watch.view, watch.revision()?.max(watch.baseline.snapshot.revision)))
    }
}
