//! Converts between the client session's current output types and those frozen by a release.

#![allow(unreachable_patterns, reason = "a new variant must not need a change here")]

use super::{Code, Error, Event, Output, Polled, WatchChange, WatchEvent};
use crate::client_session as current;
use crate::compat::convert::{join_change, split_change};
use crate::compat::message::{ErrorCode, api};

/// Converts a client session's output to its backward-compatible type, if it has one.
pub(super) fn polled(output: current::Output) -> Option<Polled> {
    Some(Polled::Output(match output {
        current::Output::Token { link } => Output::Token { link },
        current::Output::Rename => Output::Rename,
        current::Output::Open { link, url } => Output::Open { link, url },
        current::Output::Send { link, text } => Output::Send { link, text },
        current::Output::Close { link, code } => Output::Close { link, code },
        current::Output::Event(current::Event::Change { watch, change }) => {
            return Some(Polled::Watch(watch, WatchEvent::from_current(change)?));
        }
        current::Output::Event(it) => Output::Event(event(it)?),
        _ => return None,
    }))
}

fn event(event: current::Event) -> Option<Event> {
    use current::Event as Current;
    Some(match event {
        Current::State { state, previous, retry_at } => Event::State { state, previous, retry_at },
        Current::Done { call, result } => Event::Done { call, result: result.map_err(Error::from) },
        Current::Resync { watch } => Event::Resync { watch },
        Current::WatchEnded { watch, error } => Event::WatchEnded { watch, error: error.into() },
        Current::Failover { from, to, reason } => Event::Failover { from, to, reason },
        Current::SessionReplaced { username, device } => {
            Event::SessionReplaced { username, device }
        }
        Current::RegistrationRenewed { username, device } => {
            Event::RegistrationRenewed { username, device }
        }
        Current::RegistrationLost { username, device, error } => {
            Event::RegistrationLost { username, device, error: error.into() }
        }
        _ => return None,
    })
}

impl WatchEvent {
    /// Converts a subscription event to its backward-compatible type, if it has one.
    #[must_use]
    pub fn from_current(event: current::WatchEvent) -> Option<Self> {
        Some(match event {
            current::WatchEvent::Change(it) => {
                let current::WatchChange { kind, change, origin, history, lost, .. } = it;
                let (change, extras) = split_change(change);
                Self::Change(WatchChange { kind, change, origin, history, lost }, extras)
            }
            current::WatchEvent::Deleted(it) => {
                let room = it.target.room()?.clone();
                Self::Deleted(api::MessageDeleted {
                    room,
                    deleted: it.deleted,
                    revision: it.revision,
                })
            }
            _ => return None,
        })
    }
}

impl From<WatchEvent> for current::WatchEvent {
    fn from(event: WatchEvent) -> Self {
        match event {
            WatchEvent::Change(WatchChange { kind, change, origin, history, lost }, extras) => {
                let change = join_change(change, extras);
                Self::Change(current::WatchChange { kind, change, origin, history, lost })
            }
            WatchEvent::Deleted(deletion) => Self::Deleted(deletion.into()),
        }
    }
}

impl From<current::Error> for Error {
    fn from(error: current::Error) -> Self {
        let code = match error.code {
            current::Code::Refused(code) => Code::Refused(code.into()),
            current::Code::Timeout => Code::Timeout,
            current::Code::Closed => Code::Closed,
            current::Code::Unreachable => Code::Unreachable,
            _ => Code::Refused(ErrorCode::Internal),
        };
        Self { code, message: error.message, field: error.field }
    }
}

impl From<Error> for current::Error {
    fn from(error: Error) -> Self {
        let code = match error.code {
            Code::Refused(code) => current::Code::Refused(code.into()),
            Code::Timeout => current::Code::Timeout,
            Code::Closed => current::Code::Closed,
            Code::Unreachable => current::Code::Unreachable,
        };
        Self { field: error.field, ..Self::new(code, &error.message) }
    }
}
