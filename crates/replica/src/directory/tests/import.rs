//! Tests of an import's batches: progress, refusals, and what the stored records keep.

use rollcall_shared::id::{Revision, RoomName};
use rollcall_shared::meta::Data;

use super::app::{App, message};
use crate::command::{
    Call, Called, Command, EntryId, Import, ImportItem, ImportOptions, ImportSource, ImportedEntry,
    Mutation, Write,
};
use crate::directory::import::{Demand, Size, Totals};
use crate::directory::import_progress::Imports;
use crate::{Format, Rule, Rules, StoredMessage};

const NEW: ImportOptions = ImportOptions { append: false, webhooks: false };
const APPEND: ImportOptions = ImportOptions { append: true, ..NEW };
const DAY_MS: u64 = 86_400_000;

fn app(top: Rule, rules: Vec<Rule>) -> App {
    let mut app = App::new();
    app.apply(&Command::Format(Format(8)));
    app.apply(&Command::Rules(Rules::new(top, rules)));
    app
}

fn room() -> RoomName {
    "r".parse().unwrap()
}

/// An edited message of about 410 bytes, from a cluster with higher revisions.
fn old(name: &str) -> ImportItem {
    let mut stored = StoredMessage::new(message(name), Revision(9000), 1);
    stored.message.edit_revision = Some(Revision(9001));
    ImportItem::Message(Box::new(stored))
}

fn entry(key: &str) -> ImportItem {
    ImportItem::Entry(ImportedEntry {
        id: EntryId { room: room(), key: key.parse().unwrap() },
        value: Data::trusted("1"),
        is_bytes: false,
        expires_at_ms: Some(30 * DAY_MS),
        subject: "ann".parse().ok(),
    })
}

fn batch(input: u8, position: u64, options: ImportOptions, items: &[ImportItem]) -> Import {
    let source = ImportSource { room: items[0].room(), hash: [input; 16] };
    let mut batch = Import::new(source, position, options);
    items.iter().for_each(|it| batch.push(it.clone()));
    batch
}

/// Whether the batch was applied. A refused one must change nothing.
fn applies(app: &mut App, batch: &Import) -> bool {
    let before = app.database().clone();
    let is_applied = app.call(Call::Import(Box::new(batch.clone()))) == Called::Done;
    assert!(is_applied || *app.database() == before);
    is_applied
}

#[test]
fn a_batch_applies_only_at_its_position_also_after_a_restore() {
    let app = &mut app(Rule::default(), Vec::new());
    let first = batch(1, 0, APPEND, &[old("r/ann"), old("r/bob")]);
    let second = batch(1, 2, NEW, &[entry("k")]);
    assert!(Format(7).write(&Call::Import(Box::new(first.clone())), Vec::new()).is_err());
    assert_eq!([&second, &first, &first].map(|it| applies(app, it)), [false, true, false]);
    app.restore();
    assert_eq!([&first, &second, &second].map(|it| applies(app, it)), [false, true, false]);
    assert_eq!(app.database().import_start(&first.source), 3);
    app.wait(Imports::LIFETIME_MS - 1);
    assert_eq!(app.database().imported(&first.source), 3);
    app.wait(1);
    assert_eq!(app.database().imports, Imports::default());
}

#[test]
fn retention_counts_from_the_import_and_an_emptied_room_starts_again() {
    let app = &mut app(Rule::default(), Vec::new());
    app.now_ms = 29 * DAY_MS;
    let whole = batch(1, 0, NEW, &[entry("k"), old("r/ann")]);
    assert!(applies(app, &whole));
    app.wait(DAY_MS - 1);
    let stored = &app.database().messages().get(Revision(2)).unwrap().message;
    assert_eq!((stored.sent_at_ms, stored.edit_revision), (1, Some(Revision(2))));
    assert_eq!(app.database().state().len(), 1);
    app.wait(2);
    assert!(app.database().messages().is_empty() && app.database().state().is_empty());
    assert!(applies(app, &whole));
}

#[test]
fn erasing_a_room_ends_its_import_and_no_other() {
    let app = &mut app(Rule::default(), Vec::new());
    let [own, other] = ["r/ann", "r/nested/ann"].map(|it| batch(1, 0, APPEND, &[old(it)]));
    assert!(applies(app, &own) && applies(app, &other));
    app.call(Call::EraseRoom { room: (&room()).into(), began: None });
    app.publish(message("r/bob"));
    assert!(!applies(app, &batch(1, 1, APPEND, &[old("r/ann")])));
    assert_eq!([&own, &other].map(|it| applies(app, it)), [true, false]);
}

#[test]
fn existing_data_needs_append_and_state_is_never_mixed_or_overwritten() {
    let app = &mut app(Rule::default(), Vec::new());
    let mut cursor = batch(0, 0, NEW, &[entry("cursor")]).commit();
    let value = Data::trusted("2");
    cursor.changes[0].1 = Mutation::Set { value, is_bytes: false, ttl_s: None, is_ephemeral: true };
    app.write("bob", Write::Commit { commit: cursor.into(), at_ms: 7, after: None });
    assert!(applies(app, &batch(1, 0, NEW, &[entry("a")])));
    assert!(applies(app, &batch(1, 1, NEW, &[entry("b")])));
    assert!(!applies(app, &batch(1, 2, NEW, &[old("r/ann"), entry("cursor")])));
    assert!(!applies(app, &batch(2, 0, NEW, &[old("r/ann")])));
    assert!(!applies(app, &batch(2, 0, APPEND, &[entry("c")])));
    assert!(applies(app, &batch(2, 0, APPEND, &[old("r/ann")])));
    assert!(!applies(app, &batch(2, 1, APPEND, &[entry("c")])));
}

#[test]
fn a_batch_evicts_nothing_when_clients_have_used_the_space() {
    let rule = Rule { room_message_bytes: 900, message_bytes: Some(1300), ..Rule::default() };
    let app = &mut app(rule, Vec::new());
    assert!(applies(app, &batch(1, 0, NEW, &[old("r/ann")])));
    app.publish(message("r/bob"));
    assert!(!applies(app, &batch(1, 1, NEW, &[old("r/ann")])));
    assert!(applies(app, &batch(1, 0, NEW, &[old("s/ann")])));
    assert!(!applies(app, &batch(1, 0, NEW, &[old("t/ann")])));
}

fn archived(archive_bytes: usize) -> Rule {
    Rule {
        prefix: Some(String::new()),
        archive_bytes: Some(archive_bytes),
        message_bytes: Some(4200),
        ..Rule::default()
    }
}

#[test]
fn a_batch_waits_for_the_archiver_before_clients_must() {
    let app = &mut app(Rule::default(), vec![archived(1 << 20)]);
    assert!(applies(app, &batch(1, 0, NEW, &vec![old("r/ann"); 8])));
    let next = Call::Import(Box::new(batch(1, 8, NEW, &[old("r/ann")])));
    assert!(matches!(app.call(next), Called::Blocked(_)));
    app.publish(message("s/bob"));
    assert_eq!(app.database().messages().len(), 9);
}

#[test]
fn the_check_adds_up_the_rooms_and_names_the_limit() {
    let rule = Rule { prefix: Some(String::new()), ..Rule::default() };
    for (rule, key, fitting) in [
        (Rule { room_message_bytes: 2000, ..rule.clone() }, "room_message_bytes", 0),
        (Rule { room_state_bytes: 300, ..rule.clone() }, "room_state_bytes", 0),
        (Rule { message_bytes: Some(4200), ..rule.clone() }, "message_bytes", 2),
        (Rule { state_bytes: Some(1000), ..rule }, "state_bytes", 3),
        (archived(4 * Rule::ARCHIVED_ROOM_BYTES), "archive_bytes", 4),
    ] {
        let database = app(Rule::default(), vec![rule]).database().for_readers();
        let mut size = Size::default();
        size.add(&entry("k"));
        (0..5).for_each(|_| size.add(&old("r/ann")));
        let mut totals = Totals::default();
        let refusal = (0..9).find_map(|number| {
            let source = ImportSource { room: format!("{number}/").into(), hash: [0; 16] };
            database.check_import(&Demand { source, position: 0, size }, NEW, &mut totals).err()
        });
        let text = refusal.expect(key).to_string();
        assert!(text.starts_with(&format!("room {fitting} does not fit: {key} ")), "{text}");
    }
}

fn replacing(input: u8, position: u64, items: &[ImportItem]) -> Import {
    Import { replaces: true, ..batch(input, position, NEW, items) }
}

#[test]
fn a_replacement_erases_once_and_no_client_can_stop_it_midway() {
    let app = &mut app(Rule::default(), Vec::new());
    app.apply(&Command::Format(Format(9)));
    assert!(applies(app, &batch(1, 0, NEW, &[entry("old"), old("r/ann")])));
    let first = replacing(2, 0, &[entry("a"), entry("b")]);
    let opening = Import::opening(first.source.clone());
    assert_eq!(Call::Import(Box::new(opening.clone())).min_format(), Format(9));
    assert!(!applies(app, &first));
    assert!(applies(app, &opening) && app.database().state().is_empty());
    let commit = batch(0, 0, NEW, &[entry("a"), entry("new")]).commit();
    app.write("bob", Write::Commit { commit: commit.into(), at_ms: 7, after: None });
    app.restore();
    assert_eq!([&first, &opening, &first].map(|batch| applies(app, batch)), [true, true, false]);
    assert_eq!([app.database().state().len(), app.database().messages().len()], [3, 1]);

    // Another run takes the room over.
    assert!(applies(app, &Import::opening(replacing(3, 0, &[entry("a")]).source)));
    assert!(!applies(app, &replacing(2, 2, &[entry("c")])));
}

#[test]
fn a_replacement_may_use_the_space_of_the_old_state_and_no_more() {
    for rule in [
        Rule { room_state_bytes: 700, ..Rule::default() },
        Rule { state_bytes: Some(700), ..Rule::default() },
    ] {
        let app = &mut app(rule, Vec::new());
        assert!(applies(app, &batch(1, 0, NEW, &[entry("a"), entry("b")])));
        let source = replacing(2, 0, &[entry("a")]).source;
        let mut demand = Demand { source, position: 0, size: Size::default() };
        for fits in [true, true, false] {
            demand.size.add(&entry("k"));
            let verdict = app.database().check_replacement(&demand, &mut Totals::default());
            assert_eq!(verdict.is_ok(), fits);
        }
    }
}
