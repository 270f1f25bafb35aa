//! Tests of message history, message deletion, and the content and cost of paginated reads.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rollcall_shared::id::{Revision, RoomName, Username};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::Filter;
use rollcall_shared::{json, limits};

use super::app::{App, message};
use crate::MessageBounds;
use crate::command::{Call, Called, Command, MessageOptions, Publication, Write};
use crate::directory::pages::VISITS;

fn room(name: &str) -> RoomName {
    name.parse().unwrap()
}

fn history(app: &App, before: Option<u64>, limit: usize) -> (Vec<u64>, bool) {
    let page = app.database().messages_page(
        &room("a"),
        before.map(Revision),
        limit,
        crate::StoredMessage::with_reactions,
    );
    (page.messages.iter().map(|it| it.revision.0).collect(), page.more)
}

fn has_lost(app: &App, filter: &Filter) -> bool {
    app.database().messages().has_gap_after(Revision(0), filter, None)
}

#[test]
fn only_a_rooms_stored_public_messages_are_listed_and_deletable() {
    let mut app = App::new();
    let mut named = message("a/x");
    named.options = MessageOptions {
        event: "e".parse().ok(),
        except: "1.2".parse().ok(),
        ..Default::default()
    };
    (0..3).for_each(|_| app.publish(named.clone()));
    app.join("ann", "a/ann");
    app.send_to("ann", "a/ann", "a/ann");
    app.publish(message("a/b/x"));
    app.publish(Publication { user: "a/".parse().ok(), ..message("x") });
    app.publish(Publication { options: MessageOptions::new(None, Some(false)), ..message("a/x") });
    assert_eq!(history(&app, None, 2), (vec![2, 3], true));
    assert_eq!(history(&app, Some(3), 2), (vec![1, 2], false));
    let delete = |revision| Call::Delete { room: room("a"), revision: Revision(revision) };
    assert_eq!(app.call(delete(2)), Called::Deleted { revision: Revision(9) });
    for revision in [2, 4, 5, 6, 7, 8, 9] {
        assert_eq!(app.call(delete(revision)), Called::NotFound);
    }
    app.write("ann", Write::Delete { room: room("a"), revision: Revision(1) });
    assert_eq!(history(&app, None, 9), (vec![3], false));
    assert!(!has_lost(&app, &Filter::All));
}

#[test]
fn retention_applies_to_each_room_and_subject() {
    let mut app = App::new();
    let limit = |bytes| {
        Command::SetMessageRetention(MessageBounds {
            room_bytes: Some(bytes),
            ..MessageBounds::default()
        })
    };
    app.apply(&limit(900));
    (0..2).for_each(|_| app.publish(message("a/x")));
    for _ in 0..5 {
        app.publish(Publication { user: "ann".parse().ok(), ..message("x") });
        app.publish(Publication {
            options: MessageOptions::new(None, Some(false)),
            ..message("a/x")
        });
    }
    assert!(has_lost(&app, &Filter::User("ann".parse().unwrap())) && !has_lost(&app, &Filter::All));
    app.apply(&limit(500));
    assert_eq!(history(&app, None, 9), (vec![2], false));
    assert!(has_lost(&app, &Filter::Room(room("a"))));
    app.apply(&limit(0));
    app.publish(message("a/x"));
    assert_eq!(app.database().messages().bytes(), 0);
}

#[test]
fn oversized_page_drops_its_oldest_messages() {
    let mut app = App::new();
    let data = Data::new(&format!("\"{}\"", "x".repeat(limits::DATA_BYTES - 2))).unwrap();
    (0..20).for_each(|_| app.publish(Publication { data: data.clone(), ..message("a/x") }));
    assert_eq!(history(&app, None, 50), ((6..=20).collect(), true));
    assert!(
        json::text(&app.database().messages_page(
            &room("a"),
            None,
            50,
            crate::StoredMessage::with_reactions
        ))
        .len()
            < limits::MESSAGE_BYTES
    );
}

#[test]
fn pages_cost_the_same_with_a_hundred_times_the_data() {
    let visits = |scale: usize| {
        let mut app = App::new();
        (0..scale).for_each(|_| app.publish(message("a/x")));
        for n in 0..scale {
            app.join("ann", &format!("a/nested{n}/x"));
            app.join("ann", &format!("a/z{n}"));
            app.send_to("ann", "a/z0", "a/z0");
            app.publish(message(&format!("other{n}/x")));
        }
        let database = app.database();
        let cost = |items| (items, VISITS.take());
        VISITS.set(0);
        [
            cost(
                database
                    .messages_page(&room("a"), None, 3, crate::StoredMessage::with_reactions)
                    .messages
                    .len(),
            ),
            cost(database.rooms_page("a/n", Some(&room("a/nested2")), 3).rooms.len()),
            cost(database.presence_page(&room("a"), None, 3).users.len()),
        ]
    };
    assert_eq!([8, 800].map(visits), [[(3, 4); 3]; 2]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_indexes_agree_with_a_full_scan(
        names in prop::collection::vec(("[a!/]{1,5}", "[xy]"), 0..40),
        prefix in "[a!/]{0,2}",
        after in prop::option::of("[a!/]{0,3}a"),
    ) {
        let mut app = App::new();
        for (name, client) in &names {
            app.join(client, name);
        }
        app.write("y", Write::Close);
        let (database, mut rooms) = (app.database(), BTreeMap::<_, BTreeSet<_>>::new());
        for (name, _) in database.users_matching("", None) {
            if let Some(room) = RoomName::of(name) {
                rooms.entry(room).or_default().insert(name);
            }
        }
        let (last_room, last_name) = after.map(|it| (room(&it), Username::new(&it).unwrap())).unzip();
        let listed = rooms.iter().filter(|(room, _)| {
            room.prefix().as_str().starts_with(&prefix) && Some(*room) > last_room.as_ref()
        });
        prop_assert!(database.rooms(&prefix, last_room.as_ref()).eq(listed.map(|(room, it)| (room, it.len()))));
        for (room, members) in &rooms {
            let expected = members.iter().copied().filter(|name| Some(*name) > last_name.as_ref());
            prop_assert!(database.members(room, last_name.as_ref()).map(|it| it.0).eq(expected));
        }
    }
}
