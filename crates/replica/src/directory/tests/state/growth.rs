//! Tests of the estimate of what a write adds to the memory.

use super::*;
use crate::command::{Edit, Editor, MessageOptions, Publication, Reaction};
use crate::webhooks::{Endpoint, EventType};

fn text(bytes: usize) -> Data {
    Data::trusted(&"1".repeat(bytes))
}

fn message_of(name: &str, bytes: usize) -> Publication {
    Publication { data: text(bytes), ..message(name) }
}

fn growth(app: &App, publication: Publication) -> usize {
    let write = Write::Publish { publication, sent_at_ms: 0, after: None };
    app.database().growth(write.operation())
}

#[test]
fn a_commit_grows_by_what_it_adds_beyond_what_it_removes() {
    let cases = [
        (vec![sized("a:old", 1000)], 0),
        (vec![sized("a:old", 900)], 0),
        (vec![sized("a:old", 1001)], 1),
        (vec![sized("b:new", 700)], 700),
        (vec![delete("a:old")], 0),
        (vec![delete("a:old"), sized("b:new", 1000)], 0),
        (vec![delete("a:old"), delete("a:old"), sized("b:new", 1500)], 500),
        (vec![delete("a:absent"), sized("b:new", 700), sized("b:new", 800)], 800),
        (vec![append("a:text", "abc", None)], 3),
        (vec![(id("a:count"), Mutation::Increment(1))], 0),
    ];
    for (changes, expected) in cases {
        let mut app = App::with_state(Rule::default(), Vec::new());
        app.apply(&Command::Format(Format(6)));
        app.change([sized("a:old", 1000), set("a:text", r#""x""#), set("a:count", "1")]);
        let commit = Arc::new(changing(changes));
        let write = Write::Commit { commit, at_ms: 0, after: None };
        assert_eq!(app.database().growth(write.operation()), expected, "{write:?}");

        let before = app.database().stored_bytes();
        app.write("app", write);
        assert_eq!(app.database().stored_bytes().saturating_sub(before), expected);
    }
}

#[test]
fn a_message_grows_the_history_unless_its_room_or_budget_evicts() {
    let top = Rule { room_message_bytes: 50_000, message_bytes: Some(100_000), ..Rule::default() };
    let mut app = App::with_state(top, Vec::new());
    (0..30).for_each(|_| app.publish(message_of("full/a", 2000)));
    app.publish(message_of("quiet/a", 2000));
    assert_eq!(growth(&app, message_of("full/a", 9000)), 0);
    assert_eq!(growth(&app, message_of("full/a", 1)), 0, "it fits into the gap of an eviction");
    assert!(growth(&app, message_of("quiet/a", 2000)) > 2000);
    assert!(growth(&app, message_of("new/a", 40_000)) > 40_000);

    let with = |options| growth(&app, Publication { options, ..message_of("quiet/a", 2000) });
    assert_eq!(with(MessageOptions { transient: true, ..MessageOptions::default() }), 0);
    assert_eq!(with(MessageOptions { last_only: true, ..MessageOptions::default() }), 0);

    let send = |to: Option<&str>| {
        let write = Write::SendMessage {
            username: "full/a".parse().unwrap(),
            device: Default::default(),
            to: to.map(|to| to.parse().unwrap()),
            data: text(100),
            sent_at_ms: 0,
            after: None,
            options: MessageOptions::default(),
        };
        app.database().growth(write.operation())
    };
    assert!(send(None) == 0 && send(Some("full/b")) > 100, "direct messages have their own limit");

    (0..30).for_each(|room| app.publish(message_of(&format!("room{room}/a"), 2000)));
    assert_eq!(growth(&app, message_of("new/a", 2000)), 0);
}

#[test]
fn only_a_longer_edit_and_a_new_reaction_grow_a_message() {
    let mut app = App::with_state(Rule::default(), Vec::new());
    app.publish(message_of("a/ann", 100));
    let room: RoomName = "a".parse().unwrap();
    let revision = app.database().revision();

    let edit = |bytes| {
        let edit =
            Edit { room: room.clone(), revision, data: text(bytes), is_base64: false, lock: None };
        Write::Edit { edit, editor: Editor::Publisher, after: None }
    };
    let react = |on| {
        let by = "ann".parse().unwrap();
        let key = "up".parse().unwrap();
        let reaction = Box::new(Reaction { room: room.clone(), revision, by, key, on });
        Write::React { reaction, member: None, after: None }
    };
    let deletion = Write::Delete { room: room.clone(), revision };
    let writes = [edit(100), edit(130), react(true), react(false), deletion];
    assert_eq!(writes.map(|write| app.database().growth(write.operation())), [0, 30, 5, 0, 0]);
}

#[test]
fn a_loaded_value_shares_its_memory_with_its_webhook_event() {
    let mut app = App::with_state(Rule::default(), Vec::new());
    let events = [EventType::StateChanged].into_iter().collect();
    let endpoint = Endpoint { name: "app".to_owned(), events, prefix: None, backlog_bytes: 9999 };
    app.call(Call::SetWebhooks(vec![endpoint]));
    app.change([sized("a:key", 1000)]);
    let revision = app.directory.revision();
    app.restore();

    let queued = app.database().webhooks().queued_value(revision).unwrap();
    let room = "a".parse().unwrap();
    let stored = app.database().state().entries(&room, None, None).next().unwrap();
    assert_eq!(queued.as_str().as_ptr(), stored.value.as_str().as_ptr());
}
