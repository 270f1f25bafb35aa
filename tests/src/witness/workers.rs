//! The workload's clients: writers and subscribers that move between servers, and one reader per server.
//!
//! Each reports requests to the ledger before sending them, and responses on arrival. A client exits when it
//! detects a violation.

use std::{sync::Arc, time::Duration};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    Shared, Stage,
    ledger::{Feed, Verdict, Write, messages::KEPT},
};
use crate::{
    PATIENCE,
    roaming::{ATTEMPT, Heard, Link, PAUSE, Place, Roaming, Trouble, refusal},
};

/// Identifies a client: writers and subscribers by index, and readers by server id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Worker {
    Writer(usize),
    Reader(u64),
    Follower(usize),
}

/// Runs a writer, which registers its own username, requests sequence numbers and sometimes sends a message, on any
/// available server. Returns the client, because its registration lasts only while it stays connected.
pub(super) async fn write(
    shared: Arc<Shared>,
    number: usize,
    places: Vec<Place>,
) -> Result<Roaming, String> {
    let name = format!("{PREFIX}{number}");
    let mut client = Roaming::new(places, shared.notes.clone());
    let mut last_said = None;
    let mut talked_in = 0;
    for round in 1_u64.. {
        let Some(phase) = shared.phase() else { break };
        if round.is_multiple_of(ROUNDS_AT_A_SERVER) {
            client.move_on();
            // Resend the last message as if its reply had been lost. It must still be applied only once.
            if let Some((id, message)) = &last_said {
                say(&shared, &mut client, Some(*id), message).await?;
            }
        }
        let write = shared.ledger().write(&name);
        let reply = client.insist("ConnectUser", &write.payload()).await?;
        expect("Connected", &reply)?;
        shared.ledger().acknowledge(&write, &reply["payload"])?;
        shared.progress().wrote(number);

        let after = shared.ledger().ask_number();
        let reply = client.insist("GetSequenceNumber", &json!({ "count": 1 + round % 3 })).await?;
        expect("SequenceNumber", &reply)?;
        shared.ledger().take_numbers(after, &reply["payload"])?;

        if shared.talks && (phase > talked_in || round.is_multiple_of(ROUNDS_A_MESSAGE)) {
            talked_in = phase;
            let message = shared.ledger().say(&name);
            let id = say(&shared, &mut client, None, &message).await?;
            last_said = Some((id, message));
        }

        shared.progress().serve(Worker::Writer(number), phase);
        sleep(PACE).await;
    }
    Ok(client)
}

/// Sends a message, or resends it under the request id `id`. Returns the request id.
///
/// Any error reply is a violation, even `not_owner`: the same session registered the username, and [`Roaming`]
/// reports a lost session when it reconnects.
async fn say(
    shared: &Shared,
    client: &mut Roaming,
    id: Option<u64>,
    message: &Write,
) -> Result<u64, String> {
    let payload = message.payload();
    let reply = match id {
        None => client.insist("SendMessage", &payload).await?,
        Some(id) => client.repeat(id, "SendMessage", &payload).await?,
    };
    expect("Sent", &reply)?;
    shared.ledger().acknowledge(message, &reply["payload"])?;
    Ok(reply["id"].as_u64().expect("it answers a request"))
}

/// Runs a reader, which repeatedly looks up all usernames on one server.
pub(super) async fn read(shared: Arc<Shared>, place: Place) -> Verdict {
    let worker = Worker::Reader(place.id);
    let mut link = None;
    for id in 1.. {
        let Some(phase) = shared.phase() else { break };
        match read_at(&shared, place, &mut link, id).await? {
            Ok(()) => {
                let mut progress = shared.progress();
                progress.reads += 1;
                progress.serve(worker, phase);
            }
            Err(trouble) => {
                shared.notes.add(format_args!("lookup at server {}: {trouble:?}", place.id));
                shared.progress().refused += 1;
                sleep(PAUSE).await;
            }
        }
        sleep(PACE).await;
    }
    Ok(())
}

/// Checks one server's whole state: all usernames and the recent messages.
pub(super) async fn read_once(shared: &Shared, place: Place) -> Verdict {
    let deadline = Instant::now() + PATIENCE;
    while let Err(trouble) = read_all(shared, place).await? {
        if Instant::now() > deadline {
            return Err(format!("server {} does not tell what it knows: {trouble:?}", place.id));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn read_all(shared: &Shared, place: Place) -> Result<Result<(), Trouble>, String> {
    if let Err(trouble) = read_at(shared, place, &mut None, 1).await? {
        return Ok(Err(trouble));
    }
    let Some(mut link) = Link::open(place, None).await else {
        return Ok(Err(Trouble::Unreachable));
    };
    let told = subscribe(shared, &mut link, &mut Feed::default()).await;
    told.map_err(|fault| format!("server {}: {fault}", place.id))
}

async fn read_at(
    shared: &Shared,
    place: Place,
    link: &mut Option<Link>,
    id: u64,
) -> Result<Result<(), Trouble>, String> {
    if link.is_none() {
        // Connect without a client id, so that a partitioned server keeps this read-only connection open.
        *link = Link::open(place, None).await;
    }
    let Some(open) = link else { return Ok(Err(Trouble::Unreachable)) };
    let lookup = shared.ledger().lookup();
    if lookup.is_empty() {
        return Ok(Err(Trouble::Refused("there is nobody yet".to_owned())));
    }
    let reply = match open.ask(id, "GetUserAddress", &lookup.payload()).await {
        Ok(reply) => reply,
        Err(trouble) => {
            *link = None;
            return Ok(Err(trouble));
        }
    };
    if let Some(trouble) = refusal(&reply) {
        return Ok(Err(trouble));
    }
    expect("UserAddress", &reply)?;
    let answer = shared.ledger().answer(&lookup, &reply["payload"]);
    answer.map(Ok).map_err(|fault| format!("server {}: {fault}", place.id))
}

/// Runs a subscriber, which follows all changes and messages of the workload and resumes on the next server after a
/// failure.
pub(super) async fn follow(
    shared: Arc<Shared>,
    number: usize,
    places: Vec<Place>,
) -> Result<Feed, String> {
    let mut feed = Feed::default();
    for place in places.iter().cycle() {
        let fault = |fault| format!("subscriber {number} at server {}: {fault}", place.id);
        match follow_at(&shared, number, *place, &mut feed).await.map_err(fault)? {
            None => break,
            Some(trouble) => {
                let server = place.id;
                shared
                    .notes
                    .add(format_args!("subscriber {number} at server {server}: {trouble:?}"));
                sleep(PAUSE).await;
            }
        }
    }
    Ok(feed)
}

/// Subscribes on one connection and returns why it failed, or `None` when the workload has finished.
async fn follow_at(
    shared: &Shared,
    number: usize,
    place: Place,
    feed: &mut Feed,
) -> Result<Option<Trouble>, String> {
    let Some(mut link) = Link::open(place, None).await else {
        return Ok(Some(Trouble::Unreachable));
    };
    if let Err(trouble) = subscribe(shared, &mut link, feed).await? {
        return Ok(Some(trouble));
    }
    let mut pings = 0;
    let mut awaits_pong = false;
    while !has_ended(shared, feed) {
        match link.hear(Instant::now() + ATTEMPT).await {
            Heard::Message(message) if message["type"] == "Pong" => awaits_pong = false,
            Heard::Message(message) if message["type"] == "GoingAway" => {
                return Ok(Some(Trouble::Refused("GoingAway".to_owned())));
            }
            Heard::Message(message) => {
                let revision = shared.ledger().push(feed, &message)?;
                let mut progress = shared.progress();
                progress.pushes += 1;
                if revision > progress.revision {
                    let phase = progress.phase;
                    progress.serve(Worker::Follower(number), phase);
                }
            }
            Heard::Closed(code) => return Ok(Some(Trouble::Closed(code))),
            Heard::Nothing if awaits_pong => return Ok(Some(Trouble::Silent)),
            Heard::Nothing => {
                pings += 1;
                awaits_pong = true;
                link.send(1 + pings, "Ping", &json!({})).await;
            }
        }
    }
    Ok(None)
}

async fn subscribe(
    shared: &Shared,
    link: &mut Link,
    feed: &mut Feed,
) -> Result<Result<(), Trouble>, String> {
    let mut payload = json!({ "prefix": PREFIX, "messages": KEPT });
    if feed.since > 0 {
        payload["since"] = json!(feed.since);
    }
    let lookup = shared.ledger().lookup();
    let reply = match link.ask(1, "Subscribe", &payload).await {
        Ok(reply) => reply,
        Err(trouble) => return Ok(Err(trouble)),
    };
    if let Some(trouble) = refusal(&reply) {
        return Ok(Err(trouble));
    }
    expect("Subscribed", &reply)?;
    let resumes = feed.since > 0;
    shared.ledger().subscribed(feed, &lookup, &reply["payload"])?;
    if resumes && reply["payload"]["recovered"] != true {
        shared.progress().pictures += 1;
    }
    Ok(Ok(()))
}

/// Whether the writers have finished and the subscriber has received their last write.
fn has_ended(shared: &Shared, feed: &Feed) -> bool {
    matches!(shared.progress().stage, Stage::Draining(newest) if feed.since >= newest)
}

fn expect(kind: &str, reply: &Value) -> Verdict {
    if reply["type"] == kind { Ok(()) } else { Err(format!("{kind} was due, and came {reply}")) }
}

/// The prefix of all usernames in the workload.
const PREFIX: &str = "witness-";
/// A writer switches servers after this many rounds, even without a failure.
const ROUNDS_AT_A_SERVER: u64 = 40;
/// A writer sends one message per this many rounds. Each round takes longer than [`PACE`], so it stays below the
/// session's rate limit.
const ROUNDS_A_MESSAGE: u64 = 6;
/// The pause between a client's rounds. Without it, the clients would take the CPU time that the servers need for
/// heartbeats.
const PACE: Duration = Duration::from_millis(4);
