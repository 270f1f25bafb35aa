//! libpq's connection parameters and their environment variables. It does not interpret their
//! values.

use std::{collections::BTreeMap, fmt};

use super::{InvalidAddress, Problem, decode};

/// PostgreSQL connection parameters, keyed by their libpq keywords. `Debug` shows only the
/// keywords.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Parameters(BTreeMap<&'static str, String>);

impl Parameters {
    pub(crate) fn get(&self, keyword: &str) -> Option<&str> {
        self.0.get(keyword).map(String::as_str)
    }

    /// Sets a parameter, unless the value is empty, which counts as absent.
    pub(crate) fn set(&mut self, keyword: &'static str, value: String) {
        if !value.is_empty() {
            self.0.insert(keyword, value);
        }
    }

    /// Sets a parameter unless it already has a value.
    pub(crate) fn set_default(&mut self, keyword: &'static str, value: &str) {
        if self.get(keyword).is_none() {
            self.set(keyword, value.to_owned());
        }
    }

    /// Whether the password has ended up in another parameter's value because of a mistyped
    /// separator. Error messages would then reveal it.
    pub(super) fn has_misplaced_password(&self) -> bool {
        self.0.iter().any(|(keyword, value)| *keyword != "password" && value.contains("password="))
    }

    /// Adds the parameters of a URL. `location` is its text between the credentials and the query.
    pub(super) fn add_query(&mut self, location: &str, query: &str) -> Result<(), InvalidAddress> {
        let pairs: Vec<_> = query.split('&').filter(|pair| !pair.is_empty()).collect();
        for (index, &pair) in pairs.iter().enumerate() {
            // libpq accepts the JDBC parameter `ssl=true` as an alias of `sslmode=require`.
            let pair = if pair == "ssl=true" { "sslmode=require" } else { pair };
            let Some((keyword, value)) = split(pair) else {
                return Err(InvalidAddress(match printable_name(location, &pairs, index) {
                    Some(name) => Problem::UnknownParameter(name.to_owned()),
                    None => Problem::HiddenParameter(index + 1),
                }));
            };
            self.set(keyword, decode(value)?);
        }
        Ok(())
    }
}

impl fmt::Debug for Parameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The name of the query parameter `pairs[index]` for an error message, or `None` if printing it
/// could reveal part of a password.
///
/// A password that is not percent-encoded can look like a parameter. For example, `b` belongs to
/// the password in both `?password=a&b=c` and `user:1/a?b=c@host`.
fn printable_name<'a>(location: &str, pairs: &[&'a str], index: usize) -> Option<&'a str> {
    let (name, value) = pairs[index].split_once('=')?;
    let is_word =
        !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c));
    // A password in Base64 can end with equals signs, which do not make it a parameter with a
    // value.
    let has_value = !value.trim_matches('=').is_empty();

    let before = format!("{location}?{}&{name}", pairs[..index].join("&")).to_ascii_lowercase();
    let follows_password = before.contains("password") || before.contains("pwd");
    let precedes_host = pairs[index..].iter().any(|pair| pair.contains('@'));
    (is_word && has_value && !follows_password && !precedes_host).then_some(name)
}

pub(super) fn starts_with_keyword(text: &str) -> bool {
    split(text).is_some()
}

fn split(pair: &str) -> Option<(&'static str, &str)> {
    let (name, value) = pair.split_once('=')?;
    all().find(|(keyword, _)| *keyword == name).map(|(keyword, _)| (keyword, value))
}

/// Every recognized libpq keyword with its environment variable, which is empty if there is none.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    SUPPORTED.into_iter().chain(UNSUPPORTED)
}

pub(super) const SUPPORTED: [(&str, &str); 25] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("application_name", "PGAPPNAME"),
    ("options", "PGOPTIONS"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", ""),
    ("client_encoding", ""),
    ("keepalives", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("keepalives_count", ""),
    ("tcp_user_timeout", ""),
];

/// Unsupported libpq parameters, which are refused: ignoring one would skip a security check or
/// connect to the wrong server.
pub(crate) const UNSUPPORTED: [(&str, &str); 6] = [
    ("service", "PGSERVICE"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslpassword", ""),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
];
