//! The outbox's relay, which moves calls from the database into the cluster. The leader or
//! coordinator runs it.
//!
//! No transaction spans both systems, so the cluster keeps a *cursor* that says how far it has got.
//! For example, server A leads, and 600 transactions each publish one short message:
//!
//! 1. The database moves the 600 calls into batch 8, which it keeps until the relay asks for the
//!    next batch.
//! 2. A commit holds up to 250 messages. A's first commit applies 250, and also sets the cursor to
//!    "batch 8, offset 250". Then A freezes, and server B becomes the leader.
//! 3. B reads the cursor, and writes a new random *term* into the batch's row. The database now
//!    rejects A's requests, which carry the old term.
//! 4. B rewrites the cursor, which gives it a new revision. Every commit is conditional on that
//!    revision, so the cluster rejects A's second commit if it still arrives.
//! 5. B applies the other 350 messages, and then asks for batch 9.
//!
//! Without the cursor, B would publish the first 250 messages again. Without step 4, both servers
//! could publish the next 250. Without step 3, A could still change the batch that B is delivering.
//! So two relays may run at once, and safety does not depend on who leads. After any error, a relay
//! starts again at step 3.
//!
//! If B finds the cursor in neither batch 7 nor batch 8, one side has lost data. B then starts a
//! *refill*, which sets every key again. Messages that may already have been delivered go to the
//! table `refused` instead.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::Range;
use std::time::{Duration, Instant};

use rollcall_replica::archive::Archived;
use rollcall_replica::command::{Commit, Mutation, OutboxStep};
use rollcall_replica::{Database, OutboxRecord};
use tokio::time::sleep;

use super::cursor::{self, Cursor};
use super::database::{Batch, Claim, Opened, Polled, Resumption, Tables};
use super::host::Host;
use super::plan::{self, Call};
use super::repair::Repairs;
use super::restore::{self, Cluster, Start};
use super::triage::{Scope, Triage, Verdict};
use super::writer::{FailureKind, Writer};
use super::{Outbox, marking, revocations, sweep};
use crate::runtime::clock;

pub(super) struct Relay<'a, H: Host> {
    host: &'a H,
    outbox: &'a Outbox,
    tables: Tables,
    claim: Claim,
    /// The cursor as this relay last stored it in the cluster.
    cursor: Cursor,
    writer: Writer<'a, H>,
    /// Whether, when this relay last started, the log's format could record which keys and messages
    /// the outbox has written.
    marks: bool,
    repairs: Repairs,
    /// The latest load from the archive for each archived room whose calls are parked, which means
    /// set aside for a later retry. Loads run while the calls of other rooms are delivered.
    loads: HashMap<String, H::Load>,
    /// The archived rooms to load once the current batch is delivered, because calls for them were
    /// set aside. Loading one sooner could evict a room that the batch is about to change.
    due_loads: Vec<Archived>,
    /// When the relay last deleted the database's expired rows.
    expired_at: Option<Instant>,
    /// How long to wait after the next error. It doubles while errors continue.
    pause: Duration,
}

/// The decisions about a batch's calls, one for each call from index `first` on. At least one of
/// them refuses a call, sets it aside for later, or splits its transaction.
struct Amendment {
    first: usize,
    verdicts: Vec<Verdict>,
}

/// Which of a batch's remaining calls may wait while their room is loaded from the archive. A call
/// that waits delays all later calls, and one that may not wait is set aside for a retry.
#[derive(Clone, Copy)]
enum Patience {
    Full,
    /// Used when the archived rooms that one commit needs exceed half of their memory budget, so
    /// that loading each room would have to wait for the eviction of another.
    ///
    /// Calls for archived rooms are then set aside for a later retry. A call still waits for its
    /// room if its transaction has several rooms, because setting one room's calls aside would
    /// divide that transaction.
    ForAtomicity,
    None,
}

impl<'a, H: Host> Relay<'a, H> {
    pub(super) fn new(host: &'a H, outbox: &'a Outbox) -> Self {
        Self {
            host,
            outbox,
            tables: outbox.tables(),
            claim: Claim { term: 0, batch: 0 },
            cursor: Cursor::default(),
            writer: Writer::new(host),
            marks: false,
            repairs: Repairs::default(),
            loads: HashMap::new(),
            due_loads: Vec::new(),
            expired_at: None,
            pause: PAUSE_MIN,
        }
    }

    pub(super) async fn run(mut self) -> Infallible {
        self.host.started().await;

        loop {
            let Err(error) = self.serve_term().await;
            self.outbox.term.send_replace(0);

            // The first error in a row is not reported, because every change of leader causes one.
            if self.pause > PAUSE_MIN && self.outbox.monitor.record_relay(Some(error.clone())) {
                tracing::warn!(error, "outbox delivery paused; retrying");
            }
            sleep(self.pause).await;
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
    }

    async fn serve_term(&mut self) -> Result<Infallible, String> {
        self.open().await?;
        self.outbox.term.send_replace(self.claim.term);
        self.repairs.invalidate();

        let marking = marking::run(self.host, self.outbox.tables(), self.claim.term);
        tokio::select! {
            never = marking, if self.marks => match never {},
            result = self.deliver_batches() => result,
        }
    }

    async fn deliver_batches(&mut self) -> Result<Infallible, String> {
        loop {
            let batch = self.tables.read(self.claim).await?;
            self.writer.batch_us = self.marks.then_some(batch.taken_us);
            if batch.has_revocations {
                self.revoke().await?;
            }
            let amendment = self.deliver(&batch).await?;

            // The cursor must move to this batch even if no call was applied. If it skipped a
            // batch, the next relay would conclude that the cluster had lost data.
            if self.cursor.batch != self.claim.batch {
                let offset = amendment.as_ref().map_or(batch.calls.len(), |it| it.first);
                let cursor = self.cursor_at(&batch, offset);
                self.writer.store(cursor).await?;
                self.cursor = cursor;
            }

            match amendment {
                Some(amendment) => self.amend(&batch, &amendment).await?,
                None => self.await_batch().await?,
            }
            self.claim.batch += 1;
        }
    }

    /// Takes over delivery from any earlier relay, whose requests the database and the cluster then
    /// reject, and finds where delivery continues.
    ///
    /// If the database has lost transactions, for example in a restore, this deletes from the
    /// cluster the keys and messages that the database no longer has (a *sweep*), or fails if an
    /// operator must confirm that first. If the cluster or the database has lost data, this makes
    /// the database send every key again (a *refill*).
    async fn open(&mut self) -> Result<(), String> {
        let cluster = self.host.cluster_id();
        if cluster.is_empty() {
            return Err("the cluster has no id yet".to_owned());
        }

        // Read the cluster's cursor before the database's batch. The cursor is rewritten below, on
        // the condition that it is unchanged. If that write succeeds, no other relay has moved the
        // cursor in between, so the cursor and the batch describe the same moment.
        let database = self.host.database();
        let (stored, revisions) = Cursor::read(&database);
        let term = random()?;
        // A cluster that was restored from a backup takes over the outbox only if the original
        // cluster used an outbox. In that case, the restored state has the cursor's prefix
        // reserved.
        let inherits = database.takes_over() && database.reserved_prefix(cursor::PREFIX).is_some();
        let takes_over = self.outbox.takes_over || inherits;
        let opened = self.tables.open(&cluster, takes_over, term).await?;
        let opened = opened.ok_or(NOT_OWNED)?;
        if opened.previous_term != self.claim.term {
            self.writer.written = None;
        }
        self.claim = Claim { term, batch: opened.batch };
        self.writer.revisions = revisions;

        // Check for a restored database before the cursor is rewritten. If the configured URL names
        // the wrong database, the check fails and leaves the cursor unchanged. Delivery from the
        // right database can then continue later.
        let cut_off_us = self.check_restore(&cluster, &opened, &database).await?;
        let record = database.outbox().clone();
        self.marks = database.keeps_marks();
        drop(database);

        // A restored database may still queue messages that the cluster has already received. The
        // cursor's `through_us` normally keeps them from being delivered twice. If the cursor is
        // missing, use the time of the newest batch that the cluster has applied instead.
        let through_us = cut_off_us.map_or(0, |_| record.newest_us.cast_signed());
        let found = stored.or(self.writer.written);
        let found = found.unwrap_or_else(|| Cursor { through_us, ..Cursor::default() });
        let is_intact = found.series != 0 && found.continues(opened.series, opened.batch);
        self.cursor = if is_intact {
            found
        } else {
            Cursor { series: random()?, batch: opened.batch, offset: 0, ..found }
        };
        self.writer.reserve().await?;
        self.writer.store(self.cursor).await?;

        if let Some(cut_off_us) = cut_off_us {
            self.sweep(&cluster, cut_off_us).await?;
        }

        let has_swept = cut_off_us.is_some();
        let refills = has_swept || !is_intact || opened.cluster.as_ref() != Some(&cluster);
        let refill = refills.then_some(self.cursor);
        let resumption =
            Resumption { cluster: &cluster, refill, newest_us: record.newest_us, has_swept };
        let batch_us = self.tables.resume(self.claim, resumption).await?;
        if refills {
            tracing::info!("outbox refill started");
        }
        self.update_record(&record, batch_us, refills).await
    }

    /// Checks whether the database was restored to an earlier time. If so, it returns that time,
    /// and the data of later batches must be removed from the cluster before delivery continues. It
    /// returns an error if the relay must wait for an operator.
    async fn check_restore(
        &mut self,
        id: &str,
        opened: &Opened,
        database: &Database,
    ) -> Result<Option<u64>, String> {
        let address = self.outbox.primary.address();
        let cluster = Cluster { id, address: &address, record: database.outbox() };

        // Some of the reasons to wait for an operator apply only if the cluster has keys or
        // messages from the outbox, which the relay might wrongly delete. They also apply if a
        // presence table is configured. The database may still be in the middle of a restore, and
        // presence rows that the relay wrote now would collide with those that the restore is about
        // to load.
        let has_marks = || !self.outbox.presence.is_empty() || database.has_marks();
        match restore::decide(&cluster, opened, has_marks) {
            Start::Deliver => Ok(None),
            Start::Sweep { cut_off_us } => {
                // The relay is about to delete from the cluster what the restored database no
                // longer has. Store the database's address in the cluster first. If the deletion is
                // interrupted, the next relay finds that the stored address matches, and continues
                // without another confirmation from the operator.
                self.host.apply_step(OutboxStep::Locate { address, batch_us: 0 }).await?;
                Ok(Some(cut_off_us))
            }
            Start::Wait(reason) => {
                self.tables.record_wait(self.claim, &reason).await?;
                if self.outbox.follows_resets {
                    // An error can be ignored, because the relay restarts, finds the same reason to
                    // wait, and tries the hand-over again.
                    self.outbox.hand_over(self.host, true).await.ok();
                }
                Err(reason)
            }
        }
    }

    async fn sweep(&mut self, cluster: &str, cut_off_us: u64) -> Result<(), String> {
        // The next steps scan this server's copy of the replicated state for keys and messages that
        // the restored database no longer has. Fail unless that copy is recent enough to include
        // the last commit of the previous relay.
        self.current_database()?;

        // Apply the waiting token revocations first. The next step deletes from the cluster the
        // keys and messages that the restored database no longer has, which can take long. This
        // order is safe, because that deletion undoes no revocation.
        self.revoke().await?;
        self.tables.begin_sweep(self.claim, cluster).await?;
        self.outbox.monitor.record_relay(None);
        tracing::warn!(cut_off_us, "the outbox's database has lost transactions; sweep started");

        let losses = sweep::run(self.host, &mut self.tables, self.claim, cut_off_us).await?;
        self.host.apply_step(OutboxStep::EndReplays).await?;
        tracing::warn!(losses.keys, losses.messages, "outbox sweep finished");
        Ok(())
    }

    /// Stores the address of the outbox's PostgreSQL database in the cluster's replicated state,
    /// unless the replicated log's format version is too old to hold that address.
    async fn update_record(
        &self,
        record: &OutboxRecord,
        batch_us: u64,
        refills: bool,
    ) -> Result<(), String> {
        let address = self.outbox.primary.address();
        let is_new = record.address.as_deref() != Some(&address);
        if self.marks && (is_new || self.host.database().takes_over()) {
            tracing::info!(
                address,
                previous = record.address.as_deref(),
                "outbox database located"
            );
            self.host.apply_step(OutboxStep::Locate { address, batch_us }).await?;
        }

        // Keys from an older log format lack the mark that the outbox wrote them. If the database
        // sends every key again, that write marks each key, so no separate marking is needed.
        if self.marks && refills && !record.has_marked_keys {
            marking::finish(self.host).await?;
        }
        Ok(())
    }

    /// This server's copy of the replicated state, or an error if that copy does not include this
    /// relay's last commit yet.
    fn current_database(&self) -> Result<Database, String> {
        let database = self.host.database();
        if database.revision() < self.writer.revisions.cursor.max(self.writer.revisions.trail) {
            return Err("this server has not applied the last commit yet".to_owned());
        }
        Ok(database)
    }

    /// Applies those of the batch's calls that the cluster has not applied yet. If some cannot be
    /// applied, it stops and returns a decision for each remaining call, such as to refuse it or to
    /// retry it later. The database must record those decisions before delivery continues.
    async fn deliver(&mut self, batch: &Batch) -> Result<Option<Amendment>, String> {
        let calls = &batch.calls;
        let applied = if self.cursor.batch == self.claim.batch { self.cursor.offset } else { 0 };
        let units = plan::units(calls, applied.max(batch.settled));
        let mut rest = &units[..];

        // Some calls have failed before, and were set aside until this batch. Try them on a clone
        // of the state before any commit, so that they do not delay the other calls again.
        if calls.iter().any(|call| call.waited.is_some()) {
            if let Some(amendment) = self.triage(calls, rest, Patience::Full)? {
                return Ok(Some(amendment));
            }
            self.writer.is_patient = true;
        }

        // A commit of several transactions can fail although no single call is at fault. The number
        // of transactions per commit, `max_units`, is then halved until a commit succeeds.
        let mut max_units = usize::MAX;
        let mut has_failed_alone = false;
        while !rest.is_empty() {
            let count = plan::sharing(calls, &rest[..rest.len().min(max_units)]);
            let range = rest[0].start..rest[count - 1].end;
            let next = self.cursor_at(batch, range.end);
            let Err(failure) = self.writer.apply(&calls[range.clone()], next).await else {
                self.cursor = next;
                rest = &rest[count..];
                rest = &rest[self.writer.pipeline(calls, rest, &mut self.cursor).await?..];
                max_units = max_units.saturating_mul(2);
                has_failed_alone = false;
                continue;
            };

            let patience = match failure.kind {
                FailureKind::Interrupted => return Err(failure.message),
                FailureKind::Refused => Patience::Full,
                FailureKind::TooWide => Patience::ForAtomicity,
                FailureKind::Blocked => Patience::None,
            };
            let needs_triage = count == 1 || max_units == usize::MAX;
            if needs_triage && let Some(amendment) = self.triage(calls, rest, patience)? {
                return Ok(Some(amendment));
            }

            // If a transaction fails in a commit of its own, it is tried once more, because the
            // cause of the failure may have passed. Only after the second failure are its calls
            // split over several commits.
            if count > 1 {
                max_units = count / 2;
            } else if !has_failed_alone {
                has_failed_alone = true;
            } else if range.len() > 1 {
                return Ok(Some(Amendment::splitting(range, calls.len())));
            } else {
                return Err(failure.message);
            }
        }
        Ok(None)
    }

    /// Tries the calls in `units` on a clone of the state. Returns a decision for each call if any
    /// must be refused or set aside for later, and `None` if all can stay in the batch.
    fn triage(
        &mut self,
        calls: &[Call],
        units: &[Range<usize>],
        patience: Patience,
    ) -> Result<Option<Amendment>, String> {
        let Some(first) = units.first().map(|unit| unit.start) else { return Ok(None) };
        let database = self.current_database()?;

        // A call that was set aside because its room was archived may find the room archived again,
        // although it was loaded in between. That call now waits for the room in its commit,
        // instead of being set aside once more. Otherwise a nearly full budget could evict the room
        // before every attempt.
        let may_wait = |call: &Call, is_linked: bool| match (patience, call.waited) {
            (Patience::None, _) => false,
            (_, Some(_)) => self.loads.get(&call.target).is_some_and(H::has_succeeded),
            (Patience::ForAtomicity, None) => self.writer.is_patient && is_linked,
            (Patience::Full, None) => self.writer.is_patient,
        };
        let triage = Triage::new(self.host, database, clock::unix_millis(), &may_wait);
        let verdicts = triage.run(calls, units);

        self.note_parked(&calls[first..], &verdicts);
        let changes_any = verdicts.iter().any(|verdict| *verdict != Verdict::Keep {});
        Ok(changes_any.then_some(Amendment { first, verdicts }))
    }

    /// Finds the archived rooms whose state changes are being set aside for later, and queues those
    /// rooms to be loaded after the batch.
    fn note_parked(&mut self, calls: &[Call], verdicts: &[Verdict]) {
        let mut entries = HashMap::new();
        for (call, verdict) in calls.iter().zip(verdicts) {
            if matches!(verdict, Verdict::Park { lane: Scope::Room, .. }) && !call.is_message() {
                entries.entry(&call.target).or_insert_with(|| call.entry());
            }
        }

        let changes = entries.into_values().flatten().map(|id| (id, Mutation::Delete)).collect();
        let commit = Commit { changes, ..Commit::default() };
        self.due_loads.extend(self.host.database().archived_for(&commit));
        self.due_loads.truncate(MAX_LOADS);
    }

    fn start_loads(&mut self) {
        // Clearing keeps the map bounded. If a room's load is forgotten, its calls are only set
        // aside once more, which starts another load.
        if self.loads.len() > MAX_LOADS {
            self.loads.clear();
        }

        for archived in self.due_loads.drain(..) {
            let room = archived.room.to_string();
            self.loads.insert(room, self.host.start_load(archived));
        }
    }

    async fn amend(&mut self, batch: &Batch, amendment: &Amendment) -> Result<(), String> {
        let Amendment { first, verdicts } = amendment;
        self.tables.amend(self.claim, *first, verdicts).await?;

        let decided = batch.calls[*first..].iter().zip(verdicts);
        let refused: Vec<_> = decided
            .filter_map(|(call, verdict)| matches!(verdict, Verdict::Refuse { .. }).then_some(call))
            .collect();
        if !refused.is_empty() {
            self.repairs.invalidate();
            self.host.warn("outbox call refused; see the table rollcall_outbox.refused");
        }
        if refused.iter().any(|call| call.tx.is_none()) {
            self.repairs.back_off();
        }
        Ok(())
    }

    /// Deletes the delivered batch from the database and waits for the next. Meanwhile it deletes
    /// expired rows, retries keys that the cluster has refused, and applies token revocations.
    async fn await_batch(&mut self) -> Result<(), String> {
        self.start_loads();
        self.pause = PAUSE_MIN;
        if self.outbox.monitor.record_relay(None) {
            tracing::info!("outbox delivery resumed");
        }

        loop {
            let now = clock::timer_now();
            if self.expired_at.is_none_or(|expired_at| now >= expired_at + EXPIRY_INTERVAL) {
                self.expired_at = Some(now);
                self.tables.expire().await?;
            }
            self.repairs.tend(self.host, &mut self.tables).await?;

            let Polled { has_batch, has_revocations } = self.tables.poll(self.claim).await?;
            if !self.marks && self.host.database().keeps_marks() {
                return Err("the log has switched to a format with marks".to_owned());
            }
            if has_batch {
                return Ok(());
            }
            if has_revocations {
                self.revoke().await?;
            }
        }
    }

    async fn revoke(&mut self) -> Result<(), String> {
        revocations::apply(self.host, &mut self.tables, self.claim.term).await
    }

    const fn cursor_at(&self, batch: &Batch, offset: usize) -> Cursor {
        Cursor { batch: self.claim.batch, offset, through_us: batch.through_us, ..self.cursor }
    }
}

impl Amendment {
    /// Decisions that let one transaction's calls go into separate commits, and leave all later
    /// calls in the batch. The database must record the split. Otherwise the next relay would try
    /// to apply the transaction as a whole, although the cursor may be in the middle of it.
    fn splitting(transaction: Range<usize>, batch_length: usize) -> Self {
        let mut verdicts = vec![Verdict::Split { splits: true }; transaction.len()];
        verdicts.resize(batch_length - transaction.start, Verdict::Keep {});
        Self { first: transaction.start, verdicts }
    }
}

/// A random id for a relay's start (a *term*) or for a sequence of batches (a *series*). It is
/// never 0, which the schema uses for "none yet".
fn random() -> Result<i64, String> {
    let number = getrandom::u64().map_err(|error| format!("no random number: {error}"))?;
    Ok((number >> 1 | 1).cast_signed())
}

const NOT_OWNED: &str = "the outbox belongs to another cluster; if this cluster replaces that one, \
                         run `rollcall outbox hand-over`";
const MAX_LOADS: usize = 10_000;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
