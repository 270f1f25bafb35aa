//! The additions of format 10 in a journal, a snapshot and a backup: the outbox's marks and record,
//! a restore's purpose, and its revocation of all tokens.

use rollcall_replica::{
    Database, Format, OutboxRecord,
    command::{EntryId, Mark, Transaction},
};
use rollcall_shared::id::Revision;
use rollcall_storage::backup;
use rollcall_tests::released::{data, unpack};

use super::{Replay, assert_results, log_of};

#[test]
fn a_journal_of_format_10_replays_with_the_released_results_and_marks() {
    let log = log_of("10", "server");
    assert_results(Replay::of(&log), Format(10), "results.gz");

    // A later refill sets `title` again, which would hide a lost `MarkKeys`.
    let directory = Replay::of(&log).run(|step| {
        let database = step.directory.database();
        if database.outbox().has_marked_keys {
            assert_eq!(is_marked(database, "title"), Some(true), "at {:?}", step.index);
        }
    });
    assert_marks(directory.database());
}

#[test]
fn a_snapshot_of_format_10_keeps_its_marks_rehearsal_and_cutoff() {
    let log = log_of("10", "rehearsal");
    let database = log.snapshot().expect("a snapshot").directory.database();

    assert!(database.is_rehearsal());
    assert_marks(database);
    assert_cutoff(database);
}

#[test]
fn a_backup_of_format_10_keeps_its_marks_take_over_and_cutoff() {
    let bytes = unpack(&data("10").join("backup.gz"));
    let (_, directory) = backup::read("backup", &bytes).expect("the backup is intact");

    assert!(directory.database().takes_over());
    assert_marks(directory.database());
    assert_cutoff(directory.database());
}

fn assert_marks(database: &Database) {
    let address = Some("127.0.0.1:49451/postgres".into());
    let record = OutboxRecord { address, newest_us: LAST_MARK.batch_us, has_marked_keys: true };
    assert_eq!(*database.outbox(), record);

    // Another writer has set `note`, and a sweep has deleted `lost`.
    let keys = ["price", "note", "lost"].map(|key| is_marked(database, key));
    assert_eq!(keys, [Some(true), Some(false), None]);

    // Four messages are from the batch that release 2.0 took, and one is from another writer.
    let messages = database.messages().after(Revision(0));
    let marks: Vec<_> = messages.map(|stored| stored.mark()).collect();
    assert_eq!(marks.iter().filter(|mark| mark.is_none()).count(), 5, "{marks:?}");
    assert_eq!(marks.last(), Some(&Some(LAST_MARK)));
}

/// The restore with `--revoke-tokens 24h` ran within a minute of the last batch.
fn assert_cutoff(database: &Database) {
    let batch_s = LAST_MARK.batch_us / 1_000_000;
    let refuses = |issued_at, hours: u64| {
        let now_ms = (batch_s + hours * 3600) * 1000;
        database.revocations().refusing_cutoff(Some(issued_at), now_ms).is_some()
    };

    assert!(refuses(batch_s, 23));
    assert!(!refuses(batch_s + 60, 23));
    assert!(!refuses(batch_s, 25));
}

fn is_marked(database: &Database, key: &str) -> Option<bool> {
    let id = EntryId { room: "lot".parse().expect("a room"), key: key.parse().expect("a key") };
    database.state().version(&id).map(|version| version.is_marked())
}

/// The first transaction in the table `batch` of `tests/data/outbox-2`.
const LAST_MARK: Mark = Mark {
    batch_us: 4_955_313_829_456_744,
    transaction: Transaction { id: 975, committed_us: 4_955_313_829_301_589 },
};
