//! Schedules *discovery attempts*: extra connections through the configured URLs, which may lead to
//! a load balancer.
//!
//! Such a URL reaches a different server each time, and the advertised URLs may be unusable. These
//! attempts find a standby server through it, or a replacement for a lost one. [`super::servers`]
//! closes a connection that finds no new server.
//!
//! A discovery attempt also replaces connections that went silent, as they do after an unannounced
//! change of network.

use std::time::Duration;

use super::attempts::{Reachability, Topology};
use super::backoff::Backoff;
use super::{LinkId, Session, Token};
use crate::time::Instant;

/// The schedule of the discovery attempts.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    next: Option<(Need, Instant)>,
    /// The number of extra connection attempts made for the current reason, such as a missing
    /// backup connection.
    attempts: u32,
    /// Whether the client has replaced a silent connection that owed a response, and no response
    /// has arrived since.
    ///
    /// If the new connection is silent too, the probable cause is a large request that is still
    /// uploading over a slow network. Replacing that connection would only restart the upload.
    pub(super) has_replaced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// The first connection attempt, at the only known URL, is still pending. A load balancer may
    /// have chosen a frozen server, or packets were lost, so a second attempt may succeed.
    First,
    /// A standby connection is needed, because only one connection is healthy.
    Standby,
    /// A replacement connection is needed, because no connection is healthy.
    Replacement,
    /// No connection answers, so a new connection may help. The servers may only be overloaded, so
    /// these attempts are spaced widely.
    Bypass,
    /// No connection answers, as for `Bypass`, but no application request is waiting. The attempts
    /// are rarer than for `Bypass`, so that a server that has only paused does not receive several
    /// connection attempts from each of its idle clients.
    IdleBypass,
}

impl Discovery {
    /// When the next extra connection attempt through a configured URL is due.
    ///
    /// An attempt for a standby connection comes a little after `standbys_at`, the time at which
    /// the client tries the URLs that the servers advertise. Those usually provide the standby, so
    /// an attempt at the same time would make every client open one socket too many.
    pub(super) fn due(&self, standbys_at: Instant) -> Option<Instant> {
        let (need, at) = self.next?;
        Some(if need == Need::Standby { at.max(standbys_at + MIN_STANDBY_DELAY) } else { at })
    }
}

impl Session {
    /// Opens an extra connection through a configured URL to find another server.
    pub(super) fn open_discovery(&mut self) {
        let Some((need, _)) = self.discovery.next else { return };
        self.open_configured_url(self.discovery.attempts);
        self.discovery.attempts = self.discovery.attempts.saturating_add(1);
        self.discovery.next = Some((need, self.discovery_time(need)));
    }

    pub(super) fn open_configured_url(&mut self, turn: u32) {
        let id = LinkId(self.last_link + 1);
        let urls = &self.config.servers;
        if let Some(url) = self.servers.add_discovery(&urls[turn as usize % urls.len()], id) {
            self.open_link(id, url, Reachability::Good);
        }
    }

    /// Restarts the schedule of extra connection attempts when the reason for making them changes.
    pub(super) fn plan_discovery(&mut self) {
        let need = self.discovery_need();
        if need != self.discovery.next.map(|(need, _)| need) {
            self.discovery.attempts = 0;
            self.discovery.next = need.map(|need| (need, self.discovery_time(need)));
        }
    }

    fn discovery_need(&self) -> Option<Need> {
        if !self.may_open() || self.holds_gateway() {
            return None;
        }
        if let Some(gateways) = self.servers.gateways.as_ref().filter(|_| self.servers.len() > 1) {
            // A client of gateways first makes a quick round of attempts at the URLs that the
            // gateways advertise, and only then retries the URLs that the application configured.
            // It does not wait for that round if no advertised URL has ever worked.
            //
            // Retrying a configured URL helps in two cases. The URL may lead to a load balancer. It
            // may also lead back to a gateway whose connection has gone silent. The client would
            // otherwise skip that gateway, because it still counts as connected.
            let has_other_url = gateways.has_balancer || self.primary.is_some();
            let is_fallback = has_other_url && !self.attempts.is_first_pass(Topology::Gateways);
            return (is_fallback || !self.servers.reaches_gateways()).then_some(Need::Replacement);
        }

        let balancer = self.balancer_need();
        let is_cut_off =
            !self.discovery.has_replaced && self.primary.is_some() && !self.has_responsive_link();
        if is_cut_off && balancer != Some(Need::Replacement) {
            Some(if self.calls.first().is_some() { Need::Bypass } else { Need::IdleBypass })
        } else {
            balancer
        }
    }

    fn balancer_need(&self) -> Option<Need> {
        // An operator key is valid on only one server, so a session that uses one does not look for
        // others behind a load balancer.
        if matches!(self.config.token, Token::Key(_)) {
            return None;
        }
        if self.primary.is_none() && self.servers.len() == 1 {
            return (!self.links.is_empty()).then_some(Need::First);
        }
        let need = match self.healthy_links() {
            0 => Need::Replacement,
            1 => Need::Standby,
            _ => return None,
        };
        self.servers
            .may_be_balanced(self.ready_links().count(), need == Need::Replacement)
            .then_some(need)
    }

    fn discovery_time(&mut self, need: Need) -> Instant {
        let Discovery { attempts, .. } = self.discovery;
        let delay = match need {
            Need::First => FIRST_DELAY,
            Need::Bypass if attempts > 0 => FIRST_DELAY,
            Need::IdleBypass if attempts > 0 => self.backoff.max().max(FIRST_DELAY),
            Need::Standby => Backoff::new(MIN_STANDBY_DELAY, MAX_STANDBY_DELAY)
                .delay(attempts / 2, &mut self.random),
            Need::Replacement | Need::Bypass | Need::IdleBypass => {
                self.backoff.delay(attempts, &mut self.random)
            }
        };
        self.now + delay
    }
}

/// How long a pending connection attempt gets before an extra one is made. It is long enough for a
/// handshake on a slow network, and leaves time for retries within the default call timeout.
const FIRST_DELAY: Duration = Duration::from_millis(1500);
/// The minimum delay before opening a standby connection through a configured URL. It lets the URLs
/// that servers advertise be tried first.
const MIN_STANDBY_DELAY: Duration = Duration::from_millis(500);
/// The maximum delay between attempts to reach a second (standby) server. Behind a sticky load
/// balancer, these attempts never succeed.
const MAX_STANDBY_DELAY: Duration = Duration::from_secs(60);
