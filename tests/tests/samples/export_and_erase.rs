//! Runs the page "Export and erase data" on a cluster with TLS and tokens.

use crate::samples::production::Production;

#[tokio::test]
async fn the_page_exports_and_erases_a_user_and_brings_a_room_back() {
    let cluster = Production::start().await;
    let token = cluster.token("backend", r#"{"publish":["*"],"publish_users":["*"]}"#).await;
    let message = r#"{"room":"chat/general","from":"ann","data":"hello"}"#;
    let script = format!(
        r#"curl -fsS https://rollcall.example:7101/v1/messages -H 'Authorization: Bearer {token}' \
             --retry 5 -H 'Idempotency-Key: 1' --json '{{"messages":[{message},{message},{{"user":"ann","data":"hello"}}]}}'
           rollcall state set lists/7 milk 1 --token {token}
           rollcall backup yesterday.backup
           rollcall erase --room lists/7 --yes"#
    );
    cluster.shell(&script).await;
    cluster.run_page("docs/operations/export-and-erase.md").await;
    let counts = cluster.shell("grep -c hello ann.jsonl; rollcall export | grep -c hello").await;
    assert_eq!(counts, "3\n3\n");
}
