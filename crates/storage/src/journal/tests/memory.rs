//! Tests that recovery does not hold a journal in decoded form.

use rollcall_replica::command::Command;
use rollcall_replica::consensus::entry::{Entry, Op};
use rollcall_replica::consensus::ids::Epoch;

use super::*;

#[test]
fn a_recovered_log_stays_encoded_until_its_entries_are_read() {
    // The first settings merge the segments at each start, and the second keep them.
    for rewrite_bytes in [1 << 20, 0] {
        let settings = Settings { segment_bytes: 1 << 16, snapshot_after: 1 << 30, rewrite_bytes };
        let folder = Memory::default();
        let (mut journal, ..) = Journal::open(folder.clone(), NODE, settings, 1).unwrap();
        let entry = |at| Arc::new(Entry { epoch: Epoch(0), op: Op::Command(Command::Trim(at)) });
        let mut written = Vec::new();
        journal.append(Record::Boot(rollcall_replica::consensus::ids::Boot(1))).unwrap();
        let format = Op::Command(Command::Format(Format::NEWEST));
        written.push(Arc::new(Entry { epoch: Epoch(0), op: format }));
        written.extend((0..30_000).map(entry));
        for (at, entries) in written.chunks(3_000).enumerate() {
            let first = Index(1 + 3_000 * at as u64);
            journal.append(Record::Append { first, entries: entries.to_vec() }).unwrap();
            journal.write().unwrap();
            journal.sync().unwrap();
        }
        for seed in 2..4 {
            drop(journal);
            let stored;
            (journal, stored, _) = Journal::open(folder.clone(), NODE, settings, seed).unwrap();
            assert!(
                stored.members().is_none() && stored.log.scan(Index(1)).eq(written.iter().cloned())
            );
            assert_eq!(stored.log.part(Index(5_000), 9), written[4_999..5_008]);
            assert!(stored.log.decoded() < 3_000, "{} entries are decoded", stored.log.decoded());
            assert_eq!(stored.log.entry(Index(9_000)), written.get(8_999));
            assert!(journal.stored.log.decoded() < 1_500, "the journal's copy is not read");
        }
    }
}
