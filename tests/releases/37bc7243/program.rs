//! A viewer that signs its token with a secret, and joins without presence with the Rust client.

use std::{error::Error, path::Path, time::Duration};

use futures::StreamExt as _;
use rollcall_client::{Client, RoomEventKind};
use rollcall_server::auth::issue::{SigningSecret, Wish};
use serde_json::json;

pub(crate) async fn run(url: String, secret_file: &Path) -> Result<(), Box<dyn Error>> {
    let secret = SigningSecret::open(secret_file)?;
    assert_eq!(secret.warning(), None);
    let rights = json!({ "register": ["*/{sub}"], "watch": ["*"] });
    let wish =
        Wish { subject: "zoe", seconds: 3600, issuer: None, audience: None, rights: Some(&rights) };
    let builder = Client::builder().servers([url]).timeout(Duration::from_secs(60));
    let zoe = builder.clone().token(secret.sign(&wish)?).connect().await?;
    let bob = builder.token("token-of-bob").connect().await?;

    let viewer = zoe.join("chat/live", "zoe").presence(false).await?;
    let mut list = viewer.message_list();
    let host = bob.join("chat/live", "bob").presence(true).await?;
    host.send("welcome").await?;
    assert_eq!(list.next().await.ok_or("the stream ended")?.kind, RoomEventKind::Message);
    assert!(viewer.current_members().await.is_empty());
    assert!(host.current_members().await.contains_key("zoe"));
    zoe.close().await;
    bob.close().await;
    Ok(())
}
