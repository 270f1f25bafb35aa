//! Converts JavaScript arguments into validated requests, or into errors that name the invalid
//! argument.

use std::fmt::Display;
use std::time::Duration;

use js_sys::{Array, Function, JSON, Object};
use rollcall_shared::client_session::{Config, Cursor, Error, Token};
use rollcall_shared::id::ClientId;
use rollcall_shared::wire::{Request, RequestKind, Subscribe};
use wasm_bindgen::prelude::*;

use crate::{host, types};

/// A JavaScript options object.
pub(crate) struct Args(JsValue);

/// Options of `Rollcall.connect`.
pub(crate) struct Options {
    pub(crate) config: Config,
    pub(crate) client: Option<ClientId>,
    pub(crate) get_token: Option<Function>,
    pub(crate) lazy: bool,
    pub(crate) heartbeat_interval: Option<Duration>,
    /// The JavaScript object that opens connections, as a WebSocket or by HTTP polling. It is the
    /// `Transport` of `js/transport/transport.js`, and `client.js` adds it to the options.
    pub(crate) early_sockets: Option<JsValue>,
    /// The server to which `js/transport/early_join.js` has already opened a socket, and which the
    /// session therefore tries first.
    pub(crate) first_server: Option<String>,
    /// The JavaScript function that decompresses a server's messages (`inflate` in
    /// `js/loading/inflate.js`). `None` if the runtime cannot decompress.
    pub(crate) inflate: Option<Function>,
    /// The function `awaitReaders` of `js/common/turns.js`, which calls back once the application's
    /// readers have had a chance to run.
    pub(crate) await_readers: Function,
}

impl Args {
    pub(crate) fn new(object: JsValue) -> Self {
        Self(object)
    }

    /// Returns the property `name`, unless it is missing or `undefined`.
    fn find(&self, name: &str) -> Option<JsValue> {
        // Reading a property of `undefined` would throw.
        if !self.0.is_object() {
            return None;
        }
        Some(host::property(&self.0, name)).filter(|value| !value.is_undefined())
    }

    fn milliseconds(&self, name: &str) -> Result<Option<Duration>, Error> {
        let Some(value) = self.find(name) else { return Ok(None) };
        let ms = integer(&value).ok_or_else(|| {
            invalid_argument(name, "must be a non-negative integer (milliseconds)")
        })?;
        Ok(Some(Duration::from_millis(ms.into())))
    }
}

pub(crate) fn options(args: &Args) -> Result<Options, Error> {
    let default = Config::default();
    let servers = args.find("servers").and_then(|value| strings(&value)).unwrap_or_default();
    if servers.is_empty() {
        return Err(invalid_argument("servers", "must be a non-empty array of WebSocket URLs"));
    }
    // Browsers do not report why they reject a URL, so check for the most likely mistake here.
    if !servers.iter().all(|url| url.starts_with("ws://") || url.starts_with("wss://")) {
        let message = "each URL in servers must start with ws:// or wss://, for example ws://127.0.0.1:7101/ws";
        return Err(Error::invalid("servers", message.to_owned()));
    }
    let get_token = args
        .find("getToken")
        .map(|value| {
            value.dyn_into().map_err(|_| invalid_argument("getToken", "must be a function"))
        })
        .transpose()?;
    let token = args.find("token").map(|value| fixed_token(&value)).transpose()?.flatten();
    let client = args.find("clientId").map(|value| client_id(&value)).transpose()?;
    Ok(Options {
        config: Config {
            servers,
            timeout: args.milliseconds("timeout")?.unwrap_or(default.timeout),
            min_reconnect_delay: args
                .milliseconds("minReconnectDelay")?
                .unwrap_or(default.min_reconnect_delay),
            max_reconnect_delay: args
                .milliseconds("maxReconnectDelay")?
                .unwrap_or(default.max_reconnect_delay),
            token: match args.find("key").and_then(|key| key.as_string()) {
                Some(key) => Token::Key(key),
                None if get_token.is_some() => Token::Ask,
                None => token.map_or(Token::None, Token::Fixed),
            },
            renames: client.is_none(),
        },
        client,
        get_token,
        lazy: args.find("lazy").is_some_and(|value| value.is_truthy()),
        heartbeat_interval: args.milliseconds("heartbeatInterval")?,
        early_sockets: args.find("earlySockets"),
        first_server: args.find("firstServer").and_then(|it| it.as_string()),
        inflate: args.find("inflate").and_then(|it| it.dyn_into().ok()),
        await_readers: host::property(&args.0, "awaitReaders").unchecked_into(),
    })
}

/// Builds a request from the `named` arguments and the properties of `options`, with the same
/// validation as a server.
pub(crate) fn request(
    kind: RequestKind,
    named: &[(&str, &JsValue)],
    options: &JsValue,
) -> Result<Request, Error> {
    let payload = Object::assign(&Object::new(), options.unchecked_ref());
    for (name, value) in named {
        host::set(&payload, name, value);
    }
    let text = JSON::stringify(&payload).ok().and_then(|text| text.as_string());
    let text = text.ok_or_else(|| unserializable(&payload))?;
    Ok(Request::read(kind, &text)?)
}

/// Parses the arguments of `subscribe`. `since` is a cursor or a bare revision.
pub(crate) fn subscription(filter: &JsValue) -> Result<(Subscribe, Option<Cursor>), Error> {
    let since = Args::new(filter.clone()).find("since").map(|value| {
        let number = || value.as_f64().and_then(|_| JSON::stringify(&value).ok()?.as_string());
        let text = value.as_string().or_else(number);
        Cursor::read(
            &text
                .ok_or_else(|| invalid_argument("since", "must be a watch.cursor or a revision"))?,
        )
    });
    match request(RequestKind::Subscribe, &[("since", &JsValue::UNDEFINED)], filter)? {
        Request::Subscribe(subscribe) => Ok((subscribe, since.transpose()?)),
        _ => unreachable!("a request has the kind that it was read as"),
    }
}

/// Parses the `token` option. An empty string, such as an unset variable or form field, means no
/// token.
fn fixed_token(value: &JsValue) -> Result<Option<String>, Error> {
    let problem = "must be a string; pass a function as getToken";
    let token = value.as_string().ok_or_else(|| invalid_argument("token", problem))?;
    Ok(Some(token).filter(|token| !token.is_empty()))
}

/// The error for a payload that `JSON.stringify` rejects. It names the offending argument.
fn unserializable(payload: &Object) -> Error {
    let mut names = Object::keys(payload).into_iter().filter_map(|name| name.as_string());
    let name = names.find(|name| JSON::stringify(&host::property(payload, name)).is_err());
    let problem = "cannot be serialized as JSON; remove circular references and BigInt values";
    invalid_argument(name.as_deref().unwrap_or("options"), problem)
}

fn client_id(value: &JsValue) -> Result<ClientId, Error> {
    let text = value.as_string().ok_or_else(|| invalid_argument("clientId", "must be a string"))?;
    ClientId::new(&text).map_err(|problem| invalid_argument("clientId", problem))
}

/// Checks that `event` is a known event name and that `listener` is a function.
pub(crate) fn listener(event: &str, listener: &JsValue) -> Result<(), Error> {
    if !types::EVENTS.contains(&event) && ![types::RECOUNT, types::DEVICE_REPLACED].contains(&event)
    {
        let known = types::EVENTS.join(", ");
        let message = format!("unknown event \"{event}\"; use one of {known}");
        return Err(Error::invalid("event", message));
    }
    if listener.is_function() {
        Ok(())
    } else {
        Err(invalid_argument("listener", "must be a function"))
    }
}

fn strings(value: &JsValue) -> Option<Vec<String>> {
    if !Array::is_array(value) {
        return None;
    }
    Array::from(value).iter().map(|value| value.as_string()).collect()
}

/// An error for the invalid argument `field`. `problem` completes the message, as in "must be a
/// string".
fn invalid_argument(field: &str, problem: impl Display) -> Error {
    Error::invalid(field, format!("{field} {problem}"))
}

/// Converts a JavaScript number to `u32`, if that loses nothing.
fn integer(value: &JsValue) -> Option<u32> {
    let number = value.as_f64()?;
    let integer = number as u32;
    (f64::from(integer) == number).then_some(integer)
}

// Fails to compile if the build enables the feature `ip-types` of `shared`, which would enlarge the
// download.
#[cfg(target_family = "wasm")]
const _: fn(rollcall_shared::meta::Data) -> rollcall_shared::wire::Ip =
    rollcall_shared::wire::Ip::Literal;
