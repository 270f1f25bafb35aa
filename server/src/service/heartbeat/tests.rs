//! Counts a connection's pings in simulated time, at the default interval.

use std::collections::BTreeSet;

use super::Action::{Close, Ping, Report, Wait};
use super::*;

const INTERVAL: Duration = Duration::from_secs(5);
const SLOW_INTERVAL: Duration = Duration::from_secs(25);

struct Connection {
    heartbeat: Heartbeat,
    now: Instant,
    answers_pings: bool,
}

impl Connection {
    fn new() -> Self {
        let now = Instant::default();
        Self { heartbeat: Heartbeat::new(INTERVAL, now), now, answers_pings: false }
    }

    fn with_role(standby: bool) -> Self {
        let mut connection = Self::new();
        connection.ping(Some(standby));
        connection
    }

    fn slow(mut self) -> Self {
        self.heartbeat.grant(SLOW_INTERVAL, SLOW_INTERVAL);
        self
    }

    fn exchange(&mut self) {
        self.heartbeat.handle_received(self.now);
        self.heartbeat.handle_sent(self.now);
    }

    fn ping(&mut self, standby: Option<bool>) {
        self.heartbeat.handle_ping(self.now, standby);
        self.exchange();
    }

    /// Advances time by `ms` and returns the resulting actions with their times.
    fn advance(&mut self, ms: u64) -> Vec<(u64, Action)> {
        let (end, mut actions) = (self.now + Duration::from_millis(ms), Vec::new());
        loop {
            let action = self.heartbeat.poll(self.now);
            match action {
                Wait(_) if self.now == end => return actions,
                Wait(at) => self.now = at.min(end),
                _ => actions.push((self.now.as_micros() / 1000, action)),
            }
            match action {
                Close => return actions,
                Ping if self.answers_pings => self.exchange(),
                _ => {}
            }
        }
    }
}

#[test]
fn a_client_that_sends_heartbeats_is_never_pinged_even_if_they_are_a_second_late() {
    for (standby, period) in [(None, 5000), (Some(false), 5000), (Some(true), 25_000)] {
        let mut connection = Connection::new();
        for _ in 0..100 {
            connection.ping(standby);
            assert_eq!(connection.advance(period + 1100), [], "{standby:?}");
        }
    }
}

#[test]
fn only_traffic_in_both_directions_replaces_pings() {
    let pings = |traffic: fn(&mut Connection)| {
        let mut connection = Connection { answers_pings: true, ..Connection::new() };
        let second = |_| {
            traffic(&mut connection);
            connection.advance(1000)
        };
        (0..100).flat_map(second).map(|(_, action)| action).collect::<Vec<_>>()
    };
    assert_eq!(pings(Connection::exchange), []);
    assert_eq!(pings(|it| it.heartbeat.handle_sent(it.now)), [Ping; 20]);
    assert_eq!(pings(|it| it.heartbeat.handle_received(it.now)), [Ping; 20]);
}

#[test]
fn a_frozen_page_is_pinged_at_the_interval_of_each_role() {
    let frozen = |standby| Connection { answers_pings: true, ..Connection::with_role(standby) };
    assert_eq!(frozen(false).advance(20_000), [(7000, Ping), (12_000, Ping), (17_000, Ping)]);
    assert_eq!(frozen(true).advance(80_000), [(27_000, Ping), (52_000, Ping), (77_000, Ping)]);
}

#[test]
fn all_connections_of_a_vanished_client_close_after_three_intervals() {
    assert_eq!(Connection::new().advance(60_000), [(5000, Ping), (10_000, Ping), (15_000, Close)]);
    let active = Connection::with_role(false).advance(60_000);
    assert_eq!(active, [(7000, Ping), (10_000, Report), (12_000, Ping), (15_000, Close)]);
    for vanished_at in (0..25_000).step_by(500) {
        let mut standby = Connection::with_role(true);
        standby.advance(vanished_at + 10_000);
        assert!(standby.heartbeat.handle_check(standby.now));
        let expected = (vanished_at + 15_000).min(35_000);
        assert_eq!(standby.advance(60_000).last(), Some(&(expected, Close)));
    }
}

#[test]
fn each_silence_is_reported() {
    let mut active = Connection::with_role(false);
    assert!(active.advance(11_000).contains(&(10_000, Report)));
    active.exchange();
    assert!(active.advance(11_000).contains(&(21_000, Report)));
}

#[test]
fn a_checked_connection_cannot_return_to_standby_for_three_intervals() {
    let mut connection = Connection { answers_pings: true, ..Connection::with_role(true) };
    connection.advance(20_000);
    connection.heartbeat.handle_check(connection.now);
    assert_eq!(connection.advance(6000), [(20_500, Ping), (25_500, Ping)]);
    connection.ping(Some(true));
    assert_eq!(connection.advance(9000), [(33_000, Ping)]);
    connection.ping(Some(true));
    connection.ping(None);
    assert_eq!(connection.advance(26_000), []);
}

#[test]
fn connections_share_timer_deadlines() {
    let deadline = |now| match Heartbeat::new(INTERVAL, now).poll(now) {
        Wait(at) => at,
        other => panic!("{other:?}"),
    };
    let deadlines: BTreeSet<_> = (0..5000).map(Instant::from_millis).map(deadline).collect();
    assert_eq!(deadlines.len(), 20);
}

#[test]
fn the_standby_interval_exceeds_25_seconds_only_if_the_normal_one_does() {
    let heartbeat = |seconds| Heartbeat::new(Duration::from_secs(seconds), Instant::default());
    let seconds = [1, 5, 20, 50].map(|seconds| heartbeat(seconds).standby_interval().as_secs());
    assert_eq!(seconds, [5, 25, 25, 50]);
}

#[test]
fn a_flapping_server_is_named_once_per_interval() {
    for Connection { mut heartbeat, now, .. } in [Connection::new(), Connection::new().slow()] {
        let is_named =
            |second: &u64| heartbeat.take_alarm(now + Duration::from_secs(*second), NodeId(2));
        assert_eq!((0..12).filter(is_named).collect::<Vec<_>>(), [0, 5, 10]);
    }
}

#[test]
fn a_slow_client_that_sends_heartbeats_is_never_pinged_even_if_they_are_a_second_late() {
    for standby in [None, Some(false), Some(true)] {
        let mut connection = Connection::new().slow();
        for _ in 0..100 {
            connection.ping(standby);
            assert_eq!(connection.advance(26_100), [], "{standby:?}");
        }
    }
}

#[test]
fn all_connections_of_a_vanished_slow_client_close_after_three_of_its_intervals() {
    let active = Connection::with_role(false).slow().advance(200_000);
    assert_eq!(active, [(27_000, Ping), (50_000, Report), (52_000, Ping), (75_000, Close)]);

    for checked_at in (0..75_000).step_by(5000) {
        let mut standby = Connection::with_role(true).slow();
        standby.advance(checked_at);
        assert!(standby.heartbeat.handle_check(standby.now));
        assert_eq!(standby.advance(200_000).last(), Some(&(75_000, Close)));
    }
}
