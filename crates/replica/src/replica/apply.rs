//! Applies committed entries to the state and answers the requests that wait for them.

use rollcall_shared::id::{ClientId, RequestId};
use rollcall_shared::wire::RequestKind;

use crate::ClientOutput;
use crate::command::{Command, Generation, Written};
use crate::consensus::entry::Op;
use crate::consensus::ids::Index;
use crate::consensus::log::Snapshot;
use crate::directory::{Effect, Outcome};
use crate::format::encoded_bytes;
use crate::sessions::links::LinkSession;
use crate::sessions::writes::PendingWrite;

use super::{Output, Refused, Replica};

impl Replica {
    /// Applies committed entries in order, but only as many as `budget` allows before other input
    /// must be handled.
    pub(super) fn apply_some(&mut self) {
        let was_served = self.database().is_served();
        let mut due_snapshot = None;
        while self.is_behind() && !self.budget.is_spent() {
            let next = self.applied.next();
            let entry = self.consensus.entry(next).expect("unapplied entries are retained");
            let op = entry.op.clone();

            // `Entry::bytes` estimates the size in memory but omits long names, so the encoded size
            // can be larger.
            let bytes = entry.bytes().max(encoded_bytes(entry) as u64);
            let deletable_before = self.directory.deletable_bytes();
            let was_in_use = self.directory.applied() > Index(0);
            let cost = if matches!(op, Op::Command(Command::Load(_))) { LOAD_COST } else { 1 };
            self.budget.spend(cost, bytes);

            self.applied = next;
            match op {
                Op::Init(init) => {
                    self.directory = init.directory();
                    self.outputs.push_back(Output::Installed { revision: init.first_revision });
                }
                Op::Admit { .. } => {}
                Op::Command(command) => {
                    self.compactor.erasure.observe(self.now, &self.directory, &command);
                    self.apply(next, command);
                }
            }

            let freed = deletable_before.saturating_sub(self.directory.deletable_bytes());
            self.compactor.count(bytes, freed as u64);
            let is_in_use = self.directory.applied() > Index(0);
            if is_in_use && !was_in_use {
                self.compactor.handle_first_command(self.now);
            }

            // Take no snapshot until the cluster is *in use*, which means that it has applied a
            // command other than those that load a backup. A snapshot compacts the log, and until
            // then a server with an empty disk may still need the log's bootstrap entry, INIT
            // (R26). After a large restore, the first snapshot is due as soon as the cluster is in
            // use.
            if is_in_use && self.compactor.take_point(next) {
                due_snapshot = Some((next, self.directory.clone()));
            }
        }

        if !was_served && self.database().is_served() {
            self.forward_all();
        }

        self.release_reads();
        // All servers take snapshots at the same indexes, however many entries they apply at once,
        // so a transfer that starts from one server can resume from another (R11).
        if let Some((index, state)) = due_snapshot {
            self.consensus.compact(self.now, index, state);
        }
    }

    /// Applies one command, and notifies the requests and connections that depend on its outcome.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn apply(&mut self, index: Index, command: Command) {
        match command {
            Command::Open { client, principal } => {
                let identity = (client.clone(), principal.clone());
                let outcome = self.change(index, Command::Open { client, principal });
                let Outcome::Opened(opened) = outcome else { return };

                self.opened(index, &identity, opened);
                // Request the session for this client's connections to this server that have none
                // yet. The leader then counts them too as keeping the session alive (R29).
                if self.live_generation(&identity).is_some() {
                    for link in self.links.with(&identity, LinkSession::Without) {
                        self.request_session(link);
                    }
                }
            }
            Command::Write { ref client, generation, request, ref write, .. } => {
                let client = client.clone();
                let kind = write.kind();

                let outcome = self.change(index, command);
                let Outcome::Written(written) = outcome else { return };
                self.answer_write(&client, generation, request, kind, &written);
            }
            Command::Call(_) => {
                if let Outcome::Called(id, result) = self.change(index, command) {
                    self.caller.handle_applied(id, result);
                }
            }
            Command::Begin
            | Command::ExpireRecords(_)
            | Command::Bounds(_)
            | Command::Grace(_)
            | Command::Format(_)
            | Command::Rules(_)
            | Command::Configure(_)
            | Command::TrimAfter(_)
            | Command::Trim(_)
            | Command::SetMessageRetention(_)
            | Command::EvictMessages(_) => {
                self.change(index, command);
            }
            Command::Members(members) => {
                self.change(index, Command::Members(members.clone()));
                self.consensus.switch_members(self.now, index, members);
            }
            Command::Load(piece) => {
                if self.change(index, Command::Load(piece)) == Outcome::Loaded(true) {
                    let revision = self.directory.revision();
                    self.outputs.push_back(Output::Installed { revision });
                }
            }
            Command::Expire { client, generation } => {
                let owner = self.directory.live_session(&client).map(|(_, owner)| owner.clone());
                let identity = owner.map(|owner| (client.clone(), owner));
                let outcome = self.change(index, Command::Expire { client, generation });

                let (Outcome::Expired(true), Some(identity)) = (outcome, identity) else { return };
                // End this server's connections of the expired session. It can have any only if it
                // was partitioned from the leader. In that case it also closes them by itself, once
                // it has had no leader contact for the timeout `Timings::cutoff` (R34).
                for link in self.links.with(&identity, LinkSession::Live(generation)) {
                    self.outputs.push_back(Output::Client(ClientOutput::SessionEnded { link }));
                }
            }
        }
    }

    /// Answers the requests that wait for a write that was just applied. If the result depends on
    /// the session, only requests from the same session generation (lifetime) get it. The other
    /// requests are answered by their own log entries.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn answer_write(
        &mut self,
        client: &ClientId,
        generation: Generation,
        request: RequestId,
        kind: RequestKind,
        written: &Written,
    ) {
        // A write's result is normally stored, and a duplicate of the write gets the same result. A
        // temporary refusal, such as `Full`, is not stored. So a duplicate of the refused write
        // later in the log may still be applied.
        let is_temporary = match written {
            Written::Full | Written::Early | Written::Revoked | Written::Blocked(_) => true,
            Written::Applied(_) | Written::Stale | Written::Reused | Written::NotCurrent => false,
        };
        let is_outcome_known = !is_temporary || self.writes.attempts(client, request) <= 1;
        let depends_on_session = is_temporary || *written == Written::NotCurrent;

        let is_match = |pending: &PendingWrite| {
            pending.write.kind() == kind
                && (!depends_on_session || pending.generation == generation)
        };
        for link in self.writes.take(client, request, is_match) {
            self.outputs.push_back(Output::Client(if is_outcome_known {
                ClientOutput::Written { link, request, written: written.clone() }
            } else {
                ClientOutput::Refused { link, request, why: Refused::OutcomeUnknown }
            }));
        }
    }

    /// Applies a command to the directory, and turns its effects into outputs.
    fn change(&mut self, index: Index, command: Command) -> Outcome {
        let outcome = self.directory.apply(index, command, &mut self.effects);

        for effect in self.effects.drain(..) {
            self.budget.spend_effect(&effect);
            self.outputs.extend(self.links.notifications(&effect).into_iter().map(Output::Client));
            if let Effect::Changed(change) = effect {
                self.timers.handle_change(self.now, &self.directory, &change);
                self.outputs.push_back(Output::Changed(change));
            }
        }

        outcome
    }

    /// Replaces the applied state with a snapshot.
    pub(super) fn install(&mut self, snapshot: &Snapshot) {
        self.directory = snapshot.directory.clone();
        self.applied = snapshot.index;
        self.compactor.reset();
        self.committed = self.committed.max(snapshot.index);

        let revision = self.directory.revision();
        self.outputs.push_back(Output::Installed { revision });
        if !self.directory.database().revocations().is_empty() {
            self.outputs.push_back(Output::Client(ClientOutput::Revoked { subject: None }));
        }

        self.release_reads();
        self.compare_links();
        // Resubmit the pending writes. If the snapshot already includes one, the retry returns its
        // stored result instead of applying it again.
        self.forward_all();
    }

    /// Updates client connections after a snapshot install. A connection whose session was opened
    /// in the skipped entries is attached to it. A connection whose session has ended is closed.
    fn compare_links(&mut self) {
        let last = self.directory.generation_at(self.applied);
        let (opened, ended) = self.links.compare(|identity| self.live_generation(identity), last);

        for link in opened {
            self.request_session(link);
        }
        self.outputs.extend(
            ended.into_iter().map(|link| Output::Client(ClientOutput::SessionEnded { link })),
        );
    }
}

/// How many ordinary log entries one chunk of a restored backup counts as, toward the limit on
/// entries applied before other input is handled. A chunk holds many items, so counting it as one
/// entry would let a restore delay heartbeats.
const LOAD_COST: u64 = 64;
