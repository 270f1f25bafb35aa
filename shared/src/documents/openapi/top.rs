//! The OpenAPI description of the operator routes that rank subjects and rooms.

use serde_json::{Value, json};

use super::Operation;
use super::on_call::{for_operators, list, object, of, servers};
use crate::id::Prefix;
use crate::schema::Known;
use crate::wire::Rooms;

pub(super) const SHARED: &str =
    "Accept an earlier result. The `Age` header gives its age in seconds.";

pub(super) fn load(known: &mut Known) -> Value {
    let rows = list(&row(known));
    let fields = json!({
        "window_ms": of("integer", "The period that the totals cover. They may be too low, but never too high."),
        "subjects": rows,
        "rooms": rows,
        "servers": servers(known),
    });
    let result = object(known, "TopReport", &fields);
    let summary = "List the busiest subjects and rooms of all servers, by requests; for operators.";
    let about = "Include this many subjects and rooms for each of the four measures.";
    let limit = json!({ "type": "integer", "minimum": 1, "maximum": 100, "default": 10 });
    let operation = Operation::new(known, "getTop", summary, &result);
    for_operators(operation.parameter("query", "limit", about, &limit))
}

pub(super) fn rooms(known: &mut Known) -> Value {
    let fields = [
        "last_revision",
        "members",
        "state_bytes",
        "last_message_ms",
        "messages",
        "message_bytes",
        "archived_bytes",
    ];
    let by = json!({ "type": "string", "enum": fields, "default": fields[0] });
    let summary = "List the most recently active or the largest rooms; for operators.";
    let operation = Operation::returning::<Rooms>(known, "getTopRooms", summary)
        .parameter("query", "by", "The value to sort by, largest first.", &by)
        .query::<Prefix>("prefix", "Rank only rooms whose name, with a slash, has this prefix.")
        .limit()
        .query::<bool>("shared", SHARED);
    for_operators(operation)
}

fn row(known: &mut Known) -> Value {
    let fields = json!({
        "name": of("string", "The token subject or the room."),
        "requests": of("integer", "Those of a subject include refused requests and heartbeats."),
        "written_bytes": of("integer", "The application data of admitted writes."),
        "deliveries": of("integer", "The events sent to the subject, or from the room."),
        "archive_fetches": of("integer", "The objects fetched from the archive's storage."),
    });
    let row = object(known, "TopRow", &fields);
    known.named["TopRow"]["properties"]["anonymous"] =
        of("boolean", "True if `name` is the IP address of clients without a subject.");
    row
}
