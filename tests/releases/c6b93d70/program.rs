//! A chat that uses the Rust client for summaries of reactions, room groups, imports and direct messages.

use std::{error::Error, time::Duration};

use futures::{Stream, StreamExt as _};
use rollcall_client::{Builder, Client, Code, ErrorCode, Revision, RoomChange, RoomEventKind};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

pub(crate) async fn run(url: String) -> Outcome {
    let builder = Client::builder().servers([url]).timeout(Duration::from_secs(60));
    let ann = builder.clone().token("token-of-ann").connect().await?;
    let backend = builder.clone().token("token-of-backend").connect().await?;
    summarize(&ann, &backend).await?;
    count_imported_message(&ann, &backend).await?;
    delete_direct_message(&ann, builder.clone()).await?;
    use_room_groups(builder).await?;
    ann.close().await;
    backend.close().await;
    Ok(())
}

/// Skips the events of other kinds.
async fn next(
    events: &mut (impl Stream<Item = RoomChange> + Unpin),
    kind: RoomEventKind,
) -> Outcome<RoomChange> {
    while let Some(change) = events.next().await {
        if change.kind == kind {
            return Ok(change);
        }
    }
    Err("the stream ended".into())
}

async fn summarize(ann: &Client, backend: &Client) -> Outcome {
    let room = "chat/summary";
    let message = backend.publish(room, "Lunch?").await?.ok_or("a revision")?;
    backend.react(room, message, "bob", "🍕").await?;
    let member = ann.join(room, "ann").history(1).reaction_summary(true).await?;
    let mut list = member.message_list();
    member.react(message, "🍕").await?;
    let reaction = next(&mut list, RoomEventKind::Reacted).await?.reaction.ok_or("the reaction")?;
    assert_eq!(reaction.count, Some(2));
    let (key, count) = list.messages()[0].reaction_summary[0].clone();
    assert_eq!((key.as_str(), count.count, count.own), ("🍕", 2, Some(true)));

    let page = backend.messages(room).reaction_summary(Some("bob")).await?;
    let (_, count) = &page.messages[0].reaction_summary[0];
    assert_eq!((count.own, count.names.as_ref().map(Vec::len)), (Some(true), Some(2)));

    let mut feed =
        backend.listen(room).history(1).reaction_summary(Some("eve")).into_list().await?;
    feed.load_newest(1).await?;
    assert_ne!(feed.messages()[0].reaction_summary[0].1.own, Some(true));
    Ok(member.leave().await?)
}

async fn count_imported_message(ann: &Client, backend: &Client) -> Outcome {
    let room = "chat/import";
    let mut list = ann.listen(room).into_list().await?;
    backend.publish(room, "old").from("ann").original_sent_at_ms(1_500_000_000_000).await?;
    assert!(next(&mut list, RoomEventKind::Message).await?.imported);
    assert_eq!(ann.counts([(room, Revision(0))]).by("ann").await?[0].count, 1);
    Ok(())
}

async fn delete_direct_message(ann: &Client, builder: Builder) -> Outcome {
    let bob = builder.token("token-of-bob").connect().await?;
    let recipient = bob.join("chat/direct", "bob").await?;
    let mut list = recipient.message_list();
    let author = ann.join("chat/direct", "ann").await?;
    let message = author.send_to("bob", "psst").await?.revision;
    next(&mut list, RoomEventKind::Message).await?;
    let deletion = author.delete(message).await?;
    assert_eq!(next(&mut list, RoomEventKind::Deleted).await?.revision, deletion);
    assert!(list.messages().is_empty());
    bob.close().await;
    Ok(author.leave().await?)
}

async fn use_room_groups(builder: Builder) -> Outcome {
    let eve = builder.token("token-of-eve").connect().await?;
    let groups = eve.rights().and_then(|rights| rights.room_groups).ok_or("the groups")?;
    assert_eq!((groups[0].rooms[0].as_str(), groups[0].send), ("stage/1", Some(true)));
    eve.join("stage/1", "eve").await?.send("allowed").await?;
    let error = eve.join("stage/2", "eve").await?.send("muted").await.err().ok_or("a refusal")?;
    assert_eq!(error.code, Code::Refused(ErrorCode::Forbidden));
    eve.close().await;
    Ok(())
}
