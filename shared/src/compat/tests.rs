//! Checks that the types frozen by a release behave like the current ones.

use super::message::{self, api};
use super::session::{Code, Config, Event, LinkId, Output, Polled, Session, WatchQueue};
use crate::id::{ClientId, RequestId, Revision};
use crate::time::Instant;
use crate::{json, wire};

/// One sample of each request type frozen by a release, with every field set.
const REQUESTS: [(&str, &str); 15] = [
    ("Hello", r#"{"token":"t","versions":[1],"session":2,"members":true}"#),
    ("ConnectUser", r#"{"username":"a","device":"d","ip":"observed","port":1,"meta":{"a":1}}"#),
    ("DisconnectUser", r#"{"username":"a","device":"d"}"#),
    ("GetUserAddress", r#"{"usernames":["a","b"]}"#),
    ("GetSequenceNumber", r#"{"count":2}"#),
    (
        "Subscribe",
        r#"{"room":"r","since":1,"messages":2,"inbox":"a","presence":false,"deletions":true}"#,
    ),
    ("Unsubscribe", r#"{"subscription":1}"#),
    ("SendMessage", r#"{"username":"a","device":"d","data":1,"to":"b","event":"e","store":false}"#),
    ("EndSession", r#"{"username":"a","device":"d"}"#),
    ("GetStatus", "{}"),
    ("Ping", "{}"),
    ("Publish", r#"{"room":"r","data":1,"event":"e","from":"f","store":true}"#),
    ("GetMessages", r#"{"room":"r","before":1,"limit":2}"#),
    ("GetRooms", r#"{"prefix":"p","after":"r","limit":2}"#),
    ("DeleteMessage", r#"{"room":"r","revision":1}"#),
];

#[test]
fn converted_requests_keep_every_field() {
    for (kind, (name, payload)) in api::RequestKind::ALL.into_iter().zip(REQUESTS) {
        let released = api::Request::read(kind, payload).unwrap();
        let current = wire::Request::from(released.clone());
        let text = format!(r#"{{"type":"{name}","id":1,"payload":{payload}}}"#);
        assert_eq!(released.encode(None, RequestId(1)), text);
        assert_eq!(current.encode(None, RequestId(1)), text);
        assert_eq!(current.feature(), released.feature(), "{name}");
        assert_eq!(current.kind().is_write(), kind.is_write(), "{name}");
        assert_eq!(current.kind().reply(), kind.reply(), "{name}");
    }
}

#[test]
fn request_kinds_and_error_codes_convert_by_name() {
    for kind in api::RequestKind::ALL {
        assert_eq!(kind.released(), message::RequestKind::from_word(kind.as_str()));
        assert!(kind.released().is_none_or(|base| api::RequestKind::from(base) == kind));
    }
    for code in message::ErrorCode::ALL {
        assert_eq!(wire::ErrorCode::from(code).as_str(), code.as_str());
        assert_eq!(message::ErrorCode::from(wire::ErrorCode::from(code)), code);
    }
}

#[test]
fn two_payloads_merge_into_one_object() {
    let (one, other) = (api::Deleted { revision: Revision(1) }, api::Revoked { issued_before: 2 });
    assert_eq!(json::text(&api::With(one, other)), r#"{"revision":1,"issued_before":2}"#);
    assert_eq!(json::text(&api::With(one, message::Empty {})), r#"{"revision":1}"#);
    assert_eq!(json::text(&api::With(message::Empty {}, one)), r#"{"revision":1}"#);
}

#[cfg(feature = "server")]
#[test]
fn each_released_decoder_knows_only_its_own_requests() {
    use crate::codec::request::Incoming;
    let publish = r#"{"type":"Publish","id":2,"after":1,"payload":{"room":"r","data":1}}"#;
    let rejected = Incoming::parse(publish).unwrap_err();
    assert_eq!((rejected.kind, rejected.error.code), (None, message::ErrorCode::UnknownType));
    let incoming = Incoming::parse_api(publish).unwrap();
    assert_eq!(incoming.after, Some(RequestId(1)));
    assert_eq!(incoming.request().unwrap().kind(), api::RequestKind::Publish);

    let lookup = r#"{"type":"GetUserAddress","id":1,"payload":{"usernames":["b","a","b"]}}"#;
    let request = Incoming::parse(lookup).unwrap().request().unwrap();
    assert_eq!(serde_json::to_string(&request).unwrap(), r#"{"usernames":["a","b"]}"#);
}

#[test]
fn the_released_session_delivers_events_and_errors() {
    let (now, link) = (Instant::default(), LinkId(1));
    let config = Config { servers: vec!["ws://a".into()], ..Config::default() };
    let mut session = Session::new(config, ClientId::new("c").unwrap(), 1, 0, now);
    let answer = |session: &mut Session, request: &str, reply: &str, payload: &str| {
        let id = std::iter::from_fn(|| session.poll_output()).find_map(|output| {
            let Output::Send { text, .. } = output else { return None };
            crate::codec::Incoming::decode(&text).filter(|it| it.r#type == request)?.id
        });
        let text = format!(r#"{{"type":"{reply}","id":{},"payload":{payload}}}"#, id.unwrap().0);
        session.handle_text(now, link, &text);
    };
    session.handle_opened(now, link);
    let welcome = r#"{"node":1,"cluster":"c","session":1,"next_id":1,"heartbeat_ms":1000}"#;
    answer(&mut session, "Hello", "Welcome", welcome);
    let (_, watch) = session.subscribe(now, message::Filter::All.into());
    answer(&mut session, "Subscribe", "Subscribed", r#"{"subscription":1,"revision":1}"#);

    let message = r#"{"subscription":1,"username":"r/a","device":"d","revision":2,"online":true,"data":1,"to":"b","sent_at_ms":3,"event":"e","published":true,"user":"u","store":false}"#;
    let deletion = r#"{"subscription":1,"room":"r","deleted":2,"revision":3}"#;
    for (tag, payload) in [("Message", message), ("MessageDeleted", deletion)] {
        session.handle_text(now, link, &format!(r#"{{"type":"{tag}","payload":{payload}}}"#));
    }
    let mut queue = WatchQueue::new(8, session.baseline(watch).unwrap());
    while let Some(polled) = session.poll() {
        if let Polled::Watch(_, event) = polled {
            queue.push(event);
        }
    }
    let events = std::iter::from_fn(|| queue.pop()).map(|event| match event {
        super::session::WatchEvent::Change(it, extras) => json::text(&api::With(it.change, extras)),
        super::session::WatchEvent::Deleted(it) => json::text(&it),
    });
    assert_eq!(events.collect::<Vec<_>>(), [message, r#"{"room":"r","deleted":2,"revision":3}"#]);

    let call = session.call(now, message::Request::GetStatus);
    answer(&mut session, "GetStatus", "Error", r#"{"code":"forbidden","message":"no"}"#);
    let error = super::session::Error::new(Code::Refused(message::ErrorCode::Forbidden), "no");
    assert_eq!(
        session.poll_output(),
        Some(Output::Event(Event::Done { call, result: Err(error) }))
    );
    session.close(now);
    assert_eq!(session.closed_because().map(|it| it.code), Some(Code::Closed));
}
