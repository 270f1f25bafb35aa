//! The handle an application holds: calls as futures, events as a stream.

use futures::StreamExt as _;
use futures::future::ready;
use futures::stream::BoxStream;
use rollcall_shared::id::{ClientId, Device, Username};
use rollcall_shared::json::Json;
use rollcall_shared::message::api::{self, WelcomeExtras};
use rollcall_shared::message::{
    Registered, Sent, SequenceNumber, SessionEnded, Status, Subscribe, UserAddress, Welcome,
};
use rollcall_shared::meta::Data;
use rollcall_shared::session::Config;
use rollcall_shared::wire::{
    self, DisconnectUser, EndSession, GetSequenceNumber, GetUserAddress, Request, SendMessage,
};
use serde::Serialize;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::builder::Means;
use crate::driver::{self, Command, Done, Notice, SessionInfo};
use crate::refresh::LastRefresh;
use crate::registration::{device, json, name_in, username};
use crate::{Builder, Code, Cursor, Error, ErrorCode, Event, Join, Registration, State, Watch};

/// A client of a cluster: a cheap handle to a task that keeps the link.
#[derive(Clone, Debug)]
pub struct Client {
    commands: mpsc::Sender<Command>,
    info: watch::Receiver<SessionInfo>,
    events: broadcast::WeakSender<Notice>,
    pub(crate) runtime: tokio::runtime::Handle,
    client_id: ClientId,
    timeout: std::time::Duration,
    device: Device,
    pub(crate) last_refresh: LastRefresh,
}

impl Client {
    /// Connects to the first of these servers that answers, with everything else at its default.
    ///
    /// # Errors
    /// See [`Builder::connect`].
    pub async fn connect(
        servers: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, Error> {
        Self::builder().servers(servers).connect().await
    }

    /// Sets up a client.
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn start(config: Config, client_id: ClientId, means: Means) -> Self {
        let (timeout, device) = (config.timeout, config.token.device_of(&client_id));
        let (commands, events, info) = driver::spawn(config, client_id.clone(), means);
        let runtime = tokio::runtime::Handle::current();
        Self {
            commands,
            info,
            events,
            runtime,
            client_id,
            timeout,
            device,
            last_refresh: LastRefresh::default(),
        }
    }

    pub(crate) async fn wait_until_connected(&self) -> Result<(), Error> {
        let mut info = self.info.clone();
        let settled = info.wait_for(|info| matches!(info.state, State::Connected | State::Closed));
        let unreachable = |why: &str| {
            let mut message = "no server could be reached".to_owned();
            if !why.is_empty() {
                message = format!("{message}: {why}");
            }
            Error::new(Code::Unreachable, &message)
        };
        match tokio::time::timeout(self.timeout, settled).await {
            Ok(Ok(info)) => match &info.ended {
                Some(why) => Err(why.clone()),
                None => Ok(()),
            },
            Ok(Err(_)) => Err(self.closed()),
            Err(_) => {
                let info = self.info.borrow();
                let refusal = info.refusal.clone();
                Err(refusal.unwrap_or_else(|| unreachable(&info.last_failure)))
            }
        }
    }

    /// Registers where a user is reached, and holds the registration: whatever happens to links
    /// and servers, it is registered again, until [`Client::disconnect_user`] or [`Client::close`]
    /// or until another session takes it over.
    ///
    /// # Errors
    /// `username_taken` if another principal holds it; otherwise as every call: the cluster's
    /// refusals, `timeout` (it may have been applied; the client takes it back then),
    /// `unreachable` (it was not sent) and `closed`.
    pub async fn connect_user(
        &self,
        name: &str,
        registration: Registration,
    ) -> Result<Registered, Error> {
        self.call(Request::ConnectUser(registration.of(name)?)).await
    }

    /// Ends the sessions that hold a device of this user, or only the one that holds this device. It takes the
    /// right `admin`.
    ///
    /// # Errors
    /// `forbidden` without that right, `not_found` where nobody holds it; otherwise as every call.
    pub async fn end_session(
        &self,
        username: &Username,
        device: Option<Device>,
    ) -> Result<SessionEnded, Error> {
        let username = username.clone();
        self.call(Request::EndSession(EndSession::new(username).device(device))).await
    }

    /// Ends a registration; without a device, the one of device `"default"`.
    ///
    /// # Errors
    /// `not_found` if nothing is registered, `not_owner` if another session holds it.
    pub async fn disconnect_user(
        &self,
        name: &str,
        device: Option<&str>,
    ) -> Result<Registered, Error> {
        let username = username(name)?;
        let device = self::device(device)?;
        self.call(Request::DisconnectUser(DisconnectUser::new(username, device))).await
    }

    /// Looks up 1 … 1000 names, all at one revision.
    ///
    /// ```no_run
    /// # async fn run(client: rollcall_client::Client) -> Result<(), rollcall_client::Error> {
    /// let answer = client.get_user_address(["ann", "bob"]).await?;
    /// for name in &answer.unknown {
    ///     println!("{name} is not here");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As every call; an unknown name is none.
    pub async fn get_user_address(
        &self,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<UserAddress, Error> {
        let usernames: Vec<Username> =
            names.into_iter().map(|name| username(name.as_ref())).collect::<Result<_, _>>()?;
        self.call(Request::GetUserAddress(GetUserAddress::new(usernames))).await
    }

    /// Takes the next number of the cluster's one order.
    ///
    /// # Errors
    /// As every call; after a `timeout` a number may be lost, never given twice.
    pub async fn get_sequence_number(&self) -> Result<u64, Error> {
        self.get_sequence_numbers(1).await.map(|taken| taken.first)
    }

    /// Takes `count` numbers in a row, 1 … 10,000.
    ///
    /// # Errors
    /// As [`Client::get_sequence_number`].
    pub async fn get_sequence_numbers(&self, count: u32) -> Result<SequenceNumber, Error> {
        self.call(Request::GetSequenceNumber(GetSequenceNumber::new().count(count))).await
    }

    /// Joins a room: registers as `room/name`, and tells who else is there, comes, goes and speaks.
    ///
    /// ```no_run
    /// # async fn run(client: rollcall_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use futures::StreamExt as _;
    /// use rollcall_client::RoomEvent;
    ///
    /// let mut room = client.join("general", "ann").history(50).await?;
    /// room.send(serde_json::json!({ "text": "hello" })).await?;
    /// while let Some(event) = room.next().await {
    ///     if let RoomEvent::Message { name, data, .. } = event {
    ///         println!("{name}: {}", data["text"]);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `username_taken` where somebody else has the name; otherwise as every call.
    pub fn join(&self, room: &str, name: &str) -> Join {
        Join::new(self, room, name)
    }

    /// Says something as a device of a name that this client holds, to all who watch the name or `to` one: anything
    /// that serializes to at most 16 KiB of JSON. Without a device it is the one called `"default"`.
    ///
    /// # Errors
    /// `not_owner` if this client does not hold the name, `not_found` if nobody holds the other one; otherwise as
    /// every call. After a `timeout` it may have been said.
    pub async fn send_message(
        &self,
        name: &str,
        device: Option<&str>,
        to: Option<&str>,
        data: impl Serialize,
    ) -> Result<Sent, Error> {
        let data = json("data", data, Data::new)?;
        let to = to.map(|to| name_in("to", to)).transpose()?;
        let (username, device) = (username(name)?, self::device(device)?);
        self.call(Request::SendMessage(SendMessage::new(username, device, data).to(to))).await
    }

    /// Watches who matches: who is there now, then every change. What is said there comes too, in the same order,
    /// where it is asked for: `Subscribe { messages: Some(50), ..Filter::All.into() }`.
    ///
    /// ```no_run
    /// # async fn run(client: rollcall_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use futures::StreamExt as _;
    /// use rollcall_client::{ChangeKind, Filter};
    ///
    /// let mut everyone = client.subscribe(Filter::All).await?;
    /// while let Some(change) = everyone.next().await {
    ///     if change.kind == ChangeKind::Connected {
    ///         println!("hello, {}", change.change.username);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As every call.
    pub async fn subscribe(&self, wanted: impl Into<Subscribe>) -> Result<Watch, Error> {
        self.subscribe_with(wanted.into().into(), None).await
    }

    /// Like [`Client::subscribe`], and first yields the events after `since`, a stored [`Watch::cursor`].
    /// [`Watch::recovered`] reports whether the cluster still has all of them.
    ///
    /// # Errors
    /// As every call. A gap is not an error.
    pub async fn subscribe_since(
        &self,
        wanted: impl Into<Subscribe>,
        since: Cursor,
    ) -> Result<Watch, Error> {
        self.subscribe_with(wanted.into().into(), Some(since)).await
    }

    /// Subscribes with every option of the protocol. [`Watch::next_event`] yields event names and deletions.
    ///
    /// # Errors
    /// As every call, and `unknown_type` if the cluster does not support an option.
    pub async fn subscribe_with(
        &self,
        wanted: api::Subscribe,
        since: Option<Cursor>,
    ) -> Result<Watch, Error> {
        self.watch(wanted.into(), since).await
    }

    pub(crate) async fn watch(
        &self,
        wanted: wire::Subscribe,
        since: Option<Cursor>,
    ) -> Result<Watch, Error> {
        let subscribe = || {
            self.ask(|done| Command::Subscribe {
                wanted: wanted.clone(),
                since: since.clone(),
                done,
            })
        };
        Ok(Watch::new(self.retry_forbidden(subscribe).await?, self.clone()))
    }

    /// How the server that serves this client sees itself and the cluster.
    ///
    /// # Errors
    /// As every call.
    pub async fn get_status(&self) -> Result<Status, Error> {
        self.call(Request::GetStatus).await
    }

    /// Asks the server for a sign of life.
    ///
    /// # Errors
    /// As every call.
    pub async fn ping(&self) -> Result<(), Error> {
        self.ask(|done| Command::Call { request: Request::Ping, done }).await.map(drop)
    }

    /// What the server said when it last welcomed this client; nothing before the first time.
    #[must_use]
    pub fn welcome(&self) -> Option<Welcome> {
        let text = self.info.borrow().welcome.clone()?;
        Json::read(&text).ok()
    }

    /// The cluster's features and this client's permissions, from the same message as [`Client::welcome`].
    #[must_use]
    pub fn welcome_extras(&self) -> Option<WelcomeExtras> {
        Json::read(self.info.borrow().welcome.as_ref()?).ok()
    }

    /// How the session stands.
    #[must_use]
    pub fn state(&self) -> State {
        self.info.borrow().state
    }

    /// The client's identity: a secret, of use to resume the session after a restart.
    #[must_use]
    pub fn client_id(&self) -> &ClientId {
        &self.client_id
    }

    /// What this client joins rooms as: with a token a device of its own, so that a user may be there from several
    /// places; without one `"default"`.
    #[must_use]
    pub const fn device(&self) -> &Device {
        &self.device
    }

    /// What happens to the session from now on. Who reads too slowly misses the oldest.
    #[must_use]
    pub fn events(&self) -> BoxStream<'static, Event> {
        self.notices().filter_map(|notice| ready(notice.ok())).boxed()
    }

    /// Errors from now on that the client retries by itself: a token callback that fails, or a refused token.
    #[must_use]
    pub fn errors(&self) -> BoxStream<'static, Error> {
        self.notices().filter_map(|notice| ready(notice.err())).boxed()
    }

    fn notices(&self) -> BoxStream<'static, Notice> {
        let Some(events) = self.events.upgrade().map(|events| events.subscribe()) else {
            return futures::stream::empty().boxed();
        };
        futures::stream::unfold(events, |mut events| async move {
            loop {
                match events.recv().await {
                    Ok(event) => return Some((event, events)),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
        .boxed()
    }

    /// Disconnects what this client holds and closes the link, for all clones. Calls that still
    /// wait fail as `closed`.
    pub async fn close(&self) {
        let (done, answer) = oneshot::channel();
        if self.commands.send(Command::Close { done }).await.is_ok() {
            // An error says that the driver has ended, which is what is waited for.
            let _ = answer.await;
        }
    }

    /// Queues a command without yielding, so that calls keep the order in which they are first polled.
    pub(crate) async fn send(&self, command: Command) -> Result<(), Error> {
        let Err(refused) = self.commands.try_send(command) else { return Ok(()) };
        self.commands.send(refused.into_inner()).await.map_err(|_| self.closed())
    }

    /// Queues a command from a destructor.
    pub(crate) fn try_send(&self, command: Command) {
        if let Err(mpsc::error::TrySendError::Full(command)) = self.commands.try_send(command) {
            let client = self.clone();
            self.runtime.spawn(async move { client.send(command).await });
        }
    }

    pub(crate) async fn ask<T>(
        &self,
        command: impl FnOnce(Done<T>) -> Command,
    ) -> Result<T, Error> {
        let (done, answer) = oneshot::channel();
        self.send(command(done)).await?;
        let answer = answer.await.map_err(|_| self.closed())?;
        answer.map_err(Error::from).map_err(|error| {
            let why = &self.info.borrow().last_failure;
            if error.code == Code::Unreachable && !why.is_empty() {
                return Error::new(error.code, &format!("{}: {why}", error.message));
            }
            error
        })
    }

    pub(crate) async fn call<T: Json>(&self, request: Request) -> Result<T, Error> {
        parse(&self.ask(|done| Command::Call { request, done }).await?)
    }

    fn closed(&self) -> Error {
        let ended = self.info.borrow().ended.clone();
        ended.unwrap_or_else(|| Error::new(Code::Closed, "the client is closed"))
    }
}

pub(crate) fn parse<T: Json>(payload: &str) -> Result<T, Error> {
    T::read(payload).map_err(|fault| {
        let message =
            format!("the server's response could not be parsed: {}", fault.into_parts().1);
        Error::new(Code::Refused(ErrorCode::Internal), &message)
    })
}
