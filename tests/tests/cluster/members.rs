//! Adding and removing servers while clients use the cluster.

use rollcall_client::{Client, Ip, Registration};
use rollcall_tests::{
    cluster::Cluster,
    command::run,
    server::{Server, StorageMode},
    witness::Witness,
};

#[tokio::test]
async fn registration_survives_growing_to_five_and_shrinking_to_three() {
    let mut cluster = Cluster::direct(1, StorageMode::OnDisk).await;
    // The client's only seed is server 1, which is removed later.
    let ann =
        Client::builder().servers([cluster.url(1)]).connect().await.expect("the client connects");
    let registered = ann.connect_user("ann", Registration::new(Ip::Observed, 1)).await;
    let registered = registered.expect("the registration succeeds");
    for id in 2..=3 {
        cluster.join(id, StorageMode::OnDisk).await;
    }
    let mut witness = Witness::start(cluster.endpoints()).await;
    for id in 4..=5 {
        cluster.join(id, StorageMode::OnDisk).await;
        witness.wait_for_progress(&[1, 2, 3]).await;
    }
    // Remove two servers, one of them dead, then replace server 1 with a new one.
    cluster.kill9(4);
    cluster.leave(4).await;
    cluster.leave(5).await;
    witness.wait_for_progress(&[1, 2, 3]).await;
    witness.finish(&[1, 2, 3]).await;
    cluster.join(6, StorageMode::OnDisk).await;
    cluster.leave(1).await;
    let leader = cluster.leader().await;
    cluster.kill9(leader);
    let answer = ann.get_user_address(&["ann"]).await.expect("the others serve");
    assert_eq!(answer.users[0].addresses[0].revision, registered.revision, "ann stayed online");
}

#[tokio::test]
async fn a_server_can_be_asked_to_remove_itself() {
    let mut cluster = Cluster::direct(3, StorageMode::Memory).await;
    let mut remaining = vec![1, 2, 3];
    for is_leader in [false, true] {
        let leader = cluster.leader_among(&remaining).await;
        let id = *remaining.iter().find(|id| (**id == leader) == is_leader).unwrap();
        let done = run(&["member", "remove", &id.to_string(), "--server", &cluster.url(id)]).await;
        let expected = format!("server {id} was removed\n");
        assert_eq!((done.code, done.stdout), (Some(0), expected), "{}", done.stderr);
        cluster.wait_for_failure(id).await;
        remaining.retain(|it| *it != id);
    }
    let list = run(&["member", "list", "--server", &cluster.url(remaining[0])]).await;
    assert_eq!(list.stdout.lines().count(), 1, "{}", list.stdout);
}

#[tokio::test]
async fn unsafe_membership_changes_are_refused() {
    let cluster = Cluster::direct(2, StorageMode::Memory).await;
    let url = cluster.url(1);
    let run_command = async |what: &[&str]| {
        let done = run(&[&["member"], what, &["--server", &url]].concat()).await;
        (done.code, done.stderr)
    };
    let own = format!("ws://{}/peer", cluster.address(2));
    for (what, why) in [
        (["remove", "7"], "server 7 is not a member"),
        (["add", "2=ws://127.0.0.1:9/peer"], "server 2 is already a member"),
        (["add", &format!("3={own}")], "server 2 already uses that address"),
        (["add", "3=ws://10.0.0.3:7101/peer"], "--cluster-secret"),
        (["add", "3=ws://127.0.0.1:1/peer"], "cannot connect to ws://127.0.0.1:1/peer"),
        (["move", "2=ws://127.0.0.1:1/peer"], "cannot connect to ws://127.0.0.1:1/peer"),
    ] {
        let (code, stderr) = run_command(&what).await;
        assert_eq!(code, Some(1), "{stderr}");
        assert!(stderr.contains(why), "{what:?}: {stderr}");
    }
    let list = run(&["member", "list", "--server", &url]).await;
    assert_eq!(list.stdout.lines().count(), 2, "{}", list.stdout);
    let alone = Server::start();
    let last = run(&["member", "remove", "1", "--server", &alone.url()]).await;
    assert_eq!(last.code, Some(1), "{}", last.stderr);
    assert!(last.stderr.contains("cannot remove the only server"), "{}", last.stderr);
}
