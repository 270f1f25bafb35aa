//! `rollcall state`: reads, follows and changes room state through the HTTP API.

pub(super) mod api;
mod follow;

use clap::{Args, Subcommand};
use rollcall_shared::id::{Revision, RoomName, StateKey};
use rollcall_shared::json;
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{
    Commit, Committed, Condition, StateChange, StateCleared, StateEntry, StateOperation, StatePage,
};

use self::api::{Api, parameter};
use super::batches::{BatchError, MAX_LINES, for_each_batch};
use super::input;
use super::send::json_value;
use super::servers::{Cause, Setback};
use crate::output;
use crate::output::escape::{Escaped, escaped_json};
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values::seconds;

/// Read, follow or change the state of rooms
///
/// Each room has a map from keys to JSON values. Reading requires the permission to read the room,
/// and changing it the `publish` permission. A change prints its revision, and is applied once even
/// if it has to be retried on another server. A failed condition changes nothing and exits with
/// status 1.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct State {
    #[command(subcommand)]
    what: Action,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Print a room's entries, or the value of one key
    ///
    /// Prints the key, revision and value of each entry, sorted by key. With KEY, prints only its
    /// JSON value, or exits with status 1 if it is absent. With --json, prints one entry per line.
    /// A long list is read in pages, between which the state may change; `rollcall state watch`
    /// starts with a consistent snapshot.
    Get {
        /// Read this room, such as `board/7`
        #[arg(value_name = "ROOM")]
        room: RoomName,
        /// Read only this key
        #[arg(value_name = "KEY", conflicts_with = "prefix")]
        key: Option<StateKey>,
        /// Read only the keys that start with this prefix
        #[arg(long, value_name = "PREFIX")]
        prefix: Option<String>,
    },
    Watch(follow::Watch),
    /// Create or replace an entry
    Set {
        #[command(flatten)]
        entry: Entry,
        /// Store this text as a JSON string
        #[arg(value_name = "TEXT", required_unless_present = "data", conflicts_with = "data")]
        text: Option<String>,
        /// Store this JSON value, up to the room's data_bytes (16 KiB by default)
        #[arg(long, value_name = "JSON", value_parser = json_value, allow_negative_numbers = true)]
        data: Option<Data>,
        /// Delete the entry after this many seconds
        #[arg(long, value_name = "SECONDS", value_parser = seconds(1..=u32::MAX.into()))]
        ttl_s: Option<u64>,
    },
    /// Extend the text of an entry, or create it
    ///
    /// Without TEXT, appends each line of standard input with its line feed. --if-revision and
    /// --offset then also stop the command when another writer changes the entry between two lines.
    Append {
        #[command(flatten)]
        entry: Entry,
        /// Append this text
        #[arg(value_name = "TEXT")]
        text: Option<String>,
        /// Require that the text has this length in UTF-8 bytes
        #[arg(long, value_name = "BYTES")]
        offset: Option<u64>,
    },
    /// Add to the integer of an entry, or create it from 0
    ///
    /// Prints the new value instead of the revision.
    Increment {
        #[command(flatten)]
        entry: Entry,
        /// Add this integer, which may be negative
        #[arg(value_name = "AMOUNT", default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
    /// Remove an entry; a missing key is no error
    Delete {
        #[command(flatten)]
        entry: Entry,
    },
    /// Remove all entries of a room, or those with a key prefix
    ///
    /// Prints the number of removed entries. They are removed in commits of up to 500, so an entry
    /// that is written meanwhile may stay, and an interrupted command may have removed some.
    Clear {
        /// Clear this room, such as `board/7`
        #[arg(value_name = "ROOM")]
        room: RoomName,
        /// Remove only the keys that start with this prefix, which cannot be empty
        #[arg(long, value_name = "PREFIX")]
        prefix: Option<StateKey>,
    },
    /// Apply several changes and messages, all or none
    ///
    /// The JSON object has `conditions`, `changes` and `messages`, like the body of
    /// `POST /v1/commits`. Prints one revision for each change and message; --json adds the new
    /// values of increments.
    Commit {
        /// Apply this commit [default: standard input]
        #[arg(value_name = "JSON", value_parser = json_value)]
        commit: Option<Data>,
    },
}

/// The entry that a command changes, and the condition for changing it.
#[derive(Args, Clone, Debug)]
struct Entry {
    /// Change this room, such as `board/7`
    #[arg(value_name = "ROOM")]
    room: RoomName,
    /// Change this key, of at most 256 bytes
    #[arg(value_name = "KEY")]
    key: StateKey,
    /// Require that the entry's last change has this revision; 0 requires that it is absent
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
}

impl State {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let api = &mut Api::new(self.client);
        match self.what {
            Action::Get { room, key: Some(key), .. } => get(api, &room, &key).await,
            Action::Get { room, prefix, .. } => list(api, &room, &prefix.unwrap_or_default()).await,
            Action::Watch(watch) => watch.run(api).await,
            Action::Set { entry, text, data, ttl_s } => {
                let value =
                    data.unwrap_or_else(|| Data::trusted(&json::text(&text.unwrap_or_default())));
                let change = entry.change(StateOperation::Set(value));
                entry.commit(api, change.ttl_s(ttl_s)).await
            }
            Action::Append { entry, text: Some(text), offset } => {
                let change = entry.change(StateOperation::Append(text));
                entry.commit(api, change.offset(offset)).await
            }
            Action::Append { entry, offset, .. } => append_lines(api, entry, offset).await,
            Action::Increment { entry, by } => increment(api, &entry, by).await,
            Action::Delete { entry } => {
                entry.commit(api, entry.change(StateOperation::Delete)).await
            }
            Action::Clear { room, prefix } => clear(api, &room, prefix.as_ref()).await,
            Action::Commit { commit: Some(body) } => commit(api, body.as_str()).await,
            Action::Commit { commit: None } => commit(api, read_commit()?.as_str()).await,
        }
    }
}

impl Entry {
    fn change(&self, operation: StateOperation) -> StateChange {
        StateChange::new(self.room.clone(), self.key.clone(), operation)
    }

    async fn commit(&self, api: &mut Api, change: StateChange) -> Result<(), Failure> {
        commit(api, &self.body(vec![change])).await
    }

    fn body(&self, changes: Vec<StateChange>) -> String {
        let condition =
            |it| vec![Condition::new(self.room.clone(), self.key.clone(), Revision(it))];
        let body = Commit::new().conditions(self.if_revision.map(condition)).changes(changes);
        json::text(&body)
    }
}

async fn commit(api: &mut Api, body: &str) -> Result<(), Failure> {
    let committed = api.commit(body).await?;
    print(api, &committed)
}

fn print(api: &Api, committed: &Committed) -> Result<(), Failure> {
    if api.args.json {
        output::line(json::text(committed))
    } else {
        committed.revisions.iter().try_for_each(output::line)
    }
}

async fn increment(api: &mut Api, entry: &Entry, by: i64) -> Result<(), Failure> {
    let body = entry.body(vec![entry.change(StateOperation::Increment(by))]);
    let committed = api.commit(&body).await?;
    if api.args.json {
        output::line(json::text(&committed))
    } else {
        committed.values.iter().flatten().try_for_each(output::line)
    }
}

async fn clear(api: &mut Api, room: &RoomName, prefix: Option<&StateKey>) -> Result<(), Failure> {
    let query = [("room", room.as_str()), ("prefix", prefix.map_or("", StateKey::as_str))];
    let path = format!("/v1/state?{}", &query.map(parameter).concat()[1..]);
    let cleared: StateCleared = api.write("DELETE", &path, "", "deleted").await?;
    let text = if api.args.json { json::text(&cleared) } else { cleared.deleted.to_string() };
    output::line(text)
}

fn read_commit() -> Result<Data, Failure> {
    json_value(&input::all()?)
        .map_err(|why| Failure::Usage(format!("standard input is not one JSON value: {why}")))
}

async fn append_lines(
    api: &mut Api,
    mut entry: Entry,
    mut offset: Option<u64>,
) -> Result<(), Failure> {
    for_each_batch(MAX_LINES, async |lines| {
        let mut changes = Vec::new();
        let mut end = offset;
        for line in lines {
            changes.push(entry.change(StateOperation::Append(format!("{line}\n"))).offset(end));
            end = end.map(|bytes| bytes.saturating_add(line.len() as u64 + 1));
        }

        let revisions = api.commit(&entry.body(changes)).await.map_err(batch_error)?.revisions;
        entry.if_revision = entry.if_revision.and_then(|_| Some(revisions.last()?.0));
        offset = end;

        // The output has one result for each line, however the lines were grouped.
        for revision in revisions {
            print(api, &Committed::new(vec![revision]))?;
        }
        Ok(())
    })
    .await
}

fn batch_error(setback: Setback) -> BatchError {
    if setback.cause == Cause::Final && !setback.may_be_applied {
        BatchError::Rejected(setback.into())
    } else {
        BatchError::Fatal(setback.into())
    }
}

async fn get(api: &mut Api, room: &RoomName, key: &StateKey) -> Result<(), Failure> {
    // List only the first entry whose key starts with `key`. If `key` exists, it is that entry,
    // because a key sorts before all longer keys that start with it.
    let page = page(api, room, key.as_str(), "", 1).await?;
    match page.entries.first().filter(|entry| entry.key == *key) {
        Some(entry) if api.args.json => output::line(json::text(entry)),
        Some(entry) => output::line(escaped_json(entry.value.as_str())),
        None => Err(Failure::Refused(format!("the room {room} has no key \"{key}\" (not_found)"))),
    }
}

async fn list(api: &mut Api, room: &RoomName, prefix: &str) -> Result<(), Failure> {
    output::stop_when_closed();
    let mut after = String::new();
    loop {
        let page = page(api, room, prefix, &after, PAGE_ENTRIES).await?;
        if api.args.json {
            page.entries.iter().map(json::text).try_for_each(output::line)?;
        } else {
            table(&page.entries).iter().try_for_each(output::line)?;
        }
        let Some(last) = page.entries.last().filter(|_| page.more) else { return Ok(()) };
        last.key.as_str().clone_into(&mut after);
    }
}

async fn page(
    api: &mut Api,
    room: &RoomName,
    prefix: &str,
    after: &str,
    limit: u32,
) -> Result<StatePage, Failure> {
    let query = [("room", room.as_str()), ("prefix", prefix), ("after", after)].map(parameter);
    api.get(&format!("/v1/state?limit={limit}{}", query.concat()), "revision").await
}

/// Formats entries as lines with the key, the revision and the value.
fn table(entries: &[StateEntry]) -> Vec<String> {
    let row = |it: &StateEntry| {
        let value = escaped_json(it.value.as_str());
        vec![Escaped::new(it.key.as_str()).to_string(), format!("revision {}", it.revision), value]
    };
    output::columns(&entries.iter().map(row).collect::<Vec<_>>())
}

const PAGE_ENTRIES: u32 = 1000;

const EXAMPLES: &str = "\
EXAMPLES
  Write, read and follow the room `board/7`:
    rollcall state set board/7 title 'Plan for May'
    rollcall state set board/7 cards/3 --data '{\"done\": true}'
    rollcall state get board/7 --prefix cards/
    rollcall state watch board/7

  Deploy unless another job has started within ten minutes:
    rollcall state set deploys lock \"$HOSTNAME\" --if-revision 0 --ttl-s 10min && ./deploy

  Stream a program's output into one entry:
    make 2>&1 | rollcall state append builds/7 log

  Apply a commit from a file:
    rollcall state commit < commit.json";
