//! Decides when a session without a connection expires, on a leader and on gateways (R31b in
//! docs/internals/replication.md). The timers only choose when an expiry is proposed to the log.
//!
//! After an ordinary disconnect, a session expires at its deadline, one grace period later. An
//! *incident*, such as the loss of a server, cuts off many sessions at once. Those sessions are the
//! incident's *crowd*. Their expiry is *held*, that is postponed, while the crowd makes *progress*:
//! while enough of its sessions keep returning.
//!
//! # Example
//!
//! The grace period is 10 s, and server 2 dies with 5,000 users. The other servers admit 200 of
//! them a second, so the last one needs 25 s. With fixed deadlines, 3,000 live users would be
//! reported as gone after 10 s. Instead:
//!
//! 1. One return for every 20 missing sessions is a step of progress ([`SESSIONS_PER_RETURN`]). The
//!    239th return completes the first step, after 1.2 s.
//! 2. Each step holds the crowd for three times as long as the returning session was away
//!    ([`HOLD_PER_ABSENCE`]). The first step holds it for 3.6 s, which ends before the deadlines.
//!    If no further user returned, the rest would therefore expire on time.
//! 3. After 10 s, 3,000 sessions are missing, and a step takes about 150 returns. A hold is now at
//!    its maximum of two grace periods ([`MAX_HOLD_GRACE_PERIODS`]), so each step postpones the
//!    expiry until 20 s later.
//! 4. The last live user returns after 25 s. Ten users have closed their laptops meanwhile, and
//!    their sessions expire when the last hold ends, after 45 s.
//!
//! However long the returns continue, no session outlives its deadline by more than five minutes
//! ([`MAX_POSTPONEMENT`]).
//!
//! # Subjects
//!
//! Only the first return of each subject counts toward a crowd's progress. Otherwise one user with
//! many tabs could keep all other users online. But 300 devices may share one token, so each
//! subject also has its own progress, which holds only that subject's missing sessions.

mod absence;
mod surge;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::Identity;
use super::advisory::Advisory;
use crate::directory::{Change, Directory, Event};
use crate::fault::{Fault, planted};
pub(crate) use absence::Absence;
use absence::SubjectKey;
use surge::Surge;

/// The expiry timers, at most one per session.
///
/// Every server passes in the other servers' [advisories](Advisory), their announcements about
/// their clients, even while it does not lead. If the leader freezes and this server replaces it,
/// the frozen server can no longer be asked how long its clients' heartbeat intervals are, and so
/// how long they may take to notice the failure.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    grace: Duration,
    timers: BTreeMap<Identity, Timer>,
    /// For each subject (user), the number of its sessions that have an expiry timer.
    by_subject: BTreeMap<SubjectKey, usize>,
    ordinary: Queue,
    /// The overdue sessions that are kept only because sessions of the same subject (user), or of
    /// a related crowd, are still reconnecting. They are ordered by when that postponement ends.
    held: Queue,
    crowds: BTreeMap<Incident, Crowd>,
    servers: BTreeMap<NodeId, Server>,
    surge: Surge,
    /// The sessions that have recently closed a connection to a server while they had another one.
    ///
    /// If that server turns out to be closing all its connections, these sessions count as having
    /// reconnected after that incident.
    moved: VecDeque<(Instant, NodeId, Identity)>,
    /// The latest mass disconnect (many users losing their connections at once), and when the rate
    /// of disconnects last showed that it continues.
    mass: Option<(Incident, Instant)>,
    /// The incident that began when this server became the leader, or joined as a gateway.
    takeover: Option<Incident>,
    /// Whether servers closed their Pusher sockets during the outage before this server took over.
    ///
    /// Pusher clients pause for up to a minute before they reconnect, so their sessions form a
    /// separate group (crowd) that waits longer.
    awaits_sockets: bool,
    /// Whether this process has already followed a leader, led, or joined as a gateway. If not, the
    /// whole cluster may have restarted, so that no server's announcement (advisory) gives the
    /// heartbeat intervals of the clients that were connected before.
    is_informed: bool,
    /// The longest client heartbeat interval that any server has announced to this process.
    slowest: Duration,
}

/// Why a session has no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The server with this id has reported the close of the session's last connection.
    Closed(NodeId),
    Incident(Incident),
    /// The session reconnected after this incident, and has lost its connection again.
    ///
    /// Its client has evidently noticed the incident, so the timer omits the extra wait for clients
    /// that notice a failure only at their next slow heartbeat.
    Resumed(Incident),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incident {
    at: Instant,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// The server with this id, or an unknown one, has closed its client connections.
    Closing(Option<NodeId>),
    /// The server with this id was lost while its client connections were open.
    Lost(NodeId),
    /// A leader is new, or a gateway has rejoined. Any server may have been lost.
    Takeover,
    /// Like `Takeover`, but this process has just started, and so does not know the clients'
    /// heartbeat intervals.
    Restart,
    Mass,
    /// Servers closed their Pusher clients' sockets during an outage that ended with a takeover (a
    /// new leader, or a gateway's join). Pusher clients pause longer before they reconnect, so
    /// their sessions wait separately from the others that the takeover found disconnected.
    Outage,
}

#[derive(Clone, Debug)]
struct Timer {
    since: Instant,
    due: Instant,
    /// The session's subject (user), or `None` if the timer is never postponed by the reconnects of
    /// other sessions.
    subject: Option<SubjectKey>,
    /// Why the session has no connection: an ordinary disconnect, or an incident that may postpone
    /// the expiry. `None` for a timer that is never postponed.
    cause: Option<Cause>,
    /// When this timer leaves the queue [`Timers::held`]. It is set only while the timer is there.
    held_until: Option<Instant>,
}

/// Sessions by their deadline.
type Queue = BTreeSet<(Instant, Identity)>;

#[derive(Clone, Debug, Default)]
struct Crowd {
    missing: Queue,
    /// The sessions that reconnected after the incident, and have lost their connection again.
    missing_again: Queue,
    /// The reconnects that postpone the expiry of all the incident's sessions. Only the first
    /// reconnect of each subject (user) counts, so that one user cannot keep all others online.
    progress: Progress,
    /// For each subject (user), the reconnects that postpone the expiry of that subject's own
    /// sessions. Only the first reconnect of each session counts.
    subjects: BTreeMap<SubjectKey, Progress>,
    /// The server processes (node id and process id) that have been silent since the incident, each
    /// with the time by which all its clients must have noticed a failure.
    ///
    /// A frozen server closes no connection, so its clients notice only at their next heartbeat.
    silent: BTreeMap<(NodeId, u32), Instant>,
    /// When each session reconnected. A busy server can drop the new connection too, and a session
    /// that loses it within a grace period counts as cut off by the same incident again.
    resumed: BTreeMap<Identity, Instant>,
    resumed_at: Instant,
    returned: BTreeSet<SubjectKey>,
}

/// Counts the reconnects in a group of sessions that an incident cut off: all of them, or those of
/// one subject.
///
/// Whenever enough have reconnected, the expiry of the group's remaining sessions is postponed
/// until `held_until`.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// The number of the group's sessions that are still without a connection.
    missing: usize,
    /// The number of reconnects since enough of them last postponed the group's expiry.
    returns: usize,
    held_until: Instant,
}

/// A server's latest advisory.
#[derive(Clone, Debug)]
struct Server {
    advisory: Advisory,
    heard_at: Instant,
    closing: Option<Incident>,
}

impl Incident {
    /// Derives a separate incident for the sessions whose connections are known to have closed
    /// before a takeover (a change of leader, or a gateway's join).
    ///
    /// Those clients have noticed the failure, so their sessions do not get the extra wait for the
    /// slow heartbeats of a frozen server's clients.
    pub(crate) const fn closed(self) -> Self {
        Self { kind: Kind::Closing(None), ..self }
    }
}

impl Timers {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { grace, ..Self::default() }
    }

    /// Stops all timers, because this server can no longer tell which sessions have a connection.
    pub(crate) fn clear(&mut self) {
        // Remember whether Pusher clients are still expected back from the last outage. Another
        // outage may begin before they have reconnected, and the timers must then wait for them
        // again when they restart.
        let awaits_sockets = match self.outage() {
            Some(outage) => self.crowds.get(&outage).is_some_and(|crowd| !crowd.missing.is_empty()),
            None => self.awaits_sockets,
        };

        let Self { grace, servers, is_informed, slowest, .. } = std::mem::take(self);
        *self = Self { grace, servers, awaits_sockets, is_informed, slowest, ..Self::default() };
    }

    /// Records that another server leads.
    pub(crate) const fn handle_following(&mut self) {
        self.is_informed = true;
    }

    /// Records that this server has become the leader or has joined as a gateway. Returns the
    /// incident for the sessions that it finds without a connection.
    pub(crate) fn handle_takeover(&mut self, now: Instant) -> Incident {
        let kind = if self.is_informed { Kind::Takeover } else { Kind::Restart };
        self.is_informed = true;
        self.surge = Surge::new(now);

        self.awaits_sockets |= self.servers.values().any(|server| {
            server.advisory.has_closed_sockets && now.since(server.heard_at) < Advisory::LIFETIME
        });
        *self.takeover.insert(Incident { at: now, kind })
    }

    /// Records the loss of the server `node`. Returns the incident for the sessions that the loss
    /// leaves without a connection.
    pub(crate) fn handle_lost(&mut self, now: Instant, node: NodeId) -> Incident {
        // A server that shuts down quickly closes its client connections without announcing that
        // first. Those disconnects looked ordinary, so they are regrouped as one incident now.
        let announced = self.servers.get_mut(&node).and_then(|server| server.closing.take());
        if announced.is_none() {
            self.adopt(Incident { at: now, kind: Kind::Closing(Some(node)) });
        }

        Incident { at: now, kind: Kind::Lost(node) }
    }

    /// Handles another server's advisory, or this server's own.
    pub(crate) fn handle_advisory(&mut self, now: Instant, node: NodeId, advisory: Advisory) {
        self.slowest = self.slowest.max(Duration::from_secs(advisory.heartbeat_s.into()));
        self.end_silence(now, (node, advisory.process));

        let closing = advisory.is_closing.then(|| {
            let new = Incident { at: now, kind: Kind::Closing(Some(node)) };
            self.closing(now, node).unwrap_or_else(|| self.adopt(new))
        });
        self.servers.insert(node, Server { advisory, heard_at: now, closing });

        if advisory.has_closed_sockets {
            self.await_sockets(now);
        }
    }

    /// Starts or restarts the timer of a session that expires at `due`. If the session was cut off
    /// by an incident, the reconnects of other sessions may postpone that.
    pub(crate) fn start(&mut self, now: Instant, due: Instant, absence: Absence, cause: Cause) {
        self.remove(&absence.identity);
        self.forget_crowds(now);

        let cause = match cause {
            Cause::Closed(node) => self.cause_of_close(now, node, &absence),
            Cause::Incident(incident) => {
                let outage = self.outage_of(now, incident, absence.subject.as_ref());
                Cause::Incident(outage.unwrap_or(incident))
            }
            Cause::Resumed(_) => cause,
        };

        let Absence { identity, subject, .. } = absence;
        let cause = subject.is_some().then_some(cause);
        self.insert(identity, Timer { since: now, due, subject, cause, held_until: None });
    }

    /// Starts or restarts a timer that nothing postpones.
    pub(crate) fn set(&mut self, due: Instant, identity: Identity) {
        self.remove(&identity);
        let timer = Timer { since: due, due, subject: None, cause: None, held_until: None };
        self.insert(identity, timer);
    }

    /// Handles a session's new connection.
    pub(crate) fn handle_resumed(&mut self, now: Instant, identity: &Identity) {
        self.surge.handle_return(&SubjectKey::Principal(identity.1.clone()));
        if let Some(timer) = self.remove(identity) {
            self.count_return(now, &timer, identity);
            self.count_own_return(now, &timer);
        }
    }

    /// Handles the close of a client's connection to server `node` while the client has another
    /// one.
    ///
    /// If `node` is closing all its connections, the session counts as having reconnected after
    /// that incident. The client may close its remaining connection before it learns that the one
    /// to `node` is gone. Its session's expiry must then be postponed like that of the other
    /// sessions that `node` disconnected.
    pub(crate) fn handle_moved(&mut self, now: Instant, node: NodeId, identity: Identity) {
        if let Some(closing) = self.closing(now, node) {
            return self.add_resumed(now, closing, identity);
        }

        let outdated = self.moved.partition_point(|(at, ..)| now.since(*at) > WINDOW);
        self.moved.drain(..outdated);
        self.moved.push_back((now, node, identity));
    }

    /// Records that a session reconnected at the time `at` after `incident`. If it loses its
    /// connection again within one grace period, it counts as cut off by that incident again.
    pub(crate) fn add_resumed(&mut self, at: Instant, incident: Incident, identity: Identity) {
        let crowd = self.crowd(incident);
        let resumed_at = crowd.resumed.entry(identity).or_default();
        *resumed_at = at.max(*resumed_at);
        crowd.resumed_at = at.max(crowd.resumed_at);
    }

    /// Checks whether an applied change shows that a Pusher client has reconnected.
    ///
    /// Such a client never resumes its session: the user joins the same channels in a new one. Once
    /// the new session has joined all of them, the old one is no longer awaited, and expires after
    /// a grace period.
    pub(crate) fn handle_change(&mut self, now: Instant, directory: &Directory, change: &Change) {
        let Change { event: Event::Connected(new), username, device, .. } = change else { return };
        let Some(subject) = absence::member(directory.database(), username, device) else { return };
        self.surge.handle_return(&subject);
        if self.crowds.is_empty() {
            return;
        }

        let rejoined = BTreeSet::from_iter(absence::memberships(directory, new.holder.client()));
        for old in absence::others(directory.database(), username, new.holder.client()) {
            let timer = self.timers.get(&old).filter(|timer| timer.incident().is_some());
            let Some(timer) = timer.cloned() else { continue };

            if absence::memberships(directory, &old.0).all(|name| rejoined.contains(name)) {
                self.set(now + self.grace, old);
                self.count_own_return(now, &timer);
            }
            self.count_return(now, &timer, &new.holder.identity());
        }
    }

    pub(crate) fn has(&self, identity: &Identity) -> bool {
        self.timers.contains_key(identity)
    }

    /// Whether any session is past its deadline, but is kept because clients are expected to
    /// reconnect after an incident.
    pub(crate) fn is_postponing(&self, now: Instant) -> bool {
        self.held.last().is_some_and(|(until, _)| now < *until)
            || self.heads().any(|(fires, (due, _))| *due <= now && now < fires)
    }

    /// When to poll next.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.heads().map(|(fires, _)| fires).min()
    }

    /// Removes and returns a session whose timer has fired at `now`.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Identity> {
        loop {
            let (fires, (_, identity)) = self.heads().min().filter(|(fires, _)| *fires <= now)?;
            let identity = identity.clone();
            let timer = self.remove(&identity).expect("a queued session has a timer");
            let limit = timer.due + MAX_POSTPONEMENT;
            assert!((timer.due..=limit).contains(&fires), "a timer keeps its bounds");

            let own_hold = self.own_progress(&timer).map(|own| own.held_until);
            let hold = own_hold.max(self.related_hold(&identity, &timer));
            let held_until = hold.map(|until| until.min(limit)).filter(|until| now < *until);
            if held_until.is_none() && timer.held_until.is_none() {
                self.forget_crowds(now);
                return Some(identity);
            }

            // The timer has fired, but the session does not expire yet. If `held_until` is set,
            // sessions of the same subject (user) or of a related crowd are still reconnecting,
            // and the timer waits until then. Otherwise such a wait has just ended. The timer then
            // rejoins those of its own crowd, whose reconnects may postpone it again.
            self.insert(identity, Timer { held_until, ..timer });
        }
    }

    /// Until when other crowds hold a session: those from which it had only just returned, and the
    /// other part of a takeover's crowd ([`Incident::closed`]).
    ///
    /// For example, 15,000 users return after a restart, and a gateway that falls behind drops 30
    /// of them again. Those queue behind all others, so their own small crowd makes no progress.
    ///
    /// The crowd of a [recent takeover](Self::recent_takeover) holds it too, if that crowd still
    /// has missing sessions when the timer fires.
    fn related_hold(&self, identity: &Identity, timer: &Timer) -> Option<Instant> {
        let subject = timer.subject.as_ref()?;
        let own = timer.incident();
        let takeover = self.recent_takeover(timer);

        let related = self.crowds.iter().filter(|(other, crowd)| {
            own.is_some_and(|own| other.closed() == own || own.closed() == **other)
                || takeover.is_some_and(|parts| parts.contains(other) && crowd.progress.missing > 0)
                || crowd.has_just_resumed(identity, timer.since, self.grace)
        });

        let progress = related.flat_map(|(_, it)| [Some(&it.progress), it.subjects.get(subject)]);
        progress.flatten().map(|progress| progress.held_until).max()
    }

    /// Both parts of the takeover, if a session lost its connection within a grace period after it.
    ///
    /// The takeover may have found the session connected while its client still waited for a
    /// `Welcome`. If the client gives up that attempt, it queues behind the takeover's crowd. That
    /// cannot happen to a Pusher member, which never resumes its session.
    fn recent_takeover(&self, timer: &Timer) -> Option<[Incident; 2]> {
        let takeover = self.takeover?;
        let can_resume = matches!(timer.subject, Some(SubjectKey::Principal(_)));
        let is_recent = timer.since.since(takeover.at) < self.grace;
        (can_resume && is_recent).then_some([takeover, takeover.closed()])
    }

    /// The first timer of each queue, with the time at which it fires.
    ///
    /// That is the timer's deadline or the end of its incident's postponement, whichever is later,
    /// but at most [`MAX_POSTPONEMENT`] after the deadline.
    fn heads(&self) -> impl Iterator<Item = (Instant, &(Instant, Identity))> {
        let crowds = self.crowds.iter().flat_map(|(incident, crowd)| {
            let held_until = crowd.progress.held_until;
            let awaited_until = self.awaited_until(*incident, crowd);
            [(&crowd.missing, held_until.max(awaited_until)), (&crowd.missing_again, held_until)]
        });
        let others = [&self.ordinary, &self.held].map(|queue| (queue, Instant::default()));

        crowds.chain(others).filter_map(|(queue, held_until)| {
            let head = queue.first()?;
            Some((held_until.clamp(head.0, head.0 + MAX_POSTPONEMENT), head))
        })
    }

    /// Until when an incident's sessions are kept even if none reconnects, because their clients
    /// may not have noticed the incident yet or may be pausing between attempts.
    ///
    /// The wait ends one grace period after all those clients must have tried to reconnect.
    fn awaited_until(&self, incident: Incident, crowd: &Crowd) -> Instant {
        let delay = match incident.kind {
            // After a restart, the heartbeat intervals are known only from the clients that have
            // returned. The missing ones are assumed to be as slow as the slowest of those.
            Kind::Restart if !self.slowest.is_zero() => Some(self.slowest),
            Kind::Outage => Some(PUSHER_PAUSE),
            _ => None,
        };
        let tried = crowd.silent.values().copied().chain(delay.map(|delay| incident.at + delay));
        tried.max().map_or_else(Instant::default, |at| at + self.grace)
    }

    fn outage(&self) -> Option<Incident> {
        self.takeover.map(|takeover| Incident { kind: Kind::Outage, ..takeover })
    }

    /// Checks whether a session belongs to a Pusher client whose socket was closed during the
    /// outage that ended when this server became the leader or joined as a gateway.
    ///
    /// If so, returns the incident for that outage. The session's timer then uses it instead of
    /// `incident`, and so allows for the long pause of Pusher clients before they reconnect.
    fn outage_of(
        &self,
        now: Instant,
        incident: Incident,
        subject: Option<&SubjectKey>,
    ) -> Option<Incident> {
        if !self.awaits_sockets || !matches!(subject, Some(SubjectKey::Member(..))) {
            return None;
        }

        let is_closed = match incident.kind {
            // A gateway may close its Pusher sockets in an outage, and its old lease may end only
            // after this gateway has joined. Those sockets' sessions are then attributed to the
            // loss of that gateway, although the outage disconnected them.
            Kind::Lost(node) => {
                self.servers.get(&node).is_some_and(|server| server.advisory.has_closed_sockets)
            }
            _ => self.takeover == Some(incident),
        };
        self.outage().filter(|outage| is_closed && now < outage.at + PUSHER_PAUSE)
    }

    /// Extends the wait for the Pusher sessions that had no connection when this server recently
    /// took over, as leader or by joining as a gateway. They get the longer wait for sockets that
    /// were closed in an outage.
    ///
    /// This is done afterwards because a server that has just started may take over before another
    /// server announces that it closed such sockets.
    fn await_sockets(&mut self, now: Instant) {
        let Some(takeover) = self.takeover else { return };
        if self.awaits_sockets || now.since(takeover.at) >= Advisory::LIFETIME {
            return;
        }
        self.awaits_sockets = true;

        let is_missing = |timer: &Timer| timer.cause == Some(Cause::Incident(takeover));
        let missing = self.timers.iter().filter(|(_, timer)| is_missing(timer));
        let closed = missing.filter_map(|(identity, timer)| {
            Some((identity.clone(), self.outage_of(now, takeover, timer.subject.as_ref())?))
        });
        for (identity, outage) in Vec::from_iter(closed) {
            self.move_to(outage, identity);
        }
    }

    /// Stops giving a server's clients extra time to notice that the server has frozen. The server
    /// has sent an advisory (a status announcement), which shows that the same process still runs.
    fn end_silence(&mut self, now: Instant, process: (NodeId, u32)) {
        for (incident, crowd) in &mut self.crowds {
            if now.since(incident.at) <= Advisory::INTERVAL + WINDOW {
                crowd.silent.remove(&process);
            } else if let Some(noticed_by) = crowd.silent.get_mut(&process) {
                // The server was silent for long enough to miss one of its periodic advisories. Its
                // sessions are kept for one more grace period, in which it can report its clients'
                // connections again.
                *noticed_by = now.min(*noticed_by);
            }
        }
    }

    /// Decides whether the close of a session's last connection is an ordinary disconnect or part
    /// of an incident: an event that disconnects many sessions, such as a server's shutdown.
    fn cause_of_close(&mut self, now: Instant, node: NodeId, absence: &Absence) -> Cause {
        if let Some(closing) = self.closing(now, node) {
            return Cause::Incident(closing);
        }

        // A mass disconnect is detected by the fraction of all subjects (users) that lose their
        // connections. A Pusher socket without a user has no subject, but counts as one in the
        // total, so its loss must count as that of one subject too.
        let socket = || SubjectKey::Principal(absence.identity.1.clone());
        let subject = absence.subject.clone().unwrap_or_else(socket);
        let is_last = self.by_subject.get(&subject).unwrap_or(&0) + 1 >= absence.sessions;
        if is_last && self.surge.handle_loss(now, subject, absence.all_subjects) {
            self.confirm_mass(now);
        }
        if let Some((mass, _)) = self.mass(now) {
            return Cause::Incident(mass);
        }

        let is_own = |crowd: &Crowd| crowd.has_just_resumed(&absence.identity, now, self.grace);
        let own = self.crowds.iter().rfind(|(_, crowd)| is_own(crowd));
        own.map_or(Cause::Closed(node), |(incident, _)| Cause::Resumed(*incident))
    }

    fn closing(&self, now: Instant, node: NodeId) -> Option<Incident> {
        let server = self.servers.get(&node)?;
        server.closing.filter(|_| now.since(server.heard_at) < Advisory::LIFETIME)
    }

    /// The mass disconnect in progress, if any. It lasts for twice `WINDOW` after the rate of
    /// disconnects last confirmed it, because busy servers report closed connections late.
    fn mass(&self, now: Instant) -> Option<(Incident, Instant)> {
        self.mass.filter(|(_, confirmed)| now.since(*confirmed) < 2 * WINDOW)
    }

    /// Records that a mass disconnect (many users losing their connections at once) has begun or
    /// continues. The sessions that it cut off do not expire for `MAX_HOLD_GRACE_PERIODS` grace
    /// periods from now, even if no client has reconnected yet.
    ///
    /// While the disconnects continue, the postponement is renewed once per [`WINDOW`].
    fn confirm_mass(&mut self, now: Instant) {
        let incident = match self.mass(now) {
            None => self.adopt(Incident { at: now, kind: Kind::Mass }),
            Some((incident, confirmed)) if now.since(confirmed) > WINDOW => incident,
            Some(_) => return,
        };

        self.mass = Some((incident, now));
        let held_until = now + MAX_HOLD_GRACE_PERIODS * self.grace;
        self.crowd(incident).progress.hold(now, held_until);
    }

    /// Assigns recent disconnects that looked ordinary to the incident that caused them. This is
    /// needed because the first closed connections are reported before the incident is recognized.
    fn adopt(&mut self, incident: Incident) -> Incident {
        let is_caused = |at: Instant, node: NodeId| {
            let is_own = [Kind::Mass, Kind::Closing(Some(node))].contains(&incident.kind);
            is_own && incident.at.since(at) <= WINDOW
        };
        let is_closing = incident.kind != Kind::Mass;
        let moved = self.moved.iter().filter(|(at, node, _)| is_closing && is_caused(*at, *node));
        let moved = BTreeSet::from_iter(moved.map(|(.., identity)| identity.clone()));

        let is_affected = |identity: &&Identity| {
            let Timer { since, cause, .. } = self.timers[*identity];
            let Some(Cause::Closed(node)) = cause else { return false };
            is_caused(since, node) || moved.contains(*identity)
        };
        let affected = self.ordinary.iter().map(|(_, identity)| identity).filter(is_affected);

        for identity in Vec::from_iter(affected.cloned()) {
            self.move_to(incident, identity);
        }
        for identity in moved {
            self.add_resumed(incident.at, incident, identity);
        }
        incident
    }

    fn move_to(&mut self, incident: Incident, identity: Identity) {
        let timer = self.remove(&identity).expect("only a session with a timer moves");
        self.insert(identity, Timer { cause: Some(Cause::Incident(incident)), ..timer });
    }

    /// Counts a reconnect toward postponing the expiry of the other sessions that the same incident
    /// cut off.
    ///
    /// `identity` is the session that has connected. For a Pusher client, that is a new session and
    /// not the one that `timer` belongs to.
    fn count_return(&mut self, now: Instant, timer: &Timer, identity: &Identity) {
        let Some(subject) = &timer.subject else { return };
        let takeover = self.recent_takeover(timer);

        // A reconnected session that disconnects again counts toward the same incidents, but only
        // for a limited time. Otherwise one client that keeps reconnecting would keep the
        // incident's records in memory forever.
        let is_own = |(other, crowd): &(&Incident, &Crowd)| {
            timer.incident() == Some(**other)
                || takeover.is_some_and(|parts| parts.contains(other))
                || crowd.has_just_resumed(identity, timer.since, self.grace)
        };
        let own = Vec::from_iter(self.crowds.iter().filter(is_own).map(|(own, _)| *own));
        for own in own.into_iter().filter(|own| now < own.at + MAX_POSTPONEMENT) {
            self.add_resumed(now, own, identity.clone());
        }

        let Some(incident) = timer.incident() else { return };
        let Some(held_until) = self.hold_after_return(now, timer) else { return };
        let crowd = self.crowd(incident);
        if crowd.returned.insert(subject.clone()) {
            crowd.progress.count_return(now, held_until);
        }
    }

    /// Counts the reconnect of a timer's session toward postponing the expiry of the same subject's
    /// (user's) other sessions.
    fn count_own_return(&mut self, now: Instant, timer: &Timer) {
        // Only a session's first return counts. Otherwise one device that keeps reconnecting would
        // keep its subject's dead devices online.
        if matches!(timer.cause, Some(Cause::Resumed(_))) {
            return;
        }

        if let Some(held_until) = self.hold_after_return(now, timer)
            && let Some(own) = self.own_progress(timer)
        {
            own.count_return(now, held_until);
        }
    }

    /// Computes how long the reconnect of this timer's session could postpone the expiry of the
    /// other sessions that the same incident disconnected. Returns the end of that postponement, or
    /// `None` if this reconnect must not count toward one.
    fn hold_after_return(&self, now: Instant, timer: &Timer) -> Option<Instant> {
        // Reconnects normally postpone expiry because they suggest that more clients are waiting to
        // be admitted. After an outage, however, each Pusher client reconnects whenever its retry
        // pause ends. Reconnects within the longest such pause therefore show no backlog.
        let incident = timer.incident()?;
        if incident.kind == Kind::Outage && now < incident.at + PUSHER_PAUSE {
            return None;
        }

        // The postponement grows with the time for which the client was away. If clients reconnect
        // quickly, it is short, so the sessions of users who are really gone expire on time.
        let hold = HOLD_PER_ABSENCE * now.since(timer.since);
        Some(now + hold.min(MAX_HOLD_GRACE_PERIODS * self.grace))
    }

    /// The count of reconnects for a timer's subject (user) in the timer's incident, if it has
    /// both.
    fn own_progress(&mut self, timer: &Timer) -> Option<&mut Progress> {
        self.crowds.get_mut(&timer.incident()?)?.subjects.get_mut(timer.subject.as_ref()?)
    }

    /// Returns the group of sessions (crowd) that an incident has cut off, and creates it if
    /// necessary.
    ///
    /// A new crowd records the servers that may have failed in the incident, and when their clients
    /// with the slowest heartbeat will have noticed. Its sessions wait for those clients.
    fn crowd(&mut self, incident: Incident) -> &mut Crowd {
        let silent = self.servers.iter().filter_map(|(node, Server { advisory, heard_at, .. })| {
            let is_lost =
                [Kind::Lost(*node), Kind::Takeover, Kind::Restart].contains(&incident.kind);
            let is_awaited = is_lost && advisory.heartbeat_s > 0 && *heard_at <= incident.at;
            let failed_by = incident.at.min(*heard_at + Advisory::LIFETIME);
            let noticed_by = failed_by + Duration::from_secs(advisory.heartbeat_s.into());
            is_awaited.then_some(((*node, advisory.process), noticed_by))
        });
        let new = || Crowd { silent: silent.collect(), ..Crowd::default() };
        self.crowds.entry(incident).or_insert_with(new)
    }

    /// Drops the records of each incident that is over: none of its sessions lacks a connection, no
    /// postponement is running, and none has reconnected within the last grace period.
    fn forget_crowds(&mut self, now: Instant) {
        self.crowds.retain(|_, crowd| {
            let Progress { missing, held_until, .. } = crowd.progress;
            missing > 0 || now < held_until.max(crowd.resumed_at + self.grace)
        });
    }

    fn queue(&mut self, timer: &Timer) -> &mut Queue {
        match timer.cause {
            _ if timer.held_until.is_some() => &mut self.held,
            Some(Cause::Incident(incident)) => &mut self.crowd(incident).missing,
            Some(Cause::Resumed(incident)) => &mut self.crowd(incident).missing_again,
            Some(Cause::Closed(_)) | None => &mut self.ordinary,
        }
    }

    fn insert(&mut self, identity: Identity, timer: Timer) {
        if let Some(subject) = &timer.subject {
            *self.by_subject.entry(subject.clone()).or_default() += 1;
        }
        if let (Some(incident), Some(subject)) = (timer.incident(), &timer.subject) {
            let crowd = self.crowd(incident);
            crowd.progress.missing += 1;
            crowd.subjects.entry(subject.clone()).or_default().missing += 1;
        }
        self.queue(&timer).insert((timer.key(), identity.clone()));

        let replaced = self.timers.insert(identity, timer);
        assert!(replaced.is_none(), "a session has one timer");
    }

    fn remove(&mut self, identity: &Identity) -> Option<Timer> {
        let (identity, timer) = self.timers.remove_entry(identity)?;
        let was_queued = self.queue(&timer).remove(&(timer.key(), identity));
        assert!(was_queued, "a timer stays in the queue of its incident");

        if let Some(incident) = timer.incident() {
            self.crowd(incident).progress.missing -= 1;
            self.own_progress(&timer).expect("a crowd keeps its subjects").missing -= 1;
        }
        if let Some(subject) = &timer.subject {
            let count = self.by_subject.get_mut(subject).expect("each timer is counted");
            *count -= 1;
            if *count == 0 {
                self.by_subject.remove(subject);
            }
        }
        Some(timer)
    }
}

impl Crowd {
    /// Whether the session reconnected within the grace period before `lost_at`.
    fn has_just_resumed(&self, identity: &Identity, lost_at: Instant, grace: Duration) -> bool {
        self.resumed.get(identity).is_some_and(|at| lost_at.since(*at) < grace)
    }
}

impl Progress {
    fn count_return(&mut self, now: Instant, held_until: Instant) {
        self.returns += 1;
        if self.returns * SESSIONS_PER_RETURN >= self.missing {
            self.returns = 0;
            self.hold(now, held_until);
        }
    }

    fn hold(&mut self, now: Instant, until: Instant) {
        if planted(Fault::CrowdNotAwaited) {
            return;
        }

        let until = if planted(Fault::CrowdHeldTooLong) { now + MAX_POSTPONEMENT } else { until };
        self.held_until = self.held_until.max(until);
    }
}

impl Timer {
    /// The time by which the timer is ordered in its queue.
    fn key(&self) -> Instant {
        self.held_until.unwrap_or(self.due)
    }

    const fn incident(&self) -> Option<Incident> {
        match self.cause {
            Some(Cause::Incident(incident) | Cause::Resumed(incident)) => Some(incident),
            Some(Cause::Closed(_)) | None => None,
        }
    }
}

/// The expiry of the sessions that an incident cut off is postponed again each time enough users
/// have reconnected: one for every this many sessions that are still without a connection. With
/// 3,000 such sessions, that takes about 150 reconnects.
///
/// A higher number lets a slower trickle of reconnects keep postponing the expiry.
const SESSIONS_PER_RETURN: usize = 20;
/// When enough clients have reconnected after an incident, the expiry of its remaining sessions is
/// postponed. The postponement lasts this many times as long as the latest client was disconnected,
/// but at most [`MAX_HOLD_GRACE_PERIODS`] grace periods.
const HOLD_PER_ABSENCE: u32 = 3;
/// The longest single postponement of an incident's sessions, in grace periods. One would be too
/// short, because the last clients to reconnect have the longest backoff.
///
/// The simulator's checks state this value independently, in `session_checks.rs` and `returning.rs`
/// of `tests/simulation/src/sim`. Change them together with it.
const MAX_HOLD_GRACE_PERIODS: u32 = 2;
/// The longest time by which a session outlives its deadline, however often its expiry is
/// postponed.
///
/// The status warning in `server/src/service/advisories.rs` states this value independently, as
/// "five minutes". Change it together with this constant.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(300);
/// The longest time between two attempts of pusher-js to connect, its `timeoutLimit`. If a load
/// balancer refuses it, it pauses for 15 s, then for 30 s, and then always for this long.
const PUSHER_PAUSE: Duration = Duration::from_secs(60);
/// How long before an incident is detected a disconnect may occur and still count as part of it. It
/// is also the period over which disconnects are counted to detect a mass disconnect.
const WINDOW: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
