//! Checks the surveys between servers, which releases before 1.2.0 do not answer.

use rollcall_tests::{
    cluster::Cluster,
    wire::{Client, settles},
};
use serde_json::{Value, json};

use crate::ALL;

/// The servers that answer the surveys of listeners and of an outage.
pub(crate) async fn participants(cluster: &Cluster) -> Vec<u64> {
    let mut ids = Vec::new();
    for id in ALL {
        let welcome = Client::new(cluster.server(id)).await.call("Hello", json!({})).await;
        let features = welcome["features"].as_array().expect("a welcome lists its features");
        if features.contains(&json!("listeners")) {
            ids.push(id);
        }
    }
    ids
}

/// With one listener of `room` on each server, checks that a count leaves out the older servers and
/// is marked partial, and that those report no count.
pub(crate) async fn check_listeners(cluster: &Cluster, room: &str) {
    let mut listeners = Vec::new();
    for id in ALL {
        let mut client = Client::new(cluster.server(id)).await;
        client.call("Subscribe", json!({ "room": room, "messages": 0, "presence": false })).await;
        listeners.push(client);
    }

    let participants = participants(cluster).await;
    let partial = (participants.len() < ALL.len()).then_some(true);
    let request = json!({ "counts": [{ "room": room }], "listeners": true });
    for (id, client) in ALL.into_iter().zip(&mut listeners) {
        let expected = if participants.contains(&id) {
            json!([participants.len(), partial])
        } else {
            json!([null, null])
        };
        settles(&format!("server {id} counts {expected}"), async || {
            let reply = client.request("GetRooms", request.clone()).await;
            if count_in(&reply) == expected { Ok(()) } else { Err(reply.to_string()) }
        })
        .await;
    }
}

fn count_in(reply: &Value) -> Value {
    let room = &reply["payload"]["rooms"][0];
    json!([room["listeners"], room["listeners_partial"]])
}
