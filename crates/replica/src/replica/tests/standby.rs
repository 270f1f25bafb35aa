//! Tests that a request to probe a client's standby (spare) connections reaches every server that holds one (R31a).

use super::open;
use crate::test_cluster::World;
use crate::{ClientInput, ClientOutput, Input, LinkId, Output};

/// Three servers with two clients each. Returns the first client's connections.
fn connected() -> (World, [LinkId; 3]) {
    let mut world = World::started(3);
    let [links, _] = ["ann", "bob"].map(|client| {
        [1, 2, 3].map(|id| {
            let link = world.link(id, client);
            open(&mut world, id, link, id.into());
            link
        })
    });
    (world, links)
}

fn checks(world: &mut World, id: u32) -> Vec<Option<LinkId>> {
    let check = |output| match output {
        Output::Client(ClientOutput::CheckStandby { link }) => Some(link),
        _ => None,
    };
    world.outputs(id).into_iter().filter_map(check).collect()
}

#[test]
fn a_report_from_any_server_checks_only_that_client() {
    let (mut world, links) = connected();
    for (reporter, link) in (1..).zip(links) {
        world.deliver(reporter, Input::Client(ClientInput::Suspect { link }));
        world.advance(1000);
        for (id, link) in (1..).zip(links) {
            assert_eq!(checks(&mut world, id), [Some(link)], "from {reporter} to {id}");
        }
    }
}

#[test]
fn losing_any_server_checks_all_clients() {
    for lost in 1..=3 {
        let (mut world, _) = connected();
        world.crash(lost);
        world.advance(1000);
        for id in (1..=3).filter(|id| *id != lost) {
            assert!(checks(&mut world, id).contains(&None), "{id} after losing {lost}");
        }
    }
}
