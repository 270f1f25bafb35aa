//! Payloads about registrations, lookups and the room list.

#[cfg(any(not(target_arch = "wasm32"), feature = "ip-types"))]
use std::net::IpAddr;

#[cfg(all(target_arch = "wasm32", not(feature = "ip-types")))]
use super::values::IpAddr;
use super::{Ip, Presence, Reason, User};
use crate::id::{Device, Prefix, Revision, RoomName, Username};
use crate::meta::Meta;

objects! {
    /// Payload of `ConnectUser`.
    #[non_exhaustive]
    pub struct ConnectUser {
        /// The username to register.
        pub username: Username,
        /// The name of the user's device to register.
        pub device: Device,
        /// The device's IP address. Omit it and `port` to register without an address.
        pub ip: Option<Ip>,
        /// The device's port, 1 to 65535.
        pub port: Option<u16>,
        /// Application-defined metadata of the device, visible in lookups and presence events.
        pub meta: Option<Meta>,
    }

    /// Payload of `DisconnectUser`.
    #[non_exhaustive]
    pub struct DisconnectUser {
        /// The username to unregister.
        pub username: Username,
        /// The name of the user's device to unregister.
        pub device: Device,
    }

    /// Payload of `Connected` and `Disconnected`.
    #[non_exhaustive]
    pub struct Registered {
        /// The username that was registered or unregistered.
        pub username: Username,
        /// The name of the device that was registered or unregistered.
        pub device: Device,
        /// The revision at which the device was registered or unregistered.
        pub revision: Revision,
    }

    /// Payload of `GetUserAddress`.
    #[non_exhaustive]
    pub struct GetUserAddress {
        /// The usernames to look up, 1 to 1000.
        pub usernames: Vec<Username>,
    }

    /// Payload of `UserAddress`.
    #[non_exhaustive]
    pub struct UserAddress {
        /// The requested users that are online.
        pub users: Vec<User>,
        /// The requested usernames that are offline.
        pub unknown: Vec<Username>,
        /// The revision at which the users were looked up.
        pub revision: Revision,
    }

    /// Payload of `EndSession`.
    #[non_exhaustive]
    pub struct EndSession {
        /// Terminate every session that has registered a device of this user.
        pub username: Username,
        /// Terminate only the session that registered this device.
        pub device: Option<Device>,
    }

    /// Payload of `SessionEnded`.
    #[non_exhaustive]
    pub struct SessionEnded {
        /// The username whose sessions were terminated.
        pub username: Username,
        /// The device whose session was terminated, if the request specified one.
        pub device: Option<Device>,
        /// The revision after the user's sessions were terminated.
        pub revision: Revision,
    }

    /// Payload of `GetRooms`.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct GetRooms {
        /// Return only rooms whose name, followed by a slash, has this prefix.
        pub prefix: Option<Prefix>,
        /// Return only rooms after this one, which is usually the last room of the previous page.
        pub after: Option<RoomName>,
        /// The maximum number of rooms to return, 1 to 1000; defaults to 50.
        pub limit: Option<u32>,
        /// Whether to report each room's `usage`, and to also list rooms that have messages but no
        /// members. Requires the `admin` permission.
        pub usage: Option<bool>,
        /// Instead of listing rooms, count the stored messages after a revision in each of these 1
        /// to 256 distinct rooms.
        pub counts: Option<Vec<CountAfter>>,
        /// With `counts`: the number of messages at which counting stops in each room, 1 to 100;
        /// defaults to 99.
        pub max: Option<u32>,
        /// For a request that counts messages (`counts`): the name of the user whose unread
        /// messages are counted, without a room. If that user sent one of a room's recent messages,
        /// only the messages after the user's newest one are counted.
        pub by: Option<Username>,
        /// For a request that counts messages (`counts`): whether to also report each room's
        /// `listeners`, the number of connections that subscribe to its messages.
        pub listeners: Option<bool>,
    }

    /// A room whose messages are counted.
    #[non_exhaustive]
    pub struct CountAfter {
        /// The room's name.
        pub room: RoomName,
        /// Count the messages above this revision, usually a read marker; defaults to 0.
        pub after: Option<Revision>,
    }

    /// A page of the room list.
    #[non_exhaustive]
    pub struct Rooms {
        /// The rooms on this page, sorted by name, or in the order of `counts`.
        pub rooms: Vec<Room>,
        /// Whether more rooms follow this page.
        pub more: bool,
        /// The revision at which the messages were counted, if the request had `counts`.
        pub revision: Option<Revision>,
    }

    /// A room in the response to `GetRooms`.
    ///
    /// A listing has the rooms with members and, if the request set `usage`, also those with only
    /// messages. A request that counts messages (`counts`) gets the rooms that it named.
    #[non_exhaustive]
    pub struct Room {
        /// The room's name.
        pub room: RoomName,
        /// The number of usernames in the room, without nested rooms. In the response to a request
        /// that counts messages (`counts`), it is 0 unless the client may read the room's presence.
        pub members: u64,
        /// The room's retained messages and last activity, if the request had `usage`.
        pub usage: Option<RoomUsage>,
        /// The number of stored messages after the requested revision, without direct messages, if
        /// the request had `counts`.
        pub count: Option<u32>,
        /// `true` if there may be more messages than `count`; otherwise absent.
        pub at_least: Option<bool>,
        /// The revision to use as the read marker (the request's `after`) so that none of the
        /// room's current messages is counted. Present only if `count` is above 0 or `at_least` is
        /// set.
        pub last: Option<Revision>,
        /// The revision of a message that the reader (the user in the request's `by`) sent. Present
        /// only if counting started after that message instead of after the requested revision.
        pub own: Option<Revision>,
        /// The number of connections that receive exactly this room's messages, up to two seconds
        /// ago. Absent unless the request had `listeners`.
        pub listeners: Option<u64>,
        /// `true` if a server did not report, so that `listeners` may be too low; otherwise absent.
        pub listeners_partial: Option<bool>,
    }

    /// A room's retained messages, its last activity and the configuration rule that applies to it.
    #[non_exhaustive]
    pub struct RoomUsage {
        /// The number of messages in the room's history, without direct messages.
        pub messages: u64,
        /// The bytes that the room's messages count against its retention budget, including direct
        /// messages.
        pub message_bytes: u64,
        /// The revision of the room's last stored message, presence event, edit or deletion.
        pub last_revision: Revision,
        /// When the newest retained message was sent, in Unix milliseconds.
        pub last_message_ms: Option<u64>,
        /// The prefix of the `[[rooms]]` configuration rule for the room; absent if the top-level
        /// settings apply.
        pub rule: Option<String>,
        /// The bytes of the room's messages and state that are in the archive; absent if there are
        /// none.
        pub archived_bytes: Option<u64>,
    }

    /// Payload of `UserConnected` and `UserUpdated`, in addition to `subscription`.
    #[non_exhaustive]
    pub struct Present {
        /// The username whose device came online or was updated.
        pub username: Username,
        /// The name of the device that came online or was updated.
        pub device: Device,
        /// The device's current address and metadata.
        pub presence: Presence,
        /// The presence event's position in the global order of events.
        pub revision: Revision,
        /// Whether the user has a device online; always true.
        pub online: bool,
    }

    /// Payload of `UserDisconnected`, in addition to `subscription`.
    #[non_exhaustive]
    pub struct Gone {
        /// The username whose device went offline.
        pub username: Username,
        /// The name of the device that went offline.
        pub device: Device,
        /// Why the device went offline.
        pub reason: Reason,
        /// The presence event's position in the global order of events.
        pub revision: Revision,
        /// Whether the user has another device online.
        pub online: bool,
    }

    /// Payload of `SessionReplaced`.
    #[non_exhaustive]
    pub struct SessionReplaced {
        /// The username whose registration another session took over.
        pub username: Username,
        /// The name of the device whose registration another session took over.
        pub device: Device,
    }
}

impl ConnectUser {
    /// The registration to store, with `Ip::Observed` replaced by the client's address `observed`.
    #[must_use]
    pub fn presence(self, observed: IpAddr) -> (Username, Device, Presence) {
        let ip = self.ip.map(|ip| match ip {
            Ip::Observed => observed,
            Ip::Literal(ip) => ip,
        });
        let presence = Presence { ip, port: self.port, meta: self.meta, connected_at_ms: None };
        (self.username, self.device, presence)
    }
}
