//! Tests for the failure detector's timeouts (R3, R21, R34).

use super::*;
use crate::consensus::silence::Doubt;

const SUSPECT: u64 = 400;

impl Scripted {
    /// Pauses the server, which then handles its timers before any other input.
    fn sleep(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.core.handle_timeout(self.now);
        self.drain();
    }

    /// Keeps the server in contact for `millis`. A follower receives heartbeats, and a leader receives
    /// acknowledgements that are `late` ms old.
    fn is_in_touch(&mut self, millis: u64, late: u64) {
        for _ in 0..millis / 25 {
            self.pass(25);
            let echo = Instant::from_millis(self.now.as_micros() / 1_000 - late);
            for peer in self.links.keys().copied().collect::<Vec<_>>() {
                if self.core.role() == RoleKind::Leader {
                    let sent = echo;
                    self.hear(peer, Message::HeartbeatAck { epoch: Epoch(0), echo, sent });
                } else {
                    let message = if peer == 3 { heartbeat(0, 0) } else { Message::Alive };
                    self.hear(peer, message);
                }
            }
        }
    }

    fn has_doubts(&mut self) -> bool {
        let proposes = |(_, message): &(u32, Message)| matches!(message, Message::Propose { .. });
        let closed = self.take_closed();
        self.said().iter().any(proposes) || !closed.is_empty()
    }
}

/// Messages sent to a paused server wait in its sockets, so the pause is not the peers' silence.
#[test]
fn a_paused_server_does_not_suspect_its_peers() {
    for mut server in [Scripted::voter(1, 3, 1), Scripted::leader()] {
        server.is_in_touch(100, 0);
        for millis in [SUSPECT, 10 * SUSPECT] {
            server.sleep(millis);
            assert!(!server.has_doubts(), "{:?} after {millis} ms", server.core.role());
            server.is_in_touch(100, 0);
        }
        let role = server.core.role();
        server.sleep(SUSPECT);
        server.pass(SUSPECT / 2);
        assert!(!server.has_doubts(), "it ran for {} ms", SUSPECT / 2);
        server.pass(3 * SUSPECT);
        assert!(server.has_doubts(), "{role:?}: now nothing came while it ran");
    }
}

/// If all servers are slow, another leader would be no better. But a leader that may have been replaced must not
/// confirm contact to its followers.
#[test]
fn late_acknowledgements_keep_a_leader_and_old_ones_prove_no_contact() {
    for (late, echoes) in [(SUSPECT * 3 / 2, true), (SUSPECT * 3, false)] {
        let mut leader = Scripted::leader();
        leader.is_in_touch(100, 0);
        leader.now = leader.now + Duration::from_millis(late);
        leader.core.handle_timeout(leader.now);
        leader.is_in_touch(3_000, late);
        assert_eq!(leader.core.role(), RoleKind::Leader);
        leader.said();
        leader.pass(25);
        let echo = |m: &Message| matches!(m, Message::Heartbeat(h) if h.echo.is_some());
        assert_eq!(leader.said_to(1, echo) > 0, echoes, "{late} ms late");
    }
}

#[test]
fn false_alarms_delay_suspicion_except_after_a_disconnect() {
    let mut server = Scripted::voter(1, 3, 1);
    let mut waits = Vec::new();
    for _ in 0..6 {
        server.is_in_touch(200, 0);
        server.said();
        let mut waited = 0;
        while !server.has_doubts() {
            // The other follower keeps sending keepalives.
            server.pass(25);
            server.hear(2, Message::Alive);
            waited += 25;
        }
        assert_eq!(server.core.doubt(), Some(Doubt::Silent(NodeId(3))));
        waits.push(waited);
        server.link(3);
    }
    assert!(waits[..2].iter().all(|wait| *wait <= SUSPECT + 75), "{waits:?}");
    assert!(waits[5] >= 3 * SUSPECT && waits[5] <= 3 * SUSPECT + 75, "{waits:?}");
    server.is_in_touch(100, 0);
    server.said();
    server.lose(3);
    assert!(server.has_doubts(), "a link that ends leaves no doubt");
    assert_eq!(server.core.doubt(), Some(Doubt::Unlinked(NodeId(3))));
    // After a period without false alarms, the timeout returns to its initial value.
    server.link(3);
    server.is_in_touch(11_000, 0);
    server.said();
    server.pass(SUSPECT + 75);
    assert!(server.has_doubts());
}
