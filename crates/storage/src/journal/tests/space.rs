//! Tests of the journal on a full disk and of erasure, after seeded random operations.

use super::*;

/// Writes all snapshots that are due, and removes the obsolete files.
fn maintain(run: &mut Run, life: &mut Process) {
    run.finish(life).unwrap();
    while let Some(job) = life.journal.poll_snapshot() {
        let mut writer = SnapshotWriter::new(run.folder.clone(), job).unwrap();
        let written = std::iter::repeat_with(|| writer.step().unwrap()).flatten().next();
        life.journal.snapshot_written(written.unwrap());
        run.finish(life).unwrap();
    }
    for name in life.journal.take_obsolete() {
        run.folder.remove(&name).unwrap();
    }
}

#[test]
fn an_erasure_leaves_only_the_newest_snapshot_and_the_entries_after_it() {
    let mut erased = 0;
    for seed in 0..200 {
        let mut run = Run::random(seed);
        let mut life = run.open().unwrap();
        (0..100).for_each(|_| run.step(&mut life).unwrap());
        drop(life);
        run.crash();
        let mut life = run.open().unwrap();
        (0..run.random.below(20)).for_each(|_| run.append(&mut life).unwrap());
        run.appended.push(Record::Erase);
        life.journal.append(Record::Erase).unwrap();
        maintain(&mut run, &mut life);
        let index = run.server.stored.log.snapshot_index();
        if index == Index(0) {
            continue;
        }
        erased += 1;
        let recovered = found(&run.folder).unwrap();
        run.check(&recovered.stored);
        assert_eq!(recovered.stored.log.snapshot_index(), index, "seed {seed}");
        assert_eq!(run.folder.names().unwrap().len(), recovered.segments.len() + 1, "seed {seed}");
        for line in recovered.segments.iter().flat_map(crate::recovery::Found::lines) {
            let is_tail = matches!(line, Line::Adopt { keep, .. } if keep == index);
            assert!(is_tail || matches!(line, Line::Base(_)), "seed {seed}: {line:?}");
        }
    }
    assert!(erased > 100, "only {erased} histories had a snapshot");
}

#[test]
fn a_journal_restarts_on_the_disk_that_it_filled() {
    let settings = Settings::scaled(1 << 19);
    for seed in 0..8 {
        let mut run = Run::new(seed, settings);
        run.folder.set_capacity(Some(200_000 + seed * 16_384));
        let mut life = run.open().unwrap();
        // Append until the disk is full, without writing snapshots or removing files.
        let full =
            std::iter::repeat_with(|| run.append(&mut life).and_then(|()| run.finish(&mut life)))
                .find_map(Result::err);
        assert!(full.is_some_and(|why| why.is_full()));
        for _ in 0..3 {
            drop(life);
            run.crash();
            life = run.open().unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        }
    }
}
