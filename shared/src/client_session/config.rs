//! The options of a session, and the source of its token.

use std::time::Duration;

use crate::id::{ClientId, Device};
use crate::json::Json as _;

/// What an application may choose.
#[derive(Clone, Debug)]
pub struct Config {
    /// WebSocket URLs of servers. One is enough: the session learns of the others itself, and keeps a
    /// link to each.
    pub servers: Vec<String>,
    /// How long a call may take, with all its retries. Default 5 s.
    pub timeout: Duration,
    /// The shortest wait before a link is opened again. Default 100 ms.
    pub min_reconnect_delay: Duration,
    /// The longest wait before a link is opened again. Default 5 s.
    pub max_reconnect_delay: Duration,
    /// What to show the server.
    pub token: Token,
    /// Whether the session goes on under another client id where this one belongs to somebody else: the driver is
    /// asked for one by [`super::Output::Rename`].
    pub renames: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            timeout: Duration::from_secs(5),
            min_reconnect_delay: Duration::from_millis(100),
            max_reconnect_delay: Duration::from_secs(5),
            token: Token::None,
            renames: false,
        }
    }
}

/// Where the token for `Hello` comes from.
#[derive(Clone, Debug, Default)]
pub enum Token {
    /// There is none.
    #[default]
    None,
    /// It is always this one.
    Fixed(String),
    /// It is this one, for the servers that were named and nobody else: the key of a server, for who runs it.
    Key(String),
    /// The driver is asked before each link, and again before a token runs out, by [`super::Output::Token`].
    Ask,
}

impl Token {
    /// What a client joins rooms as. With tokens all clients of a user may hold a name, each with a device of its own:
    /// the same as long as the client id is, of which it tells next to nothing. Without, a name has one owner.
    #[must_use]
    pub fn device_of(&self, client: &ClientId) -> Device {
        if matches!(self, Self::None | Self::Key(_)) {
            return Device::default();
        }
        // FNV-1a.
        let hash = client
            .as_str()
            .bytes()
            .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let mut name = String::from("tab-");
        hash.write(&mut name);
        Device::new(&name).unwrap_or_default()
    }
}
