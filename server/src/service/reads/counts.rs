//! Counts the new messages of many rooms in one state, over as many turns as it takes.

use std::rc::Rc;

use rollcall_replica::Database;
use rollcall_shared::limits::DEFAULT_MAX_COUNT;
use rollcall_shared::wire::{GetRooms, Room, Rooms};

use crate::runtime::clock;
use crate::service::authorize::may_read_room;
use crate::service::hub::Hub;
use crate::service::link::{Link, Ticket};
use crate::service::output::Response;

/// A request with `counts`, and its results so far.
pub(super) struct Count {
    pub(super) link: Rc<Link>,
    pub(super) ticket: Ticket,
    pub(super) page: GetRooms,
    pub(super) rooms: Vec<Room>,
}

impl Count {
    pub(super) fn run(mut self, database: &Database, hub: &Rc<Hub>) {
        let started = clock::timer_now();
        let total = self.page.counts.as_ref().map_or(0, Vec::len);
        while let Some(room) = self.count_next(database, hub) {
            self.rooms.push(room);
            if self.rooms.len() < total && hub.turns.is_over(&self.link, started) {
                return self.suspend(database.clone(), hub);
            }
        }
        let rooms = Rooms::new(self.rooms, false).revision(database.revision());
        hub.service.respond(&self.link, self.ticket, Ok(Response::Rooms(rooms)));
        hub.send_responses(&self.link);
    }

    fn suspend(self, database: Database, hub: &Rc<Hub>) {
        let link = Rc::clone(&self.link);
        let shared = Rc::clone(hub);
        hub.defer_rest(&link, Box::new(move || self.run(&database, &shared)));
    }

    fn count_next(&self, database: &Database, hub: &Hub) -> Option<Room> {
        let next = self.page.counts.as_ref()?.get(self.rooms.len())?;
        let room = &next.room;
        let state = self.link.state();
        let grant = state.grant.as_ref();
        let shows_members = grant
            .is_none_or(|it| may_read_room(&hub.service, it, room, true).is_ok())
            && hub.service.isolation(grant).read_room(room, true).is_ok();
        let members = if shows_members { database.room_size(room) } else { 0 };
        // The read is linearizable, so a marker in its future comes from another cluster.
        let after = next.after.filter(|marker| *marker <= database.revision()).unwrap_or_default();
        let max = self.page.max.unwrap_or(DEFAULT_MAX_COUNT);
        let count = database.messages().count(room, after, max, self.page.by.as_ref());
        Some(count.members(members as u64))
    }
}
