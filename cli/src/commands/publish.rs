//! `rollcall publish`: publishes messages without joining.

use clap::Args;
use rollcall_client::{Client, Code, Commit, Error, ErrorCode, Revision};
use rollcall_shared::id::{EventName, RoomName, Subject, Username};
use rollcall_shared::meta::Data;
use serde_json::json;

use super::batches::{BatchError, MAX_LINES};
use super::client;
use super::send::{NOTHING_SENT, Source, data_source, send_messages};
use super::signals::Signals;
use crate::output;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values;

/// Publish a message to a room or a user without joining
///
/// Causes no presence event, and requires the `publish` or `publish_users` permission. Without TEXT
/// or --data, publishes each line of standard input. Text is published as `{"text": …}`, the format
/// of `rollcall join` and the example pages. With --json, prints the revision of each message.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Publish {
    /// Publish to this room, such as `general`; omit it with --user
    #[arg(value_name = "ROOM", required_unless_present = "user")]
    room: Option<String>,
    /// Publish this text
    #[arg(value_name = "TEXT", conflicts_with_all = ["data", "user"])]
    text: Option<String>,
    /// Publish to the notifications of this token subject instead of a room
    #[arg(long, value_name = "SUBJECT")]
    user: Option<Subject>,
    /// Publish this JSON value, up to the room's data_bytes (16 KiB by default); with `-`, publish
    /// each line of standard input as JSON
    #[arg(long, value_name = "JSON", value_parser = data_source)]
    data: Option<Source>,
    /// Set the application's name for the message, at most 200 bytes
    #[arg(long, value_name = "NAME")]
    event: Option<EventName>,
    /// Set the sender's name, without a slash [default: server]
    #[arg(long, value_name = "NAME", value_parser = values::username)]
    from: Option<Username>,
    /// Deliver to live subscribers only, without history or retries
    #[arg(long)]
    no_store: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl Publish {
    pub(crate) async fn run(mut self) -> Result<(), Failure> {
        self.check_arguments()?;
        let mut signals = Signals::listen()?;
        let connecting = client::connect(&self.client);
        let cluster = signals.unless_interrupted(connecting, NOTHING_SENT).await?;
        let result = self.publish_all(&cluster, &mut signals).await;
        client::leave(&cluster, &mut signals).await;
        result
    }

    /// Validates the arguments of `publish`. With --user, the only positional argument is the text
    /// instead of the room.
    fn check_arguments(&mut self) -> Result<(), Failure> {
        if self.user.is_some() {
            self.text = self.room.take();
        }
        if self.text.is_some() && self.data.is_some() {
            return Err(Failure::Usage(
                "with --user and --data, pass neither ROOM nor TEXT".into(),
            ));
        }
        if let Some(from) = self.from.as_ref().filter(|from| from.as_str().contains('/')) {
            return Err(Failure::Usage(format!("--from {from:?} must not contain a slash")));
        }
        if let Some(room) = &self.room {
            RoomName::new(room).map_err(|why| Failure::Usage(format!("ROOM {room:?} {why}")))?;
        }
        Ok(())
    }

    async fn publish_all(&self, cluster: &Client, signals: &mut Signals) -> Result<(), Failure> {
        let source = Source::choose(self.data.as_ref(), self.text.as_deref());
        // A batch of several messages is sent as a commit, which the client queues and retries.
        // Transient messages (`--no-store`) must not be queued or retried, so they go one by one.
        let max_batch = if self.no_store { 1 } else { MAX_LINES };
        let mut dropped = 0_u64;
        let publish = async |batch: Vec<Data>| {
            for revision in self.publish(cluster, &batch).await.map_err(batch_error)? {
                dropped += u64::from(revision.is_none());
                self.report(revision)?;
            }
            Ok(())
        };
        send_messages(source, max_batch, signals, publish).await?;

        if dropped > 0 {
            let messages = output::counted(dropped, "message");
            return Err(Failure::Refused(format!("{messages} may not have been delivered")));
        }
        Ok(())
    }

    /// Publishes all messages or none. A transient message that was dropped has no revision.
    async fn publish(
        &self,
        cluster: &Client,
        batch: &[Data],
    ) -> Result<Vec<Option<Revision>>, Error> {
        if let [data] = batch {
            return Ok(vec![self.message(cluster, data).await?]);
        }
        let messages = batch.iter().map(|data| self.message(cluster, data));
        let revisions = messages.fold(cluster.commit(), Commit::message).await?;
        Ok(revisions.into_iter().map(Some).collect())
    }

    fn message(&self, cluster: &Client, data: &Data) -> rollcall_client::Publish {
        let mut message = match &self.user {
            Some(user) => cluster.publish_to_user(user.as_str(), data),
            None => cluster.publish(self.room.as_deref().unwrap_or_default(), data),
        };
        if let Some(event) = &self.event {
            message = message.event(event.as_str());
        }
        if let Some(from) = &self.from {
            message = message.from(from.as_str());
        }
        message.store(!self.no_store)
    }

    fn report(&self, revision: Option<Revision>) -> Result<(), Failure> {
        let result = if let Some(revision) = revision {
            json!({ "revision": revision })
        } else {
            output::stderr_line(
                "warning: a message was dropped; omit --no-store to retry messages",
            );
            json!({ "dropped": true })
        };
        if self.client.json { output::json(&result) } else { Ok(()) }
    }
}

/// Decides whether the lines of a failed batch may be sent again one by one. That is safe after
/// `too_large`, `invalid_argument` and `malformed`, because the client library reports these errors
/// only if no earlier attempt of the batch can have been applied.
fn batch_error(error: Error) -> BatchError {
    match error.code {
        Code::Refused(ErrorCode::TooLarge | ErrorCode::InvalidArgument | ErrorCode::Malformed) => {
            BatchError::Rejected(error.into())
        }
        _ => BatchError::Fatal(error.into()),
    }
}

const EXAMPLES: &str = "\
EXAMPLES
  Publish to the room `general` as `ci`:
    rollcall publish general 'build 7 is green' --from ci

  Notify one user:
    rollcall publish --user ann --event order.shipped --data '{\"order\": 42}'

  Publish each line of a log file as it is written:
    tail -f build.log | rollcall publish builds

  Publish each item of a JSON array:
    jq -c '.[]' orders.json | rollcall publish orders --data -";
