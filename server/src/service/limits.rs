//! Applies rate limits and quotas to requests.

use std::net::IpAddr;

use std::time::Instant;

use rollcall_replica::User;
use rollcall_shared::id::{Device, Subject, Username};
use rollcall_shared::message::api::{
    Filter, GetMessages, GetRooms, Publish, Request, SendMessage, page_size,
};
use rollcall_shared::message::{ConnectUser, Error, ErrorCode};

use super::link::Link;
use super::{Service, error_texts, visible};

/// Applies the limits that are specific to an authorized request's type.
pub(super) fn admit(
    service: &Service,
    link: &Link,
    request: &Request,
    now: Instant,
) -> Result<(), Error> {
    match request {
        Request::ConnectUser(ConnectUser { username, device, .. }) => {
            check_visible("username", username.as_str())?;
            check_visible("device", device.as_str())?;
            permit_to_register(service, link, username, device)
        }
        Request::SendMessage(message) => permit_to_speak(service, link, message, now),
        Request::Publish(publish) => {
            check_sender(publish)?;
            charge_publish(service, link, 1)
        }
        _ => Ok(()),
    }
}

/// A published message's sender follows the same rules as a member's name.
pub(super) fn check_sender(Publish { room, from, .. }: &Publish) -> Result<(), Error> {
    room.as_ref().map_or(Ok(()), |room| check_visible("room", room.as_str()))?;
    from.as_ref().map_or(Ok(()), |from| check_visible("from", from.as_str()))
}

fn check_visible(field: &str, name: &str) -> Result<(), Error> {
    visible::hidden(name).map_or(Ok(()), |it| Err(Error::in_field(field, error_texts::hidden(it))))
}

pub(super) fn charge_publish(service: &Service, link: &Link, count: usize) -> Result<(), Error> {
    let state = link.state();
    let subject = state.grant.as_ref().and_then(|grant| grant.subject.as_ref());
    service.charge_publish(subject, link.peer.ip(), count)
}

impl Service {
    /// Charges published messages to the subject, or else to the address.
    pub(crate) fn charge_publish(
        &self,
        subject: Option<&Subject>,
        from: IpAddr,
        count: usize,
    ) -> Result<(), Error> {
        self.quotas.publish(subject, from, count as u64).map_err(|wait| {
            self.context.metrics.limited("publish");
            error_texts::rate_limited("publish_messages_s", wait)
        })
    }
}

/// A subject has so many registrations, with those that are on their way a few more. And whoever has many client ids
/// could take all there are: when half of them are taken, one address gets further
/// ones slowly, so that there are some for others.
pub(super) fn permit_to_register(
    service: &Service,
    link: &Link,
    username: &Username,
    device: &Device,
) -> Result<(), Error> {
    let (state, tuning) = (service.backend.state(), &service.context.config.tuning);
    let held = link.state().principal.as_ref().map_or(0, |it| state.users.held_by(it));
    let has_all = held >= tuning.subject_registrations;
    let is_scarce = state.users.registrations() >= tuning.max_registrations / 2;
    let is_there = |user: &User| user.devices().iter().any(|(it, _)| it == device);
    if !(has_all || is_scarce) || state.users.get(username).is_some_and(is_there) {
        return Ok(());
    }
    if has_all {
        service.context.metrics.limited("registrations");
        return Err(Error::new(ErrorCode::Overloaded, error_texts::NO_ROOM));
    }
    service.quotas.register(link.peer.ip()).map_err(|wait| {
        service.context.metrics.limited("registrations");
        error_texts::rate_limited("max_registrations", wait)
    })
}

pub(super) fn permit_to_speak(
    service: &Service,
    link: &Link,
    message: &SendMessage,
    now: Instant,
) -> Result<(), Error> {
    let client = link.state().client.clone();
    if let Some(client) = client {
        let is_transient = message.store == Some(false);
        service.quotas.say(&client, is_transient).map_err(|wait| {
            service.context.metrics.limited("messages");
            let setting = if is_transient { "session_transient_s" } else { "session_messages_s" };
            error_texts::rate_limited(setting, wait)
        })?;
    }
    let messages_s = service.context.config.tuning.session_messages_s;
    link.said(message.data.as_str().len(), messages_s, now);
    Ok(())
}

/// Counts what a request costs against what a link may ask.
pub(crate) fn charge(service: &Service, link: &Link, cost: u64, now: Instant) -> Result<(), Error> {
    link.take(cost, now).map_err(|wait| {
        service.context.metrics.limited("requests");
        error_texts::rate_limited("link_requests_s", wait)
    })
}

/// About how much more work a request is than its bytes tell, in small ones.
pub(super) fn cost(request: &Request) -> u64 {
    match request {
        // A signature may have to be looked at.
        Request::Hello(_) => 100,
        Request::GetUserAddress(lookup) => lookup.usernames.len() as u64 / 10,
        Request::Subscribe(subscribe) => match &subscribe.filter {
            Filter::Usernames(names) => names.len() as u64 / 10,
            // All of those may be told.
            _ if subscribe.wants_presence() => 100,
            _ => u64::from(subscribe.messages.unwrap_or(0)) / 10,
        },
        Request::GetMessages(GetMessages { limit, .. })
        | Request::GetRooms(GetRooms { limit, .. }) => page_size(*limit).unwrap_or(0) as u64 / 10,
        _ => 0,
    }
}
