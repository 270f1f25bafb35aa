//! The leader's work for the archive of a [`World`], on its paused clock and with slow uploads.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use rollcall_replica::archive::ObjectId;
use rollcall_replica::archiver::{Archiver, Reply, Task, TaskId};
use tokio::task::yield_now;
use tokio::time::advance;

use super::world::World;
use crate::backend::Backend as _;
use crate::runtime::clock;

pub(super) const ERASE_WITHIN: Duration = Duration::from_secs(20);
const UPLOAD_MS: u64 = 200;

pub(super) struct Storage {
    archiver: Archiver,
    started: Instant,
    /// The stored objects that are not confirmed yet, with the time at which they will be.
    uploads: VecDeque<(u64, TaskId)>,
    sizes: BTreeMap<String, usize>,
    /// The bytes that the archiver has uploaded and fetched.
    pub(super) traffic: usize,
}

impl Storage {
    pub(super) fn new() -> Self {
        let (archiver, started) = (Archiver::new(1, ERASE_WITHIN), clock::timer_now());
        Self { archiver, started, uploads: VecDeque::new(), sizes: BTreeMap::new(), traffic: 0 }
    }

    pub(super) fn stored_bytes(&self) -> usize {
        self.sizes.values().sum()
    }

    async fn run(&mut self, world: &World) {
        let now_ms = (clock::timer_now() - self.started).as_millis() as u64;
        world.shard.handle_delivery(world.backend.lead(now_ms));
        while let Some((_, id)) = self.uploads.pop_front_if(|it| it.0 <= now_ms) {
            self.archiver.handle(id, Reply::Done);
        }
        let store = world.shard.context().archive.as_ref().unwrap();
        while let Some((id, task)) = self.archiver.poll(now_ms, &world.backend.state().database) {
            let reply = match task {
                Task::Get(name) if !self.sizes.contains_key(&name) => Reply::Missing,
                Task::Get(name) => {
                    self.traffic += self.sizes[&name];
                    Reply::Bytes(store.get(&name).await.unwrap().into())
                }
                Task::Put(name, bytes) => {
                    self.traffic += bytes.len();
                    self.sizes.insert(name.clone(), bytes.len());
                    store.put(&name, bytes.into()).await.unwrap();
                    self.uploads.push_back((now_ms + UPLOAD_MS, id));
                    continue;
                }
                Task::Delete(name) => {
                    self.sizes.remove(&name);
                    store.delete(&name).await.unwrap();
                    Reply::Done
                }
                Task::Backup(_) => unreachable!("backups are off"),
                Task::List(_) => {
                    Reply::Listed(self.sizes.keys().filter_map(|it| ObjectId::parse(it)).collect())
                }
                Task::Call(call) => Reply::Called(world.backend.apply_call(call)),
            };
            self.archiver.handle(id, reply);
        }
        world.shard.handle_delivery(world.backend.lead(now_ms));
    }
}

impl World {
    /// Lets time pass, in which the server's fetches and loads and the archiver make progress.
    pub(super) async fn step(&self, time: Duration) {
        advance(time).await;
        let mut storage = self.storage.take().expect("the world has an archive");
        // A load passes through a few tasks, each of which needs a turn.
        for _ in 0..4 {
            yield_now().await;
            storage.run(self).await;
        }
        self.storage.replace(Some(storage));
    }

    /// The number of objects that the server has fetched for requests.
    pub(super) fn fetches(&self) -> usize {
        let text = self.shard.service.metrics_text(true, false);
        let sample = "rollcall_archive_requests_total{operation=\"get\",result=\"ok\"} ";
        text.lines().find_map(|it| it.strip_prefix(sample)).map_or(0, |it| it.parse().unwrap())
    }
}
