//! Switches unused connections to the slower standby heartbeat, and back.
//!
//! Servers detect a vanished client by the missing heartbeats on its *active* connection, the one
//! with the normal interval. The client therefore asks for the slower heartbeat on other
//! connections only while the primary connection is responsive and confirmed as active.

use super::link::{Link, Role};
use super::path::ProbeUrgency;
use super::{LinkId, Session};
use crate::id::RequestId;

impl Session {
    /// Chooses which heartbeat interval the next `Ping` on `link` requests, and returns that
    /// `Ping`'s `standby` field: `true` for the slower interval of an unused connection, `false`
    /// for the normal interval, or `None` to request no change.
    pub(super) fn choose_role(&mut self, link: LinkId) -> Option<bool> {
        let primary = self.primary.and_then(|id| self.links.get(&id)).and_then(Link::ready);
        let is_covered = primary.is_some_and(|it| {
            it.role == Role::Active && it.path.is_responsive() && it.path.is_punctual(self.now)
        });
        let is_unused = !self.is_in_use(link);
        let ready = self.ready_mut(link)?;
        let interval = ready.standby_heartbeat?;
        match ready.role {
            Role::Active | Role::Standby if is_covered && is_unused && !ready.path.is_silent() => {
                ready.role = Role::Standby;
                ready.path.standby_period = Some(interval);
                Some(true)
            }
            // The primary connection may or may not be alive, for example after the client slept.
            // So do not ask the server to change this backup connection's heartbeat interval.
            Role::Standby => None,
            _ => Some(false),
        }
    }

    /// Pings all standby connections and returns them to the normal heartbeat interval, because the
    /// primary connection has changed.
    pub(super) fn activate_standbys(&mut self) {
        for link in self.link_ids() {
            let id = RequestId(self.next_request);
            if let Some(ready) = self.ready_mut(link).filter(|it| it.role == Role::Standby) {
                ready.role = Role::Activating(id);
                ready.path.standby_period = None;
                self.ping(link, ProbeUrgency::Routine);
            }
        }
    }
}
