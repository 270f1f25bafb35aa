//! Tests of large responses on a slow connection.

use super::*;

const FIRST: &str = r#"{"subscription":1,"revision":5,"more":true}"#;

#[test]
fn a_download_that_makes_progress_is_neither_repeated_nor_timed_out() {
    let mut rig = Rig::cluster(3);
    rig.watch("a");
    rig.reply(1, 4, "Subscribed", FIRST);
    rig.sequence();
    rig.drain();
    rig.session.primary = Some(LinkId(2));
    for _ in 0..10 {
        rig.advance(2000);
        rig.reply(1, 4, "Users", r#"{"more":true}"#);
        for link in [2, 3] {
            rig.session.handle_alive(rig.now(), LinkId(link));
        }
    }
    rig.expect(&["1< Ping#6 {}", "1< Ping#7 {}", "1< Ping#8 {}"]);
    rig.reply(1, 4, "Users", "{}");
    rig.reply(1, 5, "SequenceNumber", "{}");
    rig.expect(&["done 1 ok {}", r#"2< Subscribe#9 {"prefix":"a","since":5}"#, "done 2 ok {}"]);
}

#[test]
fn a_stalled_download_moves_to_another_server_in_time() {
    let mut rig = Rig::cluster(2);
    rig.watch("a");
    rig.reply(1, 3, "Subscribed", FIRST);
    rig.advance(3000);
    assert_eq!(rig.drain().last().unwrap(), r#"2< Subscribe#5 {"prefix":"a"}"#);

    let mut rig = Rig::cluster(2);
    rig.lookup("a");
    rig.reply(1, 3, "UserAddress", FIRST);
    rig.advance(2500);
    rig.reply(2, 3, "UserAddress", FIRST);
    rig.reply(2, 3, "Users", "{}");
    assert!(rig.drain().last().unwrap().starts_with("done 1 ok"));
}

#[test]
fn events_delay_a_retry_by_at_most_half_the_timeout() {
    let mut rig = Rig::cluster(2);
    rig.sequence();
    rig.drain();
    for revision in 0..25 {
        rig.expect(&[]);
        rig.push(1, "Message", &messages::pushed(1, "a", "1", revision));
        rig.advance(100);
    }
    rig.expect(&[r#"2< GetSequenceNumber#3 {"count":1}"#]);
}
