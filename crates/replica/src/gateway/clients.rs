//! A gateway's handling of client connections, sessions and requests.

use rollcall_shared::id::{ClientId, RequestId};
use rollcall_shared::time::Instant;

use super::entry::Step;
use super::queue::Waiter;
use super::{Gateway, Output};
use crate::archive::ServerId;
use crate::command::{Command, Write};
use crate::consensus::ids::Position;
use crate::sessions::Identity;
use crate::sessions::links::{LinkSession, Request};
use crate::sessions::writes::PendingWrite;
use crate::{ClientInput, ClientOutput, LinkId, Refused};

impl Gateway {
    pub(super) fn handle_client(&mut self, input: ClientInput) {
        match input {
            ClientInput::Linked { link, client, principal } => {
                let identity = (client, principal);
                let is_live = self.state.has_session(&identity);
                self.links.insert(link, identity);
                if is_live {
                    self.attach(link);
                }
            }
            ClientInput::Open { link, request } => {
                self.await_session(link, Request::Open(request));
            }
            ClientInput::Borrow { link, request, client, principal, session } => {
                let identity = (client, principal);
                let response =
                    self.links.lend(&self.state.directory, link, request, identity, session);
                self.outputs.push_back(Output::Client(response));
            }
            ClientInput::Write { link, request, write, issued_at_s } => {
                self.write(link, request, write, issued_at_s);
            }
            ClientInput::Read { read } => self.reads.push(read, self.now),
            ClientInput::Suspect { link } => self.suspect(link),
            ClientInput::Unlinked { link } => self.handle_disconnected(link),
        }
    }

    fn write(&mut self, link: LinkId, request: RequestId, write: Write, issued_at_s: Option<u64>) {
        let Some(known) = self.links.get(link) else { return };
        if matches!(known.session, LinkSession::Borrowed(_)) && !self.is_ready() {
            self.refuse(link, request, Refused::NoQuorum);
        } else if let LinkSession::Live(generation) | LinkSession::Borrowed(generation) =
            known.session
        {
            let client = known.identity.0.clone();
            self.submit(&client, PendingWrite::new(link, generation, request, write, issued_at_s));
        } else {
            self.await_session(link, Request::Write(request, write, issued_at_s));
        }
    }

    /// Queues a request until its connection has a session, and requests the session if necessary.
    fn await_session(&mut self, link: LinkId, request: Request) {
        let id = request.id();
        let Some(known) = self.links.get_mut(link) else { return };
        // A client's `Hello` request always goes through the log, even if the connection has a
        // session, because the response must reflect all earlier writes.
        let needs_attach = matches!(request, Request::Open(_))
            || !matches!(known.session, LinkSession::Requested(_));
        if (needs_attach && self.queue.is_full()) || known.push_waiting(request).is_err() {
            return self.refuse(link, id, Refused::Overloaded);
        }
        self.unanswered.push_back((self.now, link, id));
        if needs_attach {
            self.attach(link);
        }
    }

    /// Requests a session for a connection, through the log. If the gateway cannot submit requests
    /// yet, the connection and its writes wait until `attach_all` repeats the request.
    pub(super) fn attach(&mut self, link: LinkId) {
        let Some(known) = self.links.get(link) else { return };
        let ((client, principal), had) = (known.identity.clone(), known.session.generation());
        self.links.set_session(link, LinkSession::Requested(had));
        if self.is_ready() {
            self.queue.push(Step::Attach { client, principal }, Waiter::Session(link));
        }
    }

    pub(super) fn attach_all(&mut self) {
        for link in self.links.report() {
            self.attach(link.link);
        }
    }

    /// Whether this gateway can submit client requests: it has joined the cluster, the log's format
    /// is new enough for requests, and it has compared its clock with the other gateways', which it
    /// must do before it timestamps writes.
    pub(super) fn is_ready(&self) -> bool {
        self.me.is_some() && self.is_served() && !self.awaits_clocks()
    }

    /// Reports a silent client connection through the log. A gateway that has left the cluster
    /// skips this, because its departure already makes the other gateways check its clients'
    /// connections.
    fn suspect(&mut self, link: LinkId) {
        let Some(known) = self.links.get(link) else { return };
        if self.me.is_some() && self.is_served() && !self.queue.is_full() {
            self.queue.push(Step::Suspect(known.identity.clone()), Waiter::None);
        }
    }

    pub(super) fn check_standby(&mut self, identity: Option<&Identity>) {
        self.outputs.extend(self.links.check_standby(identity).into_iter().map(Output::Client));
    }

    /// Handles each other gateway that has left because its lease ended. `earlier` is the previous
    /// list of gateways, so the lost ones are those in it that are no longer members.
    ///
    /// The expiry timers are notified of each loss. Unless the log store had an outage, so are this
    /// gateway's clients (rules G7 and G8).
    pub(super) fn report_lost(&mut self, earlier: Vec<ServerId>) {
        for ServerId { node, joined } in earlier {
            if self.state.is_member(joined) || self.me == Some(joined) {
                continue;
            }
            self.expiry.handle_lost(self.now, node, joined);

            // An outage of the log store ends every gateway's lease, although the gateways still
            // run. Clients are then not asked to test their connections to the departed gateways,
            // because that would take the CPU time that is needed to attach all sessions again.
            if !self.log_contact.is_outage_shared(self.now) {
                self.outputs.push_back(Output::Client(ClientOutput::ServerLost { node }));
                self.check_standby_of(joined);
            }
        }
    }

    /// Checks whether the standby connections to this gateway are alive, but only for the clients
    /// that were also connected to the departed `gateway`. A check multiplies a connection's
    /// heartbeats, so checking all clients would overload the remaining gateways.
    fn check_standby_of(&mut self, gateway: Position) {
        for (link, known) in self.links.each() {
            if self.state.directory.attached(&known.identity.0).contains(&gateway) {
                let check = ClientOutput::CheckStandby { link: Some(link) };
                self.outputs.push_back(Output::Client(check));
            }
        }
    }

    fn handle_disconnected(&mut self, link: LinkId) {
        let attach_requested =
            self.links.get(link).is_some_and(|known| known.session.is_attached());
        let Some((identity, is_last)) = self.links.remove(link) else { return };
        if !attach_requested {
            return;
        }
        // Record the client's remaining connections in the log. Closing the last one then appends a
        // `Detach` operation, which lets the client's session expire.
        for link in self.links.with(&identity, LinkSession::Without) {
            self.attach(link);
        }
        if is_last && self.is_ready() {
            let (client, principal) = identity;
            self.queue.push(Step::Detach { client, principal }, Waiter::None);
        }
    }

    pub(super) fn submit(&mut self, client: &ClientId, pending: PendingWrite) {
        let PendingWrite { link, request, .. } = pending;
        if pending.write.min_format() > self.state.directory.format() {
            return self.refuse(link, request, Refused::Unsupported);
        }
        if self.queue.is_full() {
            return self.refuse(link, request, Refused::Overloaded);
        }
        let mut command = pending.command(client.clone());
        if let Command::Write { write, .. } = &mut command {
            write.set_date(self.clock.stamp_ms());
            if write.date_ms().is_none() {
                self.queue_date();
            }
        }
        let waiter = Waiter::Write(link, request, self.now);
        self.queue.push(Step::Command(command), waiter);
    }

    /// Queues a command that writes the current time to the log, if webhook events need a time and
    /// the log's last one differs. Call it before queuing an operation that has no timestamp of its
    /// own, so that the operation's webhook events get the current time (R46).
    pub(super) fn queue_date(&mut self) {
        if let Some(command) = self.state.directory.date_command(self.clock.expiry_ms()) {
            self.queue.push(Step::Command(command), Waiter::None);
        }
    }

    pub(super) fn refuse(&mut self, link: LinkId, request: RequestId, why: Refused) {
        self.outputs.push_back(Output::Client(ClientOutput::Refused { link, request, why }));
    }

    pub(super) fn answer_reads(&mut self) {
        if self.has_diverged || !self.is_served() {
            return;
        }
        while let Some(reads) = self.reads.release(self.state.position) {
            self.store_progress.record_read(self.now);
            let readable = reads.map(|read| Output::Client(ClientOutput::Readable { read }));
            self.outputs.extend(readable);
        }
    }

    /// Fails the client requests that have waited longer than `write_timeout` (for reads,
    /// `read_timeout`) for the log store. A write that was sent to the store and may still take
    /// effect gets an unknown outcome (rule G6).
    pub(super) fn expire_requests(&mut self) {
        let now = self.now;
        let timeout = self.write_timeout();
        let is_overdue = |arrived: Instant| now.since(arrived) >= timeout;
        while let Some((_, link, request)) =
            self.unanswered.pop_front_if(|(arrived, ..)| is_overdue(*arrived))
        {
            let waits = self.links.get_mut(link).and_then(|known| known.take_waiting(request));
            if waits.is_some() {
                self.time_out(link, request, Refused::NoQuorum);
            }
        }
        let [not_done, unknown] = self.queue.take_writes(is_overdue);
        for (link, request) in not_done {
            self.time_out(link, request, Refused::NoQuorum);
        }
        for (link, request) in unknown {
            self.time_out(link, request, Refused::OutcomeUnknown);
        }
        for read in self.reads.take_expired(now, self.read_timeout()) {
            self.outputs.push_back(Output::Client(ClientOutput::Unreadable { read }));
        }
    }

    fn time_out(&mut self, link: LinkId, request: RequestId, why: Refused) {
        self.store_progress.record_failed_write(self.now);
        self.refuse(link, request, why);
    }
}
