//! Retries the outbox's keys that the cluster has refused, once their rooms have space for them.
//!
//! It keeps the sizes of the missing keys in memory, so a room that stays full causes no traffic to
//! the database.

use std::time::{Duration, Instant};

use super::database::{IncompleteRoom, Tables};
use super::host::Host;
use crate::runtime::clock;

#[derive(Default)]
pub(super) struct Repairs {
    /// A cached list of all rooms that lack keys because the cluster has refused them. It is `None`
    /// if the table `missing`, which lists those keys, has changed, or if one query cannot return
    /// all the rooms.
    rooms: Option<Vec<IncompleteRoom>>,
    /// The last room of the previous page, after which the next check continues.
    after: String,
    next_check: Option<Instant>,
}

impl Repairs {
    pub(super) fn invalidate(&mut self) {
        self.rooms = None;
    }

    /// Delays the next check for free space, after the cluster has refused a retried key again. The
    /// estimate of the room's free space was wrong, and may stay wrong.
    pub(super) fn back_off(&mut self) {
        self.next_check = Some(clock::timer_now() + BACKOFF);
    }

    /// Checks which of the keys that the cluster has refused would now fit into their rooms, and
    /// makes the database send those keys again. It does nothing until the time `next_check`.
    pub(super) async fn tend(
        &mut self,
        host: &impl Host,
        tables: &mut Tables,
    ) -> Result<(), String> {
        let started = clock::timer_now();
        if self.next_check.is_some_and(|next_check| started < next_check) {
            return Ok(());
        }

        let rooms = match self.rooms.take() {
            Some(rooms) => rooms,
            None => tables.incomplete_rooms(&self.after, PAGE_ROOMS).await?,
        };
        let is_complete = self.after.is_empty() && rooms.len() < PAGE_ROOMS;
        self.after = rooms.get(PAGE_ROOMS - 1).map(|room| room.name.clone()).unwrap_or_default();

        let due = spaces(host, &rooms);
        if !due.is_empty() {
            tables.retry(&due).await?;
        } else if is_complete {
            self.rooms = Some(rooms);
        }

        // The relay delivers no batch while it checks the rooms for free space. So space the checks
        // out until they take at most a twentieth of its time.
        let elapsed = clock::timer_now() - started;
        self.next_check = Some(started + INTERVAL.max(TIME_DIVISOR * elapsed));
        Ok(())
    }
}

/// The rooms that now have space for a missing key, each with the bytes of keys to send again.
fn spaces<'a>(host: &impl Host, rooms: &'a [IncompleteRoom]) -> Vec<(&'a str, usize)> {
    let database = host.database();
    let mut due = Vec::new();
    let mut total = 0;
    for room in rooms {
        let Ok(name) = room.name.parse() else { continue };
        let space = database.state_space(&name).min(room.total_bytes);
        if space < room.least_bytes {
            continue;
        }

        // A refused key's room may still show the key's old value. The database then records the
        // key's size as 0. Such a key is retried even if the server's memory is full, because a
        // retry that is refused again at least deletes the old value.
        let fits = |bytes: &usize| *bytes == 0 || !host.lacks_memory_for(total + bytes);
        let Some(bytes) = [space, room.least_bytes].into_iter().find(fits) else { continue };
        due.push((room.name.as_str(), bytes));
        total += bytes;
        if total >= MAX_BYTES {
            break;
        }
    }
    due
}

const INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_secs(10);
const TIME_DIVISOR: u32 = 20;
const PAGE_ROOMS: usize = 10_000;
/// The total size of refused keys at which one check stops selecting rooms for a retry.
///
/// Rooms that share a memory budget each count the same free space, so many of the retried keys may
/// be refused again.
const MAX_BYTES: usize = 16 << 20;
