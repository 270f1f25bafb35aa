//! The newest message that any subscription of the client has received in each counted room. The application may show
//! a message, and mark it read, before it arrives on the subscription of the unread counts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rollcall_shared::client_session::{ChangeKind, WatchEvent};

use crate::Revision;

/// The unread handle chooses the rooms, and the driver advances their revisions.
#[derive(Debug, Default)]
pub(crate) struct Seen(Mutex<BTreeMap<String, Revision>>);

impl Seen {
    pub(crate) fn observe(&self, event: &WatchEvent) -> Option<()> {
        let WatchEvent::Change(it) = event else { return None };
        let change = &it.change;
        let is_counted = it.kind == ChangeKind::Message
            && change.store != Some(false)
            && change.to.is_none()
            && change.user.is_none();
        let (room, _) = change.username.as_str().rsplit_once('/').filter(|_| is_counted)?;
        self.lock().get_mut(room).map(|newest| *newest = change.revision.max(*newest))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Revision>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
