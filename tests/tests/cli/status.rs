//! What `rollcall status` concludes from several servers.

use rollcall_tests::{cluster::Cluster, command::run, server::Server};
use serde_json::Value;

#[tokio::test]
async fn servers_of_different_clusters_cause_a_warning() {
    let cluster = Cluster::start(2).await;
    cluster.leader().await;
    let stray = Server::start();
    let [one, two, stray] = [cluster.server(1), cluster.server(2), &stray].map(Server::url);

    let agreed = run(&["status", "--server", &one, "--server", &two]).await;
    assert!(agreed.code == Some(0) && !agreed.stdout.contains("different clusters"), "{agreed:?}");

    let arguments = ["status", "--server", &one, "--server", &stray];
    let text = run(&arguments).await;
    let warning = text.stdout.lines().find(|line| line.contains("different clusters"));
    assert!(warning.is_some_and(|line| line.contains(&one) && line.contains(&stray)), "{text:?}");
    assert_eq!(text.code, Some(0));

    let json = run(&[&arguments[..], &["--json"]].concat()).await;
    let report: Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(report["warnings"][0]["code"], "clusters_differ", "{report}");
    assert_eq!(report["health"], "healthy");
}
