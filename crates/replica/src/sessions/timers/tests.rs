//! Tests both sides of each part of the expiry rule (R31b).

mod takeovers;

use std::ops::Range;

use rollcall_shared::id::ClientId;

use super::*;
use crate::command::Principal;

const GRACE: Duration = Duration::from_secs(4);
const SLOW: Advisory = Advisory {
    heartbeat_s: 25,
    is_closing: false,
    has_closed_sockets: false,
    is_draining: false,
    is_postponing: false,
    process: 1,
};
const CLOSING: Advisory = Advisory { heartbeat_s: 0, is_closing: true, ..SLOW };
const CUT_OFF: Advisory = Advisory { heartbeat_s: 0, has_closed_sockets: true, ..SLOW };
/// The sessions from this number on are Pusher members.
const PUSHER: u64 = 1_000_000;
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// Timers that have run since long before time 0, and the sessions that have expired.
struct Rig {
    timers: Timers,
    now: Instant,
    all_subjects: usize,
    /// The sessions from this number on are tabs of one subject.
    first_tab: u64,
    expired: BTreeMap<Identity, Instant>,
}

impl Rig {
    fn new() -> Self {
        let mut timers = Timers::new(GRACE);
        timers.handle_takeover(Instant::default());
        Self { timers, now: at(0), all_subjects: 2_000, first_tab: u64::MAX, expired: [].into() }
    }

    fn identity(&self, number: u64) -> Identity {
        let client: ClientId = format!("client-{number}").parse().unwrap();
        let subject = format!("user-{}", number.min(self.first_tab));
        (client, Principal::Subject(subject.parse().unwrap()))
    }

    /// Advances to a time in milliseconds.
    fn until(&mut self, time_ms: u64) -> &mut Self {
        while let Some(next) = self.timers.next().filter(|next| *next <= at(time_ms)) {
            self.now = self.now.max(next);
            self.expired.extend(self.timers.poll(self.now).map(|identity| (identity, self.now)));
        }
        self.now = at(time_ms);
        self
    }

    fn start(&mut self, sessions: Range<u64>, of_subject: usize, cause: Cause) {
        for number in sessions {
            let identity = self.identity(number);
            let subject = Some(match number {
                PUSHER.. => SubjectKey::Member("app".into(), number.to_string().into()),
                _ => SubjectKey::Principal(identity.1.clone()),
            });
            let all_subjects = self.all_subjects;
            let absence = Absence { identity, subject, sessions: of_subject, all_subjects };
            self.timers.start(self.now, self.now + GRACE, absence, cause);
        }
    }

    fn close(&mut self, node: NodeId, sessions: Range<u64>) {
        self.start(sessions, 1, Cause::Closed(node));
    }

    fn lose(&mut self, node: NodeId, sessions: Range<u64>) {
        let incident = self.timers.handle_lost(self.now, node);
        self.start(sessions, 1, Cause::Incident(incident));
    }

    fn take_over(&mut self, sessions: Range<u64>) {
        let incident = self.timers.handle_takeover(self.now);
        self.start(sessions, 1, Cause::Incident(incident));
    }

    /// Takes over the native session 0, and this many Pusher members.
    fn end_outage(&mut self, members: u64) {
        self.timers.clear();
        let takeover = Cause::Incident(self.timers.handle_takeover(self.now));
        self.start(0..1, 1, takeover);
        self.start(PUSHER..PUSHER + members, 1, takeover);
    }

    fn resume(&mut self, sessions: Range<u64>) {
        for number in sessions {
            self.timers.handle_resumed(self.now, &self.identity(number));
        }
    }

    fn advise(&mut self, node: NodeId, advisory: Advisory) {
        self.timers.handle_advisory(self.now, node, advisory);
    }

    /// When each session expires if nothing else happens, in milliseconds.
    fn expiries<const N: usize>(&mut self, sessions: [u64; N]) -> [u64; N] {
        self.until(1_000_000);
        assert!(self.timers.timers.is_empty() && self.timers.by_subject.is_empty());
        sessions.map(|number| self.expired[&self.identity(number)].since(at(0)).as_millis() as u64)
    }
}

fn at(time_ms: u64) -> Instant {
    Instant::from_millis(100_000 + time_ms)
}

#[test]
fn an_ordinary_disconnect_expires_on_time_during_every_kind_of_incident() {
    let mut rig = Rig::new();
    rig.advise(A, SLOW);
    rig.close(B, 0..1);
    rig.until(1_000).lose(A, 10..20);
    rig.advise(NodeId(3), CLOSING);
    rig.close(NodeId(3), 20..30);
    rig.until(3_000).close(B, 100..300);
    rig.resume(15..25);
    rig.until(7_000).close(B, 1..2);
    assert_eq!(rig.expiries([0, 1]), [4_000, 11_000]);
}

#[test]
fn a_resumed_session_is_ordinary_again_after_one_grace_period() {
    let mut rig = Rig::new();
    rig.lose(A, 0..4);
    rig.until(3_000).resume(0..2);
    rig.until(6_999).close(B, 0..1);
    rig.until(7_000).close(B, 1..2);
    rig.until(10_000).resume(2..3);
    assert_eq!(rig.expiries([0, 1, 3]), [18_000, 11_000, 18_000]);
}

#[test]
fn a_session_that_a_second_incident_cuts_off_at_once_still_waits_with_its_first_crowd() {
    let mut rig = Rig::new();
    rig.lose(A, 0..4);
    rig.until(3_000).resume(0..2);
    rig.advise(B, CLOSING);
    rig.until(6_999).close(B, 0..1);
    rig.close(B, 10..11);
    rig.until(7_000).close(B, 1..2);
    rig.until(10_000).resume(2..3);
    assert_eq!(rig.expiries([0, 1, 10]), [18_000, 11_000, 10_999]);
}

#[test]
fn a_session_that_is_dropped_twice_still_waits_with_its_first_crowd() {
    let mut rig = Rig::new();
    rig.lose(A, 0..3);
    rig.until(3_000).resume(0..1);
    rig.advise(B, CLOSING);
    rig.close(B, 0..1);
    rig.until(3_500).resume(0..1);
    rig.until(7_200).close(B, 0..1);
    rig.until(10_000).resume(1..2);
    assert_eq!(rig.expiries([0]), [18_000]);
}

#[test]
fn a_device_that_is_dropped_again_waits_with_the_others_of_its_subject() {
    let mut rig = Rig::new();
    rig.first_tab = 0;
    rig.lose(A, 0..3);
    rig.until(3_000).resume(0..1);
    rig.lose(B, 0..1);
    rig.until(10_000).resume(1..2);
    assert_eq!(rig.expiries([0]), [18_000]);
}

#[test]
fn the_sessions_of_a_second_incident_do_not_slow_the_progress_of_the_first() {
    let mut rig = Rig::new();
    rig.lose(A, 0..202);
    rig.until(3_000).resume(2..202);
    rig.lose(B, 2..202);
    rig.until(10_000).resume(1..2);
    assert_eq!(rig.expiries([0, 2]), [18_000, 18_000]);
}

#[test]
fn a_session_of_two_crowds_waits_for_the_later_one_too() {
    let mut rig = Rig::new();
    rig.lose(A, 0..1);
    rig.until(100).resume(0..1);
    rig.until(1_000).lose(B, 0..2);
    rig.until(4_000).resume(1..2);
    assert_eq!(rig.expiries([0]), [12_000]);
}

#[test]
fn two_crowds_together_postpone_an_expiry_by_five_minutes_at_most() {
    let mut rig = Rig::new();
    rig.lose(A, 0..1);
    rig.until(3_000).resume(0..1);
    rig.lose(B, 0..1);

    // One more session joins the first crowd for each that returns, so that it stays small.
    let first = Cause::Incident(Incident { at: at(0), kind: Kind::Lost(A) });
    for step in 1..=100 {
        rig.start(100 + step..101 + step, 1, first);
        rig.until(3_000 + step * 3_500).resume(100 + step..101 + step);
    }
    assert_eq!(rig.expiries([0]), [307_000]);
}

#[test]
fn a_later_incident_does_not_extend_an_earlier_one() {
    for second in [A, B] {
        let mut rig = Rig::new();
        rig.lose(A, 0..1);
        rig.until(1_000).advise(second, SLOW);
        rig.lose(second, 1..3);
        rig.until(3_000).resume(1..2);
        assert_eq!(rig.expiries([0, 2]), [4_000, 30_000]);
    }
}

#[test]
fn progress_holds_for_three_times_the_absence_and_at_most_two_grace_periods() {
    for (returns_ms, expiry_ms) in [(500, 4_000), (2_000, 8_000), (3_900, 11_900)] {
        let mut rig = Rig::new();
        rig.lose(A, 0..2);
        rig.until(returns_ms).resume(1..2);
        assert_eq!(rig.timers.is_postponing(at(4_000)), expiry_ms > 4_000);
        assert!(!rig.timers.is_postponing(at(3_999)) && !rig.timers.is_postponing(at(expiry_ms)));
        assert_eq!(rig.expiries([0]), [expiry_ms]);
    }
}

#[test]
fn progress_is_one_return_for_twenty_missing_sessions() {
    for (missing, expiry_ms) in [(100, 11_000), (101, 4_000)] {
        let mut rig = Rig::new();
        rig.lose(A, 0..missing + 5);
        rig.until(3_000).resume(1..6);
        assert_eq!(rig.expiries([0]), [expiry_ms]);
    }
}

#[test]
fn a_subject_makes_progress_once_with_all_its_sessions_and_returns() {
    let mut rig = Rig { first_tab: 1, ..Rig::new() };
    rig.lose(A, 0..10);
    rig.until(3_000).resume(1..2);
    rig.until(4_000).close(B, 1..2);
    rig.until(9_000).resume(1..10);
    assert_eq!(rig.expiries([0]), [11_000]);
}

#[test]
fn the_returns_of_a_shared_token_hold_its_own_devices_and_nobody_else() {
    let mut rig = Rig { first_tab: 1, ..Rig::new() };
    rig.take_over(0..302);
    for device in 1..=300 {
        rig.until(100 * device).resume(device..device + 1);
    }

    assert_eq!(Vec::from_iter(rig.expired.keys()), [&rig.identity(0)]);
    assert!(rig.timers.is_postponing(rig.now));
    assert_eq!(rig.expiries([0, 301]), [4_000, 38_000]);
    assert!(!rig.timers.is_postponing(rig.now));
}

#[test]
fn a_subject_needs_one_return_for_twenty_of_its_own_missing_sessions() {
    for (missing, expiry_ms) in [(100, 11_000), (101, 4_000)] {
        let mut rig = Rig { first_tab: 1_000, ..Rig::new() };
        rig.lose(A, 0..1_000 + missing + 5);
        rig.until(3_000).resume(1_001..1_006);
        assert_eq!(rig.expiries([0, 1_000]), [4_000, expiry_ms]);
    }
}

#[test]
fn a_device_that_keeps_reconnecting_holds_its_subject_once() {
    let mut rig = Rig { first_tab: 0, ..Rig::new() };
    rig.lose(A, 0..2);
    for second in (3..30).step_by(3) {
        rig.until(second * 1_000).resume(1..2);
        rig.close(B, 1..2);
    }
    assert_eq!(rig.expiries([0]), [11_000]);
}

#[test]
fn a_session_that_its_subject_has_held_still_waits_for_its_crowd() {
    let mut rig = Rig { first_tab: 30, ..Rig::new() };
    rig.lose(A, 0..32);
    rig.until(3_000).resume(30..31);
    rig.until(5_000);

    // The others have expired, but one that had resumed rejoins the crowd, and returns again.
    let incident = rig.timers.timers[&rig.identity(31)].incident().unwrap();
    rig.start(1..2, 1, Cause::Resumed(incident));
    rig.until(8_000).resume(1..2);
    assert_eq!(rig.expiries([0, 31]), [4_000, 16_000]);
}

#[test]
fn a_subject_postpones_its_own_expiries_by_five_minutes_at_most() {
    let mut rig = Rig { first_tab: 0, ..Rig::new() };
    rig.lose(A, 0..10_000);
    let mut missing = 10_000;
    for step in 1..=101 {
        let returns = missing / 20 + 1;
        rig.until(3_000 * step).resume(missing - returns..missing);
        missing -= returns;
    }
    assert_eq!(rig.expiries([0]), [304_000]);
}

#[test]
fn progress_postpones_an_expiry_by_five_minutes_at_most() {
    let mut rig = Rig::new();
    rig.lose(A, 0..10_000);
    let mut missing = 10_000;
    for step in 1..=101 {
        let returns = missing / 20 + 1;
        rig.until(3_000 * step).resume(missing - returns..missing);
        missing -= returns;
    }
    assert_eq!(rig.expiries([0]), [304_000]);
}

#[test]
fn only_a_servers_own_latest_disconnects_join_the_crowd_of_its_shutdown() {
    for is_announced in [true, false] {
        let mut rig = Rig::new();
        rig.close(A, 0..1);
        rig.until(1_000).close(A, 1..3);
        rig.close(B, 3..4);
        rig.until(3_000);
        if is_announced {
            rig.advise(A, CLOSING)
        } else {
            rig.lose(A, 0..0)
        }
        rig.resume(2..3);
        assert_eq!(rig.expiries([0, 1, 3]), [4_000, 9_000, 5_000]);
    }
}

#[test]
fn only_a_recent_move_from_the_closing_server_joins_its_crowd_and_for_one_grace_period() {
    let mut rig = Rig::new();
    for (time_ms, node, number) in [(0, A, 0), (2_000, B, 1), (2_000, A, 2), (2_000, A, 3)] {
        rig.until(time_ms);
        rig.timers.handle_moved(rig.now, node, rig.identity(number));
    }
    rig.until(2_500).advise(A, CLOSING);
    rig.close(A, 10..11);
    rig.until(3_000).close(B, 0..3);

    rig.until(6_000).resume(10..11);
    rig.until(6_500).close(B, 3..4);
    assert_eq!(rig.expiries([0, 1, 2, 3]), [7_000, 7_000, 14_000, 10_500]);
}

#[test]
fn a_move_is_soon_forgotten_and_joins_no_mass_disconnect() {
    let mut rig = Rig::new();
    rig.timers.handle_moved(rig.now, A, rig.identity(0));
    rig.until(2_001);
    rig.timers.handle_moved(rig.now, A, rig.identity(1));
    assert_eq!(rig.timers.moved.len(), 1);

    rig.close(B, 100..300);
    rig.until(6_001).close(B, 1..2);
    rig.resume(100..200);
    assert_eq!(rig.expiries([1, 299]), [10_001, 14_001]);
}

#[test]
fn a_server_is_closing_until_it_is_lost_or_its_advisory_ends() {
    let check = |end: fn(&mut Rig), expiry_ms| {
        let mut rig = Rig::new();
        rig.advise(A, CLOSING);
        end(rig.until(5_000));
        rig.until(15_000).close(A, 0..2);
        rig.until(18_000).resume(1..2);
        assert_eq!(rig.expiries([0]), [expiry_ms]);
    };

    check(|rig| rig.advise(A, CLOSING), 26_000);
    check(|_| {}, 19_000);
    check(|rig| rig.advise(A, SLOW), 19_000);
    check(
        |rig| {
            rig.advise(A, CLOSING);
            rig.lose(A, 0..0);
        },
        19_000,
    );
}

#[test]
fn a_mass_disconnect_is_five_percent_and_at_least_a_hundred_subjects() {
    let cases = [(500, 99, 4_000), (500, 100, 8_000), (4_000, 199, 4_000), (4_000, 200, 8_000)];
    for (all_subjects, lost, expiry_ms) in cases {
        let mut rig = Rig { all_subjects, ..Rig::new() };
        rig.close(A, 0..lost);
        assert_eq!(rig.expiries([0, lost - 1]), [expiry_ms; 2]);
    }
}

#[test]
fn a_mass_disconnect_happens_within_two_seconds() {
    for (rest_ms, expiry_ms) in [(2_000, 10_000), (2_001, 4_000)] {
        let mut rig = Rig::new();
        rig.close(A, 0..50);
        rig.until(rest_ms).close(B, 50..100);
        assert_eq!(rig.expiries([0]), [expiry_ms]);
    }
}

#[test]
fn a_mass_disconnect_that_is_reported_slowly_is_one_crowd() {
    let mut rig = Rig::new();
    for burst in 0..3 {
        rig.until(3_000 * burst).close(A, 500 * burst..500 * (burst + 1));
    }
    rig.until(9_000).close(A, 1_500..1_501);
    assert_eq!(rig.expiries([0, 1_500]), [14_000; 2]);
}

#[test]
fn only_subjects_that_lose_their_last_connection_make_a_mass_disconnect() {
    let mut tabs = Rig { first_tab: 0, ..Rig::new() };
    tabs.start(0..500, 500, Cause::Closed(A));
    assert_eq!(tabs.expiries([0]), [4_000]);

    let mut second_tabs = Rig::new();
    second_tabs.start(0..500, 2, Cause::Closed(A));
    assert_eq!(second_tabs.expiries([0]), [4_000]);
}

/// Each of 2,000 users reloads every 40 s, which is 5 % in two seconds, and is away for `away_ms`.
/// Returns how long the users stay who exit meanwhile.
fn stays_beside_reloads(rig: &mut Rig, away_ms: u64) -> Vec<u64> {
    for step in 0..6_000_u64 {
        rig.until(20 * step).close(A, step % 2_000..step % 2_000 + 1);
        if let Some(earlier) = step.checked_sub(away_ms / 20) {
            rig.resume(earlier % 2_000..earlier % 2_000 + 1);
        }
        if step % 50 == 0 {
            rig.close(A, 10_000 + step..10_001 + step);
        }
    }

    let stay = |step: u64| {
        let expired = rig.expired.get(&rig.identity(10_000 + step))?;
        Some(expired.since(at(20 * step)).as_millis() as u64)
    };
    (0..5_000).step_by(50).map(stay).collect::<Option<_>>().unwrap()
}

#[test]
fn two_thousand_users_who_reload_every_40_s_delay_no_expiry() {
    assert_eq!(stays_beside_reloads(&mut Rig::new(), 1_000), [4_000; 100]);

    // Slow reloads pass the thresholds of size, so only their steady rate excludes them.
    let mut rig = Rig::new();
    rig.take_over(5_000..5_001);
    assert_eq!(stays_beside_reloads(&mut rig, 3_000), [4_000; 100]);

    rig.close(A, 0..1_000);
    assert_eq!(rig.expiries([0]), [119_980 + 8_000], "a mass disconnect still stands out");
}

#[test]
fn a_new_leader_recognizes_a_mass_disconnect_of_most_subjects() {
    let mut rig = Rig::new();
    rig.take_over(5_000..5_001);
    rig.close(A, 0..1_000);
    assert_eq!(rig.expiries([0]), [8_000]);
}

#[test]
fn a_slow_heartbeat_is_awaited_only_for_the_open_connections_of_its_server() {
    // A server can also freeze during a drain.
    for advisory in [SLOW, Advisory { is_closing: true, ..SLOW }] {
        let mut rig = Rig::new();
        rig.advise(A, advisory);
        rig.close(A, 0..1);
        rig.lose(A, 1..2);
        rig.lose(B, 2..3);
        assert_eq!(rig.expiries([0, 1, 2]), [4_000, 29_000, 4_000]);
    }
}

#[test]
fn a_session_that_has_resumed_awaits_no_slow_heartbeat() {
    for kind in [Kind::Lost(A), Kind::Takeover, Kind::Restart] {
        let mut rig = Rig::new();
        rig.advise(A, SLOW);
        rig.start(0..2, 1, Cause::Incident(Incident { at: rig.now, kind }));
        rig.resume(1..2);
        rig.until(1_000).close(B, 1..2);
        assert_eq!(rig.expiries([0, 1]), [29_000, 5_000], "{kind:?}");
    }
}

#[test]
fn the_wait_for_a_slow_heartbeat_ends_if_the_same_process_is_heard_again() {
    // A server that is heard late has thawed.
    for (before, after, heard_ms, expiry_ms) in
        [(1, 1, 5_000, 5_000), (1, 1, 20_000, 24_000), (1, 2, 5_000, 29_000)]
    {
        for is_takeover in [false, true] {
            let mut rig = Rig::new();
            rig.advise(A, Advisory { process: before, ..SLOW });
            if is_takeover {
                rig.take_over(0..1);
            } else {
                rig.lose(A, 0..1);
            }

            rig.until(heard_ms).advise(A, Advisory { process: after, ..SLOW });
            assert_eq!(rig.expiries([0]), [expiry_ms]);
        }
    }
}

#[test]
fn a_new_leader_does_not_wait_for_a_server_that_failed_long_ago() {
    let mut rig = Rig::new();
    rig.advise(A, SLOW);
    rig.until(100_000).take_over(0..1);
    assert_eq!(rig.expiries([0]), [104_000]);
}

#[test]
fn only_after_a_restart_does_the_first_slow_session_start_the_wait() {
    for (has_followed, expiry_ms) in [(false, 29_000), (true, 4_000)] {
        let mut rig = Rig { timers: Timers::new(GRACE), ..Rig::new() };
        if has_followed {
            rig.timers.handle_following();
        }

        rig.take_over(0..1);
        rig.until(3_000).advise(A, SLOW);
        rig.until(8_000).advise(A, SLOW);
        assert_eq!(rig.expiries([0]), [expiry_ms]);
    }
}

#[test]
fn a_crowd_is_forgotten_once_it_is_back() {
    let mut rig = Rig::new();
    rig.lose(A, 0..10);
    rig.until(1_000).resume(0..10);
    rig.until(5_000).close(A, 0..1);
    assert!(rig.timers.crowds.is_empty());
}

#[test]
fn a_client_that_keeps_reconnecting_does_not_keep_its_crowd() {
    let mut rig = Rig::new();
    rig.lose(A, 0..1);
    for second in (1..310).step_by(2) {
        rig.until(second * 1_000).resume(0..1);
        rig.until(second * 1_000 + 1_000).close(B, 0..1);
    }
    assert!(rig.timers.crowds.is_empty());
}

#[test]
fn sockets_without_a_user_count_towards_a_mass_disconnect_but_join_no_crowd() {
    let mut rig = Rig::new();
    rig.close(A, 0..1);
    for number in 1..100 {
        let identity = rig.identity(number);
        let absence = Absence { identity, subject: None, sessions: 1, all_subjects: 2_000 };
        rig.timers.start(rig.now, rig.now + GRACE, absence, Cause::Closed(A));
    }
    assert_eq!(rig.expiries([0, 1]), [8_000, 4_000]);
}

#[test]
fn only_pusher_members_that_an_outage_has_closed_wait_for_the_longest_pause() {
    // The advisory arrives this long after the start, and the outage ends at 20 s.
    for (advised_ms, expiry_ms) in
        [(5_000, 24_000), (5_001, 84_000), (20_000, 84_000), (23_000, 84_000)]
    {
        let mut rig = Rig::new();
        if advised_ms < 20_000 {
            rig.until(advised_ms).advise(A, CUT_OFF);
        }
        rig.until(20_000).end_outage(1);
        if advised_ms >= 20_000 {
            rig.until(advised_ms).advise(A, CUT_OFF);
        }

        rig.until(30_000).close(A, PUSHER + 1..PUSHER + 2);
        assert_eq!(rig.expiries([0, PUSHER, PUSHER + 1]), [24_000, expiry_ms, 34_000]);
    }
}

#[test]
fn a_gateway_that_is_cut_off_alone_delays_no_pusher_member() {
    let mut rig = Rig::new();
    rig.advise(A, CUT_OFF);
    rig.lose(A, PUSHER..PUSHER + 1);
    assert_eq!(rig.expiries([PUSHER]), [4_000]);
}

#[test]
fn a_lease_that_outlasts_the_outage_does_not_shorten_the_wait_for_its_sockets() {
    let mut rig = Rig::new();
    rig.advise(A, CUT_OFF);
    rig.end_outage(0);
    rig.until(3_000).lose(A, PUSHER..PUSHER + 1);
    rig.lose(B, PUSHER + 1..PUSHER + 2);
    assert_eq!(rig.expiries([PUSHER, PUSHER + 1]), [64_000, 7_000]);
}

#[test]
fn only_returns_after_the_longest_pause_hold_pusher_members_further() {
    for (returns_ms, expiry_ms) in [(3_000, 64_000), (59_999, 64_000), (60_000, 68_000)] {
        let mut rig = Rig::new();
        rig.advise(A, CUT_OFF);
        rig.end_outage(2);
        rig.until(returns_ms).resume(PUSHER + 1..PUSHER + 2);
        assert_eq!(rig.expiries([0, PUSHER]), [4_000, expiry_ms]);
    }
}

#[test]
fn a_second_outage_restarts_only_a_wait_that_has_not_ended() {
    for (second_ms, expiry_ms) in [(50_000, 114_000), (70_000, 74_000)] {
        let mut rig = Rig::new();
        rig.advise(A, CUT_OFF);
        rig.end_outage(1);
        rig.until(second_ms).timers.clear();
        rig.end_outage(1);
        assert_eq!(rig.expiries([PUSHER]), [expiry_ms]);
    }
}
