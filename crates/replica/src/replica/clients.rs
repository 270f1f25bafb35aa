//! Handles the sessions, reads and writes of this server's clients, whether the server leads or
//! follows. Rules R19, R22, R29 and R34 of docs/internals/replication.md specify this.

use rollcall_shared::id::{ClientId, NodeId, RequestId};
use rollcall_shared::time::Instant;

use super::{Following, LinkId, Output, Refused, Replica, Waiter};
use crate::command::{Applied, Generation, Write, Written};
use crate::consensus::Rejected;
use crate::consensus::ids::{Epoch, Index, PeerLink, ReadId};
use crate::fault::{Fault, planted};
use crate::sessions::Identity;
use crate::sessions::links::{LinkSession, Request};
use crate::sessions::message::{Attach, MAX_ATTACHES, Session, SessionBody, SessionMessage};
use crate::sessions::writes::PendingWrite;
use crate::{ClientOutput, Format, NoSession};

impl Replica {
    pub(super) fn handle_connected(&mut self, link: LinkId, identity: Identity) {
        let live = self.live_generation(&identity).is_some();
        self.links.insert(link, identity);
        if live {
            self.request_session(link);
        }
    }

    pub(super) fn handle_open(&mut self, link: LinkId, request: RequestId) {
        if self.await_session(link, Request::Open(request)) {
            self.request_session(link);
        }
    }

    pub(super) fn handle_write(
        &mut self,
        link: LinkId,
        request: RequestId,
        write: Write,
        issued_at_s: Option<u64>,
    ) {
        let Some(known) = self.links.get(link) else { return };
        let (client, session) = (known.identity.0.clone(), known.session);
        if write.min_format() > self.directory.format().max(Format::OLDEST_SERVED) {
            return self.refuse_write(link, request, Refused::Unsupported);
        }
        if let LinkSession::Live(generation) | LinkSession::Borrowed(generation) = session {
            self.wait_for(Waiter::Request(link, request));
            self.submit(client, PendingWrite::new(link, generation, request, write, issued_at_s));
        } else if self.await_session(link, Request::Write(request, write, issued_at_s))
            && session == LinkSession::Without
        {
            self.request_session(link);
        }
    }

    /// Queues a request until its connection has a session. Returns false if the connection is
    /// unknown, or if its queue is full and the request was refused.
    fn await_session(&mut self, link: LinkId, request: Request) -> bool {
        let id = request.id();
        let Some(known) = self.links.get_mut(link) else { return false };
        let refused = known.push_waiting(request).err();
        match &refused {
            None => self.wait_for(Waiter::Request(link, id)),
            Some(Request::Open(_)) => self.refuse(link, id, Refused::Overloaded),
            Some(Request::Write(..)) => self.refuse_write(link, id, Refused::Overloaded),
        }
        refused.is_none()
    }

    pub(super) fn handle_disconnected(&mut self, link: LinkId) {
        let Some((identity, last)) = self.links.remove(link) else { return };
        self.writes.remove_link(&identity.0, link);
        if !last {
            return;
        }
        if self.leading.is_some() {
            self.detach(self.consensus.me(), &identity);
        } else {
            let (client, principal) = identity;
            self.send_to_leader(SessionBody::Detach { client, principal });
        }
    }

    /// Requests a connection's session from the leader, if there is one. The request is repeated to
    /// each new leader.
    pub(super) fn request_session(&mut self, link: LinkId) {
        let Some(known) = self.links.get(link) else { return };
        let (identity, had) = (known.identity.clone(), known.session.generation());
        self.links.set_session(link, LinkSession::Requested(had));
        if self.leading.is_some() {
            self.attach(self.consensus.me(), None, link, identity);
        } else {
            let (client, principal) = identity;
            self.send_to_leader(SessionBody::Attach(vec![Attach { link, client, principal }]));
        }
    }

    /// Sends a message to the leader, on the peer connection over which this server reported its
    /// clients. Returns the leader's epoch if it was sent.
    pub(super) fn send_to_leader(&mut self, body: SessionBody) -> Option<Epoch> {
        let Following { leader, link, epoch, .. } = self.following?;
        let counted = match body {
            SessionBody::Write { .. } => Some(&mut self.relayed.writes),
            SessionBody::Attach(_) => Some(&mut self.relayed.sessions),
            _ => None,
        };
        let message = SessionMessage { epoch, body };
        let sent = self.consensus.send_session(self.now, leader, link, message);
        if let Some(count) = counted {
            *count += u64::from(sent);
        }
        sent.then_some(epoch)
    }

    /// Handles the leader's response to a connection's session request (R30).
    pub(super) fn handle_attached(
        &mut self,
        link: LinkId,
        mut session: Result<Session, NoSession>,
    ) {
        let Some(known) = self.links.get(link) else { return };
        let client = known.identity.0.clone();
        if let Ok(session) = &mut session {
            // This server may have applied more of the client's writes since the leader responded,
            // so the next request id may be higher.
            let next_id = self.directory.next_id(&client).unwrap_or_default();
            session.next_id = session.next_id.max(next_id);
        }
        let (outputs, writes) = self.links.attached(link, session);
        self.outputs.extend(outputs.into_iter().map(Output::Client));
        for write in writes {
            self.submit(client.clone(), write);
        }
    }

    /// Submits a write: appends it to the log or forwards it to the leader. If there is no leader,
    /// or the log's format does not take requests yet, the write waits.
    fn submit(&mut self, client: ClientId, mut pending: PendingWrite) {
        let (link, request) = (pending.link, pending.request);
        if self.writes.is_full(&client) {
            return self.refuse_write(link, request, Refused::Overloaded);
        }
        match self.forward(&client, &mut pending) {
            Ok(()) => {
                if planted(Fault::NumberAtArrival)
                    && let Write::Sequence { count } = pending.write
                {
                    let first = self.directory.next_number();
                    let written = Written::Applied(Applied::Numbers { first, count });
                    self.outputs.push_back(Output::Client(ClientOutput::Written {
                        link,
                        request,
                        written,
                    }));
                    return;
                }
                self.writes.push(client, pending);
            }
            Err(why) => self.refuse_write(link, request, why),
        }
    }

    /// Proposes a write if this server leads, or forwards it to the leader if there is one.
    fn forward(&mut self, client: &ClientId, pending: &mut PendingWrite) -> Result<(), Refused> {
        if !self.database().is_served() {
            return Ok(());
        }

        let epoch = if let Some(leading) = &self.leading {
            let epoch = leading.epoch();
            match self.propose_write(pending.command(client.clone())) {
                Ok(_) => Some(epoch),
                Err(Rejected::NotLeader) => None,
                Err(Rejected::Overloaded) => return Err(Refused::Overloaded),
            }
        } else {
            let PendingWrite { generation, request, ref write, issued_at_s, .. } = *pending;
            let (client, write) = (client.clone(), write.clone());
            self.send_to_leader(SessionBody::Write {
                client,
                generation,
                request,
                write,
                issued_at_s,
            })
        };
        if let Some(epoch) = epoch {
            pending.mark_forwarded(epoch);
        }
        Ok(())
    }

    /// Resubmits all pending writes, with or without a session, because the leader changed or may
    /// have missed them. Request ids deduplicate those already applied (R23).
    pub(super) fn forward_all(&mut self) {
        self.forward_where(|_| true);
        self.caller.retry_all(self.now);
    }

    /// Submits to the leader again each pending write for which `which` returns true. If one is
    /// rejected because of an overload, it stays pending until the writes are next resubmitted.
    pub(super) fn forward_where(&mut self, which: impl Fn(&PendingWrite) -> bool) {
        let mut writes = std::mem::take(&mut self.writes);
        for (client, pending) in writes.each().filter(|(_, pending)| which(pending)) {
            let _ = self.forward(client, pending);
        }
        self.writes = writes;
    }

    /// Starts following a leader, and reports this server's client connections before anything else
    /// (R32).
    pub(super) fn follow(&mut self, leader: NodeId, link: PeerLink, epoch: Epoch) {
        if !self.consensus.is_member(self.consensus.me()) {
            // A server that is not a member of the cluster replicates the log but serves no
            // clients, because the leader tracks the client connections of members only (R31).
            return;
        }
        self.timers.handle_following();
        self.following = Some(Following { leader, link, epoch, since: self.now });
        let report = self.links.report();
        let attach = |links: &[Attach]| {
            let body = SessionBody::Attach(links.to_vec());
            SessionMessage { epoch, body }
        };
        let messages = report.chunks(MAX_ATTACHES).map(attach).collect();
        self.consensus.report(leader, link, messages);
        self.check_standby(None);
        self.forward_all();
    }

    pub(super) fn handle_from_leader(&mut self, following: Following, body: SessionBody) {
        match body {
            SessionBody::Attached { link, session } => {
                // This server sent the leader its list of client connections at `following.since`.
                // This response came later, so it proves contact with the leader at that time or
                // after it.
                self.last_contact = self.last_contact.max(following.since);
                self.handle_attached(link, session);
            }
            SessionBody::CheckStandby(identity) => self.check_standby(identity.as_ref()),
            SessionBody::CallOverloaded(id) => self.caller.handle_overloaded(id),
            SessionBody::Overloaded { client, request } => {
                let attempts = self.writes.attempts(&client, request);
                let why = if attempts > 1 { Refused::OutcomeUnknown } else { Refused::Overloaded };
                for link in self.writes.take(&client, request, |_| true) {
                    self.refuse(link, request, why);
                }
            }
            SessionBody::Attach(_)
            | SessionBody::Detach { .. }
            | SessionBody::Write { .. }
            | SessionBody::Suspect(_)
            | SessionBody::Configured(_)
            | SessionBody::Call(_) => {}
        }
    }

    pub(super) fn handle_read(&mut self, read: ReadId) {
        self.reads.insert(read, None);
        self.wait_for(Waiter::Read(read));
        self.consensus.read(self.now, read);
    }

    pub(super) fn handle_read_point(&mut self, read: ReadId, point: Index) {
        let is_readable = point <= self.applied && self.database().is_served();
        let Some(waits_for) = self.reads.get_mut(&read) else { return };
        if is_readable {
            self.reads.remove(&read);
            self.compactor.has_readers = true;
            self.outputs.push_back(Output::Client(ClientOutput::Readable { read }));
        } else {
            *waits_for = Some(point);
            self.readable.insert((point, read));
        }
    }

    /// Answers each read that waits for a log index (its read point) that this server has now
    /// applied.
    pub(super) fn release_reads(&mut self) {
        while let Some(&(point, read)) = self.readable.first()
            && point <= self.applied
            && self.database().is_served()
        {
            self.readable.pop_first();
            self.reads.remove(&read);
            self.compactor.has_readers = true;
            self.outputs.push_back(Output::Client(ClientOutput::Readable { read }));
        }
    }

    pub(super) fn wait_for(&mut self, waiter: Waiter) {
        // Round deadlines up so that nearby ones coincide. Most requests finish long before, and a
        // busy server should not wake up for each.
        let at = (self.now + self.timeout).as_micros().next_multiple_of(DEADLINE_GRANULARITY_US);
        self.deadlines.push_back((Instant::from_micros(at), waiter));
    }

    /// Fails the requests and reads whose deadline has passed (R22).
    pub(super) fn expire_requests(&mut self) {
        while let Some(&(at, waiter)) = self.deadlines.front()
            && at <= self.now
        {
            self.deadlines.pop_front();
            match waiter {
                Waiter::Request(link, request) => self.fail_request(link, request),
                Waiter::Read(read) => {
                    if let Some(point) = self.reads.remove(&read) {
                        self.consensus.forget_read(read);
                        self.readable.remove(&(point.unwrap_or_default(), read));
                        self.outputs.push_back(Output::Client(ClientOutput::Unreadable { read }));
                    }
                }
            }
        }
    }

    pub(super) fn fail_request(&mut self, link: LinkId, request: RequestId) {
        let Some(known) = self.links.get_mut(link) else { return };
        let client = known.identity.0.clone();
        match known.take_waiting(request) {
            Some(Request::Open(_)) => self.refuse(link, request, Refused::NoQuorum),
            Some(Request::Write(..)) => self.refuse_write(link, request, Refused::NoQuorum),
            None => {
                let attempts = self.writes.attempts(&client, request);
                if self.writes.take_one(&client, link, request) {
                    let unknown = attempts > 0;
                    let why = if unknown { Refused::OutcomeUnknown } else { Refused::NoQuorum };
                    self.refuse(link, request, why);
                }
            }
        }
    }

    fn refuse(&mut self, link: LinkId, request: RequestId, why: Refused) {
        self.outputs.push_back(Output::Client(ClientOutput::Refused { link, request, why }));
    }

    /// Refuses a write that this server has not forwarded for this connection. If a leader may have
    /// received the same request through another of the client's connections, the response is
    /// "outcome unknown" instead.
    fn refuse_write(&mut self, link: LinkId, request: RequestId, why: Refused) {
        let client = self.links.get(link).map(|known| &known.identity.0);
        let attempts = client.map_or(0, |client| self.writes.attempts(client, request));
        self.refuse(link, request, if attempts > 0 { Refused::OutcomeUnknown } else { why });
    }

    /// Sends this server's clients to other servers once it has had no contact with a leader for
    /// the timeout `Timings::cutoff` (R34). This happens once per outage.
    pub(super) fn cut_off_clients(&mut self) {
        let config = self.consensus.config();
        let alone = config.members.ids().eq([config.me]);
        let timings = &config.timings;
        // If this process was paused, wait for the peer messages sent during the pause before
        // concluding that the leader is unreachable.
        let listened = self.now.since(self.consensus.woke()) >= timings.echo_window();
        let cutoff = timings.cutoff;
        self.last_contact = self.last_contact.max(self.consensus.confirmed(self.now));
        let silent = self.now.since(self.last_contact) >= cutoff && listened;
        if silent && !alone && self.cut_off != Some(self.last_contact) {
            self.cut_off = Some(self.last_contact);
            self.outputs.push_back(Output::Client(ClientOutput::CutOff));
        }
    }

    /// The generation of the client's live session, if that session belongs to this principal. The
    /// generation is a number that distinguishes successive sessions with the same client id.
    pub(super) fn live_generation(&self, (client, principal): &Identity) -> Option<Generation> {
        let (generation, owner) = self.directory.live_session(client)?;
        (owner == principal).then_some(generation)
    }
}

/// Request deadlines are rounded up to a multiple of this many microseconds.
const DEADLINE_GRANULARITY_US: u64 = 25_000;
