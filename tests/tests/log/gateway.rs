//! A minimal test gateway that records every event from its log store.

use std::thread;

use rollcall_log_store::{Entry, Event, Log, Request, Settings, open};
use rollcall_shared::id::NodeId;
use rollcall_tests::wire::within;
use tokio::sync::{mpsc, watch};

/// A test gateway. It runs on its own thread, so that a test can pause it.
pub(crate) struct Gateway {
    requests: Option<mpsc::Sender<Request>>,
    heard: watch::Receiver<Vec<Event>>,
    /// The number of batches that this gateway has appended.
    pub(crate) appended: u64,
    runtime: tokio::runtime::Handle,
}

impl Gateway {
    /// Opens a log and follows it from its first entry.
    pub(crate) async fn follow(settings: Settings) -> Self {
        let log = open(settings, b"base".to_vec()).await.expect("etcd is there");
        let after = log.begins_at;
        let gateway = Self::run(log);
        gateway.ask(Request::Follow { after }).await;
        gateway
    }

    /// Follows a log and acquires a node id with its lease.
    pub(crate) async fn join(settings: Settings, about: &str) -> (Self, NodeId) {
        let mut gateway = Self::follow(settings).await;
        let node = gateway.take_place(about).await;
        (gateway, node)
    }

    pub(crate) fn run(log: Log) -> Self {
        let (requests, asked) = mpsc::channel(16);
        // The channel is small, so that the log store experiences backpressure.
        let (events, mut told) = mpsc::channel(4);
        let (write, heard) = watch::channel(Vec::new());
        let (started, runtime) = std::sync::mpsc::channel();
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("the runtime starts");
            started.send(runtime.handle().clone()).expect("the test waits for it");
            runtime.block_on(async {
                let listen = async {
                    while let Some(event) = told.recv().await {
                        write.send_modify(|heard| heard.push(event));
                    }
                };
                tokio::join!(log.run(asked, events), listen);
            });
        });
        let runtime = runtime.recv().expect("the thread has started");
        Self { requests: Some(requests), heard, appended: 0, runtime }
    }

    pub(crate) async fn ask(&self, request: Request) {
        let requests = self.requests.as_ref().expect("it has not left");
        within("the log takes a request", requests.send(request)).await.expect("it runs");
    }

    /// Waits for a matching event, which may have arrived already.
    pub(crate) async fn hears(&mut self, what: &str, is_it: impl Fn(&Event) -> bool) -> Event {
        let heard = self.heard.wait_for(|heard| heard.iter().any(&is_it));
        let heard = within(what, heard).await.expect("it runs");
        heard.iter().rev().find(|event| is_it(event)).expect("it has come").clone()
    }

    /// Acquires a node id and waits until its `Joined` entry is in the log.
    pub(crate) async fn take_place(&mut self, about: &str) -> NodeId {
        let places = |heard: &[Event]| {
            heard.iter().filter(|event| matches!(event, Event::Joined { .. })).count()
        };
        let before = places(&self.heard.borrow());
        self.ask(Request::Join { about: about.into() }).await;
        let heard = within("a place", self.heard.wait_for(|heard| places(heard) > before)).await;
        let last = heard.expect("it runs").iter().rev().find_map(|event| match event {
            Event::Joined { node, at } => Some((*node, *at)),
            _ => None,
        });
        let (node, place) = last.expect("it has come");
        let joined = Entry::Joined { node, about: about.to_owned().into() };
        let joined = Event::Entry { at: place, entry: joined };
        self.hears("its place is in the log", |event| *event == joined).await;
        node
    }

    /// Appends a batch and waits for the acknowledgement.
    pub(crate) async fn append(&mut self, batch: impl Into<Vec<u8>>) {
        self.appended += 1;
        let number = self.appended;
        self.ask(Request::Append { number, batch: batch.into().into() }).await;
        self.hears("the batch is there", |event| *event == Event::Appended { number }).await;
    }

    /// Requests a read point: the position of the log's newest entry.
    pub(crate) async fn read_point(&mut self, ticket: u64) -> u64 {
        self.ask(Request::ReadPoint { ticket }).await;
        let is_it =
            |event: &Event| matches!(event, Event::ReadPoint { ticket: it, .. } if *it == ticket);
        let Event::ReadPoint { at, .. } = self.hears("a read point", is_it).await else {
            unreachable!("it was looked for")
        };
        at
    }

    /// The log entries received so far, with their positions.
    pub(crate) fn entries(&self) -> Vec<(u64, Entry)> {
        let entry = |event: &Event| match event {
            Event::Entry { at, entry } => Some((*at, entry.clone())),
            _ => None,
        };
        self.heard.borrow().iter().filter_map(entry).collect()
    }

    /// The number of received events that match.
    pub(crate) fn count(&self, is_it: impl Fn(&Event) -> bool) -> usize {
        self.heard.borrow().iter().filter(|event| is_it(event)).count()
    }

    /// Blocks the gateway's thread until the returned value is dropped, like a paused process.
    pub(crate) fn stop(&self) -> std::sync::mpsc::Sender<()> {
        let (go_on, stopped) = std::sync::mpsc::channel();
        self.runtime.spawn(async move { stopped.recv().err() });
        go_on
    }

    /// Closes the request channel, as a gateway does on shutdown.
    pub(crate) fn leave(&mut self) {
        self.requests = None;
    }
}

/// Returns a predicate that matches the log entry of the batch with this text.
pub(crate) fn is_batch(text: &str) -> impl Fn(&Event) -> bool {
    let batch = Entry::Batch { bytes: text.to_owned().into() };
    move |event| matches!(event, Event::Entry { entry, .. } if *entry == batch)
}
