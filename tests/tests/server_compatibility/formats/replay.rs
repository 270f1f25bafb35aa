//! Replays released journals without a server, and compares the results, effects and states with
//! those of a release.
//!
//! A blocked write leaves no trace in the state, so only this shows that it is still blocked, and
//! for the same reason.

use std::fs;

use rollcall_replica::{
    Format,
    consensus::{ids::Index, log::Log},
};
use rollcall_shared::id::NodeId;
use rollcall_storage::{memory::Memory, recover};
use rollcall_tests::released::{data, unpack};

use digest::Replay;

mod digest;
mod marks;

#[test]
fn journals_of_formats_6_to_9_replay_with_the_released_results() {
    for format in (6..=9).map(Format) {
        for server in SERVERS {
            let log = log_of(&format.to_string(), server);
            assert_results(Replay::of(&log), format, "results.gz");
        }
    }
}

#[test]
fn journals_of_all_formats_replay_to_the_released_digests() {
    let check = |format, folder| {
        assert_digests(Replay::of(&log_of(format, folder)), format, folder);
    };
    // In these formats, server 3 has the same log as server 2.
    for format in ["1", "2", "2-extended", "3", "4", "5"] {
        check(format, "server-1");
        check(format, "server-2");
    }
    for format in ["6", "7", "8", "9"] {
        for server in SERVERS {
            check(format, server);
        }
    }
    check("5", "lifetimes");
    check("8", "misdated");
    check("8", "upgraded/server-3");
    check("9", "restored");
    check("9", "upgraded/server-3");
    check("10", "server");
}

/// These commands reach a log only in races, so the recorded journals lack their results.
#[test]
fn repeated_late_and_revoked_commands_of_format_7_have_the_released_results() {
    assert_variants(Format(7));
}

#[test]
fn repeated_erasures_imports_and_rules_of_format_8_have_the_released_results() {
    assert_variants(Format(8));
}

#[test]
fn repeated_blocks_erasures_and_rules_of_format_9_have_the_released_results() {
    assert_variants(Format(9));
}

fn assert_variants(format: Format) {
    let name = format.to_string();
    let directory = Replay::of(&log_of(&name, "server-1")).run(|_| ());
    let commands = unpack(&data(&name).join("variants/commands.gz"));
    let replay = || Replay {
        directory: directory.clone(),
        commands: format.read_all(&commands).expect("the commands decode"),
    };
    assert_results(replay(), format, "variants/results.gz");
    assert_digests(replay(), &name, "variants");
}

#[test]
fn replayed_journals_of_formats_6_to_9_reach_the_released_snapshots() {
    assert_snapshots("6", "server-2", &["server-1", "server-3"]);
    let folders = ["server-2", "server-3", "stalled/server-3", "held/server-3"];
    assert_snapshots("7", "server-1", &folders);
    assert_snapshots("8", "server-1", &["server-2", "server-3", "faults/server-3"]);
    assert_snapshots("9", "server-1", &["server-2", "server-3"]);
}

/// The data directory `whole` has the whole log, and `folders` have snapshots of it.
fn assert_snapshots(format: &str, whole: &str, folders: &[&str]) {
    let logs: Vec<_> = folders.iter().map(|folder| log_of(format, folder)).collect();
    let mut snapshots: Vec<_> = logs.iter().map(|it| it.snapshot().expect("a snapshot")).collect();
    Replay::of(&log_of(format, whole)).run(|step| {
        for snapshot in snapshots.extract_if(.., |it| it.index == step.index) {
            let is_equal = *step.directory == snapshot.directory;
            assert!(is_equal, "format {format}: the states differ at {:?}", step.index);
        }
    });
    assert!(snapshots.is_empty(), "format {format}: the log ends before a snapshot");
}

fn assert_results(replay: Replay, format: Format, file: &str) {
    let results = text_of(&format.to_string(), file);
    let applied = replay.directory.applied();
    let index_of = |line: &str| line.split(' ').next()?.parse().ok().map(Index);
    let mut lines = results.lines().skip_while(|it| index_of(it) <= Some(applied));
    replay.run(|step| {
        let line = lines.next().expect("the release had a result");
        let (recorded, about) = line.split_once(" # ").expect("a comment");
        let found = step.result(format);
        assert_eq!(found, recorded, "format {format}: {:?} instead of {about}", step.outcome);
    });
    assert_eq!(lines.next(), None, "format {format}: the log after {applied:?} lacks entries");
}

fn assert_digests(replay: Replay, format: &str, folder: &str) {
    // The release of format 7 also computed the digests of all earlier formats.
    let release = Format(format.parse().unwrap_or(0).max(7));
    let digests = text_of(&release.to_string(), "digests.gz");
    let name = format!("format-{format}/{folder}");
    let recorded: Vec<_> = digests.lines().filter_map(|line| line.strip_prefix(&name)).collect();
    assert!(!recorded.is_empty(), "{name} has no digests");
    let found = replay.digests(release);
    for (found, recorded) in found.iter().zip(&recorded) {
        assert_eq!(found, recorded.trim_start(), "{name}");
    }
    assert_eq!(found.len(), recorded.len(), "{name}");
}

/// Reads a recorded data directory. It belongs to server 1 unless its name has another id.
fn log_of(format: &str, name: &str) -> Log {
    let id = name.split_once("server-").map_or(1, |(_, id)| id.parse().expect("an id"));
    let folder = Memory::default();
    for entry in fs::read_dir(data(format).join(name)).expect("it was recorded") {
        let file = entry.expect("the directory is readable").path();
        folder.put(file.file_stem().and_then(|it| it.to_str()).expect("a name"), unpack(&file));
    }
    recover(&folder, NodeId(id)).expect("the files are intact").stored.log
}

fn text_of(format: &str, file: &str) -> String {
    String::from_utf8(unpack(&data(format).join(file))).expect("text")
}

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];
