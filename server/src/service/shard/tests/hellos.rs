//! Tests that new handshakes slow down while many sessions are late.

use std::pin::pin;
use std::time::Duration;

use rollcall_replica::Refused;
use rollcall_shared::id::RequestId;
use tokio::time::{advance, timeout};

use super::*;
use crate::limits::handshakes::{Handshakes, Lane};

const HELLO: &str = r#"{"type":"Hello","id":2,"payload":{}}"#;
const WRITE: &str = r#"{"type":"GetSequenceNumber","id":1}"#;
const CROWD: usize = 200;
const LONG: Duration = Duration::from_secs(1);

/// Opens connections that send these requests, which the backend does not answer.
fn connect(shard: &Shard, count: usize, requests: &[&str]) -> Vec<Rc<Link>> {
    let address = "127.0.0.1:1".parse().unwrap();
    let open = |_| {
        let sink = Rc::new(Native::new(shard.context()));
        let link = shard.links.open(address, UrlChoice::at(address), sink);
        requests.iter().for_each(|request| shard.handle_text(&link, request, 1));
        link
    };
    (0..count).map(open).collect()
}

/// How many of a crowd's handshakes start within 95 ms, if each arrives alone.
async fn turns(shard: &Shard) -> usize {
    let handshakes = Handshakes::new(Default::default(), Rc::clone(&shard.links.hellos));
    let mut started = 0;
    let arrivals = async {
        for _ in 0..CROWD {
            handshakes.handle_arrivals(1);
            handshakes.turn(Lane::Client, [192, 0, 2, 1].into()).await;
            started += 1;
        }
    };
    let running = async {
        futures::future::select(pin!(arrivals), pin!(handshakes.run(|| true))).await;
    };
    let _ = timeout(Duration::from_millis(95), running).await;
    started
}

#[tokio::test(start_paused = true)]
async fn handshakes_slow_down_until_late_hellos_are_answered_or_abandoned() {
    let (backend, shard, _) = shard(true);
    let links = connect(&shard, CROWD, &[HELLO]);
    assert_eq!(turns(&shard).await, CROWD, "a burst is not late yet");

    advance(LONG).await;
    assert!((5..=10).contains(&turns(&shard).await));

    let refuse = |link: &Rc<Link>| ClientOutput::Refused {
        link: link.id(),
        request: RequestId(2),
        why: Refused::NoQuorum,
    };
    shard.handle_delivery(delivery_with(&backend, links.iter().map(refuse).collect()));
    assert_eq!(turns(&shard).await, CROWD);

    let links = connect(&shard, CROWD, &[HELLO]);
    advance(LONG).await;
    links.into_iter().for_each(|link| shard.unlink(&link));
    assert_eq!(turns(&shard).await, CROWD);
}

#[tokio::test(start_paused = true)]
async fn a_few_late_hellos_or_those_behind_their_own_writes_slow_nothing() {
    let (_, shard, _) = shard(true);
    connect(&shard, 100, &[HELLO]);
    connect(&shard, CROWD, &[WRITE, HELLO]);

    advance(LONG).await;
    assert_eq!(turns(&shard).await, CROWD);
}
