//! Splits an untrusted JSON object into its members.

use super::{Object, exact};

impl<'a> Object<'a> {
    /// Like [`Object::read`], for text that may be invalid JSON. The error describes the problem.
    pub(crate) fn validate(text: &'a str) -> Result<Self, String> {
        exact::validate(text).map_err(|error| error.to_string())?;
        Self::read(text).map_err(|error| error.into_parts().1)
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
