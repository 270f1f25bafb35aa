//! Executes the queued requests of one Pusher socket in order.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_replica::Database;
use rollcall_shared::id::{RoomName, SubscriptionId, Username};
use rollcall_shared::limits::RESERVED_NAME_BYTES;
use rollcall_shared::meta::{InvalidMeta, Meta};
use rollcall_shared::wire::{Error, ErrorCode, Filter, SendMessage, Subscribe};

use super::{Command, Joined, Socket};
use crate::protocol::pusher::frames::{ClientEvent, Member, Request, SignIn, WATCHLIST_IDS};
use crate::protocol::pusher::replies::{self, Refusal, Rejection};
use crate::pusher::apps::App;
use crate::pusher::data;
use crate::pusher::names::{Channel, Kind};
use crate::runtime::clock;
use crate::service::hub::Position;
use crate::service::link::Link;
use crate::service::ops::Admitted;
use crate::service::ops::adapter::Adapter;
use crate::telemetry::activity::Delivered;
use crate::telemetry::refusals::Action;

pub(super) struct Worker<'a> {
    pub(super) socket: &'a Socket,
    pub(super) adapter: Adapter<'a>,
}

enum Failure {
    Refused(Refusal),
    /// A transient failure. The socket is closed, because Pusher SDKs retry a request only after
    /// reconnecting.
    Temporary(Error),
}

impl Worker<'_> {
    pub(super) async fn run(&self) {
        let Adapter { shard, link, .. } = self.adapter;
        while let Some(command) = self.socket.dequeue(link) {
            let (action, result) = match command {
                Command::Release { is_deliberate } => {
                    if is_deliberate {
                        self.adapter.close_session().await;
                    }
                    return shard.unlink(link);
                }
                _ if self.adapter.is_cancelled() => continue,
                Command::Establish => (Action::Connection, self.establish().await),
                Command::Execute(frame) => (frame.action(), self.execute(frame).await),
                Command::Reject(rejection) => {
                    self.reject(&rejection);
                    continue;
                }
            };
            let error = match result {
                Ok(()) => continue,
                Err(Failure::Temporary(error)) => error,
                Err(Failure::Refused(refusal)) => {
                    Error::new(ErrorCode::RateLimited, refusal.message())
                }
            };
            self.socket.retry_later(shard, link, action, &error);
        }
    }

    async fn establish(&self) -> Result<(), Failure> {
        self.adapter.ready(LEADER_WAIT).await?;
        if self.is_open() {
            self.socket.is_established.set(true);
            let frame =
                replies::established(self.socket.id.as_str(), self.app().activity_timeout_s);
            self.adapter.link.send(frame);
        }
        Ok(())
    }

    /// Executes a Pusher client's request, and sends an error response if it is refused. Fails if
    /// the socket must close.
    async fn execute(&self, frame: Request) -> Result<(), Failure> {
        let rejection = match frame {
            Request::ClientEvent(event) => return self.send_events(event).await,
            Request::Unsubscribe(channel) => return self.unsubscribe(&channel).await,
            Request::Ignored => return Ok(()),
            _ if !self.is_open() => return Ok(()),
            Request::Ping => {
                self.adapter.link.send(replies::PONG);
                return Ok(());
            }
            Request::Subscribe(channel, member) => match self.subscribe(&channel, member).await {
                Err(Failure::Refused(refusal)) => refusal.of_subscription(channel.as_str()),
                result => return result,
            },
            Request::SignIn(sign_in) => match self.sign_in(sign_in).await {
                Err(Failure::Refused(refusal)) => refusal.of_sign_in(),
                result => return result,
            },
        };
        self.reject(&rejection);
        Ok(())
    }

    fn reject(&self, rejection: &Rejection) {
        self.socket.reject(self.adapter.shard, self.adapter.link, rejection);
    }

    async fn subscribe(&self, channel: &Channel, member: Option<Member>) -> Result<(), Failure> {
        let Adapter { shard, link, .. } = self.adapter;
        let (app, id) = (self.app(), &self.socket.id);
        let (name, meta) = self.registration(&app, channel, member)?;
        let target = Target {
            channel: channel.clone(),
            room: channel.room(&app.id),
            name: name.clone(),
            max_members: app.max_members,
            member_bytes: 2 * (app.user_info_bytes + RESERVED_NAME_BYTES),
            max_bytes: shard.context().config.tuning.link_queue_bytes / 2,
        };
        let Err(index) = self.socket.position(channel) else {
            let revision = self.adapter.read_point().await?;
            return Ok(self
                .adapter
                .at(revision, move |at, link| target.confirm(at.database, link))
                .await??);
        };
        shard.hub.admit(link, &target.subscription()).map_err(over_limit)?;
        // This server's copy of the state may lag, and still list members that have left. So if the
        // channel seems full, check again after a linearizable read before refusing the join.
        let check = || target.check_space(&shard.service.backend.state().database, meta.as_ref());
        let check = || shard.hub.turns.measure(link.party(), check);
        if check().is_err() {
            link.charge_extra(REFUSED_JOIN_COST, Instant::now());
            self.adapter.at(self.adapter.read_point().await?, |_, _| ()).await?;
            check()?;
        }
        let revision = match &name {
            Some(name) => self.adapter.register(name.clone(), id.clone(), meta).await?,
            None => {
                shard.service.count_room_request(&target.room);
                self.adapter.read_point().await?
            }
        };
        let started = self.adapter.at(revision, move |at, link| target.start(&at, link)).await?;
        if let (Err(_), Some(name)) = (&started, &name) {
            self.adapter.unregister(name.clone(), id.clone()).await?;
        }
        let joined = Joined { channel: channel.clone(), subscription: started?, name };
        let mut channels = self.socket.channels.borrow_mut();
        channels.reserve_exact(1);
        channels.insert(index, joined);
        Ok(())
    }

    /// The username and metadata under which the socket joins a Pusher channel, if it is allowed
    /// to.
    fn registration(
        &self,
        app: &App,
        channel: &Channel,
        member: Option<Member>,
    ) -> Result<(Option<Username>, Option<Meta>), Refusal> {
        let user = self.socket.user.borrow();
        if let Some(owner) = channel.user()
            && user.as_ref().is_none_or(|user| user.id.encoded() != owner.encoded())
        {
            return Err(Refusal::Unauthorized(format!(
                "{channel} requires signing in as that user"
            )));
        }
        if channel.kind() != Kind::Presence {
            let name = || channel.member(&app.id, self.socket.id.as_str());
            return Ok((app.tracks(channel).then(name), None));
        }
        let Member { id, meta } = member.or_else(|| user.as_deref().cloned()).ok_or_else(|| {
            Refusal::Invalid("channel_data is missing; send it, or sign in first".to_owned())
        })?;
        let meta = meta.map_err(|why| match why {
            InvalidMeta::TooLarge(_) => Refusal::OverLimit(format!(
                "user_info is larger than {} bytes as JSON; shorten it or raise `user_info_bytes`",
                app.user_info_bytes
            )),
            InvalidMeta::TooDeep => Refusal::OverLimit(format!("user_info {why}")),
            _ => Refusal::Invalid("user_info is not interoperable JSON".to_owned()),
        })?;
        Ok((Some(channel.member(&app.id, id.encoded())), meta))
    }

    async fn unsubscribe(&self, channel: &Channel) -> Result<(), Failure> {
        let Ok(index) = self.socket.position(channel) else { return Ok(()) };
        let Joined { subscription, name, .. } = self.socket.channels.borrow_mut().remove(index);
        self.adapter.unsubscribe(subscription);
        let Some(name) = name else { return Ok(()) };
        Ok(self.adapter.unregister(name, self.socket.id.clone()).await?)
    }

    async fn sign_in(&self, sign_in: SignIn) -> Result<(), Failure> {
        let SignIn { user, user_data, watchlist, is_truncated } = sign_in;
        let (Adapter { shard, link, .. }, app) = (&self.adapter, self.app());
        let success = replies::signed_in(&user_data);
        if let Some(current) = &*self.socket.user.borrow() {
            if current.id.encoded() != user.id.encoded() {
                let message = "this socket is signed in as another user; open a new connection";
                return Err(Refusal::Unauthorized(message.to_owned()).into());
            }
            link.send(success);
            return Ok(());
        }
        let mut names: Vec<_> = watchlist.iter().map(|id| id.sign_in_name(&app.id)).collect();
        names.sort_unstable();
        names.dedup();
        let subscribe = Subscribe::from(Filter::Usernames(names.clone()));
        if !names.is_empty() {
            shard.hub.admit(link, &subscribe).map_err(over_limit)?;
        }
        let name = user.id.sign_in_name(&app.id);
        let revision = self.adapter.register(name, self.socket.id.clone(), None).await?;
        self.socket.user.replace(Some(Box::new(user)));
        let confirmed = self.adapter.at(revision, move |at, link| {
            link.send(success);
            if is_truncated {
                let message =
                    format!("watchlist too long; only its first {WATCHLIST_IDS} ids are watched");
                link.send(replies::error(Some(replies::WATCHLIST_TOO_LONG), &message));
            }
            if !names.is_empty() {
                link.send(replies::watchlist(&names, |name| at.database.user(name).is_some()));
                at.subscribe(link, subscribe);
            }
        });
        Ok(confirmed.await?)
    }

    /// Publishes this Pusher client event in one batch with the client events that are queued
    /// directly behind it.
    async fn send_events(&self, first: ClientEvent) -> Result<(), Failure> {
        let is_event = |it: &mut Command| matches!(it, Command::Execute(Request::ClientEvent(_)));
        let next = || match self.socket.queue.borrow_mut().as_mut()?.pop_front_if(is_event)? {
            Command::Execute(Request::ClientEvent(event)) => Some(event),
            _ => None,
        };
        let (app, activity) = (self.app(), &self.adapter.shard.context().pusher_activity);
        let (mut messages, mut delivered) = (Vec::new(), Vec::new());
        for event in std::iter::once(first).chain(std::iter::from_fn(next)) {
            match self.admit(&event) {
                Ok(message) => messages.push(message),
                Err(rejection) => {
                    self.reject(&rejection);
                    continue;
                }
            }
            if activity.may_record(&app) {
                let ClientEvent { channel, event, data } = event;
                delivered.push(Delivered {
                    channel,
                    event,
                    data,
                    sender: Some(self.socket.id.clone()),
                });
            }
        }
        self.adapter.send(messages).await?;
        activity.record_events(&app, &delivered);
        Ok(())
    }

    /// Checks that the socket is subscribed to the channel on which its Pusher client sends an
    /// event, and that the event is within the size and rate limits.
    fn admit(
        &self,
        ClientEvent { channel, event, data }: &ClientEvent,
    ) -> Result<Admitted, Rejection> {
        let index = self.socket.position(channel).ok();
        let name = index.and_then(|index| self.socket.channels.borrow()[index].name.clone());
        let username = name.ok_or_else(|| {
            let message =
                format!("not subscribed to {channel}; subscribe before sending client events");
            Refusal::Invalid(message).of_frame(Some(channel), None)
        })?;
        let (device, event) = (self.socket.id.clone(), Some(event.clone()));
        let message = SendMessage::new(username, device, data.clone()).event(event).store(false);
        self.adapter.admit_message(message).map_err(|error| {
            let code = (error.code != ErrorCode::TooLarge).then_some(replies::RATE_LIMITED);
            over_limit(error).of_frame(Some(channel), code)
        })
    }

    fn app(&self) -> Arc<App> {
        Arc::clone(&self.socket.app.borrow())
    }

    fn is_open(&self) -> bool {
        !self.socket.is_closed.get() && self.adapter.link.state().closing.is_none()
    }
}

/// A channel that a socket subscribes to, and the limits of its member list.
struct Target {
    channel: Channel,
    room: RoomName,
    name: Option<Username>,
    max_members: usize,
    /// An estimate of the most bytes that one member adds to an encoded member list.
    member_bytes: usize,
    max_bytes: usize,
}

impl Target {
    fn subscription(&self) -> Subscribe {
        let presence = Some(self.member().is_some());
        Subscribe::new(Filter::Room(self.room.clone())).presence(presence).messages(0)
    }

    fn member(&self) -> Option<&Username> {
        self.name.as_ref().filter(|_| self.channel.kind() == Kind::Presence)
    }

    /// Refuses a join that would make a Pusher presence channel's member list too long or too
    /// large. The check runs before the join is written, so the other members never see the refused
    /// user.
    fn check_space(&self, database: &Database, meta: Option<&Meta>) -> Result<(), Refusal> {
        let Some(name) = self.member().filter(|name| database.user(name).is_none()) else {
            return Ok(());
        };
        let size = database.room_size(&self.room) + 1;
        self.check_members(size)?;
        if size * self.member_bytes <= self.max_bytes {
            return Ok(());
        }
        self.check_bytes(&replies::subscribed(
            &self.channel,
            &self.room,
            database,
            Some((name, meta)),
        ))
    }

    fn start(&self, at: &Position<'_>, link: &Rc<Link>) -> Result<SubscriptionId, Refusal> {
        let database = at.database;
        // Concurrent joins can all pass the capacity check (`check_space`) and overfill the
        // channel. Only the members who joined earliest in log order may then stay.
        if database.room_size(&self.room) > self.max_members
            && let Some(user) = self.member().and_then(|name| database.user(name))
        {
            let joined = replies::oldest(user).revision;
            let members = database.members(&self.room, None);
            self.check_members(
                members.filter(|(_, it)| replies::oldest(it).revision <= joined).count(),
            )?;
        }
        self.confirm(database, link)?;
        if self.channel.is_cache() {
            link.send(replies::cached(
                &self.channel,
                data::cached(database, &self.room, clock::unix_millis()),
            ));
        }
        Ok(at.subscribe(link, self.subscription()))
    }

    fn confirm(&self, database: &Database, link: &Link) -> Result<(), Refusal> {
        let frame = replies::subscribed(&self.channel, &self.room, database, None);
        link.charge_extra(frame.len() as u64 / 1024, Instant::now());
        self.check_bytes(&frame).map(|()| link.send(frame))
    }

    fn check_members(&self, count: usize) -> Result<(), Refusal> {
        let max = self.max_members;
        if count > max {
            return Err(Refusal::OverLimit(format!(
                "limit of {max} members reached (`max_members`)"
            )));
        }
        Ok(())
    }

    fn check_bytes(&self, frame: &str) -> Result<(), Refusal> {
        let max = self.max_bytes;
        if frame.len() > max {
            return Err(Refusal::OverLimit(format!(
                "the member list is larger than {max} bytes; shorten user_info or raise `link_queue_bytes`"
            )));
        }
        Ok(())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.retry { Self::Temporary(error) } else { over_limit(error).into() }
    }
}

fn over_limit(error: Error) -> Refusal {
    match error.reason {
        Some(reason) => Refusal::Explained { message: error.message, reason },
        None => Refusal::OverLimit(error.message),
    }
}

/// How long a new Pusher connection waits for the cluster to have a leader.
const LEADER_WAIT: Duration = Duration::from_secs(1);
/// A refused join counts as this many ordinary requests against the rate limit, because computing
/// the size of a full channel's member list takes about that much work.
const REFUSED_JOIN_COST: u64 = 100;
