//! The place of a gateway among the others: a number, for as long as its lease is kept alive.

use std::{fs, path::PathBuf, time::Duration};

use futures::future::pending;
use rollcall_shared::id::NodeId;
use tokio::{
    select,
    sync::mpsc::{Receiver, Sender},
    time::sleep,
};

use crate::{engine::Client, interface::Event, settings::Settings};

#[derive(Debug)]
pub(crate) struct Place<C> {
    client: C,
    /// How long the place is kept without a sign of life.
    duration: Duration,
    /// Of the place, while there is one.
    lease: Option<i64>,
    /// The number that it had last. Where all have to join anew, each gets its own again.
    node: Option<NodeId>,
    /// Where both are written down.
    file: Option<PathBuf>,
}

impl<C: Client> Place<C> {
    /// With the place of an earlier life, if it is known: it is given back before another one is taken.
    pub(crate) fn new(client: C, settings: &Settings) -> Self {
        let Settings { lease: duration, place_file: file, .. } = settings.clone();
        let written = file.as_ref().and_then(|file| fs::read_to_string(file).ok());
        let place = written.as_deref().and_then(|text| text.trim_end().split_once(' '));
        let lease = place.and_then(|(_, lease)| lease.parse().ok());
        let node = place.and_then(|(node, _)| node.parse().ok()).map(NodeId);
        Self { client, duration, lease, node, file }
    }

    /// Takes a place each time that it is asked to, and keeps it.
    pub(crate) async fn hold(&mut self, mut joins: Receiver<Vec<u8>>, events: &Sender<Event>) {
        loop {
            let about = select! {
                about = joins.recv() => about,
                () = self.keep() => joins.recv().await,
            };
            let Some(about) = about else { return };
            // With room for the answer first, so that nothing holds up the signs of life afterwards.
            let Ok(answer) = events.reserve().await else { return };
            let (node, at) = self.join(&about).await;
            answer.send(Event::Joined { node, at });
        }
    }

    /// Gives signs of life until the place is lost.
    async fn keep(&mut self) {
        let Some(lease) = self.lease else { return pending().await };
        loop {
            sleep(self.duration / 3).await;
            if !self.client.keep(lease, self.duration).await {
                self.lease = None;
                return;
            }
        }
    }

    async fn join(&mut self, about: &[u8]) -> (NodeId, u64) {
        loop {
            // The number would be taken by the gateway's own old place otherwise, and there may be one without its knowing.
            while !self.give_back().await {}
            let Self { client, duration, lease, node, file } = self;
            if let Some((number, at)) = client.join(about, *node, *duration, lease).await {
                *node = Some(number);
                if let (Some(file), Some(lease)) = (file, lease) {
                    // Without it the place ends with its lease, should this process not give it back.
                    let _ = fs::write(file, format!("{number} {lease}\n"));
                }
                return (number, at);
            }
        }
    }

    /// Lets others have the place, who hear of it at once. Returns whether there is none any more.
    pub(crate) async fn give_back(&mut self) -> bool {
        if let Some(lease) = self.lease
            && self.client.leave(lease).await
        {
            self.lease = None;
        }
        self.lease.is_none()
    }
}
