//! A tenant's back end and a metrics collector read their permissions, and a member sends JSON with a key that
//! `serde_json` reserves.

use std::{error::Error, time::Duration};

use futures::StreamExt as _;
use rollcall_client::{Client, Data, RoomEventKind};
use rollcall_shared::Rights;

const RESERVED: &str = r#"{"$serde_json::private::RawValue":"text"}"#;

pub(crate) async fn run(url: String) -> Result<(), Box<dyn Error>> {
    let builder = Client::builder().servers([url]).timeout(Duration::from_secs(60));
    let tenant = builder.clone().token("token-of-acme").connect().await?;
    let rights: Rights = tenant.rights().ok_or("no permissions")?;
    assert_eq!(rights.revoke_users, Some(vec!["acme:*".to_owned()]));
    assert_ne!(rights.metrics, Some(true));

    let collector = builder.clone().token("token-of-prometheus").connect().await?;
    assert_eq!(collector.rights().ok_or("no permissions")?.metrics, Some(true));

    let ann = builder.token("token-of-ann").connect().await?;
    let (room, mut events) = ann.join("chat/json", "ann").without_backlog().await?;
    room.send(serde_json::from_str::<Data>(RESERVED)?).await?;
    let message = loop {
        let change = events.next().await.ok_or("the stream ended")?;
        if change.kind == RoomEventKind::Message {
            break change;
        }
    };
    assert_eq!(serde_json::to_string(&message.parse::<Data>()?)?, RESERVED);

    for client in [tenant, collector, ann] {
        client.close().await;
    }
    Ok(())
}
