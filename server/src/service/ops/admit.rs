//! Authorizes, validates and limits requests, for every transport and protocol.
//!
//! Only [`Admission::admit`] creates an [`Admitted`], and only that can be submitted to the
//! backend.

mod commit;
mod denials;
pub(super) mod rules;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use rollcall_replica::command::{
    Call, Edit, Editor, Idempotency, MessageOptions, Publication, Write,
};
use rollcall_shared::id::{RequestId, RoomName, Subject, Username};
use rollcall_shared::limits::{DEFAULT_REVOCATION_S, REVOCATION_S};
use rollcall_shared::wire::{
    Block, DeleteMessage, EditMessage, EndSession, Error, Publish, Request, Revoke, SendMessage,
    Target,
};

use crate::auth::Grant;
use crate::checks::{Origin, check_visible};
use crate::runtime::clock;
use crate::service::authorize::{authors, reactions};
use crate::service::link::Link;
use crate::service::{Service, authorize, error_texts, limits};

/// The admission checks of one shard: authorization, validation and limits.
pub(in crate::service) struct Admission {
    service: Arc<Service>,
    /// The reference count of this `Rc` is the number of permission denials that are not logged
    /// yet, because their client may still send a token with the missing permission.
    deferred_denials: Rc<()>,
}

/// A write as its protocol has decoded it.
pub(super) enum Input {
    /// A write request, and optionally the id of an earlier request of the same session that must
    /// be applied before it.
    Request(Request, Option<RequestId>),
    /// A token revocation, which can be requested only through the HTTP API.
    Revoke(Revoke),
    Block(Block),
    Unblock(Subject),
    /// A write that a protocol adapter has built for a client whose signature it has verified.
    Adapted(Write),
}

/// Writes that have passed authorization, validation and rate limits.
pub(crate) struct Admitted {
    operations: Vec<Validated>,
    /// Whether the server is too short of memory to accept these writes. They may then be submitted
    /// only if `Shard::require_retry` finds that they repeat writes which the log has already
    /// applied.
    pub(super) only_as_retry: bool,
}

/// A refused batch of writes: the index of the offending write, and the error. The index is `None`
/// if the batch as a whole exceeded a limit.
pub(super) struct Rejected(pub(super) Option<usize>, pub(super) Error);

enum Validated {
    Write(Write),
    /// A revocation or block. These count against no rate limit, so that they work even when the
    /// caller has exhausted its limits.
    Revoke(Call),
}

impl Admission {
    pub(in crate::service) fn new(service: Arc<Service>) -> Self {
        Self { service, deferred_denials: Rc::default() }
    }

    /// Admits all of the writes or none. Only valid, authorized writes count against a limit. `key`
    /// is the idempotency key that they will be submitted with.
    pub(super) fn admit(
        &self,
        link: &Rc<Link>,
        inputs: impl IntoIterator<Item = Input>,
        key: Option<&Idempotency>,
        now: Instant,
    ) -> Result<Admitted, Rejected> {
        let mut operations = Vec::new();
        let rules = self.service.rules();
        // The log recognizes a retry by its idempotency key, or by a connection's request id.
        let mut may_be_retry = key.is_some();

        for (index, input) in inputs.into_iter().enumerate() {
            may_be_retry |= matches!(input, Input::Request(..)) && link.sink.is_connection();

            let operation =
                self.authorize(link, &input).and_then(|()| validate(&self.service, link, input));
            let operation = operation.and_then(|mut operation| {
                if let Validated::Write(write) = &mut operation {
                    rules::check(&self.service, &rules, link.state().grant.as_ref(), write)?;
                    rules::mark_cache_event(&self.service, write);
                }
                Ok(operation)
            });
            operations.push(operation.map_err(|error| Rejected(Some(index), error))?);
        }

        // If memory is short, refuse the writes at once only if they cannot be a retry. For a retry
        // of an applied write, the log only repeats the stored result, which needs no further
        // memory.
        let mut admitted = Admitted { operations, only_as_retry: false };
        admitted.only_as_retry =
            self.service.exceeds_memory(admitted.writes().map(Write::operation))
                || self.service.archive.starves_backup(admitted.writes().map(Write::operation));
        if admitted.only_as_retry && !may_be_retry {
            return Err(Rejected(None, self.service.refuse_growth()));
        }

        let writes = admitted.writes();
        limits::charge_writes(&self.service, link, writes, key, now)
            .map_err(|error| Rejected(None, error))?;
        self.service.count_writes(link, admitted.writes());
        Ok(admitted)
    }

    /// Applies rate limits and permission checks to a read-only request.
    pub(in crate::service) fn admit_read(
        &self,
        link: &Rc<Link>,
        request: &Request,
        now: Instant,
    ) -> Result<(), Error> {
        let cost = limits::cost(request);
        if cost > 0 {
            link.charge_extra(cost, now);
        }

        self.authorize_request(link, request)?;
        self.service.count_read(link, request);
        Ok(())
    }

    fn authorize(&self, link: &Rc<Link>, input: &Input) -> Result<(), Error> {
        match input {
            Input::Request(request, _) => self.authorize_request(link, request),
            Input::Revoke(Revoke { sub, .. })
            | Input::Block(Block { sub, .. })
            | Input::Unblock(sub) => authorize::check_revoke(&self.service, link, sub),
            // No check is needed: a protocol adapter builds every name from the Pusher app that
            // signed the request.
            Input::Adapted(_) => Ok(()),
        }
    }
}

impl Admitted {
    /// The validated writes, without revocations.
    pub(super) fn writes(&self) -> impl Iterator<Item = &Write> + Clone {
        self.operations.iter().filter_map(|operation| match operation {
            Validated::Write(write) => Some(write),
            Validated::Revoke(_) => None,
        })
    }

    /// Converts the validated operations to writes that a session submits.
    pub(super) fn into_writes(self) -> impl Iterator<Item = Write> {
        self.operations.into_iter().map(|operation| match operation {
            Validated::Write(write) => write,
            Validated::Revoke(_) => unreachable!("no session protocol decodes a revocation"),
        })
    }

    /// Combines the writes into one command that needs no session. Only publications can be
    /// batched, and only they and commits can have an idempotency key.
    pub(super) fn into_call(self, key: Option<Idempotency>) -> Result<Call, Error> {
        let mut messages = Vec::with_capacity(self.operations.len());
        for operation in self.operations {
            match operation {
                Validated::Write(Write::Publish { publication, .. }) => messages.push(publication),
                Validated::Write(write) => {
                    return write.into_call(key).ok_or_else(error_texts::unexpected);
                }
                Validated::Revoke(call) => return Ok(call),
            }
        }

        Ok(Call::Publish { messages, key })
    }
}

impl From<Rejected> for Error {
    fn from(Rejected(_, error): Rejected) -> Self {
        error
    }
}

/// Validates a write beyond what decoding checks, and converts it to the form that the replicated
/// log stores.
fn validate(service: &Service, link: &Link, input: Input) -> Result<Validated, Error> {
    match input {
        Input::Request(request, after) => {
            to_write(service, link, request, after).map(Validated::Write)
        }
        Input::Revoke(revoke) => to_revocation(service, revoke).map(Validated::Revoke),
        Input::Block(block) => to_block(service, link, block).map(Validated::Revoke),
        // A new block replaces the end time of the subject's previous block, so an end time of 0
        // lifts the block.
        Input::Unblock(subject) => Ok(Validated::Revoke(Call::Block { subject, until_ms: 0 })),
        Input::Adapted(write) => Ok(Validated::Write(write)),
    }
}

/// Converts a request to the write that the log stores. The write's timestamp stays 0 until the
/// leader sets it.
fn to_write(
    service: &Service,
    link: &Link,
    request: Request,
    after: Option<RequestId>,
) -> Result<Write, Error> {
    Ok(match request {
        Request::ConnectUser(connect) => {
            check_visible("username", connect.username.as_str())?;
            check_visible("device", connect.device.as_str())?;

            let (username, device, presence) = connect.presence(link.peer.ip().to_canonical());
            let issued_at_s = link.state().grant.as_ref().and_then(Grant::issued_at_s);
            Write::Connect { username, device, presence, issued_at_s }
        }
        Request::DisconnectUser(leave) => {
            Write::Disconnect { username: leave.username, device: leave.device }
        }
        Request::GetSequenceNumber(take) => Write::Sequence { count: take.count.unwrap_or(1) },
        Request::SendMessage(SendMessage {
            username,
            device,
            data,
            to,
            event,
            store,
            encoding,
            ..
        }) => {
            let options = MessageOptions::new(event, store).encoding(encoding);
            Write::SendMessage { username, device, to, data, sent_at_ms: 0, after, options }
        }
        Request::Publish(publish) => {
            check_publish(&publish)?;
            Write::Publish { publication: Publication::try_from(publish)?, sent_at_ms: 0, after }
        }
        Request::Commit(request) => {
            Write::Commit { commit: commit::validate(link, request)?, at_ms: 0, after }
        }
        Request::DeleteMessage(DeleteMessage { target, revision, .. }) => match target {
            Target::Room(room) => match authors::editor(service, link, &room, revision) {
                Editor::Publisher => Write::Delete { room, revision },
                Editor::Author(author) => Write::DeleteOwn { room, revision, author },
            },
            Target::User(user) => Write::DeleteForUser { user, revision },
            _ => return Err(error_texts::unsupported()),
        },
        Request::EditMessage(EditMessage { room, revision, data, encoding, lock, .. }) => {
            let editor = authors::editor(service, link, &room, revision);
            let edit = Edit { room, revision, data, is_base64: encoding.is_some(), lock };
            Write::Edit { edit, editor, after }
        }
        Request::React(react) => {
            check_visible("by", react.by.as_str())?;
            let member = reactions::member(link, &react)?;

            let rules = service.rules();
            let rule = rules.of_room(&react.room);
            let reaction = Box::new(reactions::to_reaction(rule, react));
            Write::React { reaction, member, after }
        }
        Request::EndSession(EndSession { username, device, .. }) => {
            Write::EndSession { username, device }
        }
        _ => return Err(error_texts::unexpected()),
    })
}

pub(super) fn to_revocation(service: &Service, revoke: Revoke) -> Result<Call, Error> {
    // The revocation covers the whole current second. `iat` counts whole seconds, so a replacement
    // token can be told from a revoked one only from the next second on.
    let issued_before = clock::unix_millis() / 1000 + 1;
    let until_ms = refusal_end_ms(service, issued_before, revoke.ttl_s)?;
    Ok(Call::Revoke { subject: revoke.sub, issued_before, until_ms })
}

fn to_block(service: &Service, link: &Link, block: Block) -> Result<Call, Error> {
    if !service.enforces_blocks() {
        let message = "a block would stop nobody, because it refuses only JWTs and this server \
                       verifies none; set `keys` or `secret_file` in [auth], or remove the user's \
                       static token";
        return Err(Error::in_field("sub", message));
    }

    let is_covered =
        |grant: &Grant| grant.is_signed() && grant.subject.as_ref() == Some(&block.sub);
    if link.state().grant.as_ref().is_some_and(is_covered) {
        let message = "a JWT cannot block its own subject, because it could not lift the block; \
                       use a token of another subject";
        return Err(Error::in_field("sub", message));
    }

    // Rounded up, so that the block lasts at least `ttl_s`.
    let until_ms = refusal_end_ms(service, clock::unix_millis().div_ceil(1000), block.ttl_s)?;
    Ok(Call::Block { subject: block.sub, until_ms })
}

/// When a revocation or block that begins at the Unix second `from_s` ends.
fn refusal_end_ms(service: &Service, from_s: u64, ttl_s: Option<u64>) -> Result<u64, Error> {
    let ttl_s = ttl_s.unwrap_or(DEFAULT_REVOCATION_S);
    if !(1..=REVOCATION_S).contains(&ttl_s) {
        let message = format!("ttl_s must be 1 to {REVOCATION_S} seconds, got {ttl_s}");
        return Err(Error::in_field("ttl_s", message));
    }

    // Tokens are checked against this server's clock, but the replicated state drops a revocation
    // by the cluster's agreed time, which may differ. Counting `ttl_s` from the later of the two
    // times keeps the revocation from ending early on either clock.
    let from_s = from_s.max(service.context.time.date().stamp_ms / 1000);
    Ok((from_s + ttl_s) * 1000)
}

fn check_publish(publish: &Publish) -> Result<(), Error> {
    let origin = Origin {
        time_field: "original_sent_at_ms",
        time_ms: publish.original_sent_at_ms,
        room: publish.room.as_ref().map(RoomName::as_str),
        sender_field: "from",
        sender: publish.from.as_ref().map(Username::as_str),
    };
    origin.problems().next().map_or(Ok(()), Err)
}
