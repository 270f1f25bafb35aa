//! The message list, and the parts of feeds and unread counts that the scenarios do not reach.

use std::future::ready;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, future::join_all};
use rollcall_client::{Client, MessageList, Revision, RoomEventKind};
use rollcall_tests::{
    proxy::Network,
    server::{Server, StorageMode},
    tokens::{self, Issuer},
    wire::within,
};
use serde_json::json;
use tokio::sync::watch;

#[tokio::test]
async fn a_message_list_stays_contiguous_and_bounded() {
    let server = Server::with_long_timeouts();
    let client = connect(&server.url()).await;
    let mut sent = Vec::new();
    for _ in 0..11 {
        sent.extend(join_all((0..100).map(|_| publish(&client, "a"))).await);
    }
    let room = client.join("a", "ann").history(10).await.unwrap();
    let mut list = room.message_list();
    // The unread initial history must not repeat what a page has brought.
    list.load_older(500).await.unwrap();
    sent.push(publish(&client, "a").await);
    read_until(&mut list, sent[1100]).await;
    assert_shows(&list, &sent[600..], (true, false));
    list.load_older(500).await.unwrap();
    assert_shows(&list, &sent[100..1100], (true, true));
    list.load_older(500).await.unwrap();
    sent.push(publish(&client, "a").await);
    read_until(&mut list, sent[1101]).await;
    assert_shows(&list, &sent[..1000], (false, true));
    list.load_newer(500).await.unwrap();
    sent.push(publish(&client, "a").await);
    read_until(&mut list, sent[1102]).await;
    assert_shows(&list, &sent[103..], (true, false));
    assert!(list.open_at(sent[5], 4).await.unwrap());
    assert_shows(&list, &sent[4..8], (true, true));
    assert!(list.open_at(sent[1101], 1).await.unwrap());
    assert_shows(&list, &sent[1101..1102], (true, true));
    assert_eq!(list.load_older(501).await.unwrap_err().field.as_deref(), Some("limit"));
}

#[tokio::test]
async fn loaded_messages_get_their_changes_live_and_after_a_gap() {
    let network = Network::new();
    let proxy = network.open();
    let url = format!("ws://{}/ws", proxy.address());
    let server = Server::advertised(&url, &["--history-changes", "0", "--heartbeat-ms", "120000"]);
    proxy.set_target(server.address());
    let mut app = rollcall_tests::wire::Client::new(&server).await;
    let client = connect(&url).await;
    let sent = join_all((0..3).map(|_| publish(&client, "a"))).await;
    let mut list = client.listen("a").reactions(true).into_list().await.unwrap();
    list.load_older(50).await.unwrap();
    for (round, by) in ["ann", "bob"].into_iter().enumerate() {
        if round == 1 {
            proxy.stall();
        }
        app.call("DeleteMessage", json!({ "room": "a", "revision": sent[round] })).await;
        app.call("EditMessage", json!({ "room": "a", "revision": sent[2], "data": by })).await;
        app.call("React", json!({ "room": "a", "revision": sent[2], "by": by, "key": by })).await;
        // Without a timely response, the client replaces the stalled connection.
        client.get_status().await.unwrap();
        within("three changes", list.by_ref().take(3).count()).await;
        assert_shows(&list, &sent[round + 1..], (false, false));
        let last = list.messages().last().unwrap();
        assert_eq!(last.data, by);
        assert_eq!(last.reactions[round..], [(by.to_owned(), vec![by.to_owned()])]);
    }
    assert_eq!(list.events().gaps(), 1);
}

#[tokio::test]
async fn a_list_in_the_past_continues_after_an_eviction_and_a_cluster_reset() {
    let mut server = Server::with_storage(StorageMode::Memory, &["--room-message-bytes=4000"]);
    let client = connect(&server.url()).await;
    let sent = join_all((0..3).map(|_| publish(&client, "a"))).await;
    let mut list = client.listen("a").into_list().await.unwrap();
    list.open_at(sent[0], 2).await.unwrap();
    let sent = join_all((0..100).map(|_| publish(&client, "a"))).await;
    list.load_newer(1).await.unwrap();
    let oldest = client.messages("a").limit(100).await.unwrap().messages[0].revision;
    assert_shows(&list, &[oldest], (true, true));
    read_until(&mut list, sent[99]).await;

    server.restart();
    client.get_status().await.unwrap();
    let first = publish(&client, "a").await;
    read_until(&mut list, first).await;
    list.load_newer(50).await.unwrap();
    let second = publish(&client, "a").await;
    read_until(&mut list, second).await;
    assert_shows(&list, &[first, second], (false, false));
}

#[tokio::test]
async fn notifications_outlive_the_rooms_of_their_feed() {
    let server = Server::with_long_timeouts();
    let client = connect(&server.url()).await;
    let listen = client.listen_rooms(["a"]).with_notifications_for("ann");
    let mut feed = listen.into_feed().await.unwrap();
    publish(&client, "a").await;
    client.publish_to_user("ann", 1).await.unwrap();
    feed.remove(["a"]).await.unwrap();
    client.publish_to_user("ann", 2).await.unwrap();
    for data in [1, 2] {
        let event = within("a notification", feed.next()).await.unwrap();
        assert_eq!((event.user.as_deref(), event.data), (Some("ann"), json!(data)));
    }
    let mut empty = client.listen_rooms([""; 0]).into_feed().await.unwrap();
    client.close().await;
    assert_eq!(within("the end", empty.next()).await, None);
}

#[tokio::test]
async fn feeds_and_counts_continue_without_forbidden_rooms() {
    let issuer = Issuer::new("chat");
    let keys = [("keys.json", &*tokens::keys(&[&issuer]))];
    let server = Server::with_auth("[auth]\nkeys = 'keys.json'\n", &keys, &[]);
    let sign = |rooms: [&str; 3]| {
        let rights = json!({ "rooms": rooms, "publish": ["b"] });
        issuer.sign(&json!({ "sub": "ann", "exp": tokens::now() + 600, "rollcall": rights }))
    };
    let (token, tokens) = watch::channel(sign(["read", "a", "b"]));
    let get_token = move || ready(Ok::<_, String>(tokens.borrow().clone()));
    let client =
        Client::builder().servers([server.url()]).get_token(get_token).connect().await.unwrap();
    let strict = client.listen_rooms(["b"]).into_feed().await.unwrap();
    let error = strict.add(["b", "a", "c"]).await.unwrap_err();
    assert_eq!((error.field.as_deref(), strict.rooms().len()), (Some("rooms[2]"), 1));
    let mut feed = client.listen_rooms(["a"]).partial(true).into_feed().await.unwrap();
    feed.add(["b", "c"]).await.unwrap();
    let unread = client.unread(["a", "b", "c"], "read").await.unwrap();
    assert!(unread.counts()["c"].error.is_some());

    token.send_replace(sign(["read", "b", "c"]));
    client.refresh_token().await.unwrap();
    for room in ["c", "a"] {
        let event = within("a loss", feed.next()).await.unwrap();
        assert_eq!((event.kind, event.room.as_deref()), (RoomEventKind::Lost, Some(room)));
    }
    unread.add(["c"]).await.unwrap();
    let sent = publish(&client, "b").await;
    assert_eq!(within("a message", feed.next()).await.unwrap().revision, sent);
    let mut settled =
        unread.changes().filter(|it| ready(it["a"].error.is_some() && it["b"].count == 1));
    assert_eq!(within("the counts", settled.next()).await.unwrap()["c"].error, None);
}

#[tokio::test]
async fn a_message_can_be_marked_read_before_the_unread_handle_has_it() {
    let server = Server::with_long_timeouts();
    let client = connect(&server.url()).await;
    let mut room = client.listen("a").await.unwrap();
    let unread = client.unread(["a"], "read").name("ann").await.unwrap();
    // The message wakes this task before the handle's, because the room subscribed first.
    let read = async move {
        let message = within("the message", room.next()).await.unwrap();
        unread.mark_read("a", None).await.unwrap();
        assert_eq!(unread.counts()["a"].marker, message.revision);
    };
    tokio::join!(tokio::spawn(read), publish(&client, "a")).0.unwrap();
}

#[tokio::test]
async fn a_future_revision_cannot_be_marked_read() {
    let server = Server::with_long_timeouts();
    let client = connect(&server.url()).await;
    let unread = client.unread(["a"], "read").name("ann").await.unwrap();
    let unseen = publish(&client, "b").await;
    let error = unread.mark_read("a", Revision(unseen.0 + 1000)).await.unwrap_err();
    assert_eq!((error.field.as_deref(), unread.counts()["a"].marker.0), (Some("revision"), 0));
    unread.mark_read("a", unseen).await.unwrap();
    assert_eq!(unread.counts()["a"].marker, unseen);
}

#[tokio::test]
async fn rooms_are_counted_although_adding_them_was_cancelled() {
    let server = Server::with_long_timeouts();
    let client = connect(&server.url()).await;
    let unread = client.unread(["a"], "read").name("ann").await.unwrap();
    publish(&client, "b").await;
    assert!(unread.add(["b"]).now_or_never().is_none());
    let mut counted = unread.changes().filter(|it| ready(it.contains_key("b")));
    assert_eq!(within("the count", counted.next()).await.unwrap()["b"].count, 1);
}

#[tokio::test]
async fn counts_get_a_token_for_their_refused_rooms() {
    let issuer = Issuer::new("chat");
    let keys = [("keys.json", &*tokens::keys(&[&issuer]))];
    let server = Server::with_auth("[auth]\nkeys = 'keys.json'\n", &keys, &[]);
    let builder = Client::builder().servers([server.url()]).timeout(Duration::from_secs(20));
    let builder = builder.get_token_for_rooms(move |_, rooms| {
        let rights = json!({ "rooms": rooms.refused });
        let claims = json!({ "sub": "ann", "exp": tokens::now() + 600, "rollcall": rights });
        ready(Ok::<_, String>(issuer.sign(&claims)))
    });
    let client = builder.connect().await.unwrap();
    let count = |rooms: std::ops::Range<u32>| {
        client.counts(rooms.map(|it| (format!("r{it}"), Revision(0)))).into_future()
    };
    // The second request is in flight when the refusal of the first asks for a token.
    let (mut first, mut second) = (count(0..1), count(1..2));
    assert!(futures::poll!(&mut first).is_pending());
    client.ping().await.unwrap();
    assert!(futures::poll!(&mut second).is_pending());
    futures::future::try_join(first, second).await.unwrap();
    for (rooms, expected) in [(10..610, 600), (1000..1256, 256), (1000..1257, 257)] {
        assert_eq!(count(rooms).await.unwrap().len(), expected);
    }
}

async fn connect(url: &str) -> Client {
    Client::builder().servers([url]).timeout(Duration::from_secs(20)).connect().await.unwrap()
}

async fn publish(client: &Client, room: &str) -> Revision {
    client.publish(room, 0).await.unwrap().unwrap()
}

async fn read_until(list: &mut MessageList, revision: Revision) {
    while within("a message", list.next()).await.unwrap().revision != revision {}
}

#[track_caller]
fn assert_shows(list: &MessageList, revisions: &[Revision], older_and_newer: (bool, bool)) {
    assert_eq!(list.messages().iter().map(|it| it.revision).collect::<Vec<_>>(), revisions);
    assert_eq!((list.has_older(), list.has_newer()), older_and_newer);
}
