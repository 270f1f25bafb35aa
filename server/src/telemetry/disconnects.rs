//! The connections and devices that this server's users have recently lost.

use rollcall_shared::close::CloseCode;
use rollcall_shared::id::Device;
use serde_json::{Value, json};

use super::per_user::{PerUser, Record};
use super::requests::{Arrival, mentions};
use super::user::User;

pub(crate) type Disconnects = PerUser<Disconnect>;
pub(crate) type Takeovers = PerUser<Takeover>;

pub(crate) struct Disconnect {
    pub(crate) user: User,
    pub(crate) arrival: Arrival,
    pub(crate) age_ms: u64,
    /// `None` unless the server closed the connection.
    pub(crate) code: Option<CloseCode>,
    pub(crate) cause: &'static str,
}

/// Another session of the same subject has registered a connection's name and device.
pub(crate) struct Takeover {
    pub(crate) user: User,
    /// The connection that lost the device.
    pub(crate) arrival: Arrival,
    pub(crate) device: Device,
    pub(crate) count: u64,
}

impl Record for Disconnect {
    fn user(&self) -> &User {
        &self.user
    }

    fn shares_cause(&self, other: &Self) -> bool {
        self.cause == other.cause
    }

    fn describe(&self) -> Value {
        json!({
            "subject": self.user.subject,
            "address": self.arrival.address.to_canonical(),
            "transport": self.arrival.transport.as_str(),
            "age_ms": self.age_ms,
            "code": self.code.map(CloseCode::code),
            "cause": self.cause,
        })
    }
}

impl Record for Takeover {
    fn user(&self) -> &User {
        &self.user
    }

    fn shares_cause(&self, other: &Self) -> bool {
        self.device == other.device
    }

    fn absorb(&mut self, earlier: &Self) -> bool {
        let repeats = self.shares_cause(earlier)
            && self.user.member == earlier.user.member
            && self.arrival.address == earlier.arrival.address;
        if repeats {
            self.count += earlier.count;
        }
        repeats
    }

    fn names(&self, name: &str) -> bool {
        self.user.has_name(name)
            || self.user.member.iter().any(|member| mentions(member.as_str(), name))
    }

    fn describe(&self) -> Value {
        json!({
            "subject": self.user.subject,
            "address": self.arrival.address.to_canonical(),
            "transport": self.arrival.transport.as_str(),
            "username": self.user.member,
            "device": self.device,
            "count": self.count,
        })
    }
}
