//! Splits an untrusted JSON object into its members in the same pass that validates it.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use super::Object;

impl<'a> Object<'a> {
    /// Like [`Object::read`], for text that may be invalid JSON. The error describes the problem.
    pub(crate) fn validate(text: &'a str) -> Result<Self, String> {
        let mut parser = serde_json::Deserializer::from_str(text);
        if let Ok(object) = parser.deserialize_map(Split)
            && parser.end().is_ok()
        {
            return Ok(object);
        }
        // The fast path failed: the JSON is invalid, is not an object, or has an escaped key, which cannot be
        // borrowed.
        serde_json::from_str::<&RawValue>(text).map_err(|error| error.to_string())?;
        Self::read(text).map_err(|error| error.into_parts().1)
    }
}

struct Split;

impl<'a> Visitor<'a> for Split {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Object<'a>, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = map.next_entry::<&str, &RawValue>()? {
            members.push((Cow::Borrowed(name), value.get()));
        }
        Ok(Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_objects_match_the_trusting_reader_and_other_text_is_rejected() {
        for text in ["{}", r#" { "a" : [1, {"b": "}"}] , "a": 1e999 } "#, r#"{"\u0061": null}"#] {
            assert_eq!(Object::validate(text).unwrap().0, Object::read(text).unwrap().0);
        }
        for text in ["", "[]", "{} x", r#"{"a": tru}"#, r#"{"a": [1}}"#, r#"{"a": 1,}"#] {
            assert!(Object::validate(text).is_err(), "{text}");
        }
    }
}
