//! Reads a room or a user's notifications without a registration.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rollcall_shared::wire::{Filter, Subscribe};

use crate::registration::parse_name;
use crate::room::check_history;
use crate::{Client, Code, Error, ErrorCode, RoomEvents};

impl Client {
    /// Receives the messages of exactly this room without joining it. A public room needs no token.
    pub fn listen(&self, room: &str) -> Listen {
        Listen::new(self, Source::Room(room.to_owned()))
    }

    /// Receives the messages that are published to the subject of this client's token.
    pub fn notifications(&self) -> Listen {
        Listen::new(self, Source::Subject)
    }

    /// Like [`Client::notifications`], for a server without authentication.
    pub fn notifications_for(&self, user: &str) -> Listen {
        Listen::new(self, Source::User(user.to_owned()))
    }
}

/// The options of [`Client::listen`] and [`Client::notifications`]. Await it to subscribe, and drop the stream to stop.
#[derive(Clone, Debug)]
#[must_use = "a subscription does not start unless it is awaited"]
pub struct Listen {
    client: Client,
    source: Source,
    history: u32,
    presence: bool,
}

#[derive(Clone, Debug)]
enum Source {
    Room(String),
    User(String),
    Subject,
}

impl Listen {
    fn new(client: &Client, source: Source) -> Self {
        Self { client: client.clone(), source, history: 0, presence: false }
    }

    /// Starts with up to this many messages from the history, 0 to 1000.
    pub const fn history(mut self, messages: u32) -> Self {
        self.history = messages;
        self
    }

    /// Sets whether to also receive the room's member list and presence events. A public room does not allow this.
    pub const fn presence(mut self, presence: bool) -> Self {
        self.presence = presence;
        self
    }

    async fn run(self) -> Result<RoomEvents, Error> {
        check_history(self.history)?;
        let (filter, prefix) = match &self.source {
            Source::Room(room) => (Filter::Room(parse_name("room", room)?), format!("{room}/")),
            Source::User(user) => (Filter::User(parse_name("user", user)?), String::new()),
            Source::Subject => (self.own_subject().await?, String::new()),
        };
        let subscription =
            Subscribe::new(filter).messages(self.history).presence(self.presence).deletions(true);
        Ok(RoomEvents::listening(self.client.watch(subscription, None).await?, prefix))
    }

    async fn own_subject(&self) -> Result<Filter, Error> {
        self.client.wait_until_connected().await?;
        let welcome = self.client.welcome_extras().unwrap_or_default();
        if welcome.features.is_none() {
            let message =
                "the cluster does not support notifications; upgrade all servers to 0.2.0 or later";
            return Err(Error::new(Code::Refused(ErrorCode::UnknownType), message));
        }
        let message =
            "the client has no token subject; connect with a token or use notifications_for";
        welcome.subject.map(Filter::User).ok_or_else(|| Error::invalid("user", message.to_owned()))
    }
}

impl IntoFuture for Listen {
    type Output = Result<RoomEvents, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}
