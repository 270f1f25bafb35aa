//! Tests of requests: ordering, retries, the limit on unacknowledged writes, and timeouts.

use super::*;

#[test]
fn in_flight_requests_are_resent_in_order_before_newer_ones() {
    let mut rig = Rig::connected();
    rig.sequence();
    rig.lookup("ann");
    rig.sequence();
    rig.drain();
    rig.reply(1, 2, "SequenceNumber", r#"{"first":1,"count":1}"#);
    rig.expect(&[r#"done 1 ok {"first":1,"count":1}"#]);
    rig.lose(1, 1006);
    rig.sequence();
    rig.advance(100);
    rig.open(2);
    rig.drain();
    rig.welcome(2, r#","resumed":true,"next_id":5"#);
    rig.expect(&[
        "state connected",
        "failover ws://a ws://b: closed with code 1006",
        r#"2< GetUserAddress#3 {"usernames":["ann"]}"#,
        r#"2< GetSequenceNumber#4 {"count":1}"#,
        r#"2< GetSequenceNumber#6 {"count":1}"#,
    ]);
    // A duplicate response is ignored.
    rig.reply(2, 4, "SequenceNumber", r#"{"first":2,"count":1}"#);
    rig.reply(2, 4, "SequenceNumber", r#"{"first":2,"count":1}"#);
    rig.expect(&[r#"done 3 ok {"first":2,"count":1}"#]);
}

#[test]
fn retryable_errors_are_retried_under_the_same_id() {
    let mut rig = Rig::connected();
    rig.sequence();
    rig.drain();
    for code in ["no_quorum", "overloaded", "outcome_unknown"] {
        rig.refuse(1, 2, code, true);
        rig.expect(&[]);
        rig.advance(100);
        rig.expect(&[r#"1< GetSequenceNumber#2 {"count":1}"#]);
    }
    let payload = r#"{"code":"rate_limited","message":"m","retry":true,"retry_after_ms":700}"#;
    rig.reply(1, 2, "Error", payload);
    rig.advance(699);
    rig.expect(&[]);
    rig.advance(1);
    rig.expect(&[r#"1< GetSequenceNumber#2 {"count":1}"#]);
    rig.refuse(1, 2, "forbidden", false);
    rig.expect(&["done 1 forbidden"]);
}

#[test]
fn call_that_is_always_refused_fails_with_the_last_error() {
    let mut rig = Rig::connected();
    rig.sequence();
    rig.drain();
    for _ in 0..49 {
        rig.refuse(1, 2, "no_quorum", true);
        rig.advance(100);
        rig.drain();
    }
    rig.refuse(1, 2, "no_quorum", true);
    rig.advance(100);
    rig.expect(&["done 1 no_quorum"]);
    // Every attempt was refused, so the write was not applied and is not retried.
    rig.advance(4000);
    rig.expect(&[]);
}

const ARCHIVE_DOWN: &str =
    r#"{"code":"overloaded","message":"archive down; retry","retry":true,"retry_after_ms":100}"#;

#[test]
fn call_that_waits_for_the_archive_ends_as_overloaded() {
    let calls: [fn(&mut Rig); 3] =
        [|it| _ = it.sequence(), |it| _ = it.lookup("ann"), |it| _ = it.watch("a")];
    for (call, wait_ms) in calls.iter().flat_map(|call| [150, 170, 190, 210].map(|ms| (call, ms))) {
        let mut rig = Rig::connected();
        call(&mut rig);
        let (mut refused_at_ms, mut done) = (None, Vec::new());
        for now_ms in (0..=5000).step_by(10) {
            if refused_at_ms == Some(now_ms) {
                rig.reply(1, 2, "Error", ARCHIVE_DOWN);
            }
            for line in rig.drain() {
                if line.contains("#2 ") {
                    refused_at_ms = Some(now_ms + wait_ms);
                }
                done.extend(line.starts_with("done").then_some(line));
            }
            rig.advance(10);
        }
        assert_eq!(done, ["done 1 overloaded"], "{wait_ms} ms");
    }
}

#[test]
fn late_refusals_of_the_archive_do_not_change_the_primary() {
    let mut rig = Rig::cluster(3);
    let primary = rig.primary();
    rig.sequence();
    let sent = rig.drain().into_iter().find(|it| it.contains("GetSequenceNumber")).unwrap();
    let id = sent.split(['#', ' ']).nth(2).unwrap().parse().unwrap();
    for wait_ms in [1010, 1010, 1010] {
        rig.advance(wait_ms);
        rig.reply(1, id, "Error", ARCHIVE_DOWN);
        rig.advance(100);
        assert_eq!(rig.primary(), primary);
    }
}

#[test]
fn sent_write_is_retried_after_its_call_timed_out() {
    let mut rig = Rig::connected();
    rig.sequence();
    rig.drain();
    rig.advance(4999);
    rig.session.handle_alive(rig.now(), LinkId(1));
    rig.drain();
    rig.advance(1);
    rig.expect(&["done 1 timeout"]);
    // The write is not resent on a connection that is still open.
    rig.advance(100);
    assert_eq!(count(&mut rig, ["1<"]), [0]);
    rig.lose(1, 1006);
    rig.open(2);
    rig.drain();
    rig.welcome(2, r#","resumed":true"#);
    assert_eq!(count(&mut rig, ["2< GetSequenceNumber#2"]), [1]);
    rig.reply(2, 2, "SequenceNumber", r#"{"first":1,"count":1}"#);
    rig.expect(&[]);
    rig.lose(2, 1006);
    rig.advance(250);
    rig.open(3);
    rig.drain();
    rig.welcome(3, r#","resumed":true"#);
    assert!(!rig.drain().iter().any(|line| line.contains("GetSequenceNumber")));
}

#[test]
fn read_is_not_retried_after_its_call_timed_out() {
    let mut rig = Rig::connected();
    rig.lookup("ann");
    rig.advance(4000);
    rig.session.handle_alive(rig.now(), LinkId(1));
    rig.advance(1000);
    rig.drain();
    rig.reply(1, 2, "UserAddress", "{}");
    rig.lose(1, 1006);
    rig.advance(100);
    rig.open(2);
    rig.welcome(2, r#","resumed":true"#);
    let lines = rig.drain();
    assert!(!lines.iter().any(|line| line.contains("GetUserAddress")), "{lines:?}");
}

#[test]
fn without_a_server_calls_are_unreachable() {
    let mut rig = Rig::new("ws://a");
    rig.sequence();
    rig.watch("a");
    rig.drain();
    for link in 1..=49 {
        rig.lose(link, 1006);
        rig.advance(100);
    }
    rig.drain();
    rig.advance(100);
    rig.expect(&["done 1 unreachable", "done 2 unreachable"]);
}

#[test]
fn full_window_blocks_writes_but_not_reads() {
    let mut rig = Rig::connected();
    for _ in 0..limits::WINDOW + 2 {
        rig.sequence();
    }
    rig.lookup("ann");
    let lines = rig.drain();
    assert_eq!(lines.len(), limits::WINDOW + 1);
    assert!(lines[limits::WINDOW].contains("GetUserAddress#66"), "{lines:?}");
    for id in 3..=65 {
        rig.reply(1, id, "SequenceNumber", "{}");
    }
    assert_eq!(rig.drain().len(), 63, "no new write is sent while the oldest is unanswered");
    rig.reply(1, 2, "SequenceNumber", "{}");
    rig.expect(&[
        "done 1 ok {}",
        r#"1< GetSequenceNumber#67 {"count":1}"#,
        r#"1< GetSequenceNumber#68 {"count":1}"#,
    ]);
}

#[test]
fn calls_are_bounded() {
    let mut rig = Rig::new("ws://a");
    for _ in 0..1024 {
        rig.sequence();
    }
    rig.expect(&["open 1 ws://a"]);
    rig.sequence();
    rig.expect(&["done 1025 overloaded"]);
}

#[test]
fn oversized_request_is_rejected_locally() {
    let mut rig = Rig::connected();
    let usernames =
        (0..3000).map(|at| Username::new(&format!("{at:0>128}")).unwrap()).collect::<Vec<_>>();
    let filter = Filter::Usernames(usernames.clone());
    rig.session.call(rig.now(), Request::GetUserAddress(GetUserAddress { usernames }));
    rig.session.subscribe(rig.now(), filter.into(), None);
    rig.expect(&["done 1 invalid_argument", "done 2 invalid_argument"]);
}

#[test]
fn large_response_comes_in_parts() {
    let mut rig = Rig::connected();
    rig.lookup("ann");
    rig.drain();
    let address =
        |device| format!(r#"{{"device":"{device}","ip":"10.0.0.1","port":1,"revision":1}}"#);
    let part = format!(
        r#"{{"users":[{{"username":"ann","addresses":[{}]}}],"unknown":[],"revision":7,"more":true}}"#,
        address("a")
    );
    rig.reply(1, 2, "UserAddress", &part);
    let part = format!(
        r#"{{"users":[{{"username":"ann","addresses":[{}]}}],"unknown":["bob"],"more":false}}"#,
        address("b")
    );
    rig.expect(&[]);
    rig.reply(1, 2, "Users", &part);
    let whole = format!(
        r#"done 1 ok {{"users":[{{"username":"ann","addresses":[{},{}]}}],"unknown":["bob"],"revision":7}}"#,
        address("a"),
        address("b")
    );
    rig.expect(&[&whole]);
}

#[test]
fn response_of_the_wrong_type_is_an_internal_error() {
    let mut rig = Rig::connected();
    rig.sequence();
    rig.lookup("a");
    rig.drain();
    rig.reply(1, 2, "Pong", "{}");
    rig.expect(&["done 1 internal"]);
    // A continuation part without a first part on the same connection is ignored.
    rig.reply(1, 3, "Users", r#"{"users":[],"more":false}"#);
    rig.expect(&[]);
    rig.reply(1, 3, "Connected", "{}");
    rig.expect(&["done 2 internal"]);
}

#[test]
#[should_panic(expected = "the session sends this request itself")]
fn calling_hello_directly_panics() {
    let mut rig = Rig::connected();
    rig.session.call(rig.now(), Request::Hello(crate::wire::Hello::default()));
}

#[test]
fn a_subscription_beyond_the_limit_ends_as_overloaded_at_any_latency() {
    for round_trip_ms in [10, 70, 130, 190, 240] {
        let mut rig = Rig::connected();
        rig.watch("a");
        let result = loop {
            let lines = rig.drain();
            if let Some(done) = lines.iter().find(|it| it.starts_with("done")) {
                break done.clone();
            }
            let is_asked = lines.iter().any(|it| it.contains("Subscribe#2"));
            rig.advance(if is_asked { round_trip_ms } else { 1 });
            if is_asked {
                rig.refuse(1, 2, "overloaded", true);
            }
        };
        assert_eq!(result, "done 1 overloaded", "at {round_trip_ms} ms");
    }
}
