//! Reads and validates the `[[webhooks]]` tables. Errors never quote a secret or a URL, which may
//! contain one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rollcall_io::units::Unit;
use rollcall_replica::webhooks::{Endpoint, EventType, EventTypes, MAX_ENDPOINTS};
use rollcall_shared::id::Prefix;
use toml::Spanned;
use toml::de::DeValue;

use super::encoding::Encoding;
use super::standard::Secret;
use crate::config::tables::{
    self, Reader, Shape, positive, quantity, quote, request_timeout, string, strings,
};
use crate::config::{Config, InvalidConfig};
use crate::error::StartError;
use crate::net::http_client::Url;
use crate::pusher::apps::{App, Apps};
use crate::pusher::names::PREFIX;

/// One configured webhook endpoint.
#[derive(Clone)]
pub(crate) struct Webhook {
    /// The webhook's replicated settings: its name, filters and limits.
    pub(super) endpoint: Endpoint,
    pub(super) url: Url,
    pub(super) encoding: Encoding,
    pub(super) timeout: Duration,
    /// The HTTP statuses with which the endpoint refuses an event permanently. Such an event is not
    /// retried, and the endpoint receives a `gap` event in its place.
    pub(super) refusals: Vec<u16>,
}

/// Loads the webhook endpoints: those of `[[webhooks]]` and those of the Pusher apps.
pub(crate) fn load(config: &Config, apps: &Apps) -> Result<Vec<Webhook>, Vec<StartError>> {
    let mut all = native(config)?;
    all.extend(apps.iter().flat_map(of_app));
    if all.len() > MAX_ENDPOINTS {
        let reason = format!(
            "and [[webhooks]] have {} endpoints in total; the limit is {MAX_ENDPOINTS}",
            all.len()
        );
        return Err(vec![StartError::Config(InvalidConfig { key: "pusher_apps", reason })]);
    }
    Ok(all)
}

/// The name of each webhook endpoint, and the size limit of its queue of undelivered events
/// (`backlog_bytes`). The endpoints of Pusher apps lack that setting, and are left out.
pub(crate) fn backlogs(webhooks: &[Webhook]) -> impl Iterator<Item = (&str, u64)> {
    let native =
        webhooks.iter().filter(|webhook| matches!(webhook.encoding, Encoding::Standard(_)));
    native.map(|webhook| (webhook.endpoint.name.as_str(), webhook.endpoint.backlog_bytes))
}

fn of_app(app: &Arc<App>) -> impl Iterator<Item = Webhook> {
    app.webhooks.iter().map(|webhook| {
        let endpoint = Endpoint {
            name: format!("pusher:{}:{}", app.id, webhook.name),
            events: webhook.events,
            prefix: Some(format!("{PREFIX}{}/", app.id).parse().expect("the id is validated")),
            backlog_bytes: BACKLOG_BYTES,
        };
        let (url, encoding) = (webhook.url.clone(), Encoding::Pusher(Arc::clone(app)));
        let timeout = webhook.timeout.unwrap_or(TIMEOUT);
        Webhook { endpoint, url, encoding, timeout, refusals: REFUSALS.to_vec() }
    })
}

/// Reads the webhook endpoints and their secret files, or returns every error in them.
fn native(config: &Config) -> Result<Vec<Webhook>, Vec<StartError>> {
    let Some(file) = &config.tuning.webhooks else { return Ok(Vec::new()) };
    tables::read("webhooks", file, |reader, root| {
        let Some(tables) = root.get("webhooks") else {
            return reader
                .fail(0..0, "no [[webhooks]] table; add one, or `webhooks = []` for none");
        };
        let array = reader.array(tables, &WEBHOOK)?;
        if array.len() > MAX_ENDPOINTS {
            let error = format!("{} endpoints exceed the limit of {MAX_ENDPOINTS}", array.len());
            return reader.fail(tables.span(), error);
        }
        let mut names = Vec::new();
        Some(array.iter().filter_map(|table| webhook(reader, table, &mut names)).collect())
    })
}

fn webhook(
    reader: &mut Reader<'_>,
    table: &Spanned<DeValue<'_>>,
    names: &mut Vec<String>,
) -> Option<Webhook> {
    let keys = reader.table(table, &WEBHOOK)?;
    let name = reader.value(keys, "name", |value| name(value, names));
    names.extend(name.clone());
    let url = reader.value(keys, "url", |value| {
        Url::parse(string(value)?).map_err(|error| format!("is an {error}"))
    });
    let events = reader.value(keys, "events", events);
    let prefix = reader.value(keys, "prefix", prefix).flatten();
    let backlog_bytes = reader
        .value(keys, "backlog_bytes", |it| quantity(it, Unit::Bytes, 1..=BACKLOG_BYTES_MAX))
        .unwrap_or(BACKLOG_BYTES);
    let timeout = reader.value(keys, "timeout_ms", request_timeout).unwrap_or(TIMEOUT);
    let refusals =
        reader.value(keys, "skip_refused", refusals).unwrap_or_else(|| REFUSALS.to_vec());
    let secrets = match (keys.contains_key("secret"), keys.contains_key("secret_file")) {
        (true, false) => reader.value(keys, "secret", |it| Ok(vec![Secret::parse(string(it)?)?])),
        (false, true) => reader.value(keys, "secret_file", secret_file),
        _ => reader.fail(table.span(), "exactly one of secret and secret_file is required"),
    };
    let endpoint = Endpoint { name: name?, events: events?, prefix, backlog_bytes };
    Some(Webhook { endpoint, url: url?, encoding: Encoding::Standard(secrets?), timeout, refusals })
}

fn refusals(value: &DeValue<'_>) -> Result<Vec<u16>, String> {
    if let Some(is_on) = value.as_bool() {
        return Ok(if is_on { REFUSALS.to_vec() } else { Vec::new() });
    }
    let status = |it: &Spanned<DeValue<'_>>| {
        positive(it.get_ref(), 599).ok().filter(|it| *it >= 400).map(|it| it as u16)
    };
    let statuses = value.as_array().and_then(|all| all.iter().map(status).collect());
    statuses.ok_or_else(|| "must be true, false or an array of statuses from 400 to 599".to_owned())
}

/// Validates an endpoint's name. Names appear in logs and metric labels, so their characters are
/// restricted.
fn name(value: &DeValue<'_>, taken: &[String]) -> Result<String, String> {
    let name = string(value)?.to_owned();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_plain || !(1..=NAME_BYTES).contains(&name.len()) {
        Err(format!("{} must be 1 to {NAME_BYTES} characters of A-Z a-z 0-9 . _ -", quote(&name)))
    } else if taken.contains(&name) {
        Err(format!("{} is used twice; give each endpoint its own name", quote(&name)))
    } else {
        Ok(name)
    }
}

fn events(value: &DeValue<'_>) -> Result<EventTypes, String> {
    let valid = EventType::ALL.iter().map(|it| it.as_str()).collect::<Vec<_>>().join(", ");
    let mut words = strings(value).unwrap_or_default();
    // `gap` events are always delivered, so listing them has no effect.
    words.retain(|word| *word != "gap");
    if words.is_empty() {
        return Err(format!("must be an array with at least one of: {valid}"));
    }
    let unknown = |word| format!("has the unknown type {}; valid types: {valid}", quote(word));
    words.into_iter().map(|word| EventType::from_word(word).ok_or_else(|| unknown(word))).collect()
}

fn prefix(value: &DeValue<'_>) -> Result<Option<Prefix>, String> {
    match string(value)? {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|error| format!("{} {error}", quote(text))),
    }
}

fn secret_file(value: &DeValue<'_>) -> Result<Vec<Secret>, String> {
    let path = string(value)?;
    let file = quote(path);
    let text = rollcall_io::read_text(Path::new(path))
        .map_err(|error| format!("{file} cannot be read: {error}"))?;
    let lines = rollcall_io::secret_lines(&text);
    if !(1..=2).contains(&lines.len()) {
        return Err(format!(
            "{file} has {} secrets but needs one, or two during a rotation",
            lines.len()
        ));
    }
    let parse = |(number, line)| {
        Secret::parse(line).map_err(|error| format!("{file} line {number} {error}"))
    };
    lines.into_iter().map(parse).collect()
}

const WEBHOOK: Shape = Shape {
    keys: &[
        "name",
        "url",
        "secret",
        "secret_file",
        "events",
        "prefix",
        "backlog_bytes",
        "timeout_ms",
        "skip_refused",
    ],
    required: &[
        ("name", r#""app""#),
        ("url", r#""https://app.example/rollcall""#),
        ("events", r#"["user.connected", "message"]"#),
    ],
    expected: "each endpoint must be a table that begins with the line [[webhooks]]",
};
const TIMEOUT: Duration = Duration::from_secs(10);
/// The HTTP statuses that count as a permanent refusal of an event by default: those that blame
/// the request body.
const REFUSALS: [u16; 3] = [400, 413, 422];
const NAME_BYTES: usize = 64;
const BACKLOG_BYTES: u64 = 64 << 20;
const BACKLOG_BYTES_MAX: u64 = 64 << 30;
