//! Reconnects in simulated time after all connections have closed at once.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// A session with the default backoff and steady connections to three servers.
fn settled(seed: u64) -> Rig {
    let mut rig = Rig::cluster_by(seed, 3);
    let config = Config::default();
    rig.session.backoff = Backoff::new(config.min_reconnect_delay, config.max_reconnect_delay);
    for _ in 0..2 {
        rig.advance(3000);
        (1..=3).for_each(|link| rig.push(link, "Unknown", "{}"));
    }
    rig
}

#[derive(Clone, Copy)]
struct Attempt {
    link: u64,
    node: u64,
    waited_ms: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Pings {
    Answered,
    Ignored,
}

/// Runs until the session opens a connection.
fn next_attempt(rig: &mut Rig, pings: Pings) -> Attempt {
    for waited_ms in (0..60_000).step_by(10) {
        if let Some((link, url)) = rig.opened().pop() {
            let node = u64::from(url.bytes().next_back().unwrap() - b'a') + 1;
            return Attempt { link, node, waited_ms };
        }
        rig.advance(10);
        if let Some(link) = rig.primary().filter(|_| pings == Pings::Answered)
            && rig.session.path(LinkId(link)).unwrap().is_probing()
        {
            rig.pong(link);
        }
    }
    panic!("the session opens no connection");
}

fn wait_ms(rig: &mut Rig) -> u64 {
    next_attempt(rig, Pings::Answered).waited_ms
}

/// A session that has lost all connections and has begun its first attempt.
fn cut(seed: u64) -> (Rig, Attempt) {
    let mut rig = settled(seed);
    (1..=3).for_each(|link| rig.lose(link, 1006));
    let attempt = next_attempt(&mut rig, Pings::Answered);
    (rig, attempt)
}

/// A session that has returned on its first attempt, whose socket and `Welcome` have each taken
/// `step_ms`.
fn returned(seed: u64, step_ms: u64) -> Rig {
    let (mut rig, Attempt { link, node, .. }) = cut(seed);
    rig.advance(step_ms);
    rig.open(link);
    rig.advance(step_ms);
    rig.join(link, node);
    rig
}

/// Completes an attempt in `took_ms`, and answers its first `Ping` after a round trip.
fn finish_slowly(rig: &mut Rig, attempt: Attempt, round_trip_ms: u64, took_ms: u64) {
    rig.keep_pings = true;
    rig.advance(took_ms - round_trip_ms);
    rig.open(attempt.link);
    rig.advance(round_trip_ms);
    rig.join(attempt.link, attempt.node);
    rig.advance(round_trip_ms);
    rig.drain();
    rig.pong(attempt.link);
}

#[test]
fn a_busy_server_causes_no_further_attempt() {
    for seed in 0..50 {
        assert_eq!(returned(seed, 2900).opened(), [], "seed {seed}");
    }
}

#[test]
fn first_attempts_spread_over_the_servers() {
    let mut clients = [0; 3];
    (0..300).for_each(|seed| clients[cut(seed).1.node as usize - 1] += 1);
    assert!(clients.iter().all(|it| *it > 70), "{clients:?}");
}

#[test]
fn two_attempts_run_at_once_with_growing_timeouts() {
    let (mut rig, first) = cut(1);
    let mut running = BTreeMap::from([(first.link, 0)]);
    let mut timeouts_s = BTreeSet::new();
    for second in 1..=160 {
        rig.advance(1000);
        rig.poll();
        for output in std::mem::take(&mut rig.outputs) {
            match output {
                Output::Open { link, .. } => _ = running.insert(link.0, second),
                Output::Close { link, .. } => {
                    _ = timeouts_s.insert(second - running.remove(&link.0).unwrap())
                }
                _ => {}
            }
            assert!(running.len() <= 2);
        }
    }
    assert_eq!(timeouts_s, [5, 10, 20, 40, 80].into());
}

#[test]
fn attempts_beside_a_healthy_connection_do_not_grow() {
    for outage_ms in [0, 100_000] {
        let (mut rig, _) = cut(1);
        rig.advance(outage_ms);
        let link = rig.session.last_link;
        let node =
            u64::from(rig.session.links.get(&LinkId(link)).unwrap().url.as_bytes()[5] - b'a') + 1;
        rig.open(link);
        rig.join(link, node);
        let mut rig = rig.answering(&[link]);
        let mut longest_s = 0;
        for _ in 0..200 {
            rig.advance(1000);
            let attempts = rig.session.links.iter().filter(|(_, it)| it.ready().is_none());
            longest_s = attempts
                .map(|(_, it)| it.deadline().since(it.started_at).as_secs())
                .fold(longest_s, u64::max);
        }
        assert_eq!((rig.primary(), longest_s), (Some(link), 20));
    }
}

#[test]
fn a_suspend_begins_a_first_pass() {
    let (mut rig, _) = cut(1);
    rig.session.handle_wall_clock(rig.now(), 0);
    rig.session.handle_wall_clock(rig.now(), 3_600_000);
    assert_eq!([wait_ms(&mut rig), wait_ms(&mut rig)], [10, 240]);
}

#[test]
fn a_slow_return_closes_the_other_attempt() {
    let (mut rig, first) = cut(1);
    assert_eq!(wait_ms(&mut rig), 3000);
    rig.open(first.link);
    rig.join(first.link, first.node);
    assert_eq!(count(&mut rig, ["close 5", "open"]), [1, 0]);
}

#[test]
fn a_later_trial_of_polling_takes_the_place_of_the_second_attempt() {
    let (mut rig, _) = cut(1);
    wait_ms(&mut rig);
    assert_eq!(rig.session.start_trial(rig.now()), u32::MAX);
    rig.session.finish_trial(rig.now());
    assert_eq!(rig.session.start_trial(rig.now()), 1);
    rig.advance(10_000);
    rig.expect(&["close 5 1000"]);
    rig.session.finish_trial(rig.now());
    assert_eq!(rig.opened().len(), 1);
    assert_eq!(rig.session.start_trial(rig.now()), 0);
}

#[test]
fn a_server_that_was_already_silent_gets_no_more_time() {
    let mut waits = BTreeSet::new();
    for seed in 0..20 {
        let mut rig = settled(seed);
        rig.session.ready_mut(LinkId(1)).unwrap().path.fail();
        (1..=3).for_each(|link| rig.lose(link, 1006));
        if next_attempt(&mut rig, Pings::Answered).node == 1 {
            waits.insert(wait_ms(&mut rig));
        }
    }
    assert_eq!(waits, [250].into());
}

#[test]
fn standbys_spread_over_a_minute_only_after_a_slow_reconnect() {
    for (step_ms, expected_s) in [(200, 2..=3), (300, 11..=60)] {
        let seconds = (0..200).map(|seed| wait_ms(&mut returned(seed, step_ms)).div_ceil(1000));
        assert_eq!(seconds.collect::<BTreeSet<_>>(), expected_s.collect());
    }
}

/// A new session whose first server has sent a `Welcome` with these further fields.
fn newcomer(seed: u64, fields: &str) -> Rig {
    let mut rig = Rig::seeded("ws://a", Token::None, seed);
    rig.opened();
    rig.open(1);
    rig.welcome(1, &format!(r#","members":[{}]{fields}"#, members(1..=3)));
    rig
}

#[test]
fn a_new_client_delays_its_standbys_only_if_the_server_is_busy() {
    for seed in 0..20 {
        assert_eq!(newcomer(seed, "").opened().len(), 2);

        let mut rig = newcomer(seed, r#","busy":true"#);
        let waited_ms = wait_ms(&mut rig);
        assert!((1000..=3000).contains(&waited_ms), "{waited_ms} ms, seed {seed}");
        assert_eq!(rig.session.link_ids().len(), 3, "seed {seed}");
    }
}

#[test]
fn a_late_response_of_a_busy_server_opens_the_standbys() {
    for seed in 0..20 {
        let mut rig = newcomer(seed, r#","busy":true"#);
        rig.lookup("ann");
        assert!(wait_ms(&mut rig) <= 1000, "seed {seed}");
    }
}

#[test]
fn a_return_that_the_round_trip_explains_is_not_slow() {
    for (round_trip_ms, took_ms, expected_s) in [
        (200, 800, 1..=3),
        (200, 1150, 1..=3),
        (600, 2400, 1..=3),
        (200, 1300, 9..=60),
        (900, 4000, 9..=60),
    ] {
        for seed in 0..20 {
            let (mut rig, first) = cut(seed);
            finish_slowly(&mut rig, first, round_trip_ms, took_ms);
            rig.lose(first.link, 1006);
            let second = next_attempt(&mut rig, Pings::Answered);
            finish_slowly(&mut rig, second, round_trip_ms, took_ms);
            let waited_s = wait_ms(&mut rig).div_ceil(1000);
            assert!(expected_s.contains(&waited_s), "{waited_s} s after {took_ms} ms, seed {seed}");
        }
    }
}

#[test]
fn a_round_trip_that_was_short_before_the_outage_explains_nothing() {
    for seed in 0..20 {
        let (mut rig, attempt) = cut(seed);
        finish_slowly(&mut rig, attempt, 500, 2000);
        assert!(wait_ms(&mut rig) >= 9000, "seed {seed}");
    }
}

#[test]
fn a_trial_of_polling_and_a_silent_server_hold_up_no_other_server() {
    let mut rig = settled(1);
    rig.session.ready_mut(LinkId(1)).unwrap().path.fail();
    (1..=3).for_each(|link| rig.lose(link, 1006));
    rig.session.start_trial(rig.now());
    assert_eq!(rig.session.start_trial(rig.now()), 1);
    let mut refusals = 0;
    while rig.now_ms < 26_000 {
        rig.advance(10);
        for (link, _) in rig.opened().into_iter().filter(|(_, url)| url != "ws://a") {
            rig.lose(link, 1006);
            refusals += usize::from(rig.now_ms > 16_000);
        }
    }
    assert!(refusals >= 2, "{refusals}");
}

#[test]
fn a_late_response_opens_the_standbys_at_once() {
    for seed in 0..20 {
        let mut rig = returned(seed, 1000);
        rig.lookup("ann");
        assert!(wait_ms(&mut rig) <= 1000, "seed {seed}");
    }
}

#[test]
fn a_late_heartbeat_opens_the_standbys() {
    let waits = (0..20).map(|seed| next_attempt(&mut returned(seed, 1000), Pings::Ignored));
    assert_eq!(waits.map(|it| it.waited_ms).max(), Some(7000));
}

#[test]
fn the_loss_of_a_single_connection_is_no_storm() {
    let mut rig = returned(1, 1000);
    rig.lose(rig.primary().unwrap(), 1006);
    assert_eq!([wait_ms(&mut rig), wait_ms(&mut rig)], [0, 250]);
}
