//! Tests of how the leader batches chat messages for replication under load (R48).

use rollcall_shared::meta::Data;

use super::*;
use crate::command::{MessageOptions, Publication};
use crate::consensus::message::Position;

impl Scripted {
    fn publish(&mut self, client: u64) {
        let (username, options) = ("a/x".parse().unwrap(), MessageOptions::default());
        let publication = Publication { username, user: None, data: Data::trusted("1"), options };
        let write = Write::Publish { publication, sent_at_ms: 0, after: None };
        let (generation, request) = (Generation(1), RequestId(self.core.last().0));
        let client = format!("c{client}").parse().unwrap();
        self.core
            .propose(
                self.now,
                Command::Write { client, generation, request, write, issued_at_s: None },
            )
            .unwrap();
        self.drain();
    }

    fn held(&self) -> u64 {
        self.core.last().0 - self.disk.log.last().0
    }

    fn appends(&mut self) -> usize {
        self.sent_to(1, |it| matches!(it, Message::Append { entries, .. } if !entries.is_empty()))
    }

    /// A leader that delays replicating entry 7 in order to batch it with later entries.
    fn holding() -> Self {
        let mut leader = Self::leader();
        (0..5).for_each(|client| leader.publish(client));
        assert_eq!((leader.appends(), leader.held()), (4, 1));
        leader
    }
}

#[test]
fn messages_of_many_clients_share_disk_writes_and_frames() {
    let mut leader = Scripted::holding();
    let before = leader.stored;
    for millisecond in 1..=20 {
        (0..5).for_each(|n| leader.publish(5 * millisecond + n));
        leader.advance(1);
    }
    assert_eq!((leader.stored - before, leader.appends(), leader.held()), (10, 10, 0));
}

#[test]
fn sparse_messages_and_clients_that_take_turns_do_not_wait() {
    for (clients, pause_ms) in [(1, 0), (2, 0), (4, 1), (100, 3)] {
        let mut leader = Scripted::leader();
        for n in 0..50 {
            leader.publish(n % clients);
            assert_eq!((leader.appends(), leader.held()), (1, 0), "{clients} clients");
            leader.advance(pause_ms);
        }
    }
}

#[test]
fn a_held_batch_does_not_delay_earlier_commits() {
    let mut leader = Scripted::holding();
    leader.receive(2, ack(6));
    assert_eq!(leader.sent_to(1, |it| *it == append(0, 7, Vec::new(), 6)), 1);
}

#[test]
fn a_batch_is_stored_as_soon_as_anything_depends_on_it() {
    let causes: [fn(&mut Scripted); 5] = [
        Scripted::write,
        |leader| leader.publish(0),
        |leader| (5..36).for_each(|client| leader.publish(client)),
        |leader| leader.receive(2, Message::Prepare { epoch: Epoch(1) }),
        |leader| {
            let from = Position::Outline(leader.disk.log.outline());
            leader.receive(2, Message::Fetch { epoch: Epoch(0), from });
        },
    ];
    for (index, cause) in causes.into_iter().enumerate() {
        let mut leader = Scripted::holding();
        cause(&mut leader);
        assert_eq!(leader.held(), 0, "cause {index}");
    }
}
