//! Calls and format 4 writes on gateways.

use super::*;
use crate::command::{Call, CallId, Called};

#[test]
fn new_writes_are_refused_while_an_older_gateway_is_present() {
    let mut world = World::of(State::new(Position(1), Revision(100), Format(3)), 0);
    let about = About { format: Format(3), ..About::default() };
    world.write(Entry::Joined { node: NodeId(9), about });
    world.join(1);
    world.link(1, 1, "ann");
    let close = ClientInput::Write { link: LinkId(1), request: RequestId(1), write: Write::Close };
    let told = world.want(1, close.clone());
    assert!(matches!(told[..], [ClientOutput::Refused { why: Refused::Unsupported, .. }]));
    world.write(Entry::Gone { node: NodeId(9) });
    world.pass(Duration::from_secs(2));
    let told = world.want(1, close);
    assert!(matches!(told[..], [ClientOutput::Written { written: Written::Applied(_), .. }]));
}

#[test]
fn a_snapshot_that_contains_a_revocation_completes_the_call_and_notifies_clients() {
    let mut world = World::new(2);
    let revoke = Call::Revoke { subject: "ann".parse().unwrap(), issued_before: 1, until_ms: 9 };
    world.gateways[1].hears = false;
    world.gateways[1].gateway.call(world.now, CallId::default(), revoke);
    world.run();
    world.install(2, 1);
    world.gateways[1].hears = true;
    world.run();
    assert!(matches!(world.gateways[0].told[..], [ClientOutput::Revoked { subject: Some(_) }]));
    assert!(matches!(world.gateways[1].told[..], [ClientOutput::Revoked { subject: None }]));
    let result = world.gateways[1].gateway.poll_called();
    assert_eq!(result, Some((CallId::default(), Ok(Called::Done))));
}
