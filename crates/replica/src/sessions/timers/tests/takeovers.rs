//! Tests the sessions that disconnect just after a takeover.

use super::*;

/// Three seconds after a takeover, the sessions 10 and 11 have returned, and 12 and 13 have not.
fn after_each_part_of_a_takeover() -> [Rig; 2] {
    [std::convert::identity, Incident::closed].map(|part| {
        let mut rig = Rig::new();
        let crowd = part(rig.timers.handle_takeover(rig.now));
        rig.start(10..14, 1, Cause::Incident(crowd));

        rig.until(3_000).resume(10..12);
        rig
    })
}

#[test]
fn a_takeover_holds_the_sessions_that_disconnect_within_one_grace_period() {
    for mut rig in after_each_part_of_a_takeover() {
        rig.until(3_999).close(B, 0..1);
        rig.until(4_000).close(B, 1..2);
        rig.until(10_000).resume(12..13);
        assert_eq!(rig.expiries([0, 1, 13]), [18_000, 8_000, 18_000]);
    }
}

#[test]
fn a_takeover_holds_a_client_that_gives_up_twice() {
    for mut rig in after_each_part_of_a_takeover() {
        rig.close(B, 0..1);
        rig.until(8_000).resume(0..1);
        rig.close(B, 0..1);
        rig.until(10_000).resume(12..13);
        assert_eq!(rig.expiries([0]), [18_000]);
    }
}

#[test]
fn a_takeover_holds_no_later_pusher_member_and_nobody_once_its_crowd_is_back() {
    for (later, returning) in [(PUSHER, 10..11), (0, 10..12)] {
        let mut rig = Rig::new();
        rig.take_over(10..12);
        rig.close(B, later..later + 1);
        rig.until(3_000).resume(returning);
        assert_eq!(rig.expiries([later]), [4_000]);
    }
}

#[test]
fn a_session_that_disconnects_after_a_takeover_makes_no_progress_for_its_crowd() {
    let mut rig = Rig::new();
    rig.take_over(10..11);
    rig.close(B, 0..2);
    rig.until(3_900).resume(0..1);
    assert_eq!(rig.expiries([1, 10]), [4_000, 4_000]);
}
