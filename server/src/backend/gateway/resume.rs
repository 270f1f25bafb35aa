//! Resumes service after the log store has lost entries: starts a new cluster incarnation from what
//! the store still has.
//!
//! The new incarnation takes effect in one step, when the log's base record (its initial state) is
//! replaced in the store. An attempt that is interrupted before that step can be repeated.

use std::io;
use std::time::Duration;

use rollcall_log_store::{Event, Log, Records, Request};
use rollcall_replica::consensus::ids::Position;
use rollcall_replica::gateway::entry::{Entry, Unreadable};
use rollcall_replica::gateway::state::State as ReplicatedState;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::checkpoint::Checkpoint;
use super::snapshots::{Manifest, last_active_ms};
use super::startup::{self, Base};
use super::{EVENTS, REQUESTS, entry_of, rollback};
use crate::config;
use crate::data::{self, Restored, Tokens};
use crate::error::LogError;
use crate::runtime::clock;

/// Starts a new cluster incarnation after the log store has lost entries. Sequence numbers continue
/// at `next_number` if it is given, and otherwise above every number that can have been issued.
/// With `force`, this proceeds even if no gateway has detected the loss and blocked the store.
///
/// # Errors
/// The store is unavailable, has no log under the configured name, or is not blocked. Also fails if
/// `next_number` was issued already.
pub async fn resume_store(
    store: &config::Log,
    next_number: Option<u64>,
    force: bool,
    tokens: Tokens,
) -> io::Result<Restored> {
    let settings = startup::settings(store, None).map_err(io::Error::other)?;
    let log = rollcall_log_store::open_existing(settings).await.map_err(io::Error::other)?;
    let log = log.ok_or_else(|| {
        io::Error::other(format!(
            "no directory found at {}; check --store, or start a gateway first",
            store.address
        ))
    })?;
    let (base, mut records) = (Base::of(&log).map_err(io::Error::other)?, log.records());
    if !force && records.get(&rollback::fence(&base)).await?.is_none() {
        return Err(io::Error::other(NOT_FENCED));
    }
    let mut state = match Manifest::find(&mut records, &base).await? {
        Some(manifest) if records.contains(&manifest.evidence).await? => {
            manifest.load(&mut records, &base).await?
        }
        _ if base.is_restored() => return Err(io::Error::other(INCOMPLETE)),
        _ => base.state(log.begins_at, None),
    };
    // Do a dry run of the recovery before blocking all gateways from the log store. Otherwise a
    // `rollcall resume` that fails validation would leave a working store blocked.
    catch_up(&log, &mut state).await?;
    successor(&mut records, &base, &state, next_number).await?;

    records.put(&rollback::fence(&base), b"").await?;
    catch_up(&log, &mut state).await?;

    // Record any revocation of tokens first, because recording one can raise the state's format
    // version. The log's new base record (its initial state) is built below, and must have the same
    // format version as the state.
    let (directory, wait) = tokens.record(state.directory.resumed());
    state.directory = directory;
    sleep(wait).await;

    let (next, next_number) = successor(&mut records, &base, &state, next_number).await?;
    let directory = state.directory.with_numbers_from(next_number).taken_from(base.directory());
    let first = next.state(state.position.0, Some(&directory));
    Manifest::store(&mut records, &next, first, log.evidence()).await?;
    records.replace_base(&log.base, &next.encode()).await?;
    crate::outbox::warn_of_hand_over(directory.database());
    Ok(Restored {
        users: directory.database().user_count(),
        revision: directory.revision(),
        next_number,
    })
}

/// Builds the base record, the initial state of the replicated log, for the cluster incarnation
/// that replaces the one whose entries were lost. Also returns its first sequence number.
async fn successor(
    records: &mut Records,
    base: &Base,
    state: &ReplicatedState,
    requested: Option<u64>,
) -> io::Result<(Base, u64)> {
    let mut reports = Vec::<Checkpoint>::new();
    for (_, report) in records.list(&rollback::reports(base)).await? {
        reports.push(serde_json::from_slice(&report)?);
    }
    let of_store = (state.directory.next_number(), last_active_ms(records, base).await?);
    let known = reports.iter().map(|report| (report.next_number, report.time_ms)).chain([of_store]);
    let (mut lowest, mut safe) = (0, 0);
    for (number, time_ms) in known {
        let ahead = data::safe_next_number(number, clock::unix_millis().saturating_sub(time_ms));
        (lowest, safe) = (lowest.max(number), safe.max(ahead.unwrap_or(u64::MAX)));
    }
    let reported = reports.iter().map(|report| report.directory);
    match requested.unwrap_or(safe) {
        number if number < lowest => Err(io::Error::other(format!(
            "--next-number {number} was issued already; use at least {lowest}, or omit the flag"
        ))),
        number if number > data::NUMBERS_END => Err(io::Error::other(format!(
            "the store's data is too old to estimate a safe sequence number; pass --next-number with a value above \
             all issued numbers (at least {lowest})"
        ))),
        number => Ok((base.successor(&state.directory, number, reported)?, number)),
    }
}

/// Brings `state` up to date by applying all later entries of the log.
async fn catch_up(log: &Log, state: &mut ReplicatedState) -> io::Result<()> {
    catch_up_with(log, state, ReplicatedState::replay).await
}

/// Passes all later entries of the log to `replay`, which must advance the position of `state`.
pub(super) async fn catch_up_with(
    log: &Log,
    state: &mut ReplicatedState,
    mut replay: impl FnMut(&mut ReplicatedState, Position, Entry) -> Result<(), Unreadable>,
) -> io::Result<()> {
    let (requests, requested) = mpsc::channel(REQUESTS);
    let (sender, mut events) = mpsc::channel(EVENTS);
    let apply = async move {
        for request in
            [Request::Follow { after: state.position.0 }, Request::ReadPoint { ticket: 0 }]
        {
            requests.send(request).await.map_err(io::Error::other)?;
        }
        let mut end = u64::MAX;
        while state.position.0 < end {
            match timeout(TIMEOUT, events.recv()).await.ok().flatten() {
                Some(Event::Entry { at, entry }) => entry_of(entry)
                    .and_then(|entry| replay(state, Position(at), entry).ok())
                    .ok_or_else(|| io::Error::other(LogError::Unreadable))?,
                Some(Event::ReadPoint { at, .. }) => end = at,
                Some(Event::Trimmed) => return Err(io::Error::other(INCOMPLETE)),
                Some(_) => {}
                None => {
                    return Err(io::Error::other(
                        "the store stopped responding; run the command again",
                    ));
                }
            }
        }
        Ok(())
    };
    tokio::join!(apply, Box::pin(log.clone().run(requested, sender))).0
}

const NOT_FENCED: &str = "no gateway has reported a rollback of this store, so nothing was changed; if the store was \
                          restored from an older copy, pass --force";
const INCOMPLETE: &str = "the store has no snapshot for the trimmed part of its log; use `rollcall restore` with a \
                          backup, and start the gateways with a new directory name in --store";
const TIMEOUT: Duration = Duration::from_secs(30);
