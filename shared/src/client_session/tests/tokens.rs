//! Tests of token callbacks that fail or return an expired token.

use super::*;

fn open(rig: &mut Rig, link: u64) {
    rig.session.handle_token(rig.now(), LinkId(link), Ok(Some("t".into())));
    rig.open(link);
}

#[test]
fn a_client_that_was_connected_reports_a_refused_token_and_retries() {
    let mut rig = Rig::with("ws://a", Token::Ask);
    open(&mut rig, 1);
    rig.welcome(1, "");
    rig.lose(1, 1006);
    rig.advance(100);
    open(&mut rig, 2);
    rig.refuse(2, 2, "unauthenticated", false);
    assert_eq!(rig.session.poll_error().unwrap().code.as_str(), "unauthenticated");
    rig.advance(100);
    open(&mut rig, 3);
    rig.welcome(3, "");
    assert_eq!((rig.session.state(), rig.session.poll_error()), (State::Connected, None));
}

#[test]
fn a_callback_that_fails_or_hangs_is_named_in_the_error() {
    for cause in ["service down", "timed out"] {
        let mut rig = Rig::with("ws://a", Token::Ask);
        rig.sequence();
        if cause != "timed out" {
            rig.session.handle_token(rig.now(), LinkId(1), Err(cause.into()));
        }
        rig.advance(5000);
        let error = rig.session.poll_error().unwrap();
        assert_eq!(error.message, format!("token callback failed: {cause}"));
        rig.poll();
        assert!(
            rig.outputs
                .contains(&Output::Event(Event::Done { call: CallId(1), result: Err(error) }))
        );
        assert!(!rig.session.is_closed());
    }
}

#[test]
fn a_refused_first_token_closes_the_client() {
    let mut rig = Rig::with("ws://a", Token::Ask);
    open(&mut rig, 1);
    rig.refuse(1, 1, "unauthenticated", false);
    assert!(rig.session.is_closed());
}
