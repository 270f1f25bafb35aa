//! Validates messages against the published schemas: all server messages, and the client requests that a server
//! accepts.

use std::{collections::HashMap, sync::LazyLock};

use jsonschema::Validator;
use serde_json::{Value, json};

/// Compiles the validators, which would otherwise block a test at its first message, while server timers run.
pub(crate) fn prepare() {
    LazyLock::force(&MESSAGES);
}

/// Validates a message against the schema for its type.
#[track_caller]
pub fn check(message: &Value) {
    let kind = message["type"].as_str().unwrap_or_default();
    let schema = MESSAGES.get(kind).unwrap_or_else(|| panic!("no schema for {message}"));
    assert_valid(schema, message);
}

/// Validates an HTTP response body against the named schema in the OpenAPI document.
#[track_caller]
pub fn check_answer(name: &str, body: &Value) {
    let mut document = read(include_str!("../../docs/reference/schema/openapi.json"));
    close(&mut document);
    let name = format!("#/components/schemas/{name}");
    assert_valid(&compile(&json!({ "$ref": name, "components": document["components"] })), body);
}

/// Validates an array of the compact envelope against the JSON Schema.
#[track_caller]
pub fn check_compact(array: &Value) {
    static COMPACT: LazyLock<Validator> = LazyLock::new(|| {
        let document = read(include_str!("../../docs/reference/schema/rollcall.schema.json"));
        let forms = ["CompactMessage", "CompactState"].map(|name| &document["$defs"][name]);
        compile(&json!({ "oneOf": forms }))
    });
    assert_valid(&COMPACT, array);
}

/// A validator for each message type.
static MESSAGES: LazyLock<HashMap<String, Validator>> = LazyLock::new(|| {
    let mut document = read(include_str!("../../docs/reference/schema/rollcall.schema.json"));
    let definitions = document["$defs"].as_object_mut().expect("the schema has $defs");
    let [client, mut server] = ["ClientMessage", "ServerMessage"]
        .map(|side| definitions.remove(side).expect("both sides are described"));
    // Server messages must have no undocumented fields. Client messages may, because servers ignore them.
    close(&mut server);
    definitions.values_mut().for_each(close);
    let sides = [client, server];
    let messages = sides.iter().filter_map(|side| side["oneOf"].as_array()).flatten().cloned();
    let compiled = messages.map(|mut schema| {
        schema["$defs"] = document["$defs"].clone();
        (schema["title"].as_str().expect("the title names the type").to_owned(), compile(&schema))
    });
    compiled.collect()
});

/// Makes every object in a schema reject undocumented fields.
fn close(schema: &mut Value) {
    if schema.get("properties").is_some() {
        schema["additionalProperties"] = json!(false);
    }
    match schema {
        Value::Object(members) => members.values_mut().for_each(close),
        Value::Array(items) => items.iter_mut().for_each(close),
        _ => {}
    }
}

fn read(document: &str) -> Value {
    serde_json::from_str(document).expect("valid JSON")
}

fn compile(schema: &Value) -> Validator {
    jsonschema::validator_for(schema).expect("the schema is valid")
}

#[track_caller]
fn assert_valid(schema: &Validator, value: &Value) {
    if let Err(why) = schema.validate(value) {
        panic!("not as described: {why}, at {} of {value}", why.instance_path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "not as described"]
    fn undocumented_field_fails_validation() {
        let message =
            |payload| json!({ "type": "Pong", "origin": "server/1", "id": 1, "payload": payload });
        check(&message(json!({})));
        check(&message(json!({ "later": 1 })));
    }
}
