//! Which link is the primary one, to which requests go: the nearest server that serves, by chance among
//! equals.
//!
//! Each link that turns out to be as good and as near has one chance to take over, of one in so many as
//! there are such links, so that clients spread evenly, also over a server that comes back. One that seems
//! further away, as each does in a busy moment, keeps its chance until it is measured again. A primary link
//! whose answers are late twice, or that has no quorum, is left.

use std::sync::Arc;
use std::time::Duration;

use super::link::{Link, Ready};
use super::{Event, LinkId, Session};

impl Session {
    /// Chooses anew from what is known now. Returns what to tell the application where the primary link
    /// has failed and another one takes its place.
    pub(super) fn choose_primary(&mut self) -> Option<Event> {
        let best = self.ready_links().map(|(_, ready)| ready.health.rank(self.now)).min()?;
        let equals = self.equals(best);
        let present = self.primary.and_then(|id| Some((id, self.links.get(&id)?.ready()?.health)));
        let (chosen, failure) = match present {
            None => (self.one_of(&equals), std::mem::take(&mut self.failure)),
            Some((_, health)) if health.rank(self.now) > best => {
                (self.one_of(&equals), health.trouble().to_owned())
            }
            Some((id, _)) if equals.contains(&id) => (self.draw(id, &equals), String::new()),
            Some((id, _)) if self.last_measured != Some(id) => {
                // It seems far, but may have been measured in a busy moment: the next time decides.
                if self.ready_mut(id).is_some_and(|ready| ready.ping.is_none()) {
                    self.ping(id);
                }
                (id, String::new())
            }
            Some(_) => (self.one_of(&equals), String::new()),
        };
        if self.primary == Some(chosen) {
            return None;
        }
        let failover = self.set_primary(chosen, failure);
        self.activate_standbys();
        failover
    }

    /// The links of this rank that are about as near as the nearest of them.
    fn equals(&self, rank: u8) -> Vec<LinkId> {
        let of_rank =
            || self.ready_links().filter(|(_, ready)| ready.health.rank(self.now) == rank);
        let nearest = of_rank().filter_map(|(_, ready)| ready.round_trips.latency()).min();
        let far = nearest.map(|nearest| nearest * 2 + SLACK);
        let near = |(id, ready): &(LinkId, &Ready)| match (ready.round_trips.latency(), far) {
            // The primary link is not left for little, or it would be time and again.
            (Some(latency), Some(far)) if self.primary == Some(*id) => latency <= far * 2,
            (Some(latency), Some(far)) => latency <= far,
            _ => true,
        };
        of_rank().filter(near).map(|(id, _)| id).collect()
    }

    fn one_of(&mut self, links: &[LinkId]) -> LinkId {
        links[self.random.below(links.len() as u64) as usize]
    }

    /// Gives each of these links its one chance against the present primary link, once it is measured.
    fn draw(&mut self, present: LinkId, equals: &[LinkId]) -> LinkId {
        let had_chance = |id: &&LinkId| {
            self.links.get(id).and_then(Link::ready).is_some_and(|ready| ready.had_chance)
        };
        let mut rivals = equals.iter().filter(had_chance).count() as u64;
        let mut chosen = present;
        for id in equals {
            let ready = self.ready_mut(*id).filter(|ready| !ready.had_chance);
            let Some(ready) = ready.filter(|ready| ready.round_trips.latency().is_some()) else {
                continue;
            };
            ready.had_chance = true;
            rivals += 1;
            if self.random.below(rivals) == 0 {
                chosen = *id;
            }
        }
        chosen
    }

    /// Requests go to this link from now on.
    fn set_primary(&mut self, id: LinkId, failure: String) -> Option<Event> {
        let link = self.links.get_mut(&id)?;
        let to = Arc::clone(&link.url);
        let ready = link.ready_mut()?;
        ready.had_chance = true;
        self.welcome = Some(Arc::clone(&ready.welcome));
        self.primary = Some(id);
        self.in_flight.end_pauses();
        let (node, from) = self.primary_server.replace((ready.node, Arc::clone(&to)))?;
        // A link that was left for a better one has not failed.
        let failed = (from != to || node != ready.node) && !failure.is_empty();
        failed.then_some(Event::Failover { from, to, reason: failure })
    }

    /// The links on which a server has welcomed the session.
    pub(super) fn ready_links(&self) -> impl Iterator<Item = (LinkId, &Ready)> {
        self.links.iter().filter_map(|(id, link)| Some((*id, link.ready()?)))
    }

    /// Whether some server has welcomed the session, and answers as far as is known.
    pub(super) fn is_served(&self) -> bool {
        self.ready_links().any(|(_, ready)| !ready.health.is_silent())
    }

    /// Whether nothing is known against a link.
    pub(super) fn serves_well(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.serves_well(self.now))
    }
}

/// How much further away than twice the nearest still counts as near.
const SLACK: Duration = Duration::from_millis(5);
