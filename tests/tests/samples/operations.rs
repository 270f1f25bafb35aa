//! Follows the procedures of the operations pages on the TLS cluster of the deployment pages.

use rollcall_tests::prometheus::Prometheus;

use crate::samples::{
    page,
    production::{Production, SERVE},
};

#[tokio::test]
async fn monitoring_and_access_pages() {
    let cluster = Production::start().await;
    cluster.run_page("docs/operations/monitoring.md").await;
    let scraper = cluster.token("prometheus", r#"{"metrics": true}"#).await;
    cluster.shell(&format!("echo {scraper} > rollcall.token")).await;
    let documented =
        format!("global:\n  scrape_interval: 15s\n{}", sample("monitoring", "scrape_configs"));
    let packaged = include_str!("../../../packaging/prometheus/prometheus.yml");
    tokio::join!(scrape(&cluster, &documented), scrape(&cluster, packaged));

    let token = cluster.token("ann", r#"{"rooms": ["general"]}"#).await;
    let mut ann = cluster
        .spawn(&format!("exec rollcall connect general/ann 203.0.113.7 1 --token {token} 2>&1"));
    ann.line().await;
    assert!(cluster.shell("rollcall lookup general/ann").await.contains("203.0.113.7"));
    let revoked = cluster.shell(&sample("authorization", "/v1/revocations")).await;
    assert!(revoked.contains("issued_before"), "{revoked}");
    while !ann.line().await.contains("revoked") {}

    check_advice_for_plain_urls(&cluster).await;
}

/// Waits until a Prometheus with this configuration has scraped all servers.
async fn scrape(cluster: &Production, config: &str) {
    // Without redirects, a first request in plain text fails the scrape.
    let line = config.lines().find(|it| it.contains("authorization:")).expect("a token is sent");
    let indent = &line[..line.len() - line.trim_start().len()];
    let ca = cluster.ca();
    let options = format!(
        "{indent}follow_redirects: false\n{indent}tls_config: {{ ca_file: {} }}",
        ca.display()
    );
    let config = cluster
        .localize(config)
        .replace(line, &format!("{line}\n{options}"))
        .replace("/etc/prometheus", &cluster.host(1).to_string_lossy())
        .replace("15s", "2s");
    Prometheus::with_config(&config, "", 3).await;
}

/// As with the default URLs on a server's machine, the first port requires TLS and the last is
/// closed.
async fn check_advice_for_plain_urls(cluster: &Production) {
    for command in [
        "backup b",
        "status",
        "revoke ann",
        "member list",
        "archive verify",
        "lookup ann",
        "state get a",
    ] {
        let flags = "--server ws://10.0.0.1:7101,ws://10.0.0.9:7101 --timeout 300ms";
        let printed =
            cluster.shell(&format!("rollcall {command} {flags} 2>&1 || [ $? = 3 ]")).await;
        assert!(printed.contains("requires TLS; use wss://"), "{command}: {printed}");
        assert!(!printed.contains("rollcall dev"), "{command}: {printed}");
    }
}

#[tokio::test]
async fn maintenance_logging_and_upgrade_pages() {
    let mut cluster = Production::start().await;
    cluster.shell(&sample("upgrades", "rollcall drain --over").replace("60s", "1s")).await;
    cluster.take_server(1).succeeds().await;
    cluster.serve(1, &format!("env {CONFIG} {}", sample("monitoring", "rollcall serve")));

    // The test restarts a server in place of `ssh`.
    let stand_ins = r#"
        urls=(- wss://rollcall-1.example:7101 wss://rollcall-2.example:7101 wss://rollcall-3.example:7101)
        scp() { :; }
        ssh() { echo "restart $1"; read; }
        jq() { grep '"health":"healthy"'; }
    "#;
    let script = sample("upgrades", "for host in")
        .replace("=…", "")
        .replace("wss://$host.example:7101", "${urls[${host#rollcall-}]}")
        .replace("60s", "1s");
    cluster.wait_until_healthy(&[1, 2, 3]).await;
    let mut upgrade = cluster.spawn(&format!("{stand_ins}{script}"));
    for id in [1, 3, 2] {
        while upgrade.line().await != format!("restart rollcall-{id}.example") {}
        cluster.take_server(id).succeeds().await;
        cluster.serve(id, SERVE);
        cluster.wait_until_healthy(&[1, 2, 3]).await;
        upgrade.send("").await;
    }
    upgrade.succeeds().await;
}

#[tokio::test]
async fn membership_page() {
    let mut cluster = Production::start().await;
    // The page adds server 2, so it must leave first.
    cluster.shell("rollcall member remove 2").await;
    cluster.wait_until_healthy(&[1, 3]).await;
    kill(&mut cluster, 2).await;
    cluster.shell_on(2, "rm -r data").await;
    let adding = sample("upgrades", "member add 2").replace("\\\n", "");
    let (serve, add) = adding.split_once('\n').expect("two commands");
    cluster.serve(2, &format!("{serve} --member 3=ws://10.0.0.3:7101/peer"));
    cluster.wait_for_status(2, "health").await;
    cluster.shell(add).await;
    cluster.wait_until_healthy(&[1, 2, 3]).await;

    let serve = serve.replace("--id 2 --listen 10.0.0.2", "--id 4 --listen 10.0.0.4");
    cluster.serve(4, &format!("{serve} --member 4=ws://10.0.0.4:7101/peer"));
    cluster.wait_for_status(4, "health").await;
    cluster.shell(&sample("upgrades", "member remove 3")).await;
    cluster.wait_until_healthy(&[1, 2, 4]).await;

    cluster.shell("rollcall drain --over 1s --server wss://rollcall-2.example:7101").await;
    cluster.take_server(2).succeeds().await;
    cluster.shell_on(9, "mv ../2/data .").await;
    cluster.serve(9, &format!("{SERVE} --id 2"));
    cluster.wait_for_status(9, "health").await;
    cluster.wait_for_status(1, "leads").await;
    cluster.shell(&sample("upgrades", "member move 2")).await;
    cluster.wait_until_healthy(&[1, 9, 4]).await;
}

#[tokio::test]
async fn backup_and_recovery_pages() {
    let rule = page::code("docs/deployment/archive.md", "archive_bytes");
    let mut cluster = Production::start_with("archive = '../archive'", &rule).await;
    let writer = cluster.token("app", r#"{"publish": ["*"]}"#).await;
    cluster.shell(&format!("rollcall state set a k 4711 --token {writer}")).await;
    // Without a token, the command uses the operator key.
    let backup = sample("backup-and-restore", "rollcall backup");
    cluster.shell(&format!("unset ROLLCALL_TOKEN\n{backup}mv today.backup ../3")).await;
    for id in 1..=3 {
        kill(&mut cluster, id).await;
        cluster.shell_on(id, "mv data old-data").await;
    }
    let configured = |script: &str| format!("export {CONFIG}\n{script}");
    cluster.shell_on(3, &configured(&sample("backup-and-restore", "rollcall restore today"))).await;
    for id in 1..=3 {
        cluster.serve(id, SERVE);
    }
    cluster.wait_until_healthy(&[1, 2, 3]).await;

    kill(&mut cluster, 2).await;
    cluster
        .shell_on(2, &configured(&sample("backup-and-restore", "readmit --id 2 --outdated")))
        .await;
    cluster.serve(2, SERVE);
    cluster.wait_until_healthy(&[1, 2, 3]).await;

    for id in 1..=3 {
        kill(&mut cluster, id).await;
    }
    let rescue = sample("backup-and-restore", "--lost");
    let (export, serve) = rescue.trim().rsplit_once('\n').expect("several commands");
    cluster.shell_on(3, &configured(&format!("sed -i /^members/d rollcall.toml\n{export}"))).await;
    cluster.serve(3, &format!("env {CONFIG} {serve}"));
    cluster.wait_until_healthy(&[3]).await;
    assert!(cluster.shell("rollcall state get a k").await.contains("4711"));
    let repair = page::code("docs/deployment/archive.md", "archive recover");
    let recover =
        repair.lines().find(|line| line.contains("archive recover")).expect("it is there");
    cluster.shell(recover).await;
}

fn sample(name: &str, text: &str) -> String {
    page::code(&format!("docs/operations/{name}.md"), text)
}

async fn kill(cluster: &mut Production, id: u64) {
    cluster.take_server(id).child.kill().await.expect("the server is a child of this process");
}

/// Stands for the `--config` that the pages tell the reader to add.
const CONFIG: &str = "ROLLCALL_CONFIG=rollcall.toml";
