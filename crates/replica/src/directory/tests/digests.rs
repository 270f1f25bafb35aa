//! Tests of a request id that is reused for a different write of the same kind (R23).

use std::sync::Arc;

use rollcall_shared::id::{ClientId, RequestId};
use rollcall_shared::wire::Presence;

use super::app::{App, message};
use crate::Format;
use crate::command::{Command, Commit, Write, Written};
use crate::directory::Outcome;

fn app(format: u32) -> App {
    let mut app = App::new();
    app.apply(&Command::Format(Format(format)));
    app.join("eve", "team/eve");
    app
}

/// Applies a write with the request id 1000, and returns whether it was refused as a reuse.
fn is_reused(app: &mut App, write: Write) -> bool {
    let client = ClientId::new("eve").unwrap();
    let generation = app.directory.live_session(&client).unwrap().0;
    let (request, issued_at_s) = (RequestId(1000), None);
    match app.apply(&Command::Write { client, generation, request, write, issued_at_s }) {
        Outcome::Written(Written::Applied(_)) => false,
        Outcome::Written(Written::Reused) => true,
        other => panic!("{other:?}"),
    }
}

fn publish(name: &str, sent_at_ms: u64, after: Option<u64>) -> Write {
    let mut publication = message(name);
    publication.options.last_only = after.is_some();
    Write::Publish { publication, sent_at_ms, after: after.map(RequestId) }
}

fn commit(name: &str, attempt: u64) -> Write {
    let mut publication = message(name);
    publication.options.last_only = attempt > 1;
    let commit = Arc::new(Commit { messages: vec![publication], ..Commit::default() });
    Write::Commit { commit, at_ms: attempt, after: (attempt > 1).then_some(RequestId(3)) }
}

fn connect(ip: u8, port: u16, at: u64) -> Write {
    let (ip, port) = (Some([10, 0, 0, ip].into()), Some(port));
    let presence = Presence { ip, port, meta: None, connected_at_ms: Some(at) };
    let (username, device) = ("team/eve".parse().unwrap(), "tv".parse().unwrap());
    Write::Connect { username, device, presence, issued_at_s: Some(at) }
}

#[test]
fn a_retry_matches_and_a_different_write_does_not() {
    for [first, retry, other] in [
        [publish("a/b", 1, None), publish("a/b", 2, Some(3)), publish("a/c", 1, None)],
        [commit("a/b", 1), commit("a/b", 2), commit("a/c", 1)],
        [connect(1, 80, 1), connect(2, 80, 2), connect(1, 81, 1)],
        [1, 1, 2].map(|count| Write::Sequence { count }),
    ] {
        let mut app = app(5);
        assert!(!is_reused(&mut app, first));
        let revision = app.database().revision();
        assert_eq!([retry, other].map(|it| is_reused(&mut app, it)), [false, true]);
        assert_eq!(app.database().revision(), revision);
    }
}

#[test]
fn a_result_from_format_4_is_matched_by_its_kind() {
    let mut app = app(4);
    assert!(!is_reused(&mut app, Write::Sequence { count: 1 }));
    app.check_snapshot();
    app.apply(&Command::Format(Format(5)));
    app.join("eve", "team/other");
    assert!(!is_reused(&mut app, Write::Sequence { count: 2 }));
}

#[test]
fn the_digest_of_a_write_is_fixed() {
    let digest = Write::Sequence { count: 1 }.digest(Format(5));
    assert_eq!(digest.map(u64::from), Some(0x0839_5307_b4f1_348c));
}
