//! The registrations the application holds: what it wants to stand, what stands as far as replies
//! tell, and the work that makes both equal.
//!
//! Writes about one device go one at a time, so that a retried one never overtakes a newer one.
//! Owns no request ids and no queue but the calls that wait for their device.

use std::time::Duration;

use super::event::{CallId, LinkId};
use super::table::Table;
use crate::id::{Device, Username};
use crate::time::Instant;
use crate::wire::{ConnectUser, DisconnectUser, Request};

/// What a registration is known by.
pub(super) type Key = (Username, Device);

/// All registrations that are held, asked for or yet to be taken back.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    entries: Table<Key, Entry>,
    /// Where what stands may differ from what is wanted.
    dirty: Table<Key, ()>,
    /// Links that will tell once more what another one has told, and until when that is believed.
    echoes: Vec<(LinkId, Key, Instant)>,
}

#[derive(Debug)]
struct Entry {
    wanted: Option<ConnectUser>,
    actual: Actual,
    /// A write about it is queued or in flight.
    busy: bool,
    /// That one is the session's own, to make both equal.
    restoring: bool,
    /// The calls after that one.
    waiting: Table<CallId, ()>,
}

/// What the cluster holds under a key, as far as replies tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Actual {
    Nothing,
    /// What is wanted.
    Wanted,
    /// Perhaps something that nobody wants, such as the late outcome of a call that timed out.
    Unwanted,
}

/// How a write about a registration ended.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// It was made; `wanted` unless its call had given up before, `outdated` if it may have ended since
    /// with the session.
    Connected { registration: ConnectUser, wanted: bool, outdated: bool },
    /// It is gone, or could not be restored.
    Gone,
    /// It was to be ended, and nobody could be told: that is made good later.
    Released,
    /// Nothing changed.
    Unchanged,
}

impl Entry {
    fn note(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Connected { registration, wanted, outdated } => {
                let stands = wanted && !outdated;
                self.actual = if stands { Actual::Wanted } else { Actual::Unwanted };
                if wanted {
                    self.wanted = Some(registration);
                }
            }
            Outcome::Gone => {
                self.wanted = None;
                self.actual = Actual::Nothing;
            }
            Outcome::Released => {
                if self.wanted.take().is_some() {
                    self.actual = Actual::Unwanted;
                }
            }
            Outcome::Unchanged => {}
        }
    }
}

/// Which registration a request is about.
pub(super) fn key(request: &Request) -> Option<Key> {
    match request {
        Request::ConnectUser(it) => Some((it.username.clone(), it.device.clone())),
        Request::DisconnectUser(it) => Some((it.username.clone(), it.device.clone())),
        _ => None,
    }
}

impl Registrations {
    /// A call wants to write about `key`: whether it may be queued now. Otherwise it waits here.
    pub(super) fn begin_write(&mut self, key: Key, call: CallId) -> bool {
        let entry = self.entries.get_or_insert(key, || Entry {
            wanted: None,
            actual: Actual::Nothing,
            busy: false,
            restoring: false,
            waiting: Table::default(),
        });
        if entry.busy {
            entry.waiting.insert(call, ());
        }
        !std::mem::replace(&mut entry.busy, true)
    }

    /// Removes the newest call that waits for `key`, if `is_superseded` holds for it.
    pub(super) fn drop_last_waiting(
        &mut self,
        key: &Key,
        is_superseded: impl FnOnce(CallId) -> bool,
    ) {
        if let Some(entry) = self.entries.get_mut(key)
            && let Some(&(last, ())) = entry.waiting.iter().last()
            && is_superseded(last)
        {
            entry.waiting.remove(&last);
        }
    }

    /// A call gave up before its write was sent: the call whose turn it is now, if any.
    pub(super) fn cancel_write(
        &mut self,
        key: &Key,
        call: CallId,
        outcome: Outcome,
    ) -> Option<CallId> {
        let entry = self.entries.get_mut(key)?;
        if entry.waiting.remove(&call).is_some() {
            entry.note(outcome);
            return None;
        }
        self.finish_write(key, outcome)
    }

    /// A write about `key` came to its end: the call whose turn it is now, if any.
    pub(super) fn finish_write(&mut self, key: &Key, outcome: Outcome) -> Option<CallId> {
        let entry = self.entries.get_mut(key)?;
        entry.note(outcome);
        entry.restoring = false;
        let next = entry.waiting.pop_first().map(|(call, ())| call);
        entry.busy = next.is_some();
        self.compare(key);
        next
    }

    /// Notes whether there is something to do about `key`, or nothing to remember any more.
    fn compare(&mut self, key: &Key) {
        match self.entries.get(key) {
            Some(Entry { busy: false, wanted: None, actual: Actual::Nothing, .. }) => {
                self.entries.remove(key);
            }
            _ => drop(self.dirty.insert(key.clone(), ())),
        }
    }

    /// Whether `registration` is what the application wants under its key.
    pub(super) fn wants(&self, key: &Key, registration: &ConnectUser) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.wanted.as_ref() == Some(registration))
    }

    /// Whether the session holds a device of this user; `false` while it is still to be registered, or to be
    /// registered again.
    pub(super) fn holds(&self, username: &Username) -> Option<bool> {
        let mut holds = None;
        for ((name, _), entry) in self.entries.iter() {
            if name == username && (entry.wanted.is_some() || entry.busy) {
                let stands = entry.wanted.is_some() && entry.actual == Actual::Wanted;
                holds = holds.max(Some(stands));
            }
        }
        holds
    }

    /// Whether a write for this user is queued or in flight.
    pub(super) fn is_changing(&self, username: &Username) -> bool {
        self.entries.iter().any(|((name, _), entry)| name == username && entry.busy)
    }

    /// Whether a request may be sent now: a name speaks once the session has registered it again.
    pub(super) fn allow(&self, request: &Request) -> bool {
        let Request::SendMessage(message) = request else { return true };
        for ((name, _), entry) in self.entries.iter() {
            let is_missing = entry.wanted.is_some() && entry.actual != Actual::Wanted;
            if *name == message.username && is_missing && (entry.restoring || !entry.busy) {
                return false;
            }
        }
        true
    }

    /// A link tells that another session took a registration over, as each of `links` will. Returns
    /// whether that is news: it may have been made again meanwhile.
    pub(super) fn handle_replaced(
        &mut self,
        key: &Key,
        link: LinkId,
        links: &[LinkId],
        now: Instant,
    ) -> bool {
        self.echoes.retain(|(_, _, until)| now < *until);
        let echo = self.echoes.iter().position(|(from, about, _)| *from == link && about == key);
        if let Some(at) = echo {
            self.echoes.swap_remove(at);
            return false;
        }
        for other in links.iter().filter(|other| **other != link) {
            self.echoes.push((*other, key.clone(), now + ECHO));
        }
        if let Some(entry) = self.entries.get_mut(key) {
            entry.wanted = None;
            entry.actual = Actual::Nothing;
            self.compare(key);
        }
        true
    }

    /// A link is gone, with what it would have told.
    pub(super) fn handle_link_lost(&mut self, link: LinkId) {
        self.echoes.retain(|(from, ..)| *from != link);
    }

    /// The session began anew at the cluster: what it held has ended.
    pub(super) fn handle_new_session(&mut self) {
        for (key, entry) in self.entries.iter_mut() {
            if entry.actual == Actual::Wanted {
                entry.actual = Actual::Nothing;
                self.dirty.insert(key.clone(), ());
            }
        }
    }

    /// The application wants nothing any more.
    pub(super) fn release_all(&mut self) {
        for (key, entry) in self.entries.iter_mut() {
            entry.waiting = Table::default();
            entry.note(Outcome::Released);
            self.dirty.insert(key.clone(), ());
        }
    }

    /// The next write that brings what stands closer to what is wanted. Its key is busy from then
    /// on.
    pub(super) fn next_write(&mut self) -> Option<Request> {
        while let Some((key, ())) = self.dirty.pop_first() {
            let Some(entry) = self.entries.get_mut(&key) else {
                continue;
            };
            if entry.busy {
                continue; // it comes back when that is finished
            }
            match (&entry.wanted, entry.actual) {
                (Some(_), Actual::Wanted) => {}
                (Some(registration), _) => {
                    (entry.busy, entry.restoring) = (true, true);
                    return Some(Request::ConnectUser(registration.clone()));
                }
                (None, _) => {
                    entry.busy = true;
                    let (username, device) = key;
                    return Some(Request::DisconnectUser(DisconnectUser { username, device }));
                }
            }
        }
        None
    }

    /// Whether nothing is held, under way or to be done.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// How long a link that is alive may take to tell what another one has told.
const ECHO: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Ip;

    fn registration(port: u16) -> ConnectUser {
        ConnectUser {
            username: Username::new("ann").unwrap(),
            ip: Some(Ip::Observed),
            port: Some(port),
            device: Device::default(),
            meta: None,
        }
    }

    fn ann() -> Key {
        (Username::new("ann").unwrap(), Device::default())
    }

    fn connected(port: u16, wanted: bool, outdated: bool) -> Outcome {
        Outcome::Connected { registration: registration(port), wanted, outdated }
    }

    #[test]
    fn writes_about_one_device_go_one_at_a_time() {
        let mut registrations = Registrations::default();
        assert!(registrations.begin_write(ann(), CallId(1)));
        assert!(!registrations.begin_write(ann(), CallId(2)));
        assert!(!registrations.begin_write(ann(), CallId(3)));
        let given_up = registrations.cancel_write(&ann(), CallId(2), Outcome::Unchanged);
        assert_eq!(given_up, None, "2 gives up waiting");
        assert_eq!(registrations.finish_write(&ann(), connected(1, true, false)), Some(CallId(3)));
        assert_eq!(registrations.next_write(), None);
        assert_eq!(registrations.finish_write(&ann(), Outcome::Gone), None);
        assert_eq!(registrations.next_write(), None);
        assert!(registrations.is_empty());
    }

    #[test]
    fn a_new_session_registers_again_once() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, true, false));
        registrations.handle_new_session();
        let again = registrations.next_write();
        assert_eq!(again, Some(Request::ConnectUser(registration(7))));
        assert_eq!(registrations.next_write(), None);
        registrations.finish_write(&ann(), connected(7, true, false));
        assert_eq!(registrations.next_write(), None);
        assert!(registrations.wants(&ann(), &registration(7)));
    }

    #[test]
    fn a_late_outcome_nobody_wants_is_undone() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, false, false));
        assert!(matches!(registrations.next_write(), Some(Request::DisconnectUser(_))));
        registrations.finish_write(&ann(), Outcome::Gone);
        assert_eq!(registrations.next_write(), None);
        assert!(registrations.is_empty());
    }

    #[test]
    fn a_late_update_nobody_wants_restores_what_was_held() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, true, false));
        registrations.begin_write(ann(), CallId(2));
        registrations.finish_write(&ann(), connected(8, false, false));
        let again = registrations.next_write();
        assert_eq!(again, Some(Request::ConnectUser(registration(7))));
    }

    #[test]
    fn an_outcome_of_an_earlier_session_is_not_believed() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.handle_new_session();
        assert_eq!(registrations.next_write(), None, "its retry comes first");
        registrations.finish_write(&ann(), connected(7, true, true));
        let again = registrations.next_write();
        assert_eq!(again, Some(Request::ConnectUser(registration(7))));
        registrations.finish_write(&ann(), Outcome::Gone);
        assert_eq!(registrations.next_write(), None);
        assert!(registrations.is_empty());
    }

    #[test]
    fn closing_takes_everything_back() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, true, false));
        registrations.release_all();
        assert!(!registrations.is_empty());
        assert!(matches!(registrations.next_write(), Some(Request::DisconnectUser(_))));
        registrations.finish_write(&ann(), Outcome::Gone);
        assert_eq!(registrations.next_write(), None);
        assert!(registrations.is_empty());
    }

    #[test]
    fn what_another_session_took_is_not_held() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, true, false));
        let links = [LinkId(1), LinkId(2)];
        assert!(registrations.handle_replaced(&ann(), LinkId(1), &links, Instant::from_millis(0)));
        registrations.handle_new_session();
        assert_eq!(registrations.next_write(), None);
    }

    #[test]
    fn what_every_link_tells_is_news_once() {
        let mut registrations = Registrations::default();
        registrations.begin_write(ann(), CallId(1));
        registrations.finish_write(&ann(), connected(7, true, false));
        let links = [LinkId(1), LinkId(2), LinkId(3)];
        let told = |registrations: &mut Registrations, link, second: u64| {
            registrations.handle_replaced(
                &ann(),
                LinkId(link),
                &links,
                Instant::from_millis(second * 1000),
            )
        };
        assert!(told(&mut registrations, 2, 0));
        // It is made again before the others tell.
        registrations.begin_write(ann(), CallId(2));
        registrations.finish_write(&ann(), connected(7, true, false));
        assert!(!told(&mut registrations, 1, 1));
        assert!(registrations.wants(&ann(), &registration(7)));
        assert!(told(&mut registrations, 1, 2), "a second time is another takeover");
        registrations.handle_link_lost(LinkId(2));
        assert!(told(&mut registrations, 2, 3), "what it owed went with it");
        assert!(told(&mut registrations, 3, 60), "nobody waits that long for an echo");
    }
}
