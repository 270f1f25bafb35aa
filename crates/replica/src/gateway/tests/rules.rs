//! Tests of when the coordinator replicates the room rules.

use super::*;
use crate::{Rule, Rules};

#[test]
fn rules_follow_the_format_that_supports_them_without_a_pause() {
    let mut world = World::of(State::new(Position(1), Revision(100), Format(4)), 0);
    let about = GatewayInfo { format: Format(4), ..GatewayInfo::default() };
    world.write(Entry::Joined { node: NodeId(9), about });
    world.join(1);
    world.gateways[0].gateway.set_rules(Rules::new(Rule::default(), Vec::new()));
    assert!(!world.gateways[0].gateway.state().directory.database().supports_rules());
    // The last gateway of an older release leaves. No time passes afterwards.
    world.write(Entry::Gone { node: NodeId(9) });
    world.run();
    assert!(world.gateways[0].gateway.state().directory.database().has_rules());
}
