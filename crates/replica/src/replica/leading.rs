//! The leader's session duties: giving client connections their sessions (*attaching*), expiring
//! sessions, and accepting writes that other servers forward (R30–R33 of
//! docs/internals/replication.md).

use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::{LinkId, Replica, calls};
use crate::caller::Attempt;
use crate::command::{Command, Opened};
use crate::consensus::Rejected;
use crate::consensus::ids::{Epoch, Index, PeerLink};
use crate::fault::{Fault, planted};
use crate::sessions::Identity;
use crate::sessions::attached::{Attached, PendingAttach, Waits};
use crate::sessions::message::{Attach, Session, SessionBody, SessionMessage};
use crate::sessions::timers::{Absence, Cause};
use crate::{Format, NoSession};

impl Replica {
    /// Starts acting as the leader. It first records this server's own client connections, which
    /// keep their sessions alive.
    pub(super) fn begin_leading(&mut self, epoch: Epoch) {
        self.following = None;

        let config = self.consensus.config();
        // A leader waits longer before expiring sessions, because another server may have clients
        // that it has not reported. Only a cluster that has always had one server skips that wait:
        // a removed server may not know of its removal yet, and may still have clients.
        let is_alone = config.members.count() == 1 && config.members.number() == 0;
        let cutoff_wait = if is_alone { Duration::ZERO } else { config.timings.cutoff_wait };
        let waits = Waits { grace: config.timings.grace, cutoff_wait };
        self.leading = Some(Attached::new(epoch, waits));
        self.timers.clear();

        for Attach { link, client, principal } in self.links.report() {
            self.attach(self.consensus.me(), None, link, (client, principal));
        }
        self.check_standby(None);
        self.forward_all();
    }

    /// Runs a new leader's startup actions, and returns whether it took a step. They depend on the
    /// state, so they wait until the leader's log has reached a quorum and the entries committed by
    /// then are applied. If the log's format is too old to take requests, the leader first switches
    /// it (R38a).
    pub(super) fn settle(&mut self) -> bool {
        let Some((epoch, _)) = self.settles.filter(|(_, index)| *index <= self.applied) else {
            return false;
        };

        if !self.database().is_served() {
            let switch = Command::Format(Format::OLDEST_SERVED);
            let Ok(index) = self.consensus.propose(self.now, switch) else { return false };
            self.settles = Some((epoch, index));
            return true;
        }

        self.settles = None;
        self.settled(epoch);
        true
    }

    /// Runs once enough servers have this new leader's log to commit entries. It starts expiry
    /// timers for the sessions without a connection (R32), and replicates the leader's settings.
    fn settled(&mut self, epoch: Epoch) {
        let Some(leading) = &mut self.leading else { return };
        if leading.epoch() != epoch {
            return;
        }

        leading.settled(self.now);
        let live = self.directory.live_sessions_after(None);
        let live = live.map(|(client, principal)| (client.clone(), principal.clone()));
        let unattached = Vec::from_iter(live.filter(|identity| !leading.is_attached(identity)));

        let takeover = self.timers.handle_takeover(self.now);
        for identity in unattached {
            self.start_timer(identity, Cause::Incident(takeover));
        }

        // Replicate this leader's settings if they differ from those in the state. They precede all
        // other commands, so a server that has applied any command of a new cluster also has the
        // settings.
        let config = self.consensus.config();
        let bounds = config.bounds;
        let grace = config.timings.grace;
        if self.directory.grace() != grace {
            let _ = self.consensus.propose(self.now, Command::Grace(grace));
        }
        if self.directory.bounds() != bounds {
            let _ = self.consensus.propose(self.now, Command::Bounds(bounds));
        }
        self.propose_rules();

        // A new cluster needs all of its servers, and not only a quorum, before its leader accepts
        // the first write (R26). That rule ends with the first applied command. So append `Begin`
        // at once, instead of waiting for a client's request. Losing a server before the first
        // request is then no different from losing one after it.
        if self.directory.applied() == Index(0) {
            let _ = self.consensus.propose(self.now, Command::Begin);
        }

        self.upgrade_format();
        self.forward_where(|pending| !pending.was_forwarded(epoch));
    }

    /// Advances the log's format once all servers are connected and support a newer one (R38).
    /// Proposing it repeatedly until it is applied is harmless.
    pub(super) fn upgrade_format(&mut self) {
        if let Some(newest) = self.consensus.common_format()
            && newest > self.directory.format()
            && self.may_decide()
        {
            let _ = self.consensus.propose(self.now, Command::Format(newest));
        }
    }

    /// Proposes the due retention and expiry commands. They go through the log so that all servers
    /// retain the same messages.
    pub(super) fn maintain_retention(&mut self) {
        let is_due = self.now >= self.next_maintenance;
        if !is_due || self.is_behind() || !self.may_decide() {
            return;
        }

        let expiry_ms = self.clock().expiry_ms();
        let is_trim_behind = self.database().is_trim_behind(expiry_ms.unwrap_or(0));
        let interval = if is_trim_behind { TRIM_INTERVAL } else { MAINTENANCE_INTERVAL };
        self.next_maintenance = self.now + interval;

        let overdue = self.overdue.poll(self.now, self.directory.database(), expiry_ms);
        for command in self.directory.housekeeping(self.messages, expiry_ms).chain(overdue) {
            let _ = self.consensus.propose(self.now, command);
        }
    }

    /// When room rules must next be applied, or the next message, idempotency key, revocation or
    /// webhook endpoint expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        if self.database().is_trim_behind(0) {
            let is_ready = self.may_decide() && !self.is_behind();
            return Some(if is_ready { self.now } else { self.now + TRIM_INTERVAL });
        }

        let message_ms = self.database().messages().next_expiry_ms();
        let until_ms = message_ms.into_iter().chain(self.directory.next_expiry_ms()).min()?;
        // Cap the delay, because a token revocation can last longer than a timer can run.
        // Add 1 ms, because `EvictMessages` is due only once a message has exceeded its age limit.
        let left_ms =
            until_ms.saturating_sub(self.clock().expiry_ms()?).min(u64::from(u32::MAX)) + 1;
        let expiry = self.now + Duration::from_millis(left_ms);

        match self.overdue.due(self.database()) {
            Some(scan) if self.may_decide() && !self.is_behind() => Some(scan.min(expiry)),
            _ => Some(expiry),
        }
    }

    /// Stops leading. If the leader lost its quorum, its pending writes fail with an unknown
    /// outcome (R21). If it was replaced, they wait for the next leader.
    pub(super) fn resigned(&mut self, replaced: bool) {
        self.leading = None;
        self.timers.clear();
        self.settles = None;

        if replaced {
            return;
        }

        let waiting = self.writes.each().map(|(_, pending)| (pending.link, pending.request));
        for (link, request) in waiting.collect::<Vec<_>>() {
            self.fail_request(link, request);
        }
    }

    /// Handles the close of the peer connection to server `node`. The leader stops counting that
    /// server's client connections, and starts the expiry timer of each session that has no
    /// connection to another server (R31).
    pub(super) fn server_lost(&mut self, node: NodeId, link: PeerLink) {
        self.following.take_if(|following| (following.leader, following.link) == (node, link));
        self.suspect_clients_of(node);

        let loss = self.timers.handle_lost(self.now, node);
        let Some(leading) = &mut self.leading else { return };
        for identity in leading.server_lost(self.now, node) {
            self.start_timer(identity, Cause::Incident(loss));
        }
    }

    /// Records that the client's last connection to server `node` has closed.
    pub(super) fn detach(&mut self, node: NodeId, identity: &Identity) {
        if self.leading.as_mut().is_some_and(|leading| leading.detach(node, identity)) {
            self.start_timer(identity.clone(), Cause::Closed(node));
        }
    }

    /// Starts or restarts the expiry timer of a client without a connection, if it has a session.
    fn start_timer(&mut self, identity: Identity, cause: Cause) {
        let (Some(leading), Some(_)) = (&self.leading, self.live_generation(&identity)) else {
            return;
        };

        let all_reported = matches!(cause, Cause::Closed(_)) && self.consensus.all_members_acked();
        let absence = Absence::new(&self.directory, identity, |other| leading.is_attached(other));
        self.timers.start(self.now, leading.deadline(self.now, all_reported), absence, cause);
    }

    /// Whether this server leads, and is postponing the expiry of sessions because many clients are
    /// still reconnecting after an incident (R31b).
    #[must_use]
    pub fn is_postponing(&self, now: Instant) -> bool {
        self.timers.is_postponing(now)
    }

    /// Handles a session message that the follower `node` sent on the peer connection `on`.
    pub(super) fn handle_from_follower(&mut self, node: NodeId, on: PeerLink, body: SessionBody) {
        match body {
            SessionBody::Attach(links) => {
                for Attach { link, client, principal } in links {
                    self.attach(node, Some(on), link, (client, principal));
                }
            }
            SessionBody::Suspect(identity) => self.suspect_client(&identity),
            SessionBody::Configured(rules) => self.propose_report(node, rules),
            SessionBody::Detach { client, principal } => {
                self.detach(node, &(client, principal));
            }
            SessionBody::Write { client, generation, request, write, issued_at_s } => {
                let sender = client.clone();
                let command = Command::Write { client, generation, request, write, issued_at_s };
                let proposed = self.propose_write(command);

                if let (Err(Rejected::Overloaded), Some(leading)) = (proposed, &self.leading) {
                    let epoch = leading.epoch();
                    let body = SessionBody::Overloaded { client: sender, request };
                    let message = SessionMessage { epoch, body };
                    self.consensus.send_session(self.now, node, on, message);
                }
            }
            SessionBody::Call(submitted) => {
                let body = SessionBody::CallOverloaded(submitted.id);
                let attempt =
                    calls::propose(&mut self.consensus, self.now, &self.directory, submitted);

                if let (Attempt::Overloaded, Some(leading)) = (attempt, &self.leading) {
                    let message = SessionMessage { epoch: leading.epoch(), body };
                    self.consensus.send_session(self.now, node, on, message);
                }
            }
            SessionBody::Attached { .. }
            | SessionBody::Overloaded { .. }
            | SessionBody::CheckStandby(_)
            | SessionBody::CallOverloaded(_) => {}
        }
    }

    /// Appends a client's write to the log, with the leader's timestamp on joins and messages.
    pub(super) fn propose_write(&mut self, mut command: Command) -> Result<Index, Rejected> {
        // No write may be appended while the log is still in a format that is too old for requests
        // (R38a). The leader must check this itself, because a follower of release 2.0 forwards
        // writes without waiting for the format switch.
        if !self.database().is_served() {
            return Err(Rejected::Overloaded);
        }

        if let Command::Write { write, .. } = &mut command {
            write.set_date(self.clock().stamp_ms());
            if write.date_ms().is_none() {
                self.propose_date()?;
            }
        }

        self.consensus.propose(self.now, command)
    }

    /// Appends a command that writes the current time to the log, if webhook events need a time and
    /// the log's last one differs. Call it before appending a command that has no timestamp of its
    /// own, so that the webhook events of that command get the current time (R46).
    fn propose_date(&mut self) -> Result<(), Rejected> {
        let expiry_ms = self.clock().expiry_ms();
        let Some(command) = self.directory.date_command(expiry_ms) else { return Ok(()) };
        self.consensus.propose(self.now, command).map(drop)
    }

    /// Handles a client connection's request for its session. The leader records that the client is
    /// connected to server `node`, which keeps the session alive, and queues the response.
    ///
    /// `on` is the peer connection that carried the request, or `None` for the leader's own client.
    pub(super) fn attach(
        &mut self,
        node: NodeId,
        on: Option<PeerLink>,
        link: LinkId,
        identity: Identity,
    ) {
        let after = self.consensus.last();
        let Some(leading) = &mut self.leading else { return };

        if !planted(Fault::ExpiryOfAttached) {
            self.timers.handle_resumed(self.now, &identity);
        }
        leading.attach(PendingAttach { node, on, link, identity, after, arrived: self.now });
    }

    /// Answers clients' session requests once the log entries that preceded them are applied, and
    /// this server has proof that it was still the leader when they arrived (R30). A client without
    /// a live session is answered after its `Open` command. Returns whether it handled any.
    pub(super) fn answer_pending_attaches(&mut self) -> bool {
        let mut handled_any = false;
        while self.may_decide() {
            let Some(leading) = &mut self.leading else { break };
            let is_confirmed = |arrived| self.consensus.sole_leader_until(self.now) > Some(arrived);
            let Some(pending) = leading.poll_pending(self.applied, is_confirmed) else { break };

            if self.live_generation(&pending.identity).is_some() {
                let session = self.session_of(&pending.identity);
                self.answer_attach(&pending, session);
            } else {
                let (client, principal) = pending.identity.clone();
                let opened = self.consensus.propose(self.now, Command::Open { client, principal });
                let Some(leading) = &mut self.leading else { break };
                let Ok(index) = opened else {
                    leading.requeue(pending);
                    break;
                };
                leading.opening(index, pending);
            }

            handled_any = true;
        }
        handled_any
    }

    /// Whether this server, as the leader, may make decisions from its applied state. A quorum of
    /// the servers must have the log that it was elected with, and the leader must have applied the
    /// entries that were committed when that quorum was reached.
    ///
    /// Asking consensus alone is not enough. A timer can run after the log has reached a quorum,
    /// but before the replica has handled the output that says so. The state then still lacks those
    /// entries, such as a format switch or a restored backup's rules.
    pub(super) fn may_decide(&self) -> bool {
        self.consensus.is_settled()
            && self.settles.is_none()
            && self.leading.as_ref().is_some_and(Attached::has_settled)
    }

    fn session_of(&self, identity: &Identity) -> Result<Session, NoSession> {
        let generation = self.live_generation(identity).ok_or(NoSession::Forbidden)?;
        let next_id = self.directory.next_id(&identity.0).unwrap_or_default();
        Ok(Session::new(&self.directory, &identity.0, generation, next_id))
    }

    /// Responds to a session request: directly for this server's own client, and otherwise on the
    /// peer connection that carried the request.
    fn answer_attach(&mut self, pending: &PendingAttach, session: Result<Session, NoSession>) {
        let link = pending.link;
        let Some(on) = pending.on else { return self.handle_attached(link, session) };

        if let Some(leading) = &self.leading {
            let epoch = leading.epoch();
            let message = SessionMessage { epoch, body: SessionBody::Attached { link, session } };
            self.consensus.send_session(self.now, pending.node, on, message);
        }
    }

    /// Handles the result of the `Open` command at `index`, which opens a client's session. The
    /// leader answers the connection that waits for it, and starts the session's expiry timer if
    /// the client has no connection any more.
    pub(super) fn opened(&mut self, index: Index, identity: &Identity, opened: Opened) {
        let live = matches!(opened, Opened::Live { .. });
        let Some(leading) = &mut self.leading else { return };

        if live && !leading.is_attached(identity) {
            self.timers.set(leading.deadline(self.now, false), identity.clone());
        }

        let Some(pending) = leading.opened(index) else { return };
        let session = match opened {
            Opened::Live { generation, next_id } => {
                Ok(Session::new(&self.directory, &identity.0, generation, next_id))
            }
            Opened::Forbidden => Err(NoSession::Forbidden),
            Opened::Full => Err(NoSession::Full),
        };
        self.answer_attach(&pending, session);
    }

    /// Expires the sessions whose timer has fired (R33), in limited batches so that a mass expiry
    /// delays nothing else.
    pub(super) fn expire_sessions(&mut self) {
        if self.now < self.expires_from {
            return;
        }

        // Wait for committed entries to be applied, since they may end or reopen a session.
        if self.may_decide() && !self.is_behind() {
            for _ in 0..MAX_EXPIRED {
                let Some(due) = self.timers.next() else { return };
                if due > self.now {
                    return;
                }

                // Expire a session only with proof that this server was still the only leader at
                // `due`, the time when the session's timer fired (rule R33).
                let is_confirmed = self.consensus.sole_leader_until(self.now) > Some(due);
                if !is_confirmed {
                    break;
                }

                // This timer may be postponed instead, and the proof does not cover a later one.
                let Some(identity) = self.timers.poll(due) else { continue };
                if !self.expire(&identity) {
                    break;
                }
            }
        }

        self.expires_from = self.now + self.consensus.config().timings.heartbeat;
    }

    /// Proposes the expiry of a session if it is live. If the proposal is rejected, sets the timer
    /// again and returns false.
    fn expire(&mut self, identity: &Identity) -> bool {
        let Some(generation) = self.live_generation(identity) else { return true };
        let expire = Command::Expire { client: identity.0.clone(), generation };
        let is_proposed =
            self.propose_date().is_ok() && self.consensus.propose(self.now, expire).is_ok();

        if !is_proposed {
            self.timers.set(self.now, identity.clone());
        }
        is_proposed
    }
}

/// How often the leader checks message retention.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between the steps of a large message eviction.
const TRIM_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of sessions expired per heartbeat.
const MAX_EXPIRED: usize = 1_000;
