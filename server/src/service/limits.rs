//! Applies rate limits and quotas to requests.

use std::time::Instant;

use rollcall_replica::User;
use rollcall_replica::command::Write;
use rollcall_shared::id::{Device, Username};
use rollcall_shared::message::api::{Filter, GetMessages, GetRooms, Request, page_size};
use rollcall_shared::message::{Error, ErrorCode};

use super::link::Link;
use super::{Service, error_texts};

/// Applies the limits of each type of write. Publications are charged together, so that a batch is
/// admitted or refused as a whole.
pub(super) fn charge_writes<'a>(
    service: &Service,
    link: &Link,
    writes: impl Iterator<Item = &'a Write>,
    now: Instant,
) -> Result<(), Error> {
    let mut published = 0;
    for write in writes {
        match write {
            Write::Connect { username, device, .. } => {
                permit_to_register(service, link, username, device)?;
            }
            Write::Say { data, options, .. } => {
                permit_to_speak(service, link, data.as_str().len(), options.transient, now)?;
            }
            Write::Publish { .. } => published += 1,
            _ => {}
        }
    }
    if published == 0 { Ok(()) } else { charge_publish(service, link, published) }
}

/// Charges published messages to the subject, or else to the address.
fn charge_publish(service: &Service, link: &Link, count: u64) -> Result<(), Error> {
    service.quotas.publish(link.state().subject(), link.peer.ip(), count).map_err(|wait| {
        service.context.metrics.limited("publish");
        error_texts::rate_limited("publish_messages_s", wait)
    })
}

/// A subject has so many registrations, with those that are on their way a few more. And whoever has many client ids
/// could take all there are: when half of them are taken, one address gets further
/// ones slowly, so that there are some for others.
fn permit_to_register(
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

fn permit_to_speak(
    service: &Service,
    link: &Link,
    bytes: usize,
    is_transient: bool,
    now: Instant,
) -> Result<(), Error> {
    let client = link.state().client.clone();
    if let Some(client) = client {
        service.quotas.say(&client, is_transient).map_err(|wait| {
            service.context.metrics.limited("messages");
            let setting = if is_transient { "session_transient_s" } else { "session_messages_s" };
            error_texts::rate_limited(setting, wait)
        })?;
    }
    let messages_s = service.context.config.tuning.session_messages_s;
    link.said(bytes, messages_s, now);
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
