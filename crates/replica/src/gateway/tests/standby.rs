//! Tests that requests to probe a client's standby connections reach other gateways through the log (G7).

use super::*;

#[test]
fn a_report_checks_one_client_and_a_departure_or_snapshot_checks_all() {
    let mut world = World::new(3);
    for (gateway, link, client) in [(1, 1, "ann"), (2, 2, "ann"), (2, 3, "bob"), (3, 4, "ann")] {
        world.link(gateway, link, client);
    }
    world.gateways[2].can_read = false;
    world.client_input(1, ClientInput::Suspect { link: LinkId(1) });
    world.write(Entry::Gone { node: NodeId(1) });
    world.run();
    world.install(3, 2);
    world.run();
    let checks = |at: usize| -> Vec<_> {
        let link = |output: &ClientOutput| match output {
            ClientOutput::CheckStandby { link } => *link,
            other => panic!("{other:?}"),
        };
        world.gateways[at].outputs.iter().map(link).collect()
    };
    assert_eq!(checks(1), [Some(LinkId(2)), None]);
    assert_eq!(checks(2), [None]);
}
