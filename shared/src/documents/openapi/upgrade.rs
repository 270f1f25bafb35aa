//! The OpenAPI description of the operator route that finishes an upgrade.

use serde_json::{Value, json};

use super::on_call::{for_operators, object, of};
use super::{Operation, content};
use crate::schema::Known;

pub(super) fn finish(known: &mut Known) -> Value {
    let fields = json!({ "format": of("integer", "The storage format in use.") });
    let result = object(known, "StorageFormat", &fields);
    let summary = "Stop waiting for older gateways that have left, and switch the storage format; for operators.";
    let mut operation = for_operators(Operation::new(known, "finishUpgrade", summary, &result));
    let responses = &mut operation["responses"];
    responses["202"] =
        content("The switch is in progress. Repeat the request until it returns 200.", &result);
    responses["409"] = json!({ "description": "An older server is still a member." });
    responses["503"] = json!({ "description": "This server is not up to date." });
    operation
}
