//! Payloads about a connection, its session and the cluster's sequence numbers.

use super::Endpoint;
use crate::id::{ClientId, NodeId, RequestId, SessionNumber, Subject};
use crate::json::{self, Fault, Json};
use crate::limits;

objects! {
    /// Payload of `Hello`.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct Hello {
        /// The authentication token, if the server requires one.
        pub token: Option<String>,
        /// The protocol versions that the client supports.
        pub versions: Option<Vec<u32>>,
        /// The session to resume: the session number in the last `Welcome` that the client
        /// processed.
        pub session: Option<SessionNumber>,
        /// Whether to notify the client of membership changes
        /// ([`MembersChanged`](super::MembersChanged)).
        pub members: Option<bool>,
        /// A longer heartbeat interval that the client requests for this connection, in
        /// milliseconds. `Welcome` states the interval that the server has granted.
        pub heartbeat_ms: Option<u64>,
    }

    /// Payload of `Welcome`.
    #[non_exhaustive]
    pub struct Welcome {
        /// The id of the responding server.
        pub node: NodeId,
        /// The client id that identifies this connection's session.
        pub client: ClientId,
        /// The negotiated protocol version.
        pub version: u32,
        /// The id of the cluster incarnation. If it changes, revisions and sequence numbers
        /// restart.
        pub cluster: String,
        /// The session's number, which changes when the client's session ends and a new one starts.
        pub session: SessionNumber,
        /// Whether the session given in `Hello` was resumed with its registrations.
        pub resumed: bool,
        /// The next request id to use, greater than every id that the cluster has applied for this
        /// session.
        pub next_id: RequestId,
        /// The client's address as seen by the server.
        pub observed: Endpoint,
        /// The id of the cluster's leader, if known.
        pub leader: Option<NodeId> | null,
        /// All servers of the cluster.
        pub members: Vec<Member>,
        /// The limits that the client must respect.
        pub limits: Limits,
        /// How long a session outlives its last connection, in milliseconds.
        pub session_grace_ms: u64,
        /// This connection's heartbeat interval, in milliseconds.
        pub heartbeat_ms: u64,
        /// Time until the token expires, in milliseconds; absent if it never expires.
        pub token_expires_in_ms: Option<u64>,
        /// The optional features that the whole cluster supports.
        pub features: Option<Vec<String>>,
        /// The subject of the client's token, if it has one.
        pub subject: Option<Subject>,
        /// The client's permissions.
        pub rights: Option<Rights>,
        /// The heartbeat interval, in milliseconds, of a connection that the client has marked as
        /// an unused standby.
        pub standby_heartbeat_ms: Option<u64>,
        /// This server's limit on a session's messages per second. It is absent for the default of
        /// 50.
        pub session_messages_s: Option<u64>,
        /// The number of the oldest earlier session of this client whose write results the cluster
        /// still stores for retries. The results of all later sessions are stored too. It is absent
        /// if the cluster stores none of an earlier session.
        pub results_since: Option<SessionNumber>,
        /// Whether this server accepts a closing page's last requests in one `POST`. It is absent
        /// if the HTTP fallback is off.
        pub one_shot: Option<bool>,
        /// The most servers, among those listed in `members`, that the client should be connected
        /// to. A gateway sends this field if the client's `Hello` asked for the list of all
        /// gateways (`gateways: true`).
        pub max_connections: Option<u64>,
        /// Whether many clients are connecting to this server. A client should then wait before it
        /// opens standby connections.
        pub busy: Option<bool>,
    }

    /// A client's permissions, as username patterns: `*` matches any characters and `{sub}` matches
    /// the token's subject.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct Rights {
        /// Usernames that the client may register, unregister and send messages from.
        pub register: Vec<String>,
        /// Usernames that the client may look up.
        pub look_up: Vec<String>,
        /// Usernames that the client may subscribe to by prefix and receive messages from.
        pub watch: Vec<String>,
        /// Whether the client may allocate sequence numbers.
        pub numbers: bool,
        /// Whether the client may perform administrative operations.
        pub admin: bool,
        /// Rooms that the client may publish to and delete messages from.
        pub publish: Option<Vec<String>>,
        /// Token subjects that the client may publish notifications to.
        pub publish_users: Option<Vec<String>>,
        /// Rooms that the client may join and read, as literal names.
        pub rooms: Option<Vec<String>>,
        /// Whether the client may revoke tokens.
        pub revoke: Option<bool>,
        /// Rooms in which the client may send any message as a member, even if the room's
        /// configuration rule restricts what members may send (`members_send`).
        pub send: Option<Vec<String>>,
        /// For each room pattern, the state keys that the client may write as a member. They add to
        /// the keys that the room's configuration rule lets all members write (`members_write`).
        pub write: Option<KeyPatterns>,
        /// Rooms in which the client may edit and delete its own messages, even if the room's
        /// configuration rule does not let authors do so (`members_edit`).
        pub edit: Option<Vec<String>>,
        /// Rooms in which the client may react as a member. If absent, it may react where it may
        /// send stored messages.
        pub react: Option<Vec<String>>,
        /// Further rooms that the client may join and read, grouped by its permissions as a member.
        pub room_groups: Option<Vec<RoomGroup>>,
        /// Token subjects that the client may revoke and block even if it lacks the general
        /// `revoke` permission.
        pub revoke_users: Option<Vec<String>>,
        /// Whether the client may read `/metrics` without `admin`.
        pub metrics: Option<bool>,
    }

    /// Rooms that a client may join and read, with the permissions that it has in each as a member.
    #[non_exhaustive]
    pub struct RoomGroup {
        /// The rooms, as literal names.
        pub rooms: Vec<String>,
        /// Whether the client may send any message in these rooms, even if a room's configuration
        /// rule restricts what members may send (`members_send`).
        pub send: Option<bool>,
        /// Whether the client may edit and delete its own messages in these rooms, even if a room's
        /// configuration rule does not let authors do so (`members_edit`).
        pub edit: Option<bool>,
        /// Whether the client may react. If absent, the token's other permissions decide.
        pub react: Option<bool>,
        /// Patterns for the state keys that the client may write in these rooms. They add to the
        /// keys that a room's configuration rule lets all members write (`members_write`).
        pub write: Option<Vec<String>>,
    }

    /// A server of the cluster, as `Welcome` lists it.
    #[non_exhaustive]
    pub struct Member {
        /// The id of this cluster member.
        pub node: NodeId,
        /// The server's WebSocket URL for clients.
        pub url: String,
    }

    /// The limits that a client must respect.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Limits {
        /// Maximum number of writes in flight, counted from the oldest unacknowledged one to the
        /// newest.
        pub window: u32,
        /// Maximum size of a protocol message, in bytes.
        pub message_bytes: u32,
        /// Maximum usernames per lookup or subscription.
        pub usernames: u32,
        /// Maximum `count` of `GetSequenceNumber`.
        pub sequence_count: u32,
        /// Maximum size of `meta` as compact JSON, in bytes.
        pub meta_bytes: u32,
        /// Maximum subscriptions per connection.
        pub subscriptions: u32,
        /// Maximum devices per user.
        pub devices: u32,
    }

    /// The fields of `Welcome` that the client session reads.
    #[non_exhaustive]
    pub struct Greeting {
        /// The id of the server that sent `Welcome`.
        pub node: NodeId,
        /// The id of the cluster incarnation. If it changes, revisions and sequence numbers
        /// restart.
        pub cluster: String,
        /// The session's number, which changes when the client's session ends and a new one starts.
        pub session: SessionNumber,
        /// The next request id to use, greater than every id that the cluster has applied for this
        /// session.
        pub next_id: RequestId,
        /// All servers of the cluster.
        pub members: Vec<Member>,
        /// This connection's heartbeat interval, in milliseconds.
        pub heartbeat_ms: u64,
        /// Time until the token expires, in milliseconds; absent if it never expires.
        pub token_expires_in_ms: Option<u64>,
        /// The number of the oldest earlier session of this client whose write results the cluster
        /// still stores, so that it can answer retries of those writes.
        pub results_since: Option<SessionNumber>,
    }

    /// Payload of `MembersChanged`.
    #[non_exhaustive]
    pub struct MembersChanged {
        /// The id of the server that sends this notification.
        pub node: NodeId,
        /// All servers of the cluster.
        pub members: Vec<Member>,
        /// The gateways that have started since the server last sent the list of gateways on this
        /// connection. Being new, they need clients to move to them.
        pub joined: Option<Vec<NodeId>>,
    }

    /// Payload of `ServerLost`.
    #[non_exhaustive]
    pub struct ServerLost {
        /// The id of the server that may have failed. A client that is connected to that server
        /// should test the connection with a `Ping` before it moves to another server.
        pub node: NodeId,
    }

    /// Payload of `GoingAway`.
    #[non_exhaustive]
    pub struct GoingAway {
        /// Why the server is closing the connection, in one word.
        pub reason: String,
        /// How long to wait before reconnecting to this server, in milliseconds.
        pub retry_after_ms: Option<u64>,
    }

    /// The `GoingAway` payload, reduced to the only field that clients read.
    #[non_exhaustive]
    pub struct Away {
        /// How long to wait before reconnecting to this server, in milliseconds.
        pub retry_after_ms: Option<u64>,
    }

    /// Payload of `GetSequenceNumber`.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct GetSequenceNumber {
        /// How many sequence numbers to allocate, 1 to 10,000; defaults to 1.
        pub count: Option<u32>,
    }

    /// Payload of `SequenceNumber`: the numbers `first` … `first + count − 1`.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct SequenceNumber {
        /// The first allocated sequence number.
        pub first: u64,
        /// How many sequence numbers were allocated.
        pub count: u32,
    }
}

impl Limits {
    /// The limits of this version of the protocol.
    pub const V1: Self = Self {
        window: limits::WINDOW as u32,
        message_bytes: limits::MESSAGE_BYTES as u32,
        usernames: limits::USERNAMES as u32,
        sequence_count: limits::SEQUENCE_COUNT,
        meta_bytes: limits::META_BYTES as u32,
        subscriptions: limits::SUBSCRIPTIONS as u32,
        devices: limits::DEVICES as u32,
    };
}

/// Room patterns, each with patterns for state keys. It is encoded as an object of lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPatterns(pub Vec<(String, Vec<String>)>);

impl From<Vec<(String, Vec<String>)>> for KeyPatterns {
    fn from(rooms: Vec<(String, Vec<String>)>) -> Self {
        Self(rooms)
    }
}

impl Json for KeyPatterns {
    fn read(text: &str) -> Result<Self, Fault> {
        json::entries(text).map(Self)
    }

    fn write(&self, out: &mut String) {
        write_lists(&self.0, out);
    }
}

pub(super) fn write_lists(lists: &[(String, Vec<String>)], out: &mut String) {
    out.push('{');
    for (at, (name, list)) in lists.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        json::quote(name, out);
        out.push(':');
        list.write(out);
    }
    out.push('}');
}

#[cfg(feature = "schema")]
impl crate::schema::Schema for KeyPatterns {
    fn schema(known: &mut crate::schema::Known) -> serde_json::Value {
        serde_json::json!({ "type": "object", "additionalProperties": Vec::<String>::schema(known) })
    }
}
