//! The users who really die around an event. They have a process of their own, so that they count
//! in no other measurement.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::{
    POLL_INTERVAL, Result,
    orders::{DEATH_INTERVAL, Order, Orders, Recent},
    users::Users,
};

pub(crate) struct Mortals {
    users: Users,
    recent: Recent,
}

impl Mortals {
    /// Connects the users of the event with this number, and returns once the first have died.
    pub(crate) async fn start(crowd: &Orders, event: usize, wait: Duration) -> Result<Self> {
        // Each group has rooms of its own.
        let first = crowd.total.next_multiple_of(100) + 100 * event;
        let orders = Orders { users: first..first + MORTALS + 1, ..crowd.clone() };
        let users = Users::start(&orders, false)?;
        let mut mortals = Self { users, recent: Recent::default() };

        let start = Instant::now();
        while mortals.users.report(&mut mortals.recent)?.present < orders.users.len() {
            if start.elapsed() >= wait {
                return Err("the users who are to die did not connect; raise --wait".into());
            }
            sleep(POLL_INTERVAL).await;
        }

        mortals.users.order(Order::Die)?;
        sleep(EARLY_DEATHS * DEATH_INTERVAL).await;
        Ok(mortals)
    }

    /// Waits until all have left, and returns the shortest, median and longest stay as a cell.
    pub(crate) async fn finish(mut self, wait: Duration) -> Result<String> {
        let start = Instant::now();
        while self.recent.stays_ms.len() < MORTALS && start.elapsed() < wait {
            sleep(POLL_INTERVAL).await;
            self.users.report(&mut self.recent)?;
        }

        let mut stays = self.recent.stays_ms;
        if stays.len() < MORTALS {
            return Ok(format!("{} of {MORTALS} still online", MORTALS - stays.len()));
        }
        stays.sort_unstable();
        let seconds = |at: usize| format!("{:.0}", stays[at] as f64 / 1000.0);
        Ok([0, MORTALS / 2, MORTALS - 1].map(seconds).join(" / "))
    }
}

const MORTALS: usize = 20;
/// How many die before the event.
const EARLY_DEATHS: u32 = 5;
