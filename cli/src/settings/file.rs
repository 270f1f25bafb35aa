//! Parses the TOML configuration file, rejecting unknown keys and values of the wrong type.
//!
//! The tables of other commands are validated too, because one file serves all commands. An error
//! names the file, the line and the key, and suggests a fix. [`super`] decides precedence.

use std::ffi::OsStr;
use std::ops::Range;
use std::path::Path;

use rollcall_io::environment::QUOTES;
use rollcall_io::units::missing_quotes;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::{Assignment, Kind, Setting, nearest, removed};
use crate::output::failure::redact;

/// One setting in the configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) table: String,
    pub(super) assignment: Assignment,
}

/// Refuses a URL that was given in place of the configuration file, before other errors can quote
/// its password.
pub(super) fn refuse_url(path: &OsStr) -> Result<(), String> {
    let text = path.to_string_lossy();
    let redacted = redact(&text);
    if redacted == text || text.contains('\n') || Path::new(path).exists() {
        return Ok(());
    }
    Err(format!(
        "the configuration file {redacted} cannot be read: expected the path of a TOML file; put a URL into \
         that file, or into ROLLCALL_STORE or ROLLCALL_BROKER"
    ))
}

/// Returns the text of a configuration file, or nothing after adding an error.
pub(super) fn read(path: &Path, diagnostics: &mut Vec<String>) -> String {
    rollcall_io::read_text(path).unwrap_or_else(|error| {
        let name = path.display();
        diagnostics.push(format!("the configuration file {name} cannot be read: {error}"));
        String::new()
    })
}

/// Parses the text of the configuration file `name`. Returns its valid entries, and collects errors
/// for the rest.
pub(super) fn parse(
    name: &str,
    text: &str,
    settings: &[Setting],
    diagnostics: &mut Vec<String>,
) -> Vec<Entry> {
    let mut reader = Reader { name, text, settings, diagnostics: Vec::new() };
    let mut entries = Vec::new();
    let (table, errors) = DeTable::parse_recoverable(text);
    for (key, value) in table.get_ref() {
        match value.get_ref() {
            // The server parses the `[auth]` table itself, so point the `auth` setting at this
            // file.
            DeValue::Table(_) if key.get_ref() == AUTH => {
                entries.push(reader.assignment("", AUTH, vec![name.to_owned()], &key.span()));
            }
            DeValue::Array(_) | DeValue::Table(_) if key.get_ref() == WEBHOOKS => {
                entries.push(reader.assignment("", WEBHOOKS, vec![name.to_owned()], &key.span()));
            }
            DeValue::Array(_) | DeValue::Table(_) if key.get_ref() == "rooms" => {
                entries.push(reader.assignment("", "rooms", vec![name.to_owned()], &key.span()));
            }
            DeValue::Array(_) | DeValue::Table(_) if key.get_ref() == "pusher" => {
                entries.push(reader.assignment(
                    "",
                    "pusher_apps",
                    vec![name.to_owned()],
                    &key.span(),
                ));
            }
            DeValue::Table(inner) if reader.has_table(key.get_ref()) => {
                let table = key.get_ref();
                let of = |(key, value)| reader.entry(table, key, value);
                entries.extend(inner.iter().filter_map(of));
            }
            _ => entries.extend(reader.entry("", key, value)),
        }
    }
    // On a line with a syntax error, other errors are unreliable, so report only the syntax error.
    let invalid_lines: Vec<_> =
        errors.iter().map(|it| reader.line(&it.span().unwrap_or(0..0))).collect();
    reader.diagnostics.retain(|(line, _)| !invalid_lines.contains(line));
    for (line, error) in invalid_lines.into_iter().zip(&errors) {
        if !reader.diagnostics.iter().any(|(known, _)| *known == line) {
            let advice = |line| typography(line).or_else(|| missing_quotes(line));
            let advice = text.lines().nth(line - 1).and_then(advice).unwrap_or_default();
            reader.diagnostics.push((line, format!("{SYNTAX_ERROR}{}{advice}", error.message())));
        }
    }
    reader.diagnostics.sort_by_key(|(line, _)| *line);
    diagnostics.extend(
        reader.diagnostics.iter().map(|(line, message)| format!("{name}:{line}: {message}")),
    );
    entries
}

/// Advice for a line with the spaces or quotes that a word processor or a web page puts in place of
/// plain ones.
fn typography(line: &str) -> Option<String> {
    let found =
        line.chars().find(|c| !c.is_ascii() && (c.is_whitespace() || QUOTES.contains(c)))?;
    let plain = if found.is_whitespace() { "space" } else { "quotation mark" };
    Some(format!("; replace the character U+{:04X} with a plain {plain}", u32::from(found)))
}

struct Reader<'a> {
    name: &'a str,
    text: &'a str,
    settings: &'a [Setting],
    /// Each error's line number and message.
    diagnostics: Vec<(usize, String)>,
}

impl Reader<'_> {
    fn has_table(&self, name: &str) -> bool {
        !name.is_empty() && self.settings.iter().any(|setting| setting.table == name)
    }

    fn entry(
        &mut self,
        table: &str,
        key: &Spanned<DeString<'_>>,
        value: &Spanned<DeValue<'_>>,
    ) -> Option<Entry> {
        let (at, key) = (key.span(), key.get_ref().as_ref());
        let found = |setting: &&Setting| setting.table == table && setting.key == key;
        let Some(setting) = self.settings.iter().find(found) else {
            if table.is_empty() && (key == AUTH || self.has_table(key)) {
                self.add_error(
                    &at,
                    format!("{key} must be a table, which begins with the line [{key}]"),
                );
                return None;
            }
            let advice = removed::key(table, key).unwrap_or_else(|| self.advice(table, key));
            let within = if table.is_empty() { String::new() } else { format!(" in [{table}]") };
            self.add_error(&at, format!("unknown key {key:?}{within}; {advice}"));
            return None;
        };
        let (values, wrong) = match texts(setting.kind(), value.get_ref()) {
            Ok(values) => {
                let wrong = values.iter().filter_map(|value| {
                    let reason = setting.check(value).err()?;
                    let value = redact(value);
                    let may_display = setting.key != "token";
                    Some(if may_display { format!("is {value:?} but {reason}") } else { reason })
                });
                let wrong: Vec<String> = wrong.collect();
                (values, wrong)
            }
            Err(reason) => (Vec::new(), vec![reason.to_owned()]),
        };
        for reason in &wrong {
            let full = if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") };
            self.add_error(&at, format!("{full} {reason}; example: {}", example(setting)));
        }
        wrong.is_empty().then(|| self.assignment(table, &setting.key, values, &at))
    }

    fn assignment(&self, table: &str, key: &str, values: Vec<String>, at: &Range<usize>) -> Entry {
        let origin = format!("{}:{}", self.name, self.line(at));
        Entry {
            table: table.to_owned(),
            assignment: Assignment { key: key.to_owned(), values, origin },
        }
    }

    /// Suggests a correction for an unknown key.
    fn advice(&self, table: &str, key: &str) -> String {
        let origin = |table: &str| match table {
            "" => "at the top level, above the first [table]".to_owned(),
            table => format!("in [{table}]"),
        };
        if table.is_empty() && RULE_KEYS.contains(&key) {
            return "it belongs in a [[rooms]] rule; one with prefix = \"\" covers all rooms"
                .to_owned();
        }
        let elsewhere = self.settings.iter().find(|setting| setting.key == key);
        let known = self.settings.iter().filter(|setting| setting.table == table);
        let mut known: Vec<&str> = known.map(|setting| setting.key.as_str()).collect();
        if table.is_empty() {
            known.extend(self.settings.iter().map(|setting| setting.table.as_str()));
        }
        known.retain(|name| !name.is_empty());
        known.sort_unstable();
        known.dedup();
        match (elsewhere, nearest(key, known.iter().copied())) {
            (Some(setting), _) => format!("it belongs {}", origin(&setting.table)),
            (None, Some(near)) => format!("did you mean {near:?}?"),
            (None, None) => format!("valid keys: {}", known.join(", ")),
        }
    }

    fn add_error(&mut self, at: &Range<usize>, message: String) {
        self.diagnostics.push((self.line(at), message));
    }

    fn line(&self, at: &Range<usize>) -> usize {
        let before = self.text.get(..at.start).unwrap_or(self.text);
        before.matches('\n').count() + 1
    }
}

/// Converts a TOML value to the strings that the flag accepts.
fn texts(kind: Kind, value: &DeValue<'_>) -> Result<Vec<String>, &'static str> {
    let text = |value: &DeValue<'_>| value.as_str().map(ToOwned::to_owned);
    match (kind, value) {
        (Kind::Boolean, DeValue::Boolean(value)) => Ok(vec![value.to_string()]),
        (Kind::Boolean, _) => Err("must be true or false"),
        (Kind::Integer | Kind::Quantity, DeValue::Integer(number)) => Ok(vec![decimal(number)]),
        (Kind::Milliseconds, DeValue::Integer(number)) => {
            Ok(vec![format!("{}ms", decimal(number))])
        }
        // In the configuration file, a quoted number without a unit means milliseconds. Append
        // `ms`, because the flag's parser would read it as seconds.
        (Kind::Milliseconds, DeValue::String(plain)) if plain.parse::<u64>().is_ok() => {
            Ok(vec![format!("{plain}ms")])
        }
        (Kind::Quantity | Kind::Milliseconds, value) => text(value)
            .map(|one| vec![one])
            .ok_or("must be a whole number, or a string with a unit"),
        (Kind::Integer, _) => Err("must be a whole number"),
        (Kind::Text, value) => text(value).map(|one| vec![one]).ok_or("must be a string"),
        (Kind::Texts | Kind::Members, DeValue::String(one)) => Ok(vec![one.to_string()]),
        (Kind::Texts | Kind::Members, DeValue::Array(array)) => array
            .iter()
            .map(|value| text(value.get_ref()).ok_or("must be an array of strings"))
            .collect(),
        (Kind::Members, DeValue::Table(members)) => members
            .iter()
            .map(|(id, url)| {
                let url = text(url.get_ref()).ok_or("must be a table from id to URL")?;
                Ok(format!("{}={url}", id.get_ref()))
            })
            .collect(),
        (Kind::Members, _) => Err("must be a table from id to URL, or an array of strings"),
        (Kind::Texts, _) => Err("must be an array of strings"),
    }
}

/// Converts a TOML integer to decimal, because flags accept no hexadecimal, octal or binary
/// numbers.
fn decimal(number: &toml::de::DeInteger<'_>) -> String {
    i64::from_str_radix(number.as_str(), number.radix())
        .map_or_else(|_| number.to_string(), |value| value.to_string())
}

/// An example of a valid line for this setting.
fn example(setting: &Setting) -> String {
    let default = setting.arg.get_default_values().first().and_then(|value| value.to_str());
    // Some flags have no default in clap, so that the server can detect whether they were given.
    // Their default is stated only in the help text, so read it from there.
    let help = setting.arg.get_help().map(ToString::to_string).unwrap_or_default();
    let documented = help.split_once("[default: ").and_then(|it| Some(it.1.split_once(']')?.0));
    let is_usable = |it: &&str| setting.kind() == Kind::Quantity && setting.check(it).is_ok();
    let (key, default) = (setting.key.as_str(), default.or_else(|| documented.filter(is_usable)));
    match (setting.kind(), default) {
        (Kind::Boolean, _) => format!("{key} = true"),
        (Kind::Integer, default) => format!("{key} = {}", default.unwrap_or("1")),
        (Kind::Quantity, None) if key == "backup_keep_s" => format!("{key} = \"7d\""),
        (Kind::Quantity, None) if setting.check("5s").is_err() => format!("{key} = \"512MiB\""),
        (Kind::Milliseconds, _) | (Kind::Quantity, None) => format!("{key} = \"5s\""),
        (Kind::Members, _) => format!(r#"{key} = {{ 2 = "ws://127.0.0.1:7102/peer" }}"#),
        (kind, default) => {
            let text = default.unwrap_or_else(|| sample(key));
            let quoted =
                if text.contains('"') { format!("'{text}'") } else { format!("\"{text}\"") };
            match kind {
                Kind::Texts => format!("{key} = [{quoted}]"),
                _ => format!("{key} = {quoted}"),
            }
        }
    }
}

/// An example value for a setting without a default.
fn sample(key: &str) -> &'static str {
    match key {
        "advertise" => "ws://rollcall.example:7101/ws",
        "allow_origins" => "https://app.example",
        "archive" => "s3://bucket/path",
        "broker" => "nats://127.0.0.1:4222",
        "client_address_header" => "X-Real-IP",
        "cluster_secret" => "cluster.secret",
        "data_dir" => "rollcall-data",
        "ignore_backups" => "5f0c9a1e7b3d2c48",
        "store" => "etcd://127.0.0.1:2379",
        "log" => "info",
        "meta" => r#"{"room":"blue"}"#,
        "prefix" => "team-",
        "presence" => "techs/",
        "pusher_apps" => "pusher.toml",
        "rooms" => "rooms.toml",
        "auth" => "auth.toml",
        "ca" => "ca.pem",
        "listen_inside" => "10.0.0.1:7201",
        "tls_cert" => "cert.pem",
        "tls_key" => "key.pem",
        "trust_proxies" => "10.0.0.0/8",
        "url" => "postgresql://app@127.0.0.1/app",
        "webhooks" => "webhooks.toml",
        _ => "…",
    }
}

/// The text that follows the location in every syntax error.
pub(super) const SYNTAX_ERROR: &str = "invalid TOML: ";
/// The name of the `[auth]` table in the configuration file. A setting of the same name points to a
/// separate file with that table.
const AUTH: &str = "auth";
/// The name of the `[[webhooks]]` tables in the configuration file. A setting of the same name
/// points to a separate file with those tables.
const WEBHOOKS: &str = "webhooks";
/// The keys of a `[[rooms]]` rule that have no top-level setting.
const RULE_KEYS: [&str; 7] = [
    "members_send",
    "members_edit",
    "members_write",
    "members_react",
    "members_react_emoji",
    "state_age_s",
    "archive_bytes",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_of_a_size_or_duration_is_valid() {
        let settings = super::super::settings(&super::super::command());
        let has_unit =
            |setting: &&Setting| matches!(setting.kind(), Kind::Quantity | Kind::Milliseconds);
        let mut invalid = Vec::new();
        for setting in settings.iter().filter(has_unit) {
            let line = example(setting);
            let value = line.split('"').nth(1).expect("a unit needs quotes");
            invalid.extend(setting.check(value).err().map(|reason| format!("{line}: {reason}")));
        }
        assert!(invalid.is_empty(), "{invalid:#?}");
    }

    #[test]
    fn parsing_a_corrupted_file_never_panics() {
        let text = "listen = \"[::1]:7101\"\nmembers = { 2 = \"ws://a:1/peer\" }\nin_memory = true\n\
                    trust_proxies = ['10.0.0.0/8']\nheartbeat_ms = 1_000\n[auth]\n[client]\njson = true # é\n";
        let settings = super::super::settings(&super::super::command());
        let (mut right, mut wrong) = (0, 0);
        for (at, c) in text.char_indices() {
            let (before, after) = (&text[..at], &text[at + c.len_utf8()..]);
            for other in ["", "\"", "'", "[", "{", "=", "\n", "\0", "é", "9"] {
                let mut diagnostics = Vec::new();
                parse("f", &format!("{before}{other}{after}"), &settings, &mut diagnostics);
                if diagnostics.is_empty() { right += 1 } else { wrong += 1 }
            }
        }
        assert!(right > 0 && wrong > 0, "{right} right, {wrong} wrong");
    }
}
