//! Tests that a gateway applies a backlog of the log in rounds of bounded changes and bytes.

use rollcall_shared::id::{NodeId, Revision};

use super::entry::{GatewayInfo, Head};
use super::*;
use crate::Format;
use crate::budget::tests::{WORKLOADS, check_round, commit};
use crate::command::{Call, CallId, Command, Submitted};

#[test]
fn a_backlog_is_applied_in_bounded_rounds() {
    for workload @ (keys, value_bytes) in WORKLOADS {
        let config = Config {
            grace: Duration::from_secs(10),
            bounds: Default::default(),
            messages: Default::default(),
            timeout: Config::TIMEOUT,
            cutoff: Config::CUTOFF,
            trimmed_after: Duration::from_secs(1),
            trimmed_after_bytes: Config::TRIMMED_AFTER_BYTES,
            erase_within: Duration::from_secs(200),
            apply_at_once: Config::APPLY_AT_ONCE,
        };
        let (now, state) =
            (Instant::default(), State::new(Position(1), Revision(1), Format::NEWEST));
        let mut gateway = Gateway::new(now, config, state);
        let joined = Entry::Joined { node: NodeId(2), about: GatewayInfo::default() };
        gateway.handle(now, Input::Entry(Position(2), joined));
        for number in 1..=4 {
            let step = |at| {
                let call = Call::Commit { commit: commit(keys, value_bytes), key: None };
                let id = CallId { origin: 1, number: 10 * number + at };
                let submitted =
                    Submitted { id, floor: 0, since: Index(0), at_ms: 0, call, token: None };
                Step::Command(Command::Call(Box::new(submitted)))
            };
            let steps: Vec<_> = (0..10).map(step).collect();
            let head = Head { gateway: Position(2), number, saved_position: Position(0) };
            let (bytes, _) = Batch::encode(Format::NEWEST, &head, steps.iter(), usize::MAX);
            gateway.handle(now, Input::Entry(Position(2 + number), Entry::Batch(bytes)));
        }
        let (mut total, mut pauses) = (0, 0);
        while gateway.is_behind() {
            assert_eq!(gateway.poll_timeout(), Some(now));
            let outputs: Vec<_> = std::iter::from_fn(|| gateway.poll_output()).collect();
            let changes = outputs.iter().filter_map(|output| match output {
                Output::Changed(change) => Some(change),
                _ => None,
            });
            total += check_round(changes, workload);
            pauses += usize::from(gateway.is_between_entries());
        }
        assert_eq!(total, 40 * keys);
        assert!(pauses > 1, "the driver can save the state before the backlog ends");
    }
}
