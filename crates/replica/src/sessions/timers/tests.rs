//! Tests when a returning crowd postpones an expiry, and when it does not (R31b).

use rollcall_shared::id::{ClientId, NodeId};

use super::*;
use crate::command::Principal;

const GRACE: Duration = Duration::from_secs(4);

fn second(time: u64) -> Instant {
    Instant::from_millis(1_000 * time)
}

fn user(number: u64) -> Identity {
    let client: ClientId = format!("client-{number}").parse().unwrap();
    (client.clone(), Principal::Client(client))
}

/// The timers after an incident at time 0, which has disconnected this many users.
fn after_incident(users: u64) -> Timers {
    let mut timers = Timers::new(second(0), GRACE, &Advisories::default());
    for number in 0..users {
        timers.set(second(0), second(0) + GRACE, user(number), Cause::Incident);
    }
    timers
}

fn disconnect(timers: &mut Timers, time: u64, number: u64) {
    timers.set(second(time), second(time) + GRACE, user(number), Cause::Disconnect);
}

#[test]
fn a_crowd_that_returns_steadily_resumes_and_an_absent_user_expires() {
    let mut timers = after_incident(201);
    for number in 1..=200 {
        let now = Instant::from_millis(80 * number);
        assert_eq!(timers.poll(now), None);
        timers.handle_resumed(now, &user(number));
        assert_eq!(timers.is_postponing(now), now >= second(4));
    }

    assert_eq!(timers.next(), Some(second(24)));
    assert_eq!(timers.poll(second(24)), Some(user(0)));
    assert!(!timers.is_postponing(second(24)));
}

#[test]
fn sessions_expire_on_time_if_none_resumes() {
    let timers = after_incident(2);
    assert_eq!(timers.next(), Some(second(4)));
    assert!(!timers.is_postponing(second(4)));
}

#[test]
fn a_trickle_postpones_an_expiry_by_five_minutes_at_most() {
    let mut timers = after_incident(1_000);
    for time in 1..304 {
        assert_eq!(timers.poll(second(time)), None);
        timers.handle_resumed(second(time), &user(time));
    }
    assert_eq!(timers.poll(second(304)), Some(user(0)));
}

#[test]
fn an_unaffected_session_neither_waits_nor_extends_the_wait() {
    let mut timers = after_incident(2);
    timers.handle_resumed(second(1), &user(1));
    disconnect(&mut timers, 2, 7);
    disconnect(&mut timers, 2, 8);
    timers.handle_resumed(second(5), &user(8));

    assert_eq!(timers.poll(second(6)), Some(user(7)));
    assert_eq!(timers.next(), Some(second(9)));
}

#[test]
fn a_session_that_fails_again_waits_with_the_crowd_but_extends_the_wait_once() {
    let mut timers = after_incident(3);
    timers.handle_resumed(second(1), &user(1));
    disconnect(&mut timers, 2, 1);
    assert_eq!(timers.poll(second(8)), None);

    timers.handle_resumed(second(8), &user(1));
    assert_eq!(timers.next(), Some(second(9)));
}

#[test]
fn a_second_incident_lets_a_session_extend_the_wait_again() {
    let mut timers = after_incident(2);
    timers.handle_resumed(second(1), &user(1));
    timers.set(second(2), second(6), user(1), Cause::Incident);
    timers.handle_resumed(second(3), &user(1));
    assert_eq!(timers.next(), Some(second(11)));
}

#[test]
fn a_disconnect_after_the_crowd_is_back_is_ordinary() {
    let mut timers = after_incident(2);
    timers.handle_resumed(second(1), &user(0));
    timers.handle_resumed(second(1), &user(1));
    disconnect(&mut timers, 9, 0);
    disconnect(&mut timers, 9, 1);
    timers.handle_resumed(second(10), &user(1));

    assert_eq!(timers.next(), Some(second(13)));
    assert!(timers.resumed.is_empty());
}

#[test]
fn a_server_that_closes_its_connections_before_it_leaves_is_an_incident() {
    let mut timers = after_incident(0);
    disconnect(&mut timers, 100, 0);
    disconnect(&mut timers, 100, 1);
    timers.handle_lost(second(101), None);
    timers.handle_resumed(second(103), &user(1));
    assert_eq!(timers.next(), Some(second(111)));
}

#[test]
fn only_the_first_advisory_of_a_drain_affects_the_running_timers() {
    let draining = Advisory { is_closing: true, ..Advisory::default() };
    let mut advisories = Advisories::default();
    let mut timers = after_incident(0);
    for number in [0, 1] {
        disconnect(&mut timers, 100, number);
        timers.handle_advisory(second(100), advisories.insert(second(100), NodeId(1), draining));
    }
    assert_eq!(timers.stop(second(100), &user(0)), Some(Cause::Incident));
    assert_eq!(timers.stop(second(100), &user(1)), Some(Cause::Disconnect));

    assert_eq!(advisories.cause(second(114), NodeId(1)), Cause::Incident);
    assert_eq!(advisories.cause(second(114), NodeId(2)), Cause::Disconnect);
    assert_eq!(advisories.cause(second(115), NodeId(1)), Cause::Disconnect);
}

#[test]
fn a_crowded_server_is_awaited_although_no_session_resumes() {
    let crowded = Advisory { is_crowded: true, ..Advisory::default() };
    let mut advisories = Advisories::default();
    let mut timers = after_incident(0);
    disconnect(&mut timers, 99, 0);
    for time in [100, 104, 110] {
        assert_eq!(timers.poll(second(time)), None);
        timers.handle_advisory(second(time), advisories.insert(second(time), NodeId(1), crowded));
        disconnect(&mut timers, time + 1, time);
    }
    assert_eq!(timers.next(), Some(second(118)));

    disconnect(&mut timers, 120, 1);
    assert_eq!(timers.stop(second(120), &user(1)), Some(Cause::Disconnect));
}

const SLOW: Advisory =
    Advisory { heartbeat_s: 25, is_closing: false, is_crowded: false, is_postponing: false };

#[test]
fn a_new_leader_waits_for_a_slow_heartbeat_that_was_recently_granted() {
    let mut advisories = Advisories::default();
    advisories.insert(second(100), NodeId(1), SLOW);
    let expiry = |time| {
        let mut timers = Timers::new(second(time), GRACE, &advisories);
        timers.set(second(time), second(time) + GRACE, user(0), Cause::Incident);
        timers.next()
    };

    assert_eq!(expiry(102), Some(second(135)));
    assert_eq!(expiry(200), Some(second(204)));
}

#[test]
fn a_slow_heartbeat_is_awaited_if_its_server_fails_during_a_drain() {
    let mut advisories = Advisories::default();
    let mut timers = after_incident(1);
    let draining = Advisory { is_closing: true, ..SLOW };
    timers.handle_lost(second(1), Some(advisories.insert(second(0), NodeId(1), draining)));
    assert_eq!(timers.next(), Some(second(34)));
}

#[test]
fn a_restarted_server_learns_of_a_slow_heartbeat_from_the_first_client_that_returns() {
    let mut advisories = Advisories::default();
    let mut timers = after_incident(1);
    timers.handle_advisory(second(3), advisories.insert(second(3), NodeId(1), SLOW));
    timers.handle_advisory(second(8), advisories.insert(second(8), NodeId(1), SLOW));
    assert_eq!(timers.next(), Some(second(33)));
}
