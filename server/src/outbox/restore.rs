//! Decides whether a starting relay delivers at once, waits for an operator, or first *sweeps*. A
//! sweep deletes from the cluster the keys and messages that the outbox's database no longer has,
//! for example because it was restored from a backup. This module does no I/O.
//!
//! For example, the cluster has applied a batch that was taken at 12:05, and the database's last
//! batch is from 12:00. If the database has the address that the cluster has stored, it was
//! restored, and a sweep must remove the last five minutes from the rooms. At another address, the
//! relay waits. The database may be a staging copy that a wrong URL names, and a sweep would delete
//! production's data.

use rollcall_replica::OutboxRecord;

use super::database::Opened;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    Deliver,
    /// Before delivering, remove the messages of batches after this time, and the keys that the
    /// database no longer has.
    Sweep {
        cut_off_us: u64,
    },
    Wait(String),
}

/// The cluster's id and its stored facts about the outbox. A starting relay compares them with the
/// outbox's database, to detect that the database was restored or replaced.
pub(super) struct Cluster<'a> {
    pub(super) id: &'a str,
    /// The address of the database that this server connects to.
    pub(super) address: &'a str,
    pub(super) record: &'a OutboxRecord,
}

/// Decides whether a starting relay delivers, waits for an operator, or first deletes from the
/// cluster the keys and messages that a restored database no longer has.
///
/// `has_marks` returns whether the cluster holds data from the outbox. That check can be slow, so
/// it is made only if the relay would otherwise wait.
pub(super) fn decide(
    cluster: &Cluster<'_>,
    opened: &Opened,
    has_marks: impl Fn() -> bool,
) -> Start {
    let wait_if_marked =
        |reason: &str| if has_marks() { Start::Wait(reason.to_owned()) } else { Start::Deliver };
    let Some(stored) = cluster.record.address.as_deref() else { return Start::Deliver };
    if !opened.has_witness {
        return wait_if_marked(INCOMPLETE);
    }

    let is_confirmed = opened.sweeper.as_deref() == Some(cluster.id);
    let is_behind = |taken_us: &u64| *taken_us < cluster.record.newest_us;
    let Some(cut_off_us) = opened.taken_us.filter(|it| is_confirmed || is_behind(it)) else {
        return Start::Deliver;
    };

    // With `rollcall outbox hand-over`, an operator confirms that the relay may delete from the
    // cluster what the database no longer has. That command also sets the database's term (the
    // current relay's id) to 0 until the next relay starts, so a term of 0 shows that the
    // confirmation is fresh. Freshness matters, because a dump that was taken during such a
    // deletion contains the old confirmation. Restoring that dump at another address must not allow
    // another deletion.
    let is_just_confirmed = is_confirmed && opened.previous_term == 0;
    if stored != cluster.address && !is_just_confirmed {
        let current = cluster.address;
        Start::Wait(format!(
            "the database at {current} is behind the cluster, which followed {stored}"
        ))
    } else if is_confirmed || opened.cluster.as_deref() == Some(cluster.id) {
        Start::Sweep { cut_off_us }
    } else {
        // The database is behind the cluster, and the setting `take_over` has made this cluster its
        // owner without a hand-over. So no operator has seen which data would be removed from the
        // cluster.
        wait_if_marked(TAKEN_OVER)
    }
}

const INCOMPLETE: &str = "the database is new, truncated or still being restored";
const TAKEN_OVER: &str = "the database is behind the cluster, and last served another one";

#[cfg(test)]
mod tests {
    use super::*;

    const SWEEP: Start = Start::Sweep { cut_off_us: 100 };

    fn restored() -> Opened {
        let cluster = Some("own".to_owned());
        Opened {
            previous_term: 7,
            cluster,
            taken_us: Some(100),
            has_witness: true,
            ..Opened::default()
        }
    }

    fn start(address: &str, opened: &Opened, has_marks: bool) -> Start {
        let record =
            OutboxRecord { address: Some("db".into()), newest_us: 200, ..Default::default() };
        decide(&Cluster { id: "own", address, record: &record }, opened, || has_marks)
    }

    fn waits(address: &str, opened: &Opened) -> bool {
        matches!(start(address, opened, true), Start::Wait(_))
    }

    #[test]
    fn a_database_that_is_behind_is_swept_only_at_the_stored_address() {
        assert_eq!(start("db", &restored(), true), SWEEP);
        assert!(waits("staging", &restored()));

        let sweeping = Opened { sweeper: Some("own".to_owned()), ..restored() };
        assert!(waits("staging", &sweeping));
        assert_eq!(start("staging", &Opened { previous_term: 0, ..sweeping }, true), SWEEP);
    }

    #[test]
    fn a_database_that_has_lost_nothing_may_be_anywhere() {
        for taken_us in [Some(200), Some(300), None] {
            for address in ["db", "moved"] {
                assert_eq!(
                    start(address, &Opened { taken_us, ..restored() }, true),
                    Start::Deliver
                );
            }
        }
    }

    #[test]
    fn only_a_cluster_with_marks_waits_for_a_witness_or_a_confirmation() {
        let truncated = Opened { has_witness: false, taken_us: Some(200), ..restored() };
        let taken_over = Opened { cluster: Some("other".to_owned()), ..restored() };
        for opened in [truncated, taken_over] {
            assert!(waits("db", &opened));
            assert_eq!(start("db", &opened, false), Start::Deliver);
        }
    }

    #[test]
    fn a_confirmation_holds_only_for_its_cluster() {
        let confirmed =
            |by: &str| Opened { cluster: None, sweeper: Some(by.to_owned()), ..restored() };
        assert_eq!(start("db", &confirmed("own"), true), SWEEP);
        assert!(waits("db", &confirmed("other")));
    }

    #[test]
    fn nothing_is_swept_before_the_log_has_marks() {
        let cluster = Cluster { id: "own", address: "db", record: &OutboxRecord::default() };
        assert_eq!(decide(&cluster, &restored(), || true), Start::Deliver);
    }
}
