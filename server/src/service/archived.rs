//! Lets a request wait for archived data: for objects to read, for rooms or messages to be loaded,
//! or for space in a budget.
//!
//! The wait is short, because a client would take a long delay for a failed server. After the
//! request has timed out, the fetch or load continues, so that the client's retry finds the data.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use rollcall_replica::archive::{Archived, Blocked, Footprint, Kind, MessageId, Obstacle, RoomKey};
use rollcall_replica::command::Called;
use rollcall_shared::wire::{Error, ErrorCode, error_reason};
use tokio::time::{sleep, timeout_at};

use super::error_texts::because;
use super::link::Link;
use super::{Service, limits};
use crate::archive::{Failure, FetchedObjects, Party, Progress};
use crate::limits::writes::{Exceeded, Group, Payer};
use crate::runtime::clock;

/// The deadline until which a request waits for data from the archive, and the caller whose rate
/// limits are charged for fetching that data.
pub(super) struct Waiter {
    party: Party,
    payer: Payer,
    started: Instant,
    deadline: Instant,
}

impl Waiter {
    pub(super) fn new(link: &Link, started: Instant) -> Self {
        let party = Group::of(link.state().subject(), link.peer.ip());
        let longest = if link.sink.is_http() { HTTP_WAIT } else { WEBSOCKET_WAIT };
        let preferred = link.state().wait_s.map_or(longest, |it| Duration::from_secs(it.into()));
        let deadline = started + preferred.clamp(WEBSOCKET_WAIT, longest);
        Self { party, payer: limits::payer(link, None), started, deadline }
    }

    /// A waiter for one of the server's own writes, which counts against no rate limit.
    pub(super) fn of_server(started: Instant, deadline: Instant) -> Self {
        Self { party: None, payer: Payer::default(), started, deadline }
    }

    /// Charges the archived data that this request loads to the rate limits of `payer`, instead of
    /// those of the connection as a whole.
    pub(super) fn paid_by(self, payer: Payer) -> Self {
        Self { payer, ..self }
    }

    /// Returns the archived objects if they are in memory, and otherwise starts their fetches.
    /// Fails if they are still missing at the deadline.
    pub(super) fn try_fetch(
        &self,
        service: &Service,
        needed: &[Archived],
    ) -> Result<Progress, Error> {
        match service.archive.fetcher.get(&self.party, &self.payer, needed) {
            Ok(Progress::Pending(_)) if clock::timer_now() >= self.deadline => Err(not_yet()),
            result => result.map_err(|failure| failed(service, failure, needed)),
        }
    }

    pub(super) async fn fetch(
        &self,
        service: &Service,
        needed: &[Archived],
    ) -> Result<FetchedObjects, Error> {
        let fetched =
            self.within(service.archive.fetcher.fetch(&self.party, &self.payer, needed)).await;
        fetched.ok_or_else(not_yet)?.map_err(|failure| failed(service, failure, needed))
    }

    /// Returns `None` if `work` is not done by the deadline.
    pub(super) async fn within<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        timeout_at(self.deadline.into(), work).await.ok()
    }

    /// Waits until a write that the archive has blocked is worth submitting again. It loads the
    /// archived data that the write needs, or pauses while the archiver frees space in a full
    /// budget.
    pub(super) async fn unblock<'a>(
        &self,
        service: &Service,
        blocked: &Blocked,
        write: impl Into<Footprint<'a>> + Copy,
    ) -> Result<(), Error> {
        let (mut blocked, mut needed, mut message) = (blocked.clone(), None, None);
        if blocked.by == Obstacle::Stub {
            let database = &service.backend.state().database;
            message = database.needed_message(write);
            needed = message.is_none().then(|| database.archived_for(write));
        }
        if let Some((segment, id)) = message {
            match self.lift(service, segment, id).await? {
                Some(Called::Done) => return Ok(()),
                Some(Called::Blocked(full)) => blocked = full,
                _ => {}
            }
        } else if let Some(needed) = &needed
            && self.load(service, needed).await?
        {
            return Ok(());
        }
        // Pausing for the time spent so far doubles the interval between attempts. That matters
        // because each attempt is a log entry.
        let pause = self.started.elapsed().max(FIRST_PAUSE);
        if blocked.by.is_temporary() && self.within(sleep(pause)).await.is_some() {
            return Ok(());
        }
        Err(needed.map_or_else(|| refusal(service, &blocked), |it| not_loaded(service, &it)))
    }

    /// Copies one archived message into memory through the log, so that it can be edited, deleted
    /// or reacted to. Returns `None` if the log gives no result.
    async fn lift(
        &self,
        service: &Service,
        segment: Archived,
        id: MessageId,
    ) -> Result<Option<Called>, Error> {
        let held = self.fetch(service, std::slice::from_ref(&segment)).await?;
        // Refuse to change a message whose segment (the archived object that holds it) is
        // unreadable, even if the cache still has a copy. A changed message stays in memory until
        // its segment is rewritten, which is impossible while the segment is unreadable. Such
        // messages would crowd out those of other rooms.
        if segment.is_unreadable() {
            return Err(unreadable(&segment));
        }
        let call = segment.lift(&held.objects()[0], id);
        let is_first = !service.backend.state().database.needs_fold(&segment);
        let fold = if is_first { segment.size() as usize / FOLDED_PER_BYTE } else { 0 };
        let cost = fold + (held.objects()[0].message_bytes(id) * PATCH_COST).max(MIN_LIFT_COST);
        limits::charge_load(service, &self.payer, cost)?;
        let called = self.within(service.submit_once(call)).await.ok_or_else(not_yet)?;
        if called != Some(Called::Done) {
            service.quotas.refund_load(&self.payer, cost);
        }
        Ok(called)
    }

    /// Loads the data that a write needs from the archive into memory, and returns false if that is
    /// not possible just now. The list `needed` is empty if another request has just finished
    /// loading the data.
    async fn load(&self, service: &Service, needed: &[Archived]) -> Result<bool, Error> {
        let loads = &service.archive.loads;
        let added = needed.iter().filter(|archived| !loads.is_running(archived));
        let bytes = added.map(Archived::bytes).sum();
        if bytes > 0 && !loads.fits(bytes) {
            return Err(no_memory(service));
        }

        let cost = |it: &Archived| {
            if loads.is_running(it) { 0 } else { it.bytes().max(limits::ROOM_LOAD_BYTES) }
        };
        let costs: Vec<_> = needed.iter().map(cost).collect();
        limits::charge_load(service, &self.payer, costs.iter().sum())?;
        let start = |(archived, cost): (&Archived, usize)| {
            let (quotas, payer) = (Arc::clone(&service.quotas), self.payer.clone());
            loads
                .start(&self.party, archived.clone(), move || quotas.refund_load(&payer, cost))
                .wait()
        };
        let started: Vec<_> = needed.iter().zip(costs).map(start).collect();
        match self.within(try_join_all(started)).await.ok_or_else(|| not_loaded(service, needed))? {
            Ok(_) => Ok(!needed.is_empty() || clock::timer_now() < self.deadline),
            Err(Failure::Busy) => Ok(false),
            Err(failure) => Err(failed(service, failure, needed)),
        }
    }
}

/// The error for a write that the archive or a full budget still blocks, and that will not wait any
/// longer.
pub(super) fn refusal(service: &Service, Blocked { room, by }: &Blocked) -> Error {
    let state = service.backend.state();
    let rule = state.database.rules().of_name(&format!("{room}/"));
    let archive =
        || format!("{} ({} bytes)", rule.setting("archive_bytes"), rule.archive_bytes.unwrap_or(0));
    let full = |key| format!("{} is full until more rooms are archived", rule.setting(key));
    let (label, cause) = match by {
        Obstacle::Stub => return not_yet(),
        Obstacle::Held => return pending(&format!("{room} is being moved to the archive")),
        Obstacle::StateBudget => ("state_bytes", full("state_bytes")),
        Obstacle::StateShare => (
            "state_share",
            format!(
                "this user keeps more of {} in memory than is still free, counting each room with its ephemeral \
                 entries as a whole, until more rooms are archived",
                rule.setting("state_bytes")
            ),
        ),
        Obstacle::Pins => (
            "state_share",
            format!(
                "the rooms in which this user has ephemeral entries would take too much of {}; delete those entries \
                 in some rooms, or raise it",
                rule.setting("state_bytes")
            ),
        ),
        Obstacle::MessageBudget => ("message_bytes", full("message_bytes")),
        Obstacle::ArchiveBytes => {
            ("archive_bytes", format!("{room} would exceed {}; delete data or raise it", archive()))
        }
        Obstacle::ArchiveShare => (
            "state_share",
            format!(
                "this user's entries would take more of {} than is still free; delete some or raise it",
                archive()
            ),
        ),
        Obstacle::NewRoom => (
            "archive_bytes",
            format!(
                "members cannot start a history in {room}, because {} is nearly used up; delete data or raise it",
                archive()
            ),
        ),
        Obstacle::NoSpace => {
            let setting = state.database.rules().state_budget(rule).0.setting("state_bytes");
            (
                "state_bytes",
                format!(
                    "the archived state of {room} does not fit into {setting}; raise it, or set archive_bytes"
                ),
            )
        }
        Obstacle::LoadBytes => (
            "state_bytes",
            format!(
                "the commit needs an archived room, and its rooms together exceed half of {}; split it into commits to fewer rooms",
                rule.setting("state_bytes")
            ),
        ),
    };
    service.context.metrics.limited(label);
    if by.is_temporary() {
        return pending(&cause);
    }
    // `LoadBytes` means that a commit's rooms are together too large to be loaded from the archive,
    // so the client must split the commit. That error does not get the reason `storage_full`,
    // because deleting data would not help.
    let reason =
        if *by == Obstacle::LoadBytes { error_reason::OTHER } else { error_reason::STORAGE_FULL };
    because(ErrorCode::TooLarge, reason, format!("{cause} (request not applied)"))
}

/// The error for a write that was still waiting for the archive when a later write of the same
/// connection was applied. The waiting write fails, because it would now be applied out of order.
pub(super) fn overtaken() -> Error {
    pending("the write must wait for the archive")
}

/// The error for a request whose archived data is still on its way.
pub(super) fn not_yet() -> Error {
    pending("the archive's storage has not delivered the room yet")
}

/// The error for a write that timed out while the archived data that it needs was being loaded into
/// memory.
fn not_loaded(service: &Service, needed: &[Archived]) -> Error {
    let state = service.backend.state();
    let Some(archived) = needed.iter().find(|it| state.database.blocks_load(it)) else {
        return not_yet();
    };
    let key = if archived.kind == Kind::State { "state_bytes" } else { "message_bytes" };
    service.context.metrics.limited(key);
    let setting = state.database.rules().of_name(&format!("{}/", archived.room)).setting(key);
    pending(&format!("{setting} is too full to load the room until others are archived"))
}

/// The error for a load that does not fit into memory. Clients retry it, because the archiver
/// usually makes space.
fn no_memory(service: &Service) -> Error {
    service.context.metrics.limited("memory_guard");
    let cause = "the archived room does not fit into this server's free memory (`memory_guard`); \
                 add memory if this lasts";
    overloaded(error_reason::ARCHIVE_PENDING, cause, SLOW_RETRY_MS)
}

fn failed(service: &Service, failure: Failure, needed: &[Archived]) -> Error {
    // A missing object counts as damaged only if the replicated state still refers to it. Otherwise
    // the archiver has replaced and deleted it during the request, and a retry will find the new
    // one.
    let is_current = |room: &RoomKey| {
        let database = &service.backend.state().database;
        needed.iter().all(|it| it.room != *room || database.names(it))
    };
    match failure {
        Failure::Damaged(room) if is_current(&room) => {
            let message = format!(
                "the archived data of room {room} is missing or corrupt; an operator must run `rollcall archive verify`"
            );
            because(ErrorCode::Internal, error_reason::ARCHIVE_DAMAGED, message)
        }
        Failure::Unreachable => match needed.iter().find(|it| it.is_unreadable()) {
            Some(archived) => unreadable(archived),
            None => overloaded(
                error_reason::ARCHIVE_UNREACHABLE,
                "the archive's storage is unreachable",
                RETRY_AFTER_MS,
            ),
        },
        Failure::Damaged(_) => not_yet(),
        Failure::Busy => pending("no memory is free for more archived data"),
        Failure::Overdrawn(Exceeded { label, setting, wait }) => {
            service.context.metrics.limited(label);
            // The code is `overloaded` and not `rate_limited`, because `overloaded` is the only one
            // of the two after which released clients retry a read.
            let cause = format!("too much data was read from the archive (`{setting}`)");
            let wait_ms = (wait.as_millis() as u64 + 1).max(RETRY_AFTER_MS);
            overloaded(error_reason::ARCHIVE_PENDING, &cause, wait_ms)
        }
    }
}

/// The error for an object that this server cannot read. It is temporary, because the object may be
/// restored, or another server may be able to read it.
fn unreadable(archived: &Archived) -> Error {
    let cause = format!(
        "an archived object of room {} is unreachable until an operator restores it",
        archived.room
    );
    overloaded(error_reason::ARCHIVE_UNREACHABLE, &cause, SLOW_RETRY_MS)
}

fn pending(cause: &str) -> Error {
    overloaded(error_reason::ARCHIVE_PENDING, cause, RETRY_AFTER_MS)
}

fn overloaded(reason: &str, cause: &str, wait_ms: u64) -> Error {
    let message = format!("{cause}; request not applied, retry in {wait_ms} ms");
    because(ErrorCode::Overloaded, reason, message).retry_after_ms(wait_ms)
}

const WEBSOCKET_WAIT: Duration = Duration::from_millis(150);
/// How long an HTTP request waits for the archive. It is just under the 3 s after which an HTTP
/// read reports `no_quorum`.
const HTTP_WAIT: Duration = Duration::from_millis(2900);
/// The first change to a message in an archived segment (an object with many messages) makes the
/// archiver rewrite the whole segment.
///
/// For that work, the user's rate limit is charged the segment's size divided by this.
const FOLDED_PER_BYTE: usize = 4;
/// When an archived message is copied into memory to be changed, the user's rate limit is charged
/// this many times its size.
///
/// Such copies may take only a part of the memory budget, and the charge keeps one user from
/// filling that part.
const PATCH_COST: usize = 4;
const MIN_LIFT_COST: usize = 4096;
const RETRY_AFTER_MS: u64 = 100;
const SLOW_RETRY_MS: u64 = 1000;
/// The first pause before a write is submitted again, if it was blocked by a full memory budget
/// that the archiver can free.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
