//! The deprecated `--tokens` file: a table `[tokens]` that maps plaintext tokens to subjects.
//!
//! Errors name lines and never quote the file, because any part of it may be a token.

use std::collections::HashMap;
use std::path::Path;

use rollcall_shared::id::Subject;
use serde::Deserialize;
use toml::Spanned;

use super::{AuthError, Digest, sha256};

/// Maps the SHA-256 of each token to that token's subject.
pub(super) type Tokens = HashMap<Digest, Subject>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    tokens: HashMap<Spanned<String>, Entry>,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Entry {
    Short(String),
    Long { sub: String },
}

pub(super) fn load(file: &Path) -> Result<Tokens, AuthError> {
    let text = rollcall_io::read_text(file).map_err(|error| format!("cannot be read: {error}"));
    let tokens = text.and_then(|text| parse(&text));
    tokens.map_err(|detail| AuthError { file: file.to_owned(), table: "tokens", detail })
}

fn parse(text: &str) -> Result<Tokens, String> {
    let invalid = |offset: usize, cause: &str| {
        let line = text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
        format!("line {line}: {cause}; {EXPECTED}")
    };
    let file = toml::from_str::<File>(text)
        .map_err(|error| invalid(error.span().unwrap_or_default().start, "invalid entry"))?;
    if file.tokens.is_empty() {
        return Err(format!("is empty, so no client could authenticate; {EXPECTED}"));
    }
    let mut tokens = Tokens::new();
    for (token, Entry::Short(sub) | Entry::Long { sub }) in file.tokens {
        let offset = token.span().start;
        if token.get_ref().is_empty() {
            return Err(invalid(offset, "token is empty"));
        }
        let subject =
            Subject::new(&sub).map_err(|why| invalid(offset, &format!("subject {why}")))?;
        tokens.insert(sha256(token.get_ref()), subject);
    }
    Ok(tokens)
}

const EXPECTED: &str = "expected one table [tokens] with lines such as \"TOKEN\" = \"SUBJECT\"";
