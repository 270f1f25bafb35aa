//! An operator's slips: a neighbouring room, a misspelled name, and an erasure that was given up.

use rollcall_tests::{
    cluster::Cluster,
    command::Running,
    import::{export_of, import, message},
    server::Server,
    webhooks::{HEALTHY, Mode, caught_up},
};
use serde_json::json;

use super::{
    chat::{Chat, displace},
    has_warning,
};
use crate::segments::operate;

#[tokio::test]
async fn nested_selects_the_rooms_under_a_room_and_no_longer_name() {
    let mut chat = Chat::new();
    chat.site.variables.push(("ROLLCALL_NESTED".to_owned(), "true".to_owned()));
    let server = chat.serve().await;
    let rooms = ["team", "team/7", "team/7/a/b", "team/7-a", "team/70"];
    import(&server, export_of(&rooms.map(|room| message(room, 1))), &[], 0).await;
    for refused in [
        operate(&server, "POST /v1/erasures", &json!({ "room": "team/", "nested": true })).await,
        rollcall_tests::http::get_as_operator(&server, "/v1/export?room=team/&nested=true").await,
    ] {
        assert!(refused.expect(400).to_string().contains("room has a final slash"));
    }
    chat.site.ask(&server, "backup file", 0).await;
    for command in ["export", "export --backup file"] {
        let done = chat.site.ask(&server, &format!("{command} --room team/7 --nested"), 0).await;
        assert!(done.stderr.contains("exported 2 messages"), "{done:?}");
        let empty = chat.site.ask(&server, &format!("{command} --room other/7"), 0).await;
        assert!(
            empty.stderr.contains("--nested") && !empty.stderr.contains("--before"),
            "{empty:?}"
        );
    }
    assert_eq!(chat.erase(&server, "--room team/7").await["first_rooms"], json!(["team/7"]));
    chat.erase(&server, "--room team/7 --nested --yes").await;
    let rest = chat.erase(&server, "--room team --nested").await;
    assert_eq!(rest["first_rooms"], json!(["team", "team/7-a", "team/70"]));
}

#[tokio::test]
async fn a_filter_that_matches_nothing_warns_and_names_other_spellings() {
    let chat = Chat::new();
    let server = chat.serve().await;
    // Waits for the rule, so that the messages are archived.
    chat.site.wait_for_status(&server, "can read").await;
    for message in [
        json!({ "room": "chat", "from": "ann", "data": 1 }),
        json!({ "room": "team/7/a", "from": "Jose\u{301}", "data": 1 }),
        json!({ "user": "cleo ", "data": 1 }),
    ] {
        operate(&server, "POST /v1/messages", &message).await.expect(200);
    }
    let changes = json!({ "changes": [{ "room": "chat", "key": "dina/read", "set": 1 }] });
    operate(&server, "POST /v1/commits", &changes).await.expect(200);
    displace(&server).await;
    for (flags, advice) in [
        ("--user Ann", r#"data of user "ann""#),
        ("--user Ann --yes", r#"data of user "ann""#),
        ("--user Jos\u{e9} --yes", "data of user \"Jose\u{301}\""),
        ("--user cleo --yes", r#"data of user "cleo ""#),
        ("--user DINA --yes", r#"data of user "dina""#),
        ("--user ann --room Chat --yes", r#"data of room "chat""#),
        ("--room Team/7 --nested --yes", r#"data of room "team/7""#),
        ("--user anna --yes", "check the spelling"),
    ] {
        let done = chat.site.ask(&server, &format!("erase {flags}"), 0).await;
        assert!(!done.stdout.contains("leaves the disks"), "{done:?}");
        let printed = done.stderr;
        assert!(printed.contains("nothing matched") && printed.contains(advice), "{printed}");
    }
    for flags in ["--user ann", "--user dina", "--room team/7 --nested --yes"] {
        let report = chat.erase(&server, flags).await;
        assert!(!has_warning(&report, "matched"), "{flags}: {report}");
    }
}

#[tokio::test]
async fn a_frozen_erasure_spares_the_rooms_that_were_erased_and_imported_meanwhile() {
    let chat = Chat::new();
    let flags = chat.flags();
    let mut cluster = Cluster::with(3, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let leader = cluster.leader().await;
    let frozen = cluster.others(leader)[0];
    let records: Vec<_> = (0..20).map(|number| message(&format!("team/{number}"), 1)).collect();
    let fill = async |server: &Server| import(server, export_of(&records), &[], 0).await;
    fill(cluster.server(leader)).await;
    caught_up(cluster.server(leader), "index").await;

    // The full backlog holds the erasure after its first rooms.
    chat.index.set(Mode::Slow);
    let line =
        format!("erase --room team --nested --yes --timeout 2m --server {}", cluster.url(frozen));
    let abandoned = Running::start(&line.split(' ').collect::<Vec<_>>());
    chat.index.requests(Mode::Slow, 1).await;
    cluster.stop(frozen).await;
    chat.index.set(HEALTHY);
    chat.erase(cluster.server(leader), "--room team --nested --yes").await;
    fill(cluster.server(leader)).await;
    cluster.cont(frozen);

    let resumed = abandoned.finished().await;
    assert!(resumed.code == Some(0) && resumed.stderr.contains("skipped rooms"), "{resumed:?}");
    assert_eq!(chat.erase(cluster.server(leader), "--room team --nested").await["rooms"], 20);
}
