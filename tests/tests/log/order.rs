//! All gateways receive the same log entries in the same order, including joins and lease expiries, and learn of
//! trims.

use std::time::Duration;

use rollcall_log_store::{
    BATCH_BYTES_MAX, Entry, Event, Gateway as Known, Request, Settings, open,
};
use rollcall_shared::id::NodeId;
use rollcall_tests::{for_both, keeper::Keeper, wire::eventually};

use crate::gateway::{Gateway, is_batch};

pub(crate) fn settings(keeper: &impl Keeper, name: &str) -> Settings {
    let address = keeper.address(name).parse().expect("it is an address");
    Settings { lease: Duration::from_secs(2), ..Settings::new(address) }
}

for_both! {
    all_gateways_receive_the_same_entries_in_the_same_order
    lease_ends_with_its_gateway_and_frees_the_node_id
    following_from_a_trimmed_position_reports_trimmed
}

async fn all_gateways_receive_the_same_entries_in_the_same_order(keeper: &impl Keeper) {
    let (mut ann, first) = Gateway::join(settings(keeper, "a"), "ann").await;
    let (mut bob, second) = Gateway::join(settings(keeper, "a"), "bob").await;
    assert_eq!((first, second), (NodeId(1), NodeId(2)));
    // A second directory in the same log store is independent.
    let (mut other, first) = Gateway::join(settings(keeper, "b"), "other").await;
    assert_eq!(first, NodeId(1));
    other.append("of another directory").await;

    let say = async |gateway: &mut Gateway, who: &str| {
        for number in 1..=40 {
            gateway.append(format!("{who} {number}")).await;
        }
    };
    tokio::join!(say(&mut ann, "ann"), say(&mut bob, "bob"));
    ann.append(vec![7; BATCH_BYTES_MAX]).await;
    ann.append(vec![8; BATCH_BYTES_MAX]).await;
    ann.append("the end").await;
    let Event::Entry { at: end, .. } = ann.hears("the end", is_batch("the end")).await else {
        panic!("no entry")
    };
    assert_eq!(bob.read_point(1).await, end);

    let mut late = Gateway::follow(settings(keeper, "a")).await;
    for gateway in [&mut bob, &mut late] {
        gateway.hears("the end", is_batch("the end")).await;
        assert!(gateway.entries() == ann.entries(), "they have heard different things");
    }
    let entries = ann.entries();
    assert!(entries.is_sorted_by(|(a, _), (b, _)| a < b), "positions do not grow");
    assert_eq!(entries.len(), 2 + 80 + 3);
    for who in ["ann", "bob"] {
        let said = entries.iter().filter_map(|(_, entry)| match entry {
            Entry::Batch { bytes } => {
                str::from_utf8(bytes).ok()?.strip_prefix(who)?.trim().parse::<u64>().ok()
            }
            _ => None,
        });
        assert!(said.eq(1..=40), "what {who} said is not in order");
    }
}

async fn lease_ends_with_its_gateway_and_frees_the_node_id(keeper: &impl Keeper) {
    let (mut ann, _) = Gateway::join(settings(keeper, ""), "ann").await;
    let (mut bob, second) = Gateway::join(settings(keeper, ""), "bob").await;
    let log = open(settings(keeper, ""), b"too late".to_vec()).await.expect("it is there");
    assert_eq!(log.base, "base");
    let known = log.gateways().await.expect("it is there");
    let says =
        |gateway: &Known| (gateway.node.0, String::from_utf8_lossy(&gateway.about).into_owned());
    assert_eq!(known.iter().map(says).collect::<Vec<_>>(), [(1, "ann".into()), (2, "bob".into())]);

    let is_gone = |event: &Event| {
        matches!(event, Event::Entry { entry: Entry::Gone { node: NodeId(2) }, .. })
    };
    // Pause bob's gateway for longer than its lease.
    let stopped = bob.stop();
    ann.hears("bob is gone", is_gone).await;
    let (_eve, third) = Gateway::join(settings(keeper, ""), "eve").await;
    assert_eq!(third, second);
    drop(stopped);
    bob.hears("it is gone itself", is_gone).await;
    assert_eq!(bob.take_place("bob again").await, NodeId(3));

    // On shutdown, bob releases his second lease.
    bob.leave();
    let is_gone = |event: &Event| {
        matches!(event, Event::Entry { entry: Entry::Gone { node: NodeId(3) }, .. })
    };
    ann.hears("bob has left", is_gone).await;
    assert_eq!(
        ann.count(|event| matches!(event, Event::Entry { entry: Entry::Gone { .. }, .. })),
        2
    );
}

async fn following_from_a_trimmed_position_reports_trimmed(keeper: &impl Keeper) {
    let (mut ann, _) = Gateway::join(settings(keeper, "x"), "ann").await;
    for text in ["one", "two", "three"] {
        ann.append(text).await;
    }
    let through = ann.read_point(1).await;
    ann.ask(Request::Trim { through }).await;
    let mut late = Gateway::follow(settings(keeper, "x")).await;
    eventually("the log is trimmed", async || {
        late.ask(Request::Follow { after: through - 1 }).await;
        late.ask(Request::ReadPoint { ticket: 1 }).await;
        match late.count(|event| *event == Event::Trimmed) {
            0 => Err("nobody says so".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    // Following from the trim point misses nothing.
    late.ask(Request::Follow { after: through }).await;
    ann.append("four").await;
    late.hears("what comes next", is_batch("four")).await;

    // A trim does not affect a follower that is up to date.
    let through = ann.read_point(2).await;
    ann.ask(Request::Trim { through }).await;
    ann.append("five").await;
    late.hears("what comes next", is_batch("five")).await;
    let later = Gateway::follow(settings(keeper, "x")).await;
    eventually("all of it is trimmed", async || {
        later.ask(Request::Follow { after: through - 1 }).await;
        later.ask(Request::ReadPoint { ticket: 1 }).await;
        match later.count(|event| *event == Event::Trimmed) {
            0 => Err("nobody says so".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    assert_eq!(ann.count(|event| *event == Event::Trimmed), 0);
}
