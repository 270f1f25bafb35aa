//! Tests of how far the coordinator trims the log (G10).

use super::*;

#[test]
fn log_is_trimmed_only_up_to_what_all_gateways_saved() {
    let mut world = World::new(1);
    (0..20).for_each(|_| _ = world.write(Entry::Gone { node: NodeId(9) }));
    world.join(2);
    world.write(Entry::Gone { node: NodeId(1) });
    world.advance(Duration::from_secs(3));
    assert_eq!(world.trimmed, Position(0));
    for gateway in [1, 2] {
        world.deliver(gateway, Input::Saved(Position(3_000 + gateway as u64)));
        world.advance(Duration::from_secs(3));
    }
    assert_eq!(world.trimmed, Position(3_001));
}

#[test]
fn large_log_is_trimmed_despite_a_gateway_that_never_saved() {
    let mut world = World::new(2);
    for reader in &mut world.gateways {
        let config = &mut reader.gateway.config;
        (config.trimmed_after, config.trimmed_after_bytes) = (Duration::from_secs(3_600), 300);
    }
    world.link(1, 1, "ann");
    world.deliver(1, Input::Saved(Position(3_000)));
    for request in 1..=30 {
        world.connect(1, 1, request, "ann");
        world.advance(Duration::from_secs(1));
    }
    assert_eq!(world.trimmed, Position(3_000));
}
