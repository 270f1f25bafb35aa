//! Tells the operator which limits of archived rooms will be lowered, when, and about how much that
//! deletes.

use std::convert::Infallible;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_replica::Database;
use rollcall_replica::archive::{Limit, Loss, Reduction, Setting, Target};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::backend::Backend;
use crate::config::retention::{duration, quantity};
use crate::context::Context;
use crate::runtime::agreed_time::in_words;

/// A lower limit for archived rooms that has been announced and applies after a delay (a
/// *reduction*), with the facts that an operator needs.
#[derive(Clone)]
pub(crate) struct Notice {
    pub(crate) reduction: Reduction,
    from: Option<u64>,
    pub(crate) remaining_s: u64,
    /// When the lower limit will apply, in Unix milliseconds, provided that the cluster has a
    /// leader until then.
    due_at_ms: u64,
    /// How much data the lower limit would delete. `None` until the first estimate is complete.
    pub(crate) loss: Option<Loss>,
}

/// The latest estimates of how much data each announced lower limit would delete. They are cached
/// because an estimate visits every room of a rule, which is too slow for a status request.
#[derive(Default)]
pub(crate) struct Estimates(Mutex<Vec<Notice>>);

impl Estimates {
    /// The announced lower limits, each with the cached estimate of the data that it would delete.
    /// A missing estimate is computed at once only if the state is small.
    pub(crate) fn notices(&self, database: &Database, context: &Context) -> Vec<Notice> {
        let now_ms = context.time.earliest_ms();
        let notice = |reduction: &Reduction| {
            let last = self
                .lock()
                .iter()
                .find(|last| last.reduction.is_same(reduction))
                .and_then(|last| last.loss);
            let loss =
                last.or_else(|| is_small(database).then(|| database.loss(reduction, now_ms)));
            Notice::new(database, reduction, now_ms, loss)
        };
        database.reductions().iter().map(notice).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Notice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The announced lower limits, each with a new estimate of the data that it would delete. The
/// estimates are computed on a helper thread.
pub(crate) async fn estimate(database: Database, context: &Context) -> Vec<Notice> {
    let now_ms = context.time.earliest_ms();
    let notices = spawn_blocking(move || {
        let notice = |reduction| {
            Notice::new(&database, reduction, now_ms, Some(database.loss(reduction, now_ms)))
        };
        database.reductions().iter().map(notice).collect()
    });
    notices.await.expect("a panic ends the process")
}

/// Whether `reduction`, an announced lowering of a limit of archived rooms, has taken effect: the
/// limit that applies now equals the announced value.
pub(crate) fn is_in_force(database: &Database, reduction: &Reduction) -> bool {
    database.in_force(reduction) == reduction.to
}

/// Watches the announced lower limits of archived rooms, which apply after a delay. It refreshes
/// the estimates of how much data they would delete, and logs when each announcement begins and
/// ends.
pub(super) async fn watch(
    estimates: &Estimates,
    backend: &dyn Backend,
    context: &Context,
) -> Infallible {
    let mut refresh_at = Instant::now();
    loop {
        sleep(WATCH_INTERVAL).await;
        let database = backend.state().database.clone();
        let known: Vec<_> =
            estimates.lock().iter().map(|notice| notice.reduction.clone()).collect();
        let reductions = database.reductions();
        let is_unchanged = known.len() == reductions.len()
            && known.iter().all(|reduction| reduction.is_among(reductions));
        if is_unchanged && (reductions.is_empty() || Instant::now() < refresh_at) {
            continue;
        }
        for reduction in known.iter().filter(|reduction| !reduction.is_among(reductions)) {
            // The log line only reports that the announcement has ended, and not whether the lower
            // limit was cancelled or applied. That cannot be known here: between two checks, the
            // limit may have applied and been raised again.
            tracing::info!(
                prefix = reduction.prefix(),
                key = reduction.key(),
                in_force = is_in_force(&database, reduction),
                "announcement of a lower limit ended"
            );
        }
        let started = Instant::now();
        let notices = estimate(database, context).await;
        refresh_at = started + (started.elapsed() * REFRESH_FACTOR).max(REFRESH_INTERVAL);
        for notice in notices.iter().filter(|notice| !notice.reduction.is_among(&known)) {
            tracing::warn!(change = %notice, fix = FIX, "lower limit of archived rooms announced");
        }
        *estimates.lock() = notices;
    }
}

impl Notice {
    fn new(database: &Database, reduction: &Reduction, now_ms: u64, loss: Option<Loss>) -> Self {
        let remaining_ms = database.remaining_ms(reduction);
        Self {
            reduction: reduction.clone(),
            from: database.in_force(reduction),
            remaining_s: remaining_ms.div_ceil(1000),
            due_at_ms: now_ms.saturating_add(remaining_ms),
            loss,
        }
    }

    /// Describes this announced lower limit as an element of the list `announced` in the response
    /// to `GET /archive/limits`.
    pub(crate) fn to_json(&self) -> Value {
        let deletes = |Loss { rooms, items, bytes }| json!({ "rooms": rooms, "items": items, "bytes": bytes });
        json!({
            "prefix": self.reduction.prefix(),
            "key": self.reduction.key(),
            "from": self.from,
            "to": self.reduction.to,
            "remaining_s": self.remaining_s,
            "deletes": self.loss.map(deletes),
            "message": self.to_string(),
        })
    }

    /// Describes which limit is lowered, and to what value. It leaves out the remaining time and
    /// the estimated loss, so that the text stays the same during the announcement.
    pub(crate) fn change(&self) -> String {
        let key = self.reduction.key();
        let rule = self
            .reduction
            .prefix()
            .map(|prefix| format!(" of rule \"{prefix}\""))
            .unwrap_or_default();
        let Some(to) = self.reduction.to else { return format!("the archive{rule} turns off") };
        let from = self.from.map_or_else(|| "unlimited".to_owned(), |from| quantity(key, from));
        format!("{key}{rule} falls from {from} to {}", quantity(key, to))
    }

    fn effect(&self) -> String {
        let item = match self.reduction.target {
            Target::Delay => return "deletes nothing, but shortens this wait".to_owned(),
            Target::Rule(_, Setting::Archive) => {
                return "deletes nothing until its message_bytes is full".to_owned();
            }
            Target::Rule(_, Setting::Limit(Limit::StateAge)) => "state key",
            Target::Rule(..) => "message",
        };
        match self.loss {
            None => "deletes an amount that is still being estimated".to_owned(),
            Some(Loss { items: 0, .. }) => "deletes none of the present data".to_owned(),
            Some(Loss { rooms, items, bytes }) => {
                format!(
                    "deletes about {} ({}) in {}",
                    counted(items, item),
                    rounded(bytes),
                    counted(rooms, "room")
                )
            }
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remaining = duration(self.remaining_s);
        write!(
            f,
            "{} in {remaining} ({}), which {}",
            self.change(),
            in_words(self.due_at_ms),
            self.effect()
        )
    }
}

/// Whether the state is small enough that a request can estimate a lower limit's data loss on its
/// own thread.
fn is_small(database: &Database) -> bool {
    database.messages().len() + database.state().rooms() + database.archive_status().objects
        <= SMALL_ITEMS
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats a size in the largest unit that gives a number of at least ten, rounded up. For example,
/// 5 MiB becomes `5120KiB`.
fn rounded(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let (unit, name) = units.into_iter().find(|(unit, _)| bytes >= 10 * unit).unwrap_or((1, "B"));
    format!("{}{name}", bytes.div_ceil(unit))
}

/// What an operator can do about an announced reduction.
pub(crate) const FIX: &str = "restore the previous setting to cancel this, or run `rollcall archive apply-limits --yes` to apply it now";
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between estimates of the data loss is at least this many times as long as the last
/// estimate took, so that they use at most 1% of a thread.
const REFRESH_FACTOR: u32 = 100;
const SMALL_ITEMS: usize = 10_000;
