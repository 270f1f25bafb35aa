//! The arithmetic of one rate limit, and the address that a client is charged to.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use rollcall_shared::time::Instant;

use super::table::Entry;

/// So much a second, and at once what comes together in some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate {
    per_second: u64,
    at_once: Duration,
}

/// What was taken of a [`Rate`]: until then it is paid for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account(Instant);

impl Rate {
    pub(crate) const fn new(per_second: u64, at_once: Duration) -> Self {
        Self { per_second, at_once }
    }
}

impl Account {
    /// Takes so much, or says how long to wait for it.
    pub(crate) fn take(&mut self, rate: Rate, cost: u64, now: Instant) -> Result<(), Duration> {
        let mut after = *self;
        let wait = after.owe(rate, cost, now);
        if !wait.is_zero() {
            return Err(wait);
        }
        *self = after;
        Ok(())
    }

    /// Takes so much whether it is there or not; how long to wait then before taking more.
    pub(crate) fn owe(&mut self, rate: Rate, cost: u64, now: Instant) -> Duration {
        let price = Duration::from_micros(cost * 1_000_000 / rate.per_second.max(1));
        self.0 = self.0.max(now) + price;
        // Something that costs more than all there is may be had when nothing else was.
        self.0.since(now).saturating_sub(rate.at_once.max(price))
    }
}

impl Entry for Account {
    fn is_settled(self, now: Instant) -> bool {
        self.0 <= now
    }
}

/// As what an address is counted, if it is.
pub(super) fn counted(ip: IpAddr) -> Option<IpAddr> {
    match ip.to_canonical() {
        ip if ip.is_loopback() => None,
        IpAddr::V6(ip) => Some(Ipv6Addr::from(u128::from(ip) >> 64 << 64).into()),
        ip => Some(ip),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_filled_again_as_time_goes() {
        let (rate, at) = (Rate::new(10, Duration::from_secs(2)), Instant::from_millis);
        let mut account = Account::default();
        assert!((0..20).all(|_| account.take(rate, 1, at(1000)).is_ok()));
        assert_eq!(account.take(rate, 1, at(1000)), Err(Duration::from_millis(100)));
        assert_eq!(account.take(rate, 5, at(1100)), Err(Duration::from_millis(400)));
        assert_eq!(account.take(rate, 1, at(1100)), Ok(()));
        // What is dearer than all there is waits until nothing else is owed.
        assert!(account.take(rate, 100, at(1100)).is_err());
        assert_eq!(account.take(rate, 100, at(5000)), Ok(()));
        assert!(account.take(rate, 1, at(12_000)).is_err());
    }
}
