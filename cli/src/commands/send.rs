//! `rollcall send`: sends messages as a registered user, for use in scripts.

use std::cell::Cell;

use clap::Args;
use rollcall_client::{Client, Registration};
use rollcall_shared::id::Username;
use rollcall_shared::json::exact;
use rollcall_shared::meta::Data;
use serde_json::json;

use super::batches::{BatchError, for_each_batch};
use super::client;
use super::signals::{Signals, interrupted};
use crate::output;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values;

/// Send a message to a room or a user
///
/// Registers NAME, publishes the message to the subscribers of that name or to one user, and
/// unregisters. To send to a room, use a NAME with the room's prefix, such as `general/ci`. Without
/// TEXT, sends each line of standard input. Text is sent as `{"text": …}`, the format of
/// `rollcall join` and the example pages; --data sends any JSON value. With --json, prints each
/// response payload.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Send {
    /// Send as this username; for the room `general`, use a name such as `general/ci`
    #[arg(value_name = "NAME", value_parser = values::username)]
    name: Username,
    /// Send this text
    #[arg(value_name = "TEXT", conflicts_with = "data")]
    text: Option<String>,
    /// Send this JSON value, up to the room's data_bytes (16 KiB by default); with `-`, send each
    /// line of standard input as JSON
    #[arg(long, value_name = "JSON", value_parser = data_source)]
    data: Option<Source>,
    /// Send only to this user, who must be subscribed to direct messages [default: all subscribers]
    #[arg(long, value_name = "NAME", value_parser = values::username)]
    to: Option<Username>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Where a command takes its messages from.
#[derive(Clone, Debug)]
pub(super) enum Source {
    Given(Data),
    TextLines,
    JsonLines,
}

impl Source {
    pub(super) fn choose(data: Option<&Self>, text: Option<&str>) -> Self {
        match (data, text) {
            (Some(source), _) => source.clone(),
            (None, Some(text)) => Self::Given(text_message(text)),
            (None, None) => Self::TextLines,
        }
    }

    /// Converts input lines to messages. `first` is the number of the first line.
    fn parse(&self, lines: &[String], first: usize) -> Result<Vec<Data>, Failure> {
        if matches!(self, Self::TextLines) {
            return Ok(lines.iter().map(|line| text_message(line)).collect());
        }
        let filled = lines.iter().zip(first..).filter(|(line, _)| !line.trim().is_empty());
        filled.map(|(line, number)| json_line(line, number)).collect()
    }
}

/// Parses the value of `--data`.
pub(super) fn data_source(text: &str) -> Result<Source, serde_json::Error> {
    if text == "-" { Ok(Source::JsonLines) } else { json_value(text).map(Source::Given) }
}

/// Validates JSON and keeps its text, because parsing would round large and precise numbers.
/// Whitespace between tokens is removed, so that it does not count towards the size limit.
pub(super) fn json_value(text: &str) -> Result<Data, serde_json::Error> {
    let text = rollcall_io::text::decode(text.as_bytes()).map_err(serde_json::Error::io)?;
    let mut compact = text.into_owned();
    exact::validate(&compact)?;

    let mut is_in_string = false;
    let mut is_escaped = false;
    compact.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    Ok(Data::trusted(&compact))
}

/// Wraps a line of text in the message format `{"text": …}`.
pub(super) fn text_message(text: &str) -> Data {
    Data::trusted(&json!({ "text": text }).to_string())
}

/// Passes the messages of `source` to `send`, from 1 to `max_batch` at once. A signal before the
/// end of the input is a failure, because unread lines may be waiting.
pub(super) async fn send_messages(
    source: Source,
    max_batch: usize,
    signals: &mut Signals,
    mut send: impl AsyncFnMut(Vec<Data>) -> Result<(), BatchError>,
) -> Result<(), Failure> {
    if let Source::Given(data) = source {
        return signals
            .unless_interrupted(send(vec![data]), "the message may or may not have been sent")
            .await;
    }

    let finished = Cell::new(0);
    let started = Cell::new(0);
    let sending = for_each_batch(max_batch, async |lines| {
        let messages = source.parse(lines, finished.get() + 1).map_err(BatchError::Rejected)?;
        started.set(finished.get() + lines.len());
        if !messages.is_empty() {
            send(messages).await?;
        }
        finished.set(started.get());
        Ok(())
    });
    tokio::select! {
        result = sending => return result,
        () = signals.next() => {}
    }

    let first = finished.get() + 1;
    let lines = match started.get() {
        last if last > first => format!("lines {first} to {last}"),
        _ => format!("line {first}"),
    };
    Err(interrupted(&format!(
        "the input had not ended: {lines} may or may not have been sent, and no later one was"
    )))
}

fn json_line(line: &str, number: usize) -> Result<Data, Failure> {
    json_value(line).map_err(|error| {
        Failure::Usage(format!(
            "input line {number} is not JSON (column {}), so only the lines before it were sent; \
             write one JSON value per line, as `jq -c` does",
            error.column()
        ))
    })
}

impl Send {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        if self.name.as_str().ends_with('/') {
            let text = "NAME must be the sender's username; for the room `general`, use a name such as \
                `general/ci`";
            return Err(Failure::Usage(text.to_owned()));
        }
        let mut signals = Signals::listen()?;
        let connecting = client::connect(&self.client);
        let cluster = signals.unless_interrupted(connecting, NOTHING_SENT).await?;
        let result = self.send_all(&cluster, &mut signals).await;
        client::leave(&cluster, &mut signals).await;
        result
    }

    async fn send_all(&self, cluster: &Client, signals: &mut Signals) -> Result<(), Failure> {
        let registration = Registration::without_address().device(cluster.device().as_str());
        let registering = cluster.connect_user(self.name.as_str(), registration);
        signals.unless_interrupted(registering, NOTHING_SENT).await?;

        let source = Source::choose(self.data.as_ref(), self.text.as_deref());
        // Send one message per request, because the protocol cannot apply several messages of a
        // room member as one atomic batch.
        let send = async |batch: Vec<Data>| Ok(self.send_one(cluster, &batch[0]).await?);
        send_messages(source, 1, signals, send).await
    }

    async fn send_one(&self, cluster: &Client, data: &Data) -> Result<(), Failure> {
        let (device, to) = (cluster.device().as_str(), self.to.as_ref().map(Username::as_str));
        let sent = cluster.send_message(self.name.as_str(), Some(device), to, data).await?;
        if self.client.json { output::json(&sent) } else { Ok(()) }
    }
}

pub(super) const NOTHING_SENT: &str = "nothing was sent";

const EXAMPLES: &str = "\
EXAMPLES
  Send to the room `general` as `ci`:
    rollcall send general/ci 'build 7 is green'

  Send to one member of the room:
    rollcall send general/ci 'you broke the build' --to general/ann

  Send each line of a log file as it is written:
    tail -f build.log | rollcall send builds/ci";
