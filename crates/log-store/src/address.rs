//! Parses the URL of a log store. It does not read the environment or any file.

pub(crate) mod parameters;

use std::{fmt, str::FromStr};

use percent_encoding::percent_decode_str;
use tonic::transport::Uri;

use parameters::Parameters;

/// The location of a replicated log: the URL of the store (etcd or PostgreSQL), and the log's
/// `NAME` in that store (`default` if omitted). The formats are:
///
/// - `etcd://[USER[:PASSWORD]@]HOST[:PORT][,...][/NAME]`, or `etcds://` for TLS;
/// - `postgresql://[USER[:PASSWORD]@][HOST][:PORT][,...][/DATABASE[/NAME]][?PARAMETERS]`, as in
///   libpq. `postgres://` is also accepted, and `postgress://` implies `sslmode=verify-full`.
///
/// `Display` and `Debug` omit the credentials and the parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(crate) kind: StoreKind,
    /// Whether the URL's scheme demands TLS.
    pub(crate) tls: bool,
    /// `HOST:PORT` of each server listed before the URL's path.
    pub(crate) members: Vec<String>,
    pub(crate) name: String,
    /// The connection parameters given in the URL, keyed by their libpq keywords.
    pub(crate) parameters: Parameters,
    /// Whether this is a `postgres://` or `postgress://` URL with only hosts and a path.
    ///
    /// If such a URL omits the port or the database, a fixed default applies instead of the
    /// environment variable `PGPORT` or `PGDATABASE`. A variable that was set for another program
    /// could otherwise send the server to an empty database.
    pub(crate) has_fixed_defaults: bool,
}

/// The kind of log store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreKind {
    Etcd,
    /// PostgreSQL. `database` is an empty string if the URL leaves the database name to the
    /// environment.
    Postgres {
        database: String,
    },
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let (scheme, all) = text.trim().split_once("://").unwrap_or_default();
        let (is_etcd, tls) = match scheme {
            "etcd" => (true, false),
            "etcds" => (true, true),
            "postgres" | "postgresql" => (false, false),
            "postgress" => (false, true),
            _ => return Err(InvalidAddress::new("the scheme is missing or unknown")),
        };
        let mut parameters = Parameters::default();
        let rest = take_credentials(all, &mut parameters)?;
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
        if path.contains('@') {
            return Err(UNESCAPED);
        }
        let members = take_hosts(hosts, is_etcd, &mut parameters)?;
        let has_fixed_defaults = scheme != "postgresql"
            && location == all
            && !members.iter().any(|member| member.starts_with([':', '%']));
        let (kind, name) = if is_etcd {
            if !query.is_empty() {
                return Err(InvalidAddress::new("an etcd URL takes no parameters"));
            }
            (StoreKind::Etcd, path)
        } else {
            let (database, name) = path.split_once('/').unwrap_or((path, ""));
            parameters.set("dbname", decode(database)?);
            parameters.add_query(location, query)?;
            let default = if has_fixed_defaults { "rollcall" } else { "" };
            let database = parameters.get("dbname").unwrap_or(default).to_owned();
            (StoreKind::Postgres { database }, name)
        };
        if parameters.has_misplaced_password() {
            return Err(InvalidAddress::new(
                "start the parameters with ? and separate them with &",
            ));
        }
        let name = directory_name(name)?;
        Ok(Self { kind, tls, members, name, parameters, has_fixed_defaults })
    }
}

impl Address {
    /// Whether the store's URL is enough to determine the user name. This is always true for
    /// PostgreSQL, which has a default user.
    pub fn has_user(&self) -> bool {
        self.kind != StoreKind::Etcd || self.parameters.get("user").is_some()
    }
}

/// Stores a URL's `USER:PASSWORD@` in `parameters` and returns the text after it.
fn take_credentials<'a>(
    text: &'a str,
    parameters: &mut Parameters,
) -> Result<&'a str, InvalidAddress> {
    // Find the end of the URL's authority carefully: a password may contain `?`, and a query
    // parameter may contain `@`.
    let ends_authority = |(at, c): &(usize, char)| {
        *c == '/' || *c == '?' && parameters::starts_with_keyword(&text[at + 1..])
    };
    let end = text.char_indices().find(ends_authority).map_or(text.len(), |(at, _)| at);
    let Some(at) = text[..end].rfind('@') else { return Ok(text) };
    let credentials = &text[..at];
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    if user.contains('?') {
        return Err(UNESCAPED);
    }
    parameters.set("user", decode(user)?);
    parameters.set("password", decode(password)?);
    Ok(&text[at + 1..])
}

/// Parses a URL's comma-separated `list` of `HOST[:PORT]`, and records it in the connection
/// `parameters`. Returns the list's items, with the default port added where it is missing.
fn take_hosts(
    list: &str,
    is_etcd: bool,
    parameters: &mut Parameters,
) -> Result<Vec<String>, InvalidAddress> {
    let (mut members, mut hosts, mut ports) = (Vec::new(), Vec::new(), Vec::new());
    for member in list.split(',') {
        let split = member.rsplit_once(':').filter(|_| !member.ends_with(']'));
        let (host, port) = split.unwrap_or((member, ""));
        let number = match port {
            "" if is_etcd => ETCD_PORT,
            "" => POSTGRES_PORT,
            _ => port
                .parse()
                .map_err(|_| InvalidAddress::new("a port is not a number up to 65535"))?,
        };
        let decoded = decode(host.trim_matches(['[', ']']))?;
        let is_socket = !is_etcd && (host.is_empty() || decoded.starts_with('/'));
        let uri = format!("http://{host}/").parse::<Uri>();
        let is_name = !host.is_empty() && uri.is_ok_and(|uri| uri.host() == Some(host));
        if !is_socket && !is_name {
            return Err(InvalidAddress::new("a host is missing or malformed"));
        }
        members.push(format!("{host}:{number}"));
        hosts.push(decoded);
        ports.push(port);
    }
    parameters.set("host", hosts.join(","));
    parameters.set("port", ports.join(","));
    Ok(members)
}

fn decode(text: &str) -> Result<String, InvalidAddress> {
    let decoded = percent_decode_str(text).decode_utf8().ok().filter(|it| !it.contains('\0'));
    decoded.map(Into::into).ok_or(UNESCAPED)
}

fn directory_name(name: &str) -> Result<String, InvalidAddress> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(InvalidAddress::new(
            "NAME may have up to 64 letters, digits, dots, dashes and underscores",
        ));
    }
    Ok(if name.is_empty() { "default" } else { name }.to_owned())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, database) = match &self.kind {
            StoreKind::Etcd => ("etcd", String::new()),
            StoreKind::Postgres { database } => ("postgres", format!("{database}/")),
        };
        let tls = if self.tls { "s" } else { "" };
        write!(f, "{scheme}{tls}://{}/{database}{}", self.members.join(","), self.name)
    }
}

/// Why a URL is invalid. It quotes at most a parameter's name, because any other part of a
/// malformed URL may belong to a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidAddress(Problem);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Problem {
    Syntax(&'static str),
    /// The name of an unknown query parameter.
    UnknownParameter(String),
    /// The position, starting at 1, of an unknown query parameter that may belong to a password.
    HiddenParameter(usize),
}

impl InvalidAddress {
    const fn new(reason: &'static str) -> Self {
        Self(Problem::Syntax(reason))
    }

    /// Whether the error is about a query parameter, and not about the URL's syntax.
    ///
    /// The message of a syntax error shows the format of a log store's URL. That would mislead a
    /// user whose URL is for something other than a log store.
    pub const fn is_about_parameter(&self) -> bool {
        !matches!(self.0, Problem::Syntax(_))
    }
}

impl fmt::Display for InvalidAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let supported = parameters::SUPPORTED.map(|(keyword, _)| keyword).join(", ");
        match &self.0 {
            Problem::Syntax(reason) => write!(
                f,
                "must be etcd://HOST:PORT,HOST:PORT/NAME (etcds:// for TLS) or \
                 postgresql://USER:PASSWORD@HOST:PORT/DATABASE/NAME?sslmode=MODE: {reason}"
            ),
            Problem::UnknownParameter(name) => write!(
                f,
                "the URL's parameter `{name}` is unknown; remove it, or use one of {supported}"
            ),
            Problem::HiddenParameter(position) => write!(
                f,
                "parameter {position} of the URL is unknown or has no value, and is not shown \
                 because it may belong to a password; percent-encode the password (& as %26, / as \
                 %2F, ? as %3F), remove the parameter, or use one of {supported}"
            ),
        }
    }
}

impl std::error::Error for InvalidAddress {}

const UNESCAPED: InvalidAddress = InvalidAddress::new(
    "percent-encode special characters in the user, password and database (/ as %2F, ? as %3F, @ as %40, % as %25)",
);

const ETCD_PORT: u16 = 2379;
pub(crate) const POSTGRES_PORT: u16 = 5432;

const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_adds_defaults() {
        for (text, whole) in [
            ("etcd://a", "etcd://a:2379/default"),
            ("etcd://a:1,b:2/", "etcd://a:1,b:2/default"),
            ("etcds://10.0.0.1,[::1]:9/eu-1", "etcds://10.0.0.1:2379,[::1]:9/eu-1"),
            ("etcd://[::1]/x", "etcd://[::1]:2379/x"),
            ("postgres://a", "postgres://a:5432/rollcall/default"),
            ("postgress://a,[::1]:9/app/eu", "postgress://a:5432,[::1]:9/app/eu"),
        ] {
            assert_eq!(text.parse::<Address>().map(|it| it.to_string()), Ok(whole.to_owned()));
        }
    }

    #[test]
    fn passwords_are_decoded_and_never_shown() {
        for (text, password) in [
            ("etcd://root:secret@a", "secret"),
            ("postgresql://u:secret%2F%40+@a/db?sslmode=require", "secret/@+"),
            ("postgresql://u:a?b#c:d@secret@a/db", "a?b#c:d@secret"),
            ("postgresql://a:1?password=x@secret", "x@secret"),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.parameters.get("password"), Some(password));
            assert_eq!(address.parameters.get("host"), Some("a"));
            assert!(!format!("{address} {address:?}").contains("secret"), "{text}");
        }
    }

    #[test]
    fn an_unknown_parameter_is_named() {
        for (rest, name) in [
            ("u:secret@a/db?schema=public", "schema"),
            ("u:secret@a/db?sslmode=require&pgbouncer=true&connection_limit=1", "pgbouncer"),
            ("u:secret-password@a/db?user=me@server&currentSchema=app", "currentSchema"),
            ("a/db?schema=public&password=secret", "schema"),
            ("a/db?pasword=secret&secret=1", "pasword"),
        ] {
            let why = format!("postgresql://{rest}").parse::<Address>().unwrap_err().to_string();
            assert!(why.contains(&format!("`{name}` is unknown; remove it")), "{rest}: {why}");
            assert!(!why.contains("secret"), "{rest}: {why}");
        }
    }

    #[test]
    fn a_parameter_that_may_belong_to_a_password_is_not_named() {
        for (rest, position) in [
            ("a/db?password=x&secret=y", 2),
            ("a/db?sslpassword=x&port=1&secret=y", 3),
            ("a/db?user=me;PWD=x&secret=y", 2),
            ("a/db&password=x?secret=y", 1),
            ("a/db?passwordsecret=y", 1),
            ("a/db?pass:secret=y", 1),
            ("a/db?secret", 1),
            ("a/db?secret==", 1),
            ("u:12/x?secret=y@a/db", 1),
            ("u:x@y/z?secret=y&z@a/db", 1),
            ("u:12?port=1&secret=y@a/db", 2),
        ] {
            let error = format!("postgresql://{rest}").parse::<Address>().unwrap_err();
            let why = format!("{error} {error:?}");
            assert!(why.starts_with(&format!("parameter {position} of the URL")), "{rest}: {why}");
            assert!(!why.contains("secret"), "{rest}: {why}");
        }
    }

    #[test]
    fn invalid_urls_are_refused_and_not_quoted() {
        for text in [
            "",
            "a:2379",
            "http://a:2379",
            "etcd://",
            "etcd:///name",
            "etcd://a,,b",
            "etcd://a:70000",
            "etcd://a:b",
            "etcd://a b",
            "etcd://a/b/c",
            "etcd://a/ü",
            "etcd://a?sslmode=require",
            "postgres://a/b/c/d",
            "postgres://a/db&password=secret",
            "postgres://a/db?user=me?password=secret",
            "postgres://user:12/secret@a/db",
            "postgres://user:secret%ff@a/db",
        ] {
            let why = text.parse::<Address>().expect_err(text).to_string();
            assert!(why.starts_with("must be etcd://HOST:PORT"), "{text}: {why}");
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
