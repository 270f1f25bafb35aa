//! JSON Schemas of messages, made from the table by which they are read and written.
//!
//! The words of that table (`wire/table.rs`) call what is here. Whether a field may be left out is not written down
//! once more: the codec is asked. What is published of it is [`crate::documents`]'s.

use std::net::IpAddr;

use serde_json::{Map, Value, json};

use crate::json::{Field, Members, Object};
use crate::limits;
use crate::meta::{Data, Meta};

/// A value that has a schema.
pub(crate) trait Schema {
    fn schema(known: &mut Known) -> Value;
}

/// What can be a field of an object that is described, as [`Field`] can of one that is read: a value, or a group of
/// fields that stand among the others.
pub(crate) trait Member {
    fn describe(object: &mut Fields<'_>, name: &'static str, about: &str);
}

impl<T: Schema + Field> Member for T {
    fn describe(object: &mut Fields<'_>, name: &'static str, about: &str) {
        let schema = described(T::schema(object.known), about);
        object.properties.insert(name.to_owned(), schema);
        if !may_lack::<T>(name, object.known.of_clients) {
            object.required.push(name);
        }
    }
}

/// Whether a field may be missing. Clients may leave out whatever has a default, but for lists, of which none may be empty;
/// servers write most of that.
fn may_lack<T: Field>(name: &str, of_clients: bool) -> bool {
    let nothing = Object::read("{}").expect("it is an object");
    let Ok(default) = T::find(&nothing, name) else { return false };
    let mut written = String::new();
    default.put(&mut Members::new(&mut written), name);
    written.is_empty() || of_clients && !written.ends_with("[]")
}

/// Schemas that others refer to by their names.
#[derive(Default)]
pub(crate) struct Known {
    pub(crate) named: Map<String, Value>,
    /// Whether clients write what is described.
    of_clients: bool,
}

/// An object that is described field by field.
pub(crate) struct Fields<'a> {
    known: &'a mut Known,
    about: &'static str,
    properties: Map<String, Value>,
    required: Vec<&'static str>,
}

/// What describes a group of fields.
pub(crate) type Describe = fn(&mut Fields<'_>);

/// A whole message.
pub(crate) struct Message {
    pub(crate) name: &'static str,
    pub(crate) sort: Sort,
    pub(crate) schema: Value,
}

/// What a message is to the one who gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    /// A client asks. The reply has this type, or is an error.
    Request { reply: &'static str, is_ordered: bool },
    /// A server answers a request, whose number it repeats.
    Answer,
    /// A server tells something that was not asked just now.
    Push,
}

impl Known {
    /// Refers to a schema by its name, and makes it where there is none of that name.
    pub(crate) fn refer(&mut self, name: &str, make: impl FnOnce(&mut Self) -> Value) -> Value {
        if !self.named.contains_key(name) {
            let schema = make(self);
            self.named.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/$defs/{name}") })
    }

    /// An object with these groups of fields.
    pub(crate) fn object(&mut self, groups: &[Describe]) -> Value {
        let (properties, required) = (Map::new(), Vec::new());
        let mut fields = Fields { known: self, about: "", properties, required };
        groups.iter().for_each(|describe| describe(&mut fields));
        let Fields { about, properties, required, .. } = fields;
        let object = json!({ "type": "object", "properties": properties, "required": required });
        described(object, about)
    }

    /// A message, whose payload has these groups of fields.
    pub(crate) fn message(
        &mut self,
        sort: Sort,
        name: &'static str,
        about: &str,
        payload: &[Describe],
    ) -> Message {
        self.of_clients = matches!(sort, Sort::Request { .. });
        let payload = self.object(payload);
        let (origin, mut required) = match sort {
            Sort::Request { .. } => ("^client/[A-Za-z0-9._-]{1,64}$", vec!["type", "id"]),
            // An error of a message whose number could not be read has none.
            Sort::Answer if name != "Error" => {
                ("^server/[0-9]+$", vec!["type", "origin", "id", "payload"])
            }
            Sort::Answer | Sort::Push => ("^server/[0-9]+$", vec!["type", "origin", "payload"]),
        };
        if self.of_clients && payload["required"] != json!([]) {
            required.push("payload");
        }
        let mut properties = json!({
            "type": { "const": name },
            "origin": { "type": "string", "pattern": origin },
            "payload": payload,
        });
        if sort != Sort::Push {
            let most = limits::REQUEST_ID;
            properties["id"] =
                json!({ "type": "integer", "format": "int64", "minimum": 1, "maximum": most });
        }
        if name == "Hello" {
            properties["part_bytes"] = json!({
                "type": "integer", "minimum": limits::MIN_PART_BYTES, "maximum": limits::MESSAGE_BYTES,
                "description": "Split large responses on this connection into parts of about this many bytes.",
            });
        } else if name == "Ping" {
            let about = "Switch this connection to the standby heartbeat interval, or back.";
            properties["standby"] = described(json!({ "type": "boolean" }), about);
        } else if matches!(sort, Sort::Request { is_ordered: true, .. }) {
            let about = "Apply the message only if this earlier write of the session has a result.";
            properties["after"] = described(properties["id"].clone(), about);
        }
        let message = json!({
            "title": name, "type": "object", "properties": properties, "required": required,
        });
        Message { name, sort, schema: described(message, about) }
    }
}

impl Fields<'_> {
    /// Says what the object is, in the words of a doc comment. Those of its first group count.
    pub(crate) const fn about(&mut self, about: &'static str) {
        if self.about.is_empty() {
            self.about = about;
        }
    }

    /// A field may be something else as well, and is there in any case.
    pub(crate) fn or(&mut self, name: &'static str, kind: &str) {
        let mut schema = self.properties[name].take();
        let about = schema.as_object_mut().and_then(|schema| schema.remove("description"));
        self.properties[name] =
            json!({ "description": about, "anyOf": [schema, { "type": kind }] });
        self.required.push(name);
    }
}

/// Adds the words of a doc comment to a schema. Links to types of Rust lead nowhere there.
pub(crate) fn described(mut schema: Value, about: &str) -> Value {
    let about = about.trim().replace("[`", "`").replace("`]", "`");
    if !about.is_empty() {
        schema["description"] = json!(about);
    }
    schema
}

impl<T: Schema> Schema for Option<T> {
    fn schema(known: &mut Known) -> Value {
        T::schema(known)
    }
}

impl<T: Schema> Schema for Vec<T> {
    fn schema(known: &mut Known) -> Value {
        json!({ "type": "array", "items": T::schema(known) })
    }
}

/// Values that refer to no others.
macro_rules! plain {
    ($($type:ty => $schema:tt,)*) => {$(
        impl Schema for $type {
            fn schema(_: &mut Known) -> Value {
                json!($schema)
            }
        }
    )*};
}

plain! {
    bool => { "type": "boolean" },
    String => { "type": "string" },
    u16 => { "type": "integer", "minimum": 0, "maximum": 65535 },
    u32 => { "type": "integer", "format": "int64", "minimum": 0, "maximum": 4_294_967_295_u32 },
    u64 => { "type": "integer", "format": "int64", "minimum": 0 },
    IpAddr => { "type": "string", "examples": ["203.0.113.7", "2001:db8::7"] },
    Meta => { "type": "object" },
    Data => {},
}
