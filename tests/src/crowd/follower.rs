//! A subscriber that checks that each change arrives once and in order, and that no permanent user goes offline.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use rollcall_client::{Address, Change, ChangeKind, Client, Event, Filter, User, Watch};
use tokio::{sync::watch, task::JoinHandle};

use crate::wire::within;

/// The addresses of all online users, by username.
pub type Directory = BTreeMap<String, Vec<Address>>;

/// The prefix of users that may go offline. All others must stay online once registered.
pub const TEMPORARY_PREFIX: &str = "temp-";

/// The prefix of counter users, which have one device whose port increases by one with each change.
pub const COUNTING: &str = "user-";

/// A checked subscription to all users or to some counter users.
#[derive(Debug)]
pub struct Follower {
    filter: Filter,
    /// Sends the revision at which the subscriber stops.
    end: watch::Sender<Option<u64>>,
    task: JoinHandle<Followed>,
}

/// What a subscriber observed.
#[derive(Debug, Default)]
pub struct Followed {
    pub changes: usize,
    /// Number of `Resync` events, which report possibly missed changes. One also occurs when the client reaches a
    /// server that restarted after this subscription's last change.
    pub resyncs: usize,
    pub directory: Directory,
    pub faults: Vec<String>,
    /// The last port of each counter user.
    counts: BTreeMap<String, u16>,
}

impl Follower {
    /// Subscribes to all users, and panics if that fails.
    pub async fn start(client: &Client) -> Self {
        Self::of(client, Filter::All).await
    }

    /// Subscribes with `filter`. A prefix must select counter users: its revisions have gaps, so only their ports
    /// can reveal a missed change.
    pub(super) async fn of(client: &Client, filter: Filter) -> Self {
        let events = client.events();
        let watch = client.subscribe(filter.clone()).await.expect("a subscription is granted");
        let (end, ending) = watch::channel(None);
        let task = tokio::spawn(follow(client.clone(), events, watch, filter.clone(), ending));
        Self { filter, end, task }
    }

    /// Waits until the subscriber reaches `revision`, and returns its observations.
    pub async fn until(self, revision: u64) -> Followed {
        self.end.send_replace(Some(revision));
        within(&format!("revision {revision} at a follower"), self.task).await.expect("no panic")
    }

    /// Waits for the last change that matches the filter, and returns the observations. Records a fault if the view
    /// differs from the directory `there`.
    pub(super) async fn wait_for_view(self, there: &Directory, revision: u64) -> Followed {
        let wanted = match &self.filter {
            Filter::Prefix(prefix) => {
                let has_prefix = |name: &String| name.starts_with(prefix.as_str());
                there.iter().filter(|(name, _)| has_prefix(name)).map(cloned).collect()
            }
            _ => there.clone(),
        };
        let revision = match self.filter {
            Filter::All => revision,
            // These users never go offline, so the last matching change is the newest of their revisions.
            _ => newest(&wanted),
        };
        let mut followed = self.until(revision).await;
        if followed.directory != wanted {
            followed.faults.push(difference(&followed.directory, &wanted));
        }
        followed
    }
}

async fn follow(
    _client: Client,
    mut events: impl futures::Stream<Item = Event> + Unpin,
    mut watch: Watch,
    filter: Filter,
    mut ending: watch::Receiver<Option<u64>>,
) -> Followed {
    let mut followed = Followed::default();
    for user in watch.users() {
        let ports = user.addresses.iter().filter_map(|address| address.port);
        followed.counts.extend(ports.map(|port| (user.username.to_string(), port)));
    }
    loop {
        let seen = watch.revision().0;
        let change = tokio::select! {
            biased;
            Some(event) = events.next() => {
                followed.resyncs += usize::from(event == Event::Resync);
                continue;
            }
            change = watch.next() => change,
            _ = ending.wait_for(|end| end.is_some_and(|end| seen >= end)) => break,
        };
        let Some(change) = change else {
            followed.faults.push(format!("the watch has ended: {:?}", watch.ended()));
            break;
        };
        followed.take(&change, seen, filter == Filter::All);
    }
    followed.directory = directory(watch.users());
    followed
}

impl Followed {
    fn take(&mut self, change: &Change, seen: u64, sees_all: bool) {
        self.changes += 1;
        let revision = change.change.revision.0;
        let name = change.change.username.to_string();
        // The changes that a client derives from a resync skip updates and may share a revision.
        let whole = self.resyncs == 0;
        let follows = match (whole, sees_all) {
            (true, true) => revision == seen + 1,
            (true, false) => revision > seen,
            (false, _) => revision >= seen,
        };
        if !follows {
            self.faults
                .push(format!("after revision {seen} came {revision}: {:?} {name}", change.kind));
        }
        if change.kind == ChangeKind::Disconnected && !name.starts_with(TEMPORARY_PREFIX) {
            self.faults.push(format!("{name} was told to be gone: {:?}", change.change));
        }
        if let Some(port) = change.change.port.filter(|_| name.starts_with(COUNTING)) {
            let before = self.counts.insert(name.clone(), port);
            if whole && before.is_some_and(|before| before + 1 != port) {
                self.faults.push(format!("{name} was told to be at {port} after {before:?}"));
            }
        }
    }
}

/// Indexes users by username.
pub fn directory(users: &[User]) -> Directory {
    users.iter().map(|user| (user.username.to_string(), user.addresses.clone())).collect()
}

fn cloned((name, addresses): (&String, &Vec<Address>)) -> (String, Vec<Address>) {
    (name.clone(), addresses.clone())
}

/// The highest revision of any registration in a directory.
fn newest(directory: &Directory) -> u64 {
    let revisions = directory.values().flatten().map(|address| address.revision.0);
    revisions.max().unwrap_or(0)
}

/// Describes the first few users that differ between two directories.
pub fn difference(found: &Directory, wanted: &Directory) -> String {
    let names = found.keys().chain(wanted.keys().filter(|name| !found.contains_key(*name)));
    let differing = names.filter(|name| found.get(*name) != wanted.get(*name)).take(5);
    let listed = differing
        .map(|name| format!("{name}: {:?} instead of {:?}", found.get(name), wanted.get(name)));
    format!("sees {}", listed.collect::<Vec<_>>().join("; "))
}
