//! Replays released journals without a server, and compares the result of every entry with that of the release.
//!
//! A blocked write leaves no trace in the state, so only this shows that it is still blocked, and for the same reason.

use std::{fmt::Write as _, fs};

use rollcall_replica::{
    Directory, Format,
    command::Written,
    consensus::{entry::Op, ids::Index, log::Log},
    directory::Outcome,
};
use rollcall_shared::id::NodeId;
use rollcall_storage::{memory::Memory, recover};
use rollcall_tests::released::{data, unpack};

const FORMAT: Format = Format(6);

#[test]
fn journals_of_format_6_replay_with_the_released_results() {
    let results = String::from_utf8(unpack(&data("6").join("results.gz"))).expect("text");
    for id in 1..=3 {
        let log = log_of(id);
        let index_of = |line: &str| line.split(' ').next()?.parse().ok().map(Index);
        let mut lines = results.lines().skip_while(|it| index_of(it) <= Some(log.snapshot_index()));
        replay(&log, |index, outcome, directory| {
            let line = lines.next().expect("the release had a result");
            let (recorded, about) = line.split_once(" # ").expect("a comment");
            let found = format!("{} {} {}", index.0, directory.revision().0, encoded(outcome));
            assert_eq!(found, recorded, "server {id}: {outcome:?} instead of {about}");
        });
        assert_eq!(lines.next(), None, "server {id} lacks entries");
    }
}

/// Server 2 has the whole log, and the others have snapshots of it.
#[test]
fn a_replayed_journal_of_format_6_reaches_the_released_snapshots() {
    let logs = [1, 3].map(log_of);
    let mut snapshots = logs.iter().map(|it| it.snapshot().expect("a snapshot")).peekable();
    replay(&log_of(2), |index, _, directory| {
        if let Some(snapshot) = snapshots.next_if(|it| it.index == index) {
            assert!(*directory == snapshot.directory, "the states differ at {index:?}");
        }
    });
    assert_eq!(snapshots.count(), 0, "the log ends before a snapshot");
}

fn log_of(id: u32) -> Log {
    let folder = Memory::default();
    for entry in fs::read_dir(data("6").join(format!("server-{id}"))).expect("it was recorded") {
        let file = entry.expect("the directory is readable").path();
        folder.put(file.file_stem().and_then(|it| it.to_str()).expect("a name"), unpack(&file));
    }
    recover(&folder, NodeId(id)).expect("the files are intact").stored.log
}

/// Applies the commands after the log's snapshot, and calls `check` after each.
fn replay(log: &Log, mut check: impl FnMut(Index, &Outcome, &Directory)) {
    let mut directory = log.snapshot().map(|it| it.directory.clone());
    let first = log.snapshot_index().next();
    for (index, entry) in (first.0..).map(Index).zip(log.scan(first)) {
        match &entry.op {
            Op::Init(init) => directory = Some(init.directory()),
            Op::Admit { .. } => {}
            Op::Command(command) => {
                let directory = directory.as_mut().expect("the log has a start");
                let outcome = directory.apply(index, command.clone(), &mut Vec::new());
                check(index, &outcome, directory);
            }
        }
    }
}

/// An outcome in its stored encoding, which does not depend on the names of types and fields.
fn encoded(outcome: &Outcome) -> String {
    let (kind, bytes) = match outcome {
        Outcome::Written(Written::Applied(it)) => ("applied", FORMAT.write(it, Vec::new())),
        Outcome::Written(Written::Blocked(it)) => ("blocked", FORMAT.write(it, Vec::new())),
        Outcome::Called(_, Some(it)) => ("called", FORMAT.write(it, Vec::new())),
        _ => ("other", Ok(Vec::new())),
    };
    let mut text = format!("{kind}:");
    for byte in bytes.expect("the format has the result") {
        write!(text, "{byte:02x}").expect("a string grows");
    }
    text
}
