//! What the clients of a server ask, and what they hear: all that those who serve clients and those who
//! keep the state say to each other about them.

use rollcall_shared::id::{ClientId, Device, RequestId, SessionNumber, Subject, Username};
use serde::{Deserialize, Serialize};

use crate::command::{Principal, Write, Written};
pub use crate::consensus::ids::ReadId;

/// A client's link to this server. Never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LinkId(pub u64);

/// What clients want.
#[derive(Clone, Debug)]
pub enum ClientInput {
    /// A client's link says whose it is.
    Linked {
        /// The link.
        link: LinkId,
        /// Its client.
        client: ClientId,
        /// Who stands behind it.
        principal: Principal,
    },
    /// A linked client wants a session (`Hello`).
    Open {
        /// The link.
        link: LinkId,
        /// The number of the request.
        request: RequestId,
    },
    /// A linked client writes; its session is opened where there is none.
    Write {
        /// The link.
        link: LinkId,
        /// The number of the request.
        request: RequestId,
        /// What to do.
        write: Write,
        /// See [`crate::command::Command::Write`].
        issued_at_s: Option<u64>,
    },
    /// Something is to be read; [`ClientOutput::Readable`] says when the state is new enough.
    Read {
        /// The read.
        read: ReadId,
    },
    /// A client's active connection is silent or closing, so its standby connections must be checked (R31a).
    Suspect {
        /// The active connection.
        link: LinkId,
    },
    /// A client's link has ended.
    Unlinked {
        /// The link.
        link: LinkId,
    },
}

/// What is due to clients.
#[derive(Clone, Debug)]
pub enum ClientOutput {
    /// Answer to [`ClientInput::Open`].
    Opened {
        /// The link.
        link: LinkId,
        /// The number of the request.
        request: RequestId,
        /// The session's number.
        session: SessionNumber,
        /// Above every request applied so far.
        next_id: RequestId,
    },
    /// Answer to [`ClientInput::Write`].
    Written {
        /// The link.
        link: LinkId,
        /// The number of the request.
        request: RequestId,
        /// How it ended.
        written: Written,
    },
    /// Answer to [`ClientInput::Open`] or [`ClientInput::Write`] where it could not be done.
    Refused {
        /// The link.
        link: LinkId,
        /// The number of the request.
        request: RequestId,
        /// Why not.
        why: Refused,
    },
    /// The state is new enough for a read: it may be answered from here on.
    Readable {
        /// The read.
        read: ReadId,
    },
    /// A read cannot be answered: there is no leader.
    Unreadable {
        /// The read.
        read: ReadId,
    },
    /// Another session took over a registration of this link's session.
    Replaced {
        /// The link.
        link: LinkId,
        /// Whose registration.
        username: Username,
        /// Of which device.
        device: Device,
    },
    /// A link is to be closed: its session has ended meanwhile.
    SessionEnded {
        /// The link.
        link: LinkId,
    },
    /// A link is to be closed for good: an operator ended its session.
    Ended {
        /// The link.
        link: LinkId,
    },
    /// This server has heard of no leader for so long that its clients should move: links with a
    /// session or a subscription are to be closed (R34). Any link of a known client may have got a
    /// session without asking (R29).
    CutOff,
    /// The client may have lost its active connection: a standby connection must respond or close (R31a).
    CheckStandby {
        /// The connection, or `None` for all of them.
        link: Option<LinkId>,
    },
    /// Tokens were revoked: connections that use them must close before they receive later changes (R47).
    Revoked {
        /// The subject, or `None` after a snapshot, which may contain any revocation.
        subject: Option<Subject>,
    },
}

/// Why the leader gives a link no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NoSession {
    /// Its client id belongs to another principal.
    Forbidden,
    /// There are too many sessions.
    Full,
}

/// Why a request was not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refused {
    /// The link gets no session; not applied.
    NoSession(NoSession),
    /// There is no leader; not applied.
    NoQuorum,
    /// Too much waits already; not applied.
    Overloaded,
    /// It may have been applied, or may yet be: the same request tells.
    OutcomeUnknown,
    /// The log is in a format that lacks this write, because not all servers are upgraded; not applied.
    Unsupported,
}
