//! Tests of an outage that all gateways share (G12), and of the wait for a returning crowd (G8).

use std::ops::Range;

use super::*;
use crate::command::{Call, CallId};
use crate::sessions::advisory::Advisory;

const SECOND: Duration = Duration::from_secs(1);
const USERS: u64 = 8;

/// Gateways whose users are all connected to this one. Gateway 1 coordinates.
fn crowded(gateway: usize) -> World {
    let mut world = World::new(3);
    world.advance(SECOND);
    for user in 0..USERS {
        world.link(gateway, user, &format!("client-{user}"));
        world.connect(gateway, user, 1, &format!("user-{user}"));
    }
    world
}

impl World {
    fn lose(&mut self, gateway: usize) {
        self.gateways[gateway - 1].runs = false;
        self.write(Entry::Gone { node: self.gateways[gateway - 1].node });
    }

    fn set_store(&mut self, is_up: bool) {
        for reader in &mut self.gateways {
            reader.can_read = is_up;
            reader.can_write = is_up;
        }
    }

    /// Ends all leases while no gateway can read that.
    fn begin_outage(&mut self) {
        self.set_store(false);
        for node in (1..=3).map(NodeId) {
            self.write(Entry::Gone { node });
        }
    }

    fn share_outage_for(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.advance(SECOND);
            (1..=3).for_each(|gateway| self.deliver(gateway, Input::SharedOutage));
        }
    }

    fn has_output(&self, is_wanted: impl Fn(&ClientOutput) -> bool) -> bool {
        self.gateways.iter().flat_map(|reader| &reader.outputs).any(is_wanted)
    }

    fn has_cut_off(&self) -> bool {
        self.has_output(|output| matches!(output, ClientOutput::CutOff))
    }
}

#[test]
fn a_shared_outage_closes_no_connection_raises_no_alarm_and_expires_no_session() {
    let mut world = crowded(2);
    world.begin_outage();
    world.share_outage_for(170);
    // The store's clients reconnect at different times.
    world.advance(4 * SECOND);
    world.set_store(true);
    world.advance(3 * GRACE);

    assert!(!world.has_cut_off());
    assert!(!world.has_output(|output| matches!(output, ClientOutput::ServerLost { .. })));
    assert!(!world.has_output(|output| matches!(output, ClientOutput::CheckStandby { .. })));
    assert_eq!(world.users() as u64, USERS);
    assert!(matches!(world.connect(2, 0, 2, "ann"), Written::Applied(_)));
}

/// Giving up the lease would attach all sessions again, and so cause the next such backlog.
#[test]
fn a_gateway_keeps_its_lease_while_it_slowly_applies_what_it_has_received() {
    let mut world = crowded(2);
    world.gateways[0].runs = false;
    for user in 100..500 {
        world.link(2, user, "client-0");
    }
    let gateway = &mut world.gateways[0].gateway;
    let joined = gateway.joined();
    for (at, entry) in world.log.clone() {
        gateway.handle(world.now, Input::Entry(at, entry));
    }

    let client = ClientId::new("client-0").unwrap();
    let principal = Principal::Client(client.clone());
    let linked = ClientInput::Linked { link: LinkId(1), client, principal };
    gateway.handle(world.now, Input::Client(linked));

    // Each round applies only a few steps, and the confirmation of the batch stays unread.
    let mut appends = 0;
    for round in 1..=100 {
        gateway.handle_timeout(world.now + round * TICK);
        while let Some(output) = gateway.poll_output() {
            appends += usize::from(matches!(output, Output::Append(..)));
        }
    }
    assert_eq!(appends, 1);
    assert!(gateway.is_backlog_full());
    assert_eq!(gateway.joined(), joined);
}

/// The notices of gateway 2: the age in seconds while it is stale, and `None` once it is current.
fn notices(world: &World) -> Vec<Option<u64>> {
    let notice = |output: &ClientOutput| match output {
        ClientOutput::Stale { age } => Some(Some(age.as_secs())),
        ClientOutput::Current => Some(None),
        _ => None,
    };
    world.gateways[1].outputs.iter().filter_map(notice).collect()
}

#[test]
fn clients_are_notified_of_an_outage_after_two_seconds_and_of_its_end() {
    let mut world = crowded(2);
    world.begin_outage();
    world.share_outage_for(1);
    assert_eq!(notices(&world), []);

    world.share_outage_for(15);
    world.set_store(true);
    world.advance(10 * SECOND);
    assert_eq!(notices(&world), [Some(2), Some(5), Some(10), Some(15), None]);
}

#[test]
fn connections_close_once_the_confirmations_stop() {
    for shared_s in [0, 60] {
        let mut world = crowded(2);
        world.begin_outage();
        world.share_outage_for(shared_s);
        world.advance(Config::CUTOFF - SECOND);
        assert!(!world.has_cut_off());

        world.advance(3 * SECOND);
        assert!(world.has_cut_off());
    }
}

#[test]
fn connections_close_after_three_minutes_of_a_shared_outage() {
    let mut world = crowded(2);
    world.begin_outage();
    world.share_outage_for(179);
    assert!(!world.has_cut_off());

    world.share_outage_for(2);
    assert!(world.has_cut_off());
}

/// All users but one return to gateway 3, over more than three grace periods.
fn check_slow_return(mut world: World) {
    for user in 1..USERS {
        world.advance(GRACE / 2);
        world.link(3, user, &format!("client-{user}"));
    }
    assert_eq!(world.users() as u64, USERS);
    assert!(world.gateways.iter().any(|reader| reader.gateway.is_postponing(world.now)));

    world.advance(3 * GRACE);
    assert_eq!(world.users() as u64, USERS - 1);
}

#[test]
fn the_crowd_of_a_lost_gateway_or_coordinator_is_awaited() {
    for gateway in [2, 1] {
        let mut world = crowded(gateway);
        world.lose(gateway);
        check_slow_return(world);
    }
}

#[test]
fn a_session_that_returns_before_the_coordinator_has_missed_it_is_of_the_crowd() {
    let mut world = crowded(2);
    world.gateways[0].runs = false;
    world.lose(2);
    world.link(3, 0, "client-0");

    world.gateways[0].runs = true;
    world.advance(SECOND);
    world.client_input(3, ClientInput::Unlinked { link: LinkId(0) });
    check_slow_return(world);
}

#[test]
fn the_crowd_of_a_gateway_that_drains_or_shuts_down_is_awaited() {
    for is_closing in [true, false] {
        let mut world = crowded(2);
        let advisory = Advisory { is_closing, ..Advisory::default() };
        world.deliver(1, Input::Advisory(NodeId(2), advisory));
        for user in 0..USERS {
            world.client_input(2, ClientInput::Unlinked { link: LinkId(user) });
        }
        if !is_closing {
            world.lose(2);
        }
        check_slow_return(world);
    }
}

/// Client 0 closes its second connection, at gateway 3, just after gateway 2 has closed all.
fn closed_beside_a_shutdown(advisory_step: usize) -> World {
    let mut world = crowded(2);
    world.link(3, 100, "client-0");
    let advise = |world: &mut World, step| {
        if step == advisory_step {
            let advisory = Advisory { is_closing: true, ..Advisory::default() };
            world.deliver(1, Input::Advisory(NodeId(2), advisory));
        }
    };

    advise(&mut world, 0);
    for user in 0..USERS {
        world.client_input(2, ClientInput::Unlinked { link: LinkId(user) });
    }
    advise(&mut world, 1);

    world.advance(SECOND / 10);
    world.client_input(3, ClientInput::Unlinked { link: LinkId(100) });
    advise(&mut world, 2);
    world
}

#[test]
fn a_session_whose_second_connection_outlives_a_shutdown_is_of_the_crowd() {
    for advisory_step in 0..3 {
        check_slow_return(closed_beside_a_shutdown(advisory_step));
    }
}

#[test]
fn a_session_whose_second_connection_outlives_a_lost_gateway_is_of_the_crowd() {
    let mut world = crowded(2);
    world.link(3, 100, "client-0");
    world.lose(2);
    world.advance(SECOND / 10);

    world.client_input(3, ClientInput::Unlinked { link: LinkId(100) });
    check_slow_return(world);
}

#[test]
fn a_slow_heartbeat_is_awaited_only_if_the_lost_gateway_granted_it() {
    for (lost, granted_by, users_left) in [(2, 2, USERS), (1, 1, USERS), (2, 3, 0)] {
        let mut world = crowded(lost);
        let advisory = Advisory { heartbeat_s: 25, ..Advisory::default() };
        for gateway in 1..=3 {
            world.deliver(gateway, Input::Advisory(NodeId(granted_by), advisory));
        }

        world.lose(lost);
        world.advance(27 * SECOND);
        assert_eq!(world.users() as u64, users_left, "{lost} is lost");
        world.advance(2 * GRACE);
        assert_eq!(world.users(), 0);
    }
}

const SLOW: Advisory = Advisory {
    heartbeat_s: 25,
    is_closing: false,
    has_closed_sockets: false,
    is_draining: false,
    is_postponing: false,
    process: 1,
};

impl World {
    fn advise(&mut self, from: usize, advisory: Advisory) {
        for gateway in 1..=self.gateways.len() {
            self.deliver(gateway, Input::Advisory(NodeId(from as u32), advisory));
        }
    }

    /// Asserts that `before` users stay until just before `time` has passed, and `after` beyond it.
    #[track_caller]
    fn check_leaves(&mut self, time: Duration, before: u64, after: u64) {
        self.advance(time - 3 * TICK);
        assert_eq!(self.users() as u64, before);
        self.advance(6 * TICK);
        assert_eq!(self.users() as u64, after);
    }
}

/// Gateway 2, which has a slow heartbeat, is killed. Client 0 resumes on gateway 3 at once.
fn killed_beside_a_slow_heartbeat() -> World {
    let mut world = crowded(2);
    world.advise(2, SLOW);
    world.gateways[1].runs = false;
    world.link(3, 0, "client-0");
    world
}

const LEASE: Duration = Duration::from_secs(5);

#[test]
fn a_return_before_the_end_of_the_lease_keeps_its_date() {
    let mut world = killed_beside_a_slow_heartbeat();
    world.advance(LEASE);
    world.lose(2);
    world.advance(GRACE - LEASE + SECOND);
    world.client_input(3, ClientInput::Unlinked { link: LinkId(0) });

    // Neither the slow heartbeat nor the crowd's progress holds an ordinary disconnect.
    world.link(3, 1, "client-1");
    world.check_leaves(GRACE, USERS, USERS - 1);
}

#[test]
fn a_session_that_has_resumed_never_awaits_the_silence_of_its_old_gateway() {
    for exits_before_the_lease_ends in [true, false] {
        let mut world = killed_beside_a_slow_heartbeat();
        let exit = || ClientInput::Unlinked { link: LinkId(0) };
        if exits_before_the_lease_ends {
            world.client_input(3, exit());
        }
        world.advance(LEASE);
        world.lose(2);
        if !exits_before_the_lease_ends {
            world.client_input(3, exit());
        }

        world.check_leaves(GRACE, USERS, USERS - 1);
        world.check_leaves(25 * SECOND - 3 * TICK, USERS - 1, 0);
    }
}

#[test]
fn a_connection_beside_a_working_gateway_is_no_return() {
    for is_closed in [true, false] {
        let mut world = crowded(2);
        world.link(3, 100, "client-0");
        let close = || ClientInput::Unlinked { link: LinkId(100) };
        if is_closed {
            world.client_input(3, close());
        }
        world.advance(2 * GRACE);
        world.advise(2, SLOW);
        world.lose(2);

        if is_closed {
            world.check_leaves(25 * SECOND + GRACE, USERS, 0);
        } else {
            world.client_input(3, close());
            check_slow_return(world);
        }
    }
}

#[test]
fn a_session_that_has_moved_awaits_the_silence_of_its_new_gateway() {
    let mut world = killed_beside_a_slow_heartbeat();
    world.advise(3, SLOW);
    world.lose(2);
    world.lose(3);
    world.check_leaves(25 * SECOND + GRACE, USERS, 0);
}

#[test]
fn a_new_coordinator_keeps_the_date_of_an_expiry() {
    let mut world = crowded(3);
    world.client_input(3, ClientInput::Unlinked { link: LinkId(0) });
    world.advance(GRACE - SECOND);
    world.lose(1);
    world.check_leaves(SECOND, USERS, USERS - 1);
}

#[test]
fn a_new_coordinator_appends_the_expiry_that_its_predecessor_has_missed() {
    let mut world = crowded(3);
    world.client_input(3, ClientInput::Unlinked { link: LinkId(0) });
    world.gateways[0].runs = false;
    world.advance(GRACE + 3 * SECOND);
    assert_eq!(world.users() as u64, USERS);

    world.lose(1);
    world.advance(SECOND + TICK);
    assert_eq!(world.users() as u64, USERS - 1);
}

#[test]
fn replacing_twelve_gateways_beside_a_slow_heartbeat_delays_no_expiry() {
    let mut world = World::new(2);
    for old in 1..=12 {
        let next = old + 1;
        let new = old + 2;
        world.link(next, 1, &format!("holder-{old}"));
        world.connect(next, 1, 1, "holder");
        world.client_input(next, ClientInput::Unlinked { link: LinkId(1) });
        world.advance(3 * SECOND);

        world.join(new as u32);
        world.advise(old, Advisory { is_closing: true, ..SLOW });
        world.lose(old);
        world.advise(new, SLOW);
        world.check_leaves(GRACE - 3 * SECOND, 1, 0);
        world.advance(21 * SECOND);
    }
}

#[test]
fn gateways_that_are_lost_together_have_separate_crowds() {
    let mut world = crowded(2);
    world.link(3, 100, "other");
    world.connect(3, 100, 1, "other");
    world.advise(2, SLOW);

    world.lose(2);
    world.lose(3);
    world.check_leaves(GRACE, USERS + 1, USERS);
}

#[test]
fn a_new_gateway_awaits_the_slow_heartbeat_of_one_that_has_appended_nothing_since() {
    let mut world = crowded(2);
    world.join(4);
    world.advance(30 * SECOND);
    world.advise(2, SLOW);

    (1..=3).for_each(|gateway| world.lose(gateway));
    world.check_leaves(25 * SECOND + GRACE, USERS, 0);
}

#[test]
fn an_outage_of_the_store_awaits_no_heartbeat_of_a_gateway_that_has_survived_it() {
    let mut world = crowded(2);
    world.advise(2, SLOW);
    world.begin_outage();
    world.share_outage_for(8);
    world.client_input(2, ClientInput::Unlinked { link: LinkId(0) });
    world.set_store(true);

    world.advance(SECOND);
    world.advise(2, SLOW);
    world.check_leaves(GRACE - SECOND, USERS, USERS - 1);
}

#[test]
fn after_a_full_restart_the_first_slow_session_starts_the_wait_for_its_heartbeat() {
    let mut world = crowded(2);
    world.gateways.iter_mut().for_each(|reader| reader.runs = false);
    world.join(4);
    world.advance(5 * SECOND);
    (1..=3).for_each(|gateway| world.lose(gateway));

    world.advance(5 * SECOND);
    world.advise(4, SLOW);
    world.check_leaves(15 * SECOND + GRACE, USERS, 0);
}

#[test]
fn a_session_that_returns_before_the_leases_of_a_full_restart_end_is_of_the_crowd() {
    let mut world = crowded(2);
    world.gateways.iter_mut().for_each(|reader| reader.runs = false);
    world.join(4);
    world.link(4, 0, "client-0");
    (1..=3).for_each(|gateway| world.lose(gateway));
    world.advance(SECOND);

    world.client_input(4, ClientInput::Unlinked { link: LinkId(0) });
    world.advise(4, SLOW);

    // Another return holds the session, but the slow heartbeat does not.
    world.advance(GRACE - 2 * SECOND);
    world.link(4, 1, "client-1");
    world.check_leaves(2 * GRACE, USERS, USERS - 1);
}

/// A full restart, just before which these users' connections have closed.
fn restarted_after_closing(users: Range<u64>) -> World {
    let mut world = crowded(2);
    for user in users {
        world.client_input(2, ClientInput::Unlinked { link: LinkId(user) });
    }

    world.gateways.iter_mut().for_each(|reader| reader.runs = false);
    (1..=3).for_each(|gateway| world.lose(gateway));
    world.join(4);
    world
}

#[test]
fn sessions_that_closed_before_a_full_restart_and_the_others_wait_for_each_other() {
    for closed in [USERS - 1..USERS, 0..USERS - 1] {
        let mut world = restarted_after_closing(closed);
        for user in 1..USERS {
            world.advance(GRACE / 2);
            assert_eq!(world.users() as u64, USERS);
            world.link(4, user, &format!("client-{user}"));
        }

        world.check_leaves(2 * GRACE, USERS, USERS - 1);
    }
}

#[test]
fn a_session_that_closed_before_a_full_restart_awaits_no_slow_heartbeat() {
    let mut world = restarted_after_closing(0..1);
    world.advise(4, SLOW);

    world.check_leaves(GRACE, USERS, USERS - 1);
    world.check_leaves(25 * SECOND - 3 * TICK, USERS - 1, 0);
}

#[test]
fn a_mass_disconnect_is_awaited() {
    let mut world = World::new(2);
    for user in 0..100 {
        world.link(2, user, &format!("client-{user}"));
        world.connect(2, user, 1, &format!("user-{user}"));
    }
    world.advance(SECOND);

    for user in 0..100 {
        world.client_input(2, ClientInput::Unlinked { link: LinkId(user) });
    }
    world.check_leaves(2 * GRACE, 100, 0);
}

/// Gateways on which each of these names is held by a Pusher socket on gateway 2, which is lost
/// after the `early` ones have rejoined.
fn lost_sockets(names: &[String], early: &[String]) -> World {
    let mut world = World::new(3);
    let reserve = Call::Reserve("$pusher/".parse().unwrap());
    world.gateways[0].gateway.call(world.now, CallId::default(), reserve, None);
    world.advance(SECOND);

    names.iter().for_each(|name| join_socket(&mut world, 2, name));
    early.iter().for_each(|name| join_socket(&mut world, 3, name));
    world.lose(2);
    world
}

fn join_socket(world: &mut World, gateway: usize, name: &str) {
    join_channels(world, gateway, &[name]);
}

fn join_channels(world: &mut World, gateway: usize, names: &[&str]) {
    let number = world.log.len() as u64;
    world.link(gateway, number, &format!("socket-{number}"));

    for (name, request) in names.iter().zip((1..).map(RequestId)) {
        let username = Username::reserved(&format!("$pusher/{name}")).unwrap();
        let device = format!("{number}.1").parse().unwrap();
        let presence = Presence::default();
        let write = Write::Connect { username, device, presence, issued_at_s: None };
        let link = LinkId(number);
        world.client_input(gateway, ClientInput::Write { link, request, write, issued_at_s: None });
    }
}

#[test]
fn the_rejoin_of_one_pusher_tab_leaves_a_tab_with_further_channels_in_the_crowd() {
    let names = ["app/presence-a/ann", "app/presence-b/ann"];
    let mut world = lost_sockets(&[], &[]);
    join_channels(&mut world, 3, &names[..1]);
    join_channels(&mut world, 3, &names);
    world.lose(3);

    world.advance(GRACE - SECOND);
    join_socket(&mut world, 1, names[0]);
    world.check_leaves(2 * GRACE, 2, 1);
}

#[test]
fn a_rejoin_is_the_return_of_a_pusher_socket() {
    let names = Vec::from_iter((0..200).map(|user| format!("app/presence-a/{user}")));
    let (late, early) = names.split_at(USERS as usize);
    let mut world = lost_sockets(&names, early);
    for name in &late[1..] {
        world.advance(GRACE / 2);
        assert_eq!(world.users(), 200);
        join_socket(&mut world, 3, name);
    }

    world.check_leaves(2 * GRACE, 200, 199);
    assert_eq!(world.gateways[0].gateway.state().directory.live_sessions(), 199);
}

#[test]
fn the_subject_of_a_pusher_socket_is_its_app_and_user_id() {
    for (second, hold) in [("app/presence-b/ann", GRACE), ("other/presence-a/ann", 2 * GRACE)] {
        let names = ["app/presence-a/dead", "app/presence-a/ann", second].map(str::to_owned);
        let mut world = lost_sockets(&names, &[]);
        world.advance(GRACE - SECOND);
        join_socket(&mut world, 3, &names[1]);
        world.advance(GRACE);
        join_socket(&mut world, 3, second);
        world.check_leaves(hold, 3, 2);
    }
}

#[test]
fn pusher_members_that_an_outage_has_closed_wait_for_the_longest_pause_of_pusher_js() {
    for has_closed_sockets in [true, false] {
        let mut world = lost_sockets(&[], &[]);
        let first_link = world.log.len() as u64;
        join_socket(&mut world, 3, "app/presence-a/live");
        join_socket(&mut world, 3, "app/presence-a/dead");
        let last_link = world.log.len() as u64;
        world.link(3, last_link, "native");
        world.connect(3, last_link, 1, "native");

        world.begin_outage();
        world.share_outage_for(50);
        for link in (first_link..=last_link).map(LinkId) {
            world.client_input(3, ClientInput::Unlinked { link });
        }
        world.advise(3, Advisory { has_closed_sockets, ..Advisory::default() });
        world.set_store(true);

        if !has_closed_sockets {
            world.check_leaves(GRACE, 3, 0);
            continue;
        }
        world.check_leaves(GRACE, 3, 2);
        world.advance(59 * SECOND - GRACE - 3 * TICK);
        assert_eq!(world.users(), 2);

        join_socket(&mut world, 3, "app/presence-a/live");
        world.check_leaves(SECOND + GRACE, 2, 1);
    }
}
