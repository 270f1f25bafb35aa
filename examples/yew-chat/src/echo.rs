//! A member that runs in a Web Worker, where the client has no `window`, and repeats lines that start with `/echo`.

use futures::StreamExt as _;
use serde::Deserialize as _;
use wasm_bindgen::prelude::*;

use crate::Line;
use crate::settings::Settings;

/// Joins as `echo`, and answers until the room ends.
#[wasm_bindgen]
pub async fn echo(server: String, token_url: Option<String>, query: &str) -> Result<(), JsError> {
    let settings = Settings::new(server, token_url, query);
    let room = settings.connect().await?.join(&settings.room, "echo").await?;
    let mut events = room.events();
    while let Some(change) = events.next().await {
        if let Ok(line) = Line::deserialize(&change.data)
            && let Some(text) = line.text.strip_prefix("/echo ")
        {
            room.send(Line { text: text.to_owned() }).await?;
        }
    }
    Ok(())
}
