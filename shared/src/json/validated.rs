//! Splits an untrusted JSON object into its members in the same pass that validates it.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};

use super::{Object, exact};

impl<'a> Object<'a> {
    /// Like [`Object::read`], for text that may be invalid JSON. The error describes the problem.
    pub(crate) fn validate(text: &'a str) -> Result<Self, String> {
        if let Some(object) = split(text) {
            return Ok(object);
        }

        // The text is invalid, is not an object, or has an escaped name, which cannot be borrowed.
        exact::validate(text).map_err(|error| error.to_string())?;
        Self::read(text).map_err(|error| error.into_parts().1)
    }
}

/// Finds each value between two names, because a `RawValue` refuses some valid JSON.
fn split(text: &str) -> Option<Object<'_>> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let mut object = parser.deserialize_map(Names).ok()?;
    parser.end().ok()?;

    let mut end = text.len();
    for (name, value) in object.0.iter_mut().rev() {
        let start = name.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
        let after_name = text.get(start + name.len() + 1..end)?.trim_ascii();
        *value = after_name.strip_prefix(':')?.strip_suffix([',', '}'])?.trim_ascii();
        end = start.checked_sub(1)?;
    }
    Some(object)
}

/// Reads an object whose names are slices of the input, and leaves its values empty.
struct Names;

impl<'a> Visitor<'a> for Names {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Object<'a>, A::Error> {
        let mut members = Vec::new();
        while let Some((name, IgnoredAny)) = map.next_entry()? {
            members.push((Cow::Borrowed(name), ""));
        }
        Ok(Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pass_splits_any_object_without_escaped_names() {
        for text in [
            r#"{"a":1}"#,
            "\t{\r\n\"\"\n:\n{}\n,\n\"é:\" :\" ,}\" , \"b\":{\"c\":{}}}\n",
            r#"{"a":{"$serde_json::private::RawValue":"1"},"b":"\ud800","a":1e999}"#,
        ] {
            assert_eq!(split(text).expect(text).0, Object::read(text).unwrap().0);
        }
    }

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
