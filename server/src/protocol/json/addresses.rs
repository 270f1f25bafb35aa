//! Encodes the addresses in user lists, and shares the encodings between the joiners of a large room.
//!
//! Each joiner sees a different revision, so whole lists cannot be shared. Registrations are immutable and can.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, RwLock, RwLockReadGuard, Weak};

use rollcall_replica::directory::Registration;
use rollcall_shared::id::Device;
use rollcall_shared::json::Json as _;
use rollcall_shared::wire::Address;

pub(super) static CACHE: LazyLock<RwLock<Cache>> = LazyLock::new(RwLock::default);

#[derive(Default)]
pub(super) struct Cache {
    /// Cached encodings, keyed by the memory address of the registration.
    entries: HashMap<usize, Entry>,
    pub(super) bytes: usize,
}

/// A cached encoding. The weak pointer keeps the registration's memory address from being reused.
type Entry = (Weak<Registration>, Box<str>);

/// Encodes the addresses of one response part. It never waits for the cache: a busy one is skipped.
pub(super) struct Encoder<'a> {
    cache: Option<(&'a RwLock<Cache>, RwLockReadGuard<'a, Cache>)>,
    missed: Vec<Entry>,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(cache: Option<&'a RwLock<Cache>>) -> Self {
        Self { cache: cache.and_then(|it| Some((it, it.try_read().ok()?))), missed: Vec::new() }
    }

    pub(super) fn write(
        &mut self,
        device: &Device,
        registration: &Arc<Registration>,
        text: &mut String,
    ) {
        if let Some((_, cache)) = &self.cache
            && let Some((_, encoded)) = cache.entries.get(&Arc::as_ptr(registration).addr())
        {
            return text.push_str(encoded);
        }
        let (start, presence) = (text.len(), registration.presence.clone());
        Address { device: device.clone(), presence, revision: registration.revision }.write(text);
        if self.cache.is_some() {
            self.missed.push((Arc::downgrade(registration), text[start..].into()));
        }
    }

    /// Adds the new encodings to the cache, after emptying a full one.
    pub(super) fn finish(self) {
        let Some((lock, reading)) = self.cache else { return };
        drop(reading);
        let Ok(mut cache) = lock.try_write() else { return };
        if cache.bytes > CACHE_BYTES {
            *cache = Cache::default();
        }
        for entry in self.missed {
            cache.bytes += size_of::<(usize, Entry, Registration)>() + entry.1.len();
            cache.entries.insert(entry.0.as_ptr().addr(), entry);
        }
    }
}

const CACHE_BYTES: usize = 8 << 20;
/// Only this many leading bytes of a response use the cache of encoded addresses, so that a huge user list does not
/// evict its own start.
pub(super) const SHARED_BYTES: usize = CACHE_BYTES / 4;
