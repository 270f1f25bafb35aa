//! Derives the presence table's changes from the cluster's state and history. It does no I/O.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use rollcall_replica::history::HistoryItem;
use rollcall_replica::{
    Change, ChangeKind, Database, Event, HistoryView, Messages, Past, Registration, Scope, User,
};
use rollcall_shared::id::{Revision, Username};
use serde::{Deserialize, Serialize};

pub(super) struct Follower<'a> {
    prefixes: &'a [String],
    /// The names that will be online in the presence table once all changes derived so far have
    /// been applied, with their devices. The devices are kept as JSON, which takes a tenth of a
    /// map's memory.
    known: HashMap<String, String>,
    /// The revision that `known` reflects. Without one, events cannot be replayed, and `known` must
    /// be compared with the whole directory.
    revision: Option<Revision>,
}

/// A change for the table: all devices of a name as of a revision, as JSON. The JSON object is
/// empty if the name has left.
pub(super) struct Entry {
    pub(super) revision: Revision,
    pub(super) name: String,
    pub(super) devices: String,
}

pub(super) type Devices = BTreeMap<String, Address>;

#[derive(Deserialize, Serialize)]
pub(super) struct Address {
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<u16>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(prefixes: &'a [String], revision: Option<Revision>) -> Self {
        Self { prefixes, known: HashMap::new(), revision }
    }

    /// Records a name that is online in the presence table when the follower starts.
    pub(super) fn learn(&mut self, name: &str, devices: &Devices) {
        self.known.insert(name.to_owned(), encode(devices));
    }

    /// Adds a table change to `entries` for each presence event since the last call, up to the
    /// revision of `database`. Returns false if the history no longer has all events of a
    /// configured prefix. The caller must then call [`Self::compare`].
    pub(super) fn replay<C: HistoryItem>(
        &mut self,
        database: &Database,
        history: &HistoryView<C>,
        entries: &mut Vec<Entry>,
    ) -> bool {
        let now = database.revision();
        let Some(since) = self.revision.replace(now).filter(|since| *since <= now) else {
            return false;
        };
        if since == now {
            return true;
        }

        let is_whole = |prefix: &&String| {
            !history.has_gap_after(since, database, Scope::Prefix(prefix), &[ChangeKind::Presence])
        };
        let whole: Vec<_> = self.prefixes.iter().filter(is_whole).collect();

        // The replay leaves out the messages, which never change presence and can number millions.
        let no_messages = Messages::default();
        for past in history.after(since, &no_messages) {
            let Past::Changed(item) = past else { continue };
            let change = item.change();
            let name = change.username.as_str();
            if whole.iter().any(|prefix| covers(database, prefix, name))
                && let Some(devices) = self.devices_after(change)
            {
                entries.extend(self.set(change.revision, name, &devices));
            }
        }
        whole.len() == self.prefixes.len()
    }

    /// Adds an entry for each name whose devices in the presence table differ from those in the
    /// cluster's state `database`.
    ///
    /// With `keeps_missing`, names that are offline in `database` stay online in the table.
    pub(super) fn compare(
        &mut self,
        database: &Database,
        keeps_missing: bool,
        entries: &mut Vec<Entry>,
    ) {
        let revision = database.revision();
        for prefix in self.prefixes {
            for (name, user) in database.users_matching(prefix, None) {
                if covers(database, prefix, name.as_str()) {
                    entries.extend(self.set(revision, name.as_str(), &devices_of(user)));
                }
            }
        }
        if keeps_missing {
            return;
        }

        let is_online = |name: &str| {
            self.prefixes.iter().any(|prefix| covers(database, prefix, name))
                && Username::reserved(name).is_ok_and(|name| database.user(&name).is_some())
        };
        let missing: Vec<_> = self.known.keys().filter(|name| !is_online(name)).cloned().collect();
        for name in missing {
            entries.extend(self.set(revision, &name, &Devices::new()));
        }
    }

    /// The name's devices after an event, or `None` if the event is not about presence.
    ///
    /// When a name comes online or goes offline, its previously known devices are discarded. The
    /// table may still list devices from before the cluster was replaced, for which no leave will
    /// ever arrive.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn devices_after(&self, change: &Change) -> Option<Devices> {
        let registration = match &change.event {
            Event::Connected(registration) | Event::Updated(registration) => Some(registration),
            Event::Disconnected { .. } => None,
            Event::Message(_)
            | Event::Deleted(_)
            | Event::DirectDeleted(_)
            | Event::Edited(_)
            | Event::Reacted(_)
            | Event::State(_)
            | Event::Discarded(_)
            | Event::Erased(_)
            | Event::Erasing(_) => return None,
        };

        let known = self.known.get(change.username.as_str()).filter(|_| !change.edges.name);
        let decode = |json: &String| serde_json::from_str(json).expect("`encode` wrote it");
        let mut devices: Devices = known.map(decode).unwrap_or_default();
        if let Some(registration) = registration {
            devices.insert(change.device.to_string(), address(registration));
        } else {
            devices.remove(change.device.as_str());
        }
        Some(devices)
    }

    /// Stores a name's devices, and returns an entry if they have changed. An update of metadata
    /// alone produces none.
    fn set(&mut self, revision: Revision, name: &str, devices: &Devices) -> Option<Entry> {
        let encoded = encode(devices);
        let is_changed = if devices.is_empty() {
            self.known.remove(name).is_some()
        } else {
            self.known.insert(name.to_owned(), encoded.clone()).as_ref() != Some(&encoded)
        };
        is_changed.then(|| Entry { revision, name: name.to_owned(), devices: encoded })
    }
}

/// Whether a configured prefix selects a name. As in a subscription, a name under a reserved prefix
/// such as `$pusher/` is selected only if the configured prefix starts with that reserved prefix
/// too.
fn covers(database: &Database, prefix: &str, name: &str) -> bool {
    name.starts_with(prefix)
        && database.reserved_prefix(name).is_none_or(|it| prefix.starts_with(it.as_str()))
}

fn devices_of(user: &User) -> Devices {
    let devices = user.devices().iter();
    devices.map(|(device, registration)| (device.to_string(), address(registration))).collect()
}

const fn address(registration: &Registration) -> Address {
    Address { ip: registration.presence.ip, port: registration.presence.port }
}

fn encode(devices: &Devices) -> String {
    serde_json::to_string(devices).expect("devices are JSON")
}
