//! Gateways on a real etcd or PostgreSQL while a gateway, the network or the log store fails. A `Witness` checks
//! throughout that no acknowledged write is lost, no sequence number repeats, no read is stale and no event is
//! missed.

use std::fs;

use rollcall_tests::{
    cluster::Cluster,
    command::Running,
    etcd::Etcd,
    for_both,
    http::{self, Metrics},
    keeper::Keeper,
    postgres::Postgres,
    proxy::Network,
    rounds,
    server::{Keeps, Server, new_directory, parse_ready_line},
    wire::{Client, eventually},
    witness::Witness,
};
use serde_json::json;

mod erasure;
mod migration;
mod moving;
mod rollback;
mod snapshots;
mod support;
mod webhooks;

const ALL: [u64; 3] = [1, 2, 3];

/// Starts three gateways that share one directory in the log store.
async fn gateways(keeper: &impl Keeper, keeps: Keeps) -> Cluster {
    Cluster::of_gateways(&vec![keeper.address("it"); 3], keeps).await
}

#[tokio::test]
async fn gateways_survive_a_killed_or_paused_etcd_leader() {
    let mut etcd = Etcd::start(3).await;
    let cluster = gateways(&etcd, Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    for _ in 0..rounds(1) {
        let leader = etcd.leader().await;
        etcd.kill(leader);
        witness.goes_on(&ALL).await;
        etcd.start_again(leader).await;
        let leader = etcd.leader().await;
        etcd.pause(leader);
        witness.goes_on(&ALL).await;
        etcd.resume(leader);
        witness.goes_on(&ALL).await;
    }
    witness.finish(&ALL).await;
}

#[tokio::test]
async fn gateways_recover_after_all_etcd_members_are_killed() {
    let mut etcd = Etcd::start(3).await;
    let cluster = gateways(&etcd, Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    let clients = one_at_each(&cluster).await;
    (0..3).for_each(|member| etcd.kill(member));
    all_give_up(&cluster, clients).await;
    for member in 0..3 {
        etcd.start_again(member).await;
    }
    witness.goes_on(&ALL).await;
    witness.finish(&ALL).await;
}

/// Connects one client with a session to each gateway.
async fn one_at_each(cluster: &Cluster) -> Vec<Client> {
    let mut clients = Vec::new();
    for id in ALL {
        let mut client = Client::new(cluster.server(id)).await;
        client.call("Hello", json!({})).await;
        clients.push(client);
    }
    clients
}

/// Waits until every gateway reports not ready and has disconnected its client, after which the gateways rejoin the
/// log.
async fn all_give_up(cluster: &Cluster, clients: Vec<Client>) {
    for id in ALL {
        is_not_ready(cluster.server(id)).await;
    }
    for mut client in clients {
        client.expect_close(4002).await;
    }
}

async fn is_not_ready(server: &Server) {
    eventually("the gateway says that it is not ready", async || {
        match http::get(server, "/readyz").await.status {
            503 => Ok(()),
            status => Err(format!("it says {status}")),
        }
    })
    .await;
}

#[tokio::test]
async fn writes_resume_after_a_postgresql_crash() {
    let mut server = Postgres::start().await;
    let cluster = gateways(&server, Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    for _ in 0..rounds(1) {
        let clients = one_at_each(&cluster).await;
        server.crash();
        all_give_up(&cluster, clients).await;
        server.start_again().await;
    }
    witness.goes_on(&ALL).await;
    witness.finish(&ALL).await;
}

/// The old primary restarts after the failover without having been fenced.
#[tokio::test]
async fn gateways_follow_a_postgresql_failover_to_the_standby() {
    let mut server = Postgres::start().await;
    let copy = server.copy().await;
    let both = format!("postgres://{},{}/postgres/it", server.members(), copy.members());
    let cluster = Cluster::of_gateways(&vec![both.clone(); 3], Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    witness.goes_on(&ALL).await;
    server.crash();
    copy.execute("SELECT pg_promote()");
    witness.goes_on(&ALL).await;
    server.start_again().await;
    let mut client = Client::new(cluster.server(1)).await;
    client.register("ann", 7).await;
    let newcomer = Cluster::of_gateways(&[both], Keeps::Memory).await;
    assert!(Client::new(newcomer.server(1)).await.is_online("ann").await);
    witness.goes_on(&ALL).await;
    witness.finish(&ALL).await;
}

for_both! {
    killed_gateway_expires_only_its_own_users_once
    resumed_gateway_serves_no_stale_reads_and_applies_no_late_writes
    partitioned_gateway_reports_not_ready_and_recovers
    state_is_recovered_after_all_gateways_are_killed
}

/// A user connected only to the killed gateway expires once, after the grace period. A user with another connection
/// stays online.
async fn killed_gateway_expires_only_its_own_users_once(keeper: &impl Keeper) {
    let mut cluster = gateways(keeper, Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    let mut watcher = Client::new(cluster.server(1)).await;
    watcher.call("Subscribe", json!({ "prefix": "of-2/" })).await;
    let mut lone = Client::new(cluster.server(2)).await;
    lone.register("of-2/lone", 1).await;
    let mut both = Client::new(cluster.server(2)).await;
    both.register("of-2/both", 1).await;
    let other = Client::with_id(cluster.server(3), both.id()).await;
    let mut other = other;
    other.call("Hello", json!({})).await;
    for _ in 0..2 {
        watcher.expect_push("UserConnected").await;
    }
    cluster.kill9(2);
    witness.goes_on(&[1, 3]).await;
    let gone = watcher.expect_push("UserDisconnected").await;
    assert_eq!((&gone["username"], &gone["reason"]), (&json!("of-2/lone"), &json!("expired")));
    assert!(other.is_online("of-2/both").await);
    cluster.restart(2).await;
    cluster.wait_ready().await;
    witness.goes_on(&ALL).await;
    assert_eq!(watcher.unread().count(), 0);
    witness.finish(&ALL).await;
}

/// The gateway is paused for longer than its lease, and the entries it has not read are trimmed meanwhile.
async fn resumed_gateway_serves_no_stale_reads_and_applies_no_late_writes(keeper: &impl Keeper) {
    let mut cluster = gateways(keeper, Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    let mut sleeper = Client::new(cluster.server(3)).await;
    sleeper.register("sleeper", 1).await;
    cluster.stop(3).await;
    let late =
        sleeper.submit("ConnectUser", json!({ "username": "late", "ip": "::1", "port": 1 })).await;
    witness.goes_on(&[1, 2]).await;
    let mut other = Client::new(cluster.server(1)).await;
    eventually("the sleeper's session ends", async || match other.is_online("sleeper").await {
        true => Err("it is there".to_owned()),
        false => Ok(()),
    })
    .await;
    other.register("late", 2).await;
    keeper.forget().await;
    cluster.cont(3);
    // The write sent during the pause must fail, because another client has taken the name.
    if let Some(reply) = sleeper.reply_unless_closed(late).await {
        assert_eq!(reply["type"], "Error", "{reply}");
    }
    witness.goes_on(&ALL).await;
    let mut again = Client::new(cluster.server(3)).await;
    let found = again.lookup(&["late"]).await;
    assert_eq!(found["users"][0]["addresses"][0]["port"], 2, "{found}");
    witness.finish(&ALL).await;
}

async fn partitioned_gateway_reports_not_ready_and_recovers(keeper: &impl Keeper) {
    let network = Network::new();
    let way = network.open();
    way.lead_to(keeper.members().parse().expect("it is one"));
    let direct = keeper.address("it");
    let by_way = direct.replace(&keeper.members(), &way.address().to_string());
    let cluster = Cluster::of_gateways(&[direct.clone(), direct, by_way], Keeps::Memory).await;
    let mut witness = Witness::start(cluster.places()).await;
    let mut client = Client::new(cluster.server(3)).await;
    client.register("ann", 1).await;
    assert!(client.is_online("ann").await);
    way.cut();
    let write = client.submit("GetSequenceNumber", json!({})).await;
    for _ in 0..LOOKUPS {
        client.refused("GetUserAddress", json!({ "usernames": ["ann"] }), "no_quorum").await;
    }
    // The write may have reached the log store, in which case its outcome is unknown.
    let code = client.reply(write).await["payload"]["code"].clone();
    assert!(code == "outcome_unknown" || code == "no_quorum", "{code}");
    is_not_ready(cluster.server(3)).await;
    let behind = Metrics::of(cluster.server(3)).await.value("rollcall_log_behind_seconds");
    assert!(behind > 1.0, "{behind}");
    witness.goes_on(&[1, 2]).await;
    way.heal();
    cluster.wait_ready().await;
    witness.goes_on(&ALL).await;
    witness.finish(&ALL).await;
}

/// The number of lookups that are refused before the gateway disconnects its clients.
const LOOKUPS: u32 = 2;

async fn state_is_recovered_after_all_gateways_are_killed(keeper: &impl Keeper) {
    let mut cluster = gateways(keeper, Keeps::OnDisk).await;
    let mut witness = Witness::start(cluster.places()).await;
    witness.goes_on(&ALL).await;
    ALL.into_iter().for_each(|id| cluster.kill9(id));
    // Each gateway also recovers its node id, which the witness relies on.
    for id in ALL {
        cluster.restart(id).await;
    }
    cluster.wait_ready().await;
    witness.goes_on(&ALL).await;
    witness.finish(&ALL).await;
}

#[tokio::test]
async fn gateway_waiting_for_its_lease_exits_on_sigterm() {
    let etcd = Etcd::start(1).await;
    let _first = gateways(&etcd, Keeps::Memory).await;
    // With a `NOSPACE` alarm, etcd refuses writes but serves reads.
    let full = json!({ "action": "ACTIVATE", "alarm": "NOSPACE" });
    etcd.ask(0, "maintenance/alarm", &full).await;
    let mut late = Server::begin(9, vec![format!("--log={}", etcd.address("it"))]);
    late.says("cannot join the log yet").await;
    late.terminate();
    assert_eq!(late.exited().await.code(), Some(1));
}

#[tokio::test]
async fn gateway_reads_the_store_url_from_its_configuration_file() {
    let (etcd, folder) = (Etcd::start(1).await, new_directory());
    let text = format!("listen = '127.0.0.1:0'\n[gateway]\nlog = '{}'\n", etcd.address("it"));
    fs::write(folder.path().join("rollcall.toml"), text).expect("the folder is new");
    let command = ["gateway", "--config", "rollcall.toml"];
    let mut gateway = Running::start_in(folder.path(), &command, &[]);
    assert!(parse_ready_line(&gateway.line().await).is_some());
    gateway.interrupt();
    assert_eq!(gateway.finished().await.code, Some(0));
}

/// Gateways request snapshots on the client port, so `/peer` exists there and requires authentication.
#[tokio::test]
async fn gateway_with_listen_inside_keeps_the_peer_route_on_its_client_port() {
    let etcd = Etcd::start(1).await;
    let flags = [&format!("--log={}", etcd.address("it")), "--listen-inside", "127.0.0.1:0"];
    let mut server = Server::begin(1, flags.map(str::to_owned).to_vec());
    server.listens().await;
    assert_eq!(http::get(&server, "/peer").await.status, 403);
}
