//! Tests that a leader recognizes each kind of incident, and waits only for its crowd (R31b).

use rollcall_shared::id::NodeId;

use super::{CUTOFF_WAIT, GRACE, connect, online, open};
use crate::command::Principal;
use crate::sessions::advisory::Advisory;
use crate::test_cluster::World;
use crate::{ClientInput, Input, LinkId};

const USERS: usize = 8;

/// A cluster whose users are all connected to this server. Server 3 leads.
fn crowded(id: u32) -> (World, Vec<LinkId>) {
    let mut world = World::started(3);
    let mut links = Vec::new();
    for user in 0..USERS {
        let link = world.link(id, &format!("c{user}"));
        connect(&mut world, id, link, 1, &format!("user{user}"));
        links.push(link);
    }
    (world, links)
}

fn close(world: &mut World, id: u32, links: &[LinkId]) {
    for &link in links {
        world.deliver(id, Input::Client(ClientInput::Unlinked { link }));
    }
}

/// All users but one return to server 2, over more than three grace periods.
fn check_slow_return(mut world: World) {
    for user in 1..USERS {
        world.advance(GRACE / 2);
        world.link(2, &format!("c{user}"));
    }
    assert_eq!(online(&world, 2), USERS);
    assert!(world.replica(world.leader().unwrap()).is_postponing(world.now));

    world.advance(3 * GRACE);
    assert_eq!(online(&world, 2), USERS - 1);
}

#[test]
fn the_crowd_of_a_lost_follower_or_leader_is_awaited() {
    for id in [1, 3] {
        let (mut world, _) = crowded(id);
        world.crash(id);
        check_slow_return(world);
    }
}

#[test]
fn a_client_that_gives_up_on_its_welcome_after_an_outage_waits_with_the_crowd() {
    let (mut world, _) = crowded(3);
    world.crash(2);
    world.crash(3);
    world.advance(GRACE);
    let waiting = world.link(1, "c1");

    world.start(2);
    world.start(3);
    world.advance(GRACE / 5);
    assert!(world.leader().is_some());
    close(&mut world, 1, &[waiting]);

    for user in 2..USERS {
        world.advance(GRACE / 2);
        world.link(2, &format!("c{user}"));
    }
    assert_eq!(online(&world, 2), USERS);

    world.advance(3 * GRACE);
    assert_eq!(online(&world, 2), USERS - 2);
}

#[test]
fn the_crowd_of_a_server_that_shuts_down_is_awaited() {
    let (mut world, links) = crowded(1);
    close(&mut world, 1, &links);
    world.advance(500);
    world.crash(1);
    check_slow_return(world);
}

#[test]
fn the_crowd_of_a_draining_server_is_awaited() {
    let (mut world, links) = crowded(1);
    let advisory = Advisory { is_closing: true, ..Advisory::default() };
    world.deliver(3, Input::Advisory(NodeId(1), advisory));
    close(&mut world, 1, &links);
    check_slow_return(world);
}

#[test]
fn ordinary_disconnects_are_no_crowd() {
    let (mut world, links) = crowded(1);
    close(&mut world, 1, &links);
    world.advance(GRACE / 2);
    world.link(2, "c0");
    world.advance(GRACE / 2 + 100);
    assert_eq!(online(&world, 2), 1);
}

#[test]
fn a_slow_heartbeat_is_awaited_only_if_the_lost_server_granted_it() {
    for (lost, granted_by, users_left) in [(1, 1, USERS), (3, 3, USERS), (1, 2, 0)] {
        let (mut world, _) = crowded(lost);
        let advisory = Advisory { heartbeat_s: 25, ..Advisory::default() };
        for id in 1..=3 {
            world.deliver(id, Input::Advisory(NodeId(granted_by), advisory));
        }

        world.crash(lost);
        world.advance(27_000);
        assert_eq!(online(&world, 2), users_left, "{lost} is lost");
        world.advance(2 * GRACE + CUTOFF_WAIT);
        assert_eq!(online(&world, 2), 0);
    }
}

/// A single server after a restart, with a session for each subject. The first holds a name.
fn restarted(subjects: &[&str]) -> World {
    let mut world = World::started(1);
    for (number, subject) in subjects.iter().enumerate() {
        let link = sign_in(&mut world, number, subject);
        if number == 0 {
            connect(&mut world, 1, link, 1, "holder");
        } else {
            open(&mut world, 1, link, 1);
        }
    }
    assert_eq!(world.replica(1).live_sessions(), subjects.len());

    world.crash(1);
    world.start(1);
    world.advance(1_000);
    assert_eq!(online(&world, 1), 1);
    world
}

fn sign_in(world: &mut World, number: usize, subject: &str) -> LinkId {
    let link = LinkId(1_000 + number as u64);
    let client = format!("c{number}").parse().unwrap();
    let principal = Principal::Subject(subject.parse().unwrap());
    world.deliver(1, Input::Client(ClientInput::Linked { link, client, principal }));
    link
}

#[test]
fn one_subject_that_brings_its_sessions_back_one_by_one_holds_the_others_once() {
    let mut world = restarted(&[&["holder"][..], &["tabs"; 20]].concat());
    world.advance(GRACE / 2);
    sign_in(&mut world, 1, "tabs");
    world.advance(3 * GRACE / 2);
    sign_in(&mut world, 2, "tabs");
    assert_eq!(online(&world, 1), 1);

    world.advance(GRACE / 2);
    assert_eq!(online(&world, 1), 0);
}

#[test]
fn a_session_that_returned_after_a_restart_expires_on_time_while_others_still_return() {
    let mut world = restarted(&["holder", "a", "b", "c", "d", "e"]);
    world.advance(GRACE / 2);
    let holder = sign_in(&mut world, 0, "holder");
    world.advance(3 * GRACE / 2);
    sign_in(&mut world, 1, "a");
    close(&mut world, 1, &[holder]);

    world.advance(GRACE + 100);
    assert_eq!(online(&world, 1), 0);
    assert_eq!(world.replica(1).live_sessions(), 5, "the others are still awaited");
}

#[test]
fn after_a_restart_the_first_slow_session_starts_the_wait_for_its_heartbeat() {
    let mut world = restarted(&["holder"]);
    let advisory = Advisory { heartbeat_s: 25, ..Advisory::default() };
    world.deliver(1, Input::Advisory(NodeId(1), advisory));
    world.advance(23_000 + GRACE);
    assert_eq!(online(&world, 1), 1);

    world.advance(2_000);
    assert_eq!(online(&world, 1), 0);
}

#[test]
fn a_mass_disconnect_counts_subjects_and_not_sessions() {
    for (subjects, sessions_left) in [(100, 200), (99, 0)] {
        let mut world = World::started(1);
        let subject = |number| format!("user{}", number % subjects);
        let links = Vec::from_iter((0..200).map(|it| sign_in(&mut world, it, &subject(it))));
        links.iter().for_each(|link| open(&mut world, 1, *link, 1));

        close(&mut world, 1, &links);
        world.advance(GRACE + 1_000);
        assert_eq!(world.replica(1).live_sessions(), sessions_left);

        world.advance(GRACE);
        assert_eq!(world.replica(1).directory().census().principals(), 0);
    }
}
