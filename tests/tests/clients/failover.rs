//! Servers fail one at a time, with each kind of fault. No client request may fail, and every subscriber must
//! receive each change once and in order.

use rollcall_tests::{cluster::Cluster, crowd::Crowd, fault::Fault};

const CALLERS: usize = 6;

#[tokio::test]
async fn no_request_fails_during_a_rolling_restart() {
    each_in_turn(Fault::Restart).await;
}

#[tokio::test]
async fn no_request_fails_while_each_server_is_killed() {
    each_in_turn(Fault::Kill).await;
}

#[tokio::test]
async fn no_request_fails_while_each_server_is_paused() {
    each_in_turn(Fault::Stop).await;
}

#[tokio::test]
async fn no_request_fails_while_each_server_is_partitioned() {
    each_in_turn(Fault::Cut).await;
}

/// Injects and repairs the fault on each of three servers while clients send requests and subscribe.
async fn each_in_turn(fault: Fault) {
    let mut cluster = Cluster::strict(3, &[]).await;
    let crowd = Crowd::start(&cluster, CALLERS, CALLERS).await;
    for id in cluster.running() {
        fault.begin(&mut cluster, id).await;
        if fault == Fault::Cut {
            cluster.leader_among(&cluster.others(id)).await;
        }
        crowd.goes_on().await;
        fault.end(&mut cluster, id).await;
        crowd.goes_on().await;
    }
    let outcome = crowd.finish().await;
    outcome.nothing_was_done_twice();
    assert!(outcome.followed.iter().all(|one| one.changes > 0), "changes were told");
}
