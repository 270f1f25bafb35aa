//! Applies each command to the archiving directory and to the model, and compares the results.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::sync::Arc;

use rollcall_replica::archive::Blocked;
use rollcall_replica::command::{
    Call, CallId, Called, Command, Commit, EntryId, Operation, Submitted, Write, Written,
};
use rollcall_replica::directory::snapshot::Builder;
use rollcall_replica::directory::{Bounds, Effect, Outcome as Applied};
use rollcall_replica::{Directory, Event, Format, Rule, Rules};
use rollcall_shared::id::{Revision, RoomName, Subject};
use rollcall_shared::wire::Message;

use super::World;
use super::reads::RESULTS;
use crate::random::Random;
use crate::sim::{Count, Failure, Outcome};

/// The replicated state, and what is needed to judge it.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) actual: Directory,
    /// Applies the same writes, but archives and evicts nothing. Its entries expire when those of `actual` do.
    pub(super) model: Directory,
    /// The retention limits of `actual`.
    retention: Rule,
    /// When each entry with a `ttl_s` is due, in Unix milliseconds.
    expiries: BTreeMap<EntryId, u64>,
    /// The subject of each ephemeral entry.
    pub(super) pins: BTreeMap<EntryId, Subject>,
    /// The room of each message.
    sent: BTreeMap<Revision, RoomName>,
}

/// The rules that have `archive_bytes`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    One,
    /// A second rule takes some rooms from the first.
    Nested,
    Off,
}

impl Log {
    pub(super) fn new(random: &mut Random) -> Self {
        let empty = Directory::new(Revision(0), Bounds::default()).in_format(Format::NEWEST);
        let mut retention = unlimited();
        match random.below(4) {
            0 => retention.message_age_ms = random.between(20_000, 90_000),
            1 => retention.room_message_bytes = BUDGET_BYTES / 2,
            _ => {}
        }
        let (expiries, pins, sent) = Default::default();
        Self { actual: empty.clone(), model: empty, retention, expiries, pins, sent }
    }

    pub(super) fn has_overdue(&self, now_ms: u64) -> bool {
        self.expiries.values().any(|at_ms| *at_ms < now_ms)
    }

    /// Whether the run has a retention limit.
    pub(super) fn evicts(&self) -> bool {
        self.retention != unlimited()
    }

    /// Whether a retention limit can have removed this message. A full budget is no reason.
    pub(super) fn may_have_evicted(&self, message: &Message, now_ms: u64) -> bool {
        let room = self.sent.get(&message.revision);
        let newer = self.sent.range(message.revision..).filter(|it| Some(it.1) == room);
        message.sent_at_ms + self.retention.message_age_ms < now_ms
            || newer.count() * MESSAGE_BYTES > self.retention.room_message_bytes
    }

    pub(super) fn command(&self, call: Call, at_ms: u64) -> Command {
        let since = self.actual.applied();
        let id = CallId { origin: 1, number: since.0 };
        Command::Call(Box::new(Submitted { id, floor: id.number, since, at_ms, call, token: None }))
    }

    /// Whether a call concerns a message that only the model retains.
    fn is_about_evicted(&self, command: &Command, result: &Applied) -> bool {
        let Command::Call(submitted) = command else { return false };
        let (room, revision) = match &submitted.call {
            Call::Edit(edit) => (&edit.room, edit.revision),
            Call::Delete { room, revision } => (room, *revision),
            _ => return false,
        };
        let lost_from = Revision(revision.0 - 1);
        matches!(result, Applied::Called(_, Some(Called::NotFound)))
            && self.actual.database().archived_message(room, revision).is_none()
            && self.actual.database().messages().is_truncated(room, lost_from)
    }

    fn record(&mut self, effects: &[Effect], now_ms: u64, subject: Option<&Subject>) {
        for effect in effects {
            let Effect::Changed(change) = effect else { continue };
            match (&change.event, RoomName::of(&change.username)) {
                (Event::State(event), _) => {
                    self.expiries.remove(&event.id);
                    self.pins.remove(&event.id);
                    if let Operation::Set { ttl_s, is_ephemeral, .. } = event.operation {
                        self.expiries
                            .extend(ttl_s.map(|it| (event.id.clone(), now_ms + it * 1000)));
                        let subject = subject.filter(|_| is_ephemeral);
                        self.pins.extend(subject.map(|it| (event.id.clone(), it.clone())));
                    }
                }
                (Event::Message(_), Some(room)) => _ = self.sent.insert(change.revision, room),
                _ => {}
            }
        }
    }
}

impl World {
    pub(super) fn set_layout(&mut self, layout: Layout) -> Outcome {
        self.note(|| format!("rules: {layout:?}"));
        let archived = |prefix: &str| Rule {
            prefix: Some(prefix.to_owned()),
            archive_bytes: Some(1 << 40),
            message_bytes: Some(BUDGET_BYTES),
            state_bytes: Some(BUDGET_BYTES),
            ..self.log.retention.clone()
        };
        let rules = match layout {
            Layout::One => vec![archived("r/")],
            Layout::Nested => vec![archived("r/"), archived("r/b")],
            Layout::Off => Vec::new(),
        };
        self.apply(Command::Rules(Rules::new(self.log.retention.clone(), rules))).map(drop)
    }

    pub(super) fn call(&mut self, call: Call) -> Result<Called, Failure> {
        match self.apply(self.log.command(call, self.now_ms))? {
            Applied::Called(_, Some(called)) => Ok(called),
            other => Err(self.failure(RESULTS, format!("a call had the outcome {other:?}"))),
        }
    }

    /// Applies the next log entry, after passing it through its stored form.
    pub(super) fn apply(&mut self, command: Command) -> Result<Applied, Failure> {
        let bytes = Format::NEWEST.write(&command, Vec::new()).expect("the command encodes");
        let decoded = Format::NEWEST.read(&bytes).expect("the command decodes").0;
        let is_step = matches!(&command, Command::Call(it) if matches!(it.call, Call::Archive(_)));
        let (before, mut effects) = (is_step.then(|| self.stubs()), Vec::new());
        let (index, limit) = (self.log.actual.applied().next(), self.log.expect_limit(&command));
        let result = self.log.actual.apply(index, decoded, &mut effects);
        self.steps += 1;
        self.trace.write(&bytes);
        if result != Applied::Set {
            self.note(|| format!("{command:?}: {result:?}"));
        }

        let is_ignored =
            is_step || blocked(&result).is_some() || self.log.is_about_evicted(&command, &result);
        let is_expiry = matches!(command, Command::ExpireRecords(_));
        let subject = match &command {
            Command::Write { write: Write::Commit { commit, .. }, .. } => commit.subject.clone(),
            _ => None,
        };
        let for_model = match command {
            _ if is_ignored => Command::Begin,
            Command::Rules(_) => Command::Rules(Rules::new(unlimited(), Vec::new())),
            Command::ExpireRecords(_) => self.mirror_expiry(&effects)?,
            other => other,
        };
        let mut expected_effects = Vec::new();
        let expected = self.log.model.apply(index, for_model, &mut expected_effects);
        if !is_expiry && (effects != expected_effects || !is_ignored && result != expected) {
            let what =
                format!("{result:?} {effects:?}, expected {expected:?} {expected_effects:?}");
            return Err(self.failure(RESULTS, what));
        }
        self.log.record(&effects, self.now_ms, subject.as_ref());
        self.check_limit(&limit, &result)?;
        if let Some(before) = before {
            self.check_changed_stubs(&before)?;
        }
        Ok(result)
    }

    /// The command that deletes from the model what has just expired. Archived state may expire late, but not early.
    fn mirror_expiry(&self, effects: &[Effect]) -> Result<Command, Failure> {
        let mut commit = Commit::default();
        for effect in effects {
            let Effect::Changed(change) = effect else { continue };
            let Event::State(event) = &change.event else { continue };
            if self.log.expiries.get(&event.id).is_none_or(|at_ms| self.now_ms < *at_ms) {
                return Err(self.failure(RESULTS, format!("{:?} expired early", event.id)));
            }
            commit.changes.push((event.id.clone(), Operation::Delete));
        }
        if commit.changes.is_empty() {
            return Ok(Command::Begin);
        }
        let (since, call) =
            (self.log.model.applied(), Call::Commit { commit: Arc::new(commit), key: None });
        let id = CallId { origin: 2, number: since.0 };
        let submitted = Submitted { id, floor: id.number, since, at_ms: 0, call, token: None };
        Ok(Command::Call(Box::new(submitted)))
    }

    /// Replaces the state by the one that a follower would assemble from its snapshot.
    pub(super) fn install_snapshot(&mut self) -> Outcome {
        let (mut builder, max_bytes) = (Builder::default(), self.pick(&[0, 600, 1 << 20]));
        while !builder.is_complete() {
            let piece = self.log.actual.piece(builder.next(), max_bytes);
            let bytes = Format::NEWEST.write(&piece, Vec::new()).expect("the piece encodes");
            let piece = Format::NEWEST.read(&bytes).expect("the piece decodes").0;
            builder.push(piece).map_err(|why| self.failure(SNAPSHOTS, why.to_string()))?;
        }
        let installed = builder.finish().expect("the snapshot is complete");
        if installed != self.log.actual {
            let what = format!("{installed:#?}\nexpected\n{:#?}", self.log.actual);
            return Err(self.failure(SNAPSHOTS, what));
        }
        self.log.actual = installed;
        self.counts.add_all(Count::StubInstalled, self.stubs().len() as u64);
        Ok(())
    }
}

/// The archive's refusal of a write, if it has one.
pub(super) const fn blocked(result: &Applied) -> Option<&Blocked> {
    match result {
        Applied::Written(Written::Blocked(it)) | Applied::Called(_, Some(Called::Blocked(it))) => {
            Some(it)
        }
        _ => None,
    }
}

fn unlimited() -> Rule {
    Rule {
        message_bytes: Some(1 << 40),
        room_message_bytes: 1 << 40,
        message_age_ms: 1 << 40,
        state_bytes: Some(1 << 40),
        ..Rule::default()
    }
}

const SNAPSHOTS: &str = "a snapshot equals its state";
/// Each budget holds about a third of the rooms' state, and 20 messages.
pub(super) const BUDGET_BYTES: usize = 9000;
/// No simulated message is larger.
const MESSAGE_BYTES: usize = 500;
