//! Tests of sending messages, their recipients and their retention.

use std::cell::Cell;
use std::ops::Bound;
use std::sync::Arc;

use proptest::prelude::*;
use rollcall_shared::id::{Device, Prefix, Revision, Username};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{Filter, Message};

use super::check;
use crate::directory::messages::LACKING_ROOMS;
use crate::directory::{MessageBounds, Messages, Said};

#[test]
fn sending_requires_a_held_registration_and_an_online_recipient() {
    check(
        r#"
        > open a as ann
        live #1, next id 1
        > open b as bob
        live #2, next id 1
        > a 1 connect ann/phone 10.0.0.1:80
        connected ann/phone @101
        @101 ann/phone appears, 10.0.0.1:80
        > b 1 connect bob/desk 10.0.0.2:80
        connected bob/desk @102
        @102 bob/desk appears, 10.0.0.2:80
        > a 2 say ann/phone {"hi":1}
        sent @103
        @103 ann/phone says {"hi":1}
        # Sent again it is not said again.
        > a 2 say ann/phone {"hi":1}
        sent @103
        > a 3 say ann/phone 5 bob
        sent @104
        @104 ann/phone says 5 bob of 1
        > a 4 say ann/phone 5 eve
        SendMessage: NotFound
        # Not by whom another session holds.
        > b 2 say ann/phone 5
        SendMessage: NotOwner
        > b 3 say nobody/desk 5
        SendMessage: NotOwner
        "#,
    );
}

fn said(revision: u64, username: &str, to: Option<&str>, bytes: usize) -> Arc<Said> {
    let message = Message::new(
        Username::new(username).unwrap(),
        Device::default(),
        Data::new(&format!("\"{}\"", "x".repeat(bytes))).unwrap(),
        Revision(revision),
        revision,
    )
    .to(to.map(|to| Username::new(to).unwrap()));
    Arc::new(Said { message, heard_by: Vec::new(), transient: false, except: None })
}

fn kept(messages: &Messages) -> Vec<u64> {
    messages.after(Revision(0)).map(|said| said.message.revision.0).collect()
}

fn lacks(messages: &Messages, prefix: &str, since: u64) -> bool {
    messages.lacks_some_after(Revision(since), &Filter::Prefix(Prefix::new(prefix).unwrap()), None)
}

#[test]
fn busy_room_evicts_only_its_own_messages() {
    let mut messages = Messages::default();
    messages.say(said(1, "quiet/ann", None, 10));
    for revision in 2..=100 {
        messages.say(said(revision, "loud/bob", None, 16_000));
    }
    let left = kept(&messages);
    assert_eq!((left[0], left.last()), (1, Some(&100)));
    assert!((60..70).contains(&left.len()), "a MiB of them: {}", left.len());
    assert!(!lacks(&messages, "quiet/", 0) && lacks(&messages, "loud/", 2));
    assert!(
        !lacks(&messages, "loud/", 99) && lacks(&messages, "l", 2) && lacks(&messages, "loud/b", 2)
    );
}

#[test]
fn resuming_a_quiet_room_does_not_scan_busy_rooms() {
    let mut messages = Messages::default();
    for revision in 1..=100 {
        let name = if revision % 50 == 0 { "quiet/ann" } else { "loud/bob" };
        messages.say(said(revision, name, None, 10));
    }
    let looked_at = Cell::new(0);
    let hears = |_: &Said| {
        looked_at.set(looked_at.get() + 1);
        true
    };
    let quiet = Filter::Usernames(vec![Username::new("quiet/ann").unwrap()]);
    let found = messages.newest(&quiet, None, Revision(50), usize::MAX, hears);
    assert_eq!((found.len(), looked_at.get()), (1, 1));
}

#[test]
fn history_is_limited_by_total_size_and_age() {
    let mut messages = Messages::default();
    for revision in 1..=10 {
        messages.say(said(revision, &format!("room-{revision}/ann"), None, 1000));
    }
    messages.forget_before(3);
    assert_eq!(kept(&messages), [3, 4, 5, 6, 7, 8, 9, 10]);
    messages.set_bounds(MessageBounds {
        bytes: messages.bytes() / 2 + 50,
        age_ms: 5,
        room_bytes: None,
    });
    assert_eq!(kept(&messages), [7, 8, 9, 10]);
    // An eviction marks a gap only in its own room.
    assert!(lacks(&messages, "room-6/", 5) && !lacks(&messages, "room-6/", 6));
    assert!(!lacks(&messages, "room-9/", 0) && !lacks(&messages, "other/", 0));
    assert!(lacks(&messages, "room-", 5) && !lacks(&messages, "room-", 6));
    messages.set_bounds(MessageBounds { bytes: 0, age_ms: 5, room_bytes: None });
    assert!(messages.is_empty() && messages.bytes() == 0);
}

#[test]
fn eviction_tracking_is_limited_to_a_fixed_number_of_rooms() {
    let mut messages = Messages::default();
    let rooms = LACKING_ROOMS as u64 + 10;
    for revision in 1..=rooms {
        messages.say(said(revision, &format!("room-{revision}/ann"), None, 1));
        messages.forget_before(revision + 1);
    }
    assert_eq!(messages.rooms_that_lack(Bound::Unbounded).count(), LACKING_ROOMS);
    // The first ten rooms are no longer tracked individually and share the eviction floor.
    assert!(lacks(&messages, "room-3/", 9) && !lacks(&messages, "room-3/", 10));
    assert!(!lacks(&messages, "other/", 10));
}

proptest! {
    /// The per-room search returns the same newest messages as filtering the whole history.
    #[test]
    fn newest_by_room_matches_a_full_scan(
        names in proptest::collection::vec(("(a/|ab/|a/b/|)[ab]{1,2}", any::<bool>()), 1..40),
        filter in prop_oneof![
            "(a/|ab/|a/b/|a|)[ab]{0,1}".prop_map(|prefix| Prefix::new(&prefix).map_or(Filter::All, Filter::Prefix)),
            proptest::collection::vec("(a/|)[ab]{1,2}", 0..3).prop_map(|names| {
                Filter::Usernames(names.iter().map(|name| Username::new(name).unwrap()).collect())
            }),
        ],
        since in 0_u64..20,
        most in 0_usize..6,
    ) {
        let inbox = Username::new("ab/b").unwrap();
        let mut messages = Messages::default();
        for (revision, (name, is_direct)) in (1..).zip(&names) {
            let to = is_direct.then_some(name.as_str());
            messages.say(said(revision, if *is_direct { "x" } else { name }, to, 1));
        }
        let hears = |said: &Said| match &said.message.to {
            Some(to) => *to == inbox,
            None => filter.matches(&said.message.username),
        };
        let since = Revision(since);
        let mut expected: Vec<_> = messages.after(since).filter(|said| hears(said)).cloned().collect();
        expected.drain(..expected.len().saturating_sub(most));
        prop_assert_eq!(messages.newest(&filter, Some(&inbox), since, most, hears), expected);
    }
}
