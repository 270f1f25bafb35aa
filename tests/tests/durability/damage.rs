//! Files with flipped bits or truncated ends. A server either starts with every acknowledged write, or refuses to
//! start and names the damaged file, the byte offset and the `readmit` command.

use rollcall_tests::{cluster::Cluster, roaming::Place, server::Server, wire::Client};
use serde_json::json;
use tokio::time::{Duration, sleep};

use crate::{
    LASTING, draw,
    frames::{Files, boundaries},
    load::Load,
    rounds,
};

/// One way to corrupt a file.
#[derive(Clone, Copy, Debug)]
enum Harm {
    /// Flips one bit of the byte at this offset.
    Flip(usize),
    /// Truncates the file at this offset.
    Cut(usize),
}

impl Harm {
    fn apply(self, file: &mut Vec<u8>) {
        match self {
            Self::Flip(at) => file[at] ^= 1 << draw(8),
            Self::Cut(at) => file.truncate(at),
        }
    }

    const fn place(self) -> usize {
        match self {
            Self::Flip(at) | Self::Cut(at) => at,
        }
    }
}

/// How often the server started or refused to start across all trials.
#[derive(Debug, Default)]
struct Outcomes {
    started: usize,
    refused: usize,
}

impl Outcomes {
    /// Counts a refusal to start, and checks its exit code and error message.
    #[track_caller]
    fn refuse(&mut self, harm: Harm, file: &str, (code, said): (Option<i32>, String)) {
        self.refused += 1;
        assert_eq!(code, Some(1), "{harm:?} of {file}: {said}");
        let damaged = format!("{file} is damaged at byte ");
        let byte =
            said.split_once(&damaged).and_then(|(_, rest)| rest.split_once(':')?.0.parse().ok());
        let byte: usize = byte.unwrap_or_else(|| panic!("{harm:?} of {file}: {said}"));
        assert!(byte <= harm.place(), "{harm:?} of {file}, and it says byte {byte}: {said}");
        assert!(said.contains("rollcall readmit"), "{said}");
    }
}

#[tokio::test]
async fn damaged_journal_is_recovered_completely_or_refused() {
    let mut server = Server::on_disk(LASTING);
    let place = Place { id: 1, address: server.address() };
    let mut load = Load::new(60).pour_some(place, 200).await;
    // Sequential writes make small groups, so the journal has many frames.
    let mut client = Client::new(&server).await;
    for port in 1..=20 {
        client.register("ann", port).await;
    }
    let number = client.call("GetSequenceNumber", json!({})).await["first"].as_u64();
    // An idle server appends a durability marker to its journal, after which it detects any missing record.
    sleep(Duration::from_millis(100)).await;
    server.kill9();
    let folder = server.data_dir();
    let whole = Files::read(&folder);
    let name = whole.newest("journal-");
    let harms = harms(whole.bytes(&name), rounds(40));
    let mut outcomes = Outcomes::default();
    for harm in harms {
        let mut files = whole.clone();
        harm.apply(files.bytes_mut(&name));
        files.lay_out(&folder);
        match server.starts_or_refuses().await {
            Ok(()) => {
                outcomes.started += 1;
                load.looks_up(place).await;
                let mut client = Client::new(&server).await;
                let answer = client.lookup(&["ann"]).await;
                assert_eq!(answer["users"][0]["addresses"][0]["port"], 20, "{harm:?}: {answer}");
                let next = client.call("GetSequenceNumber", json!({})).await["first"].as_u64();
                assert!(next > number, "{harm:?}: {next:?} after {number:?}");
                server.kill9();
            }
            Err(refusal) => outcomes.refuse(harm, &name, refusal),
        }
    }
    eprintln!("{outcomes:?}");
    assert!(outcomes.started > 0 && outcomes.refused > 50, "{outcomes:?}");
    // The undamaged files still work, so the corruption alone caused the refusals.
    whole.lay_out(&folder);
    server.restart();
    load.finds_everything(place).await;
}

/// The damaged server and one that missed the last writes form a majority. If the damaged server started without an
/// acknowledged write, that write would be lost.
#[tokio::test]
async fn damaged_journal_never_makes_a_majority_lose_writes() {
    let mut cluster = Cluster::on_disk(3, LASTING).await;
    let leader = cluster.leader().await;
    let [damaged, late] = cluster.others(leader)[..] else { panic!("there are three") };
    let load = Load::new(60).pour_some(cluster.place(leader), 100).await;
    cluster.kill9(late);
    let load = load.pour_some(cluster.place(leader), 300).await;
    sleep(Duration::from_millis(100)).await;
    for id in [damaged, leader] {
        cluster.kill9(id);
    }
    let folder = |cluster: &Cluster, id| cluster.server(id).data_dir();
    let whole = [damaged, late].map(|id| Files::read(&folder(&cluster, id)));
    let name = whole[0].newest("journal-");
    let mut outcomes = Outcomes::default();
    for harm in harms(whole[0].bytes(&name), rounds(10)) {
        let mut files = whole[0].clone();
        harm.apply(files.bytes_mut(&name));
        files.lay_out(&folder(&cluster, damaged));
        match cluster.server_mut(damaged).starts_or_refuses().await {
            Ok(()) => {
                outcomes.started += 1;
                whole[1].lay_out(&folder(&cluster, late));
                cluster.is_started(damaged);
                cluster.restart(late).await;
                cluster.wait_ready().await;
                for id in [damaged, late] {
                    load.looks_up(cluster.place(id)).await;
                }
                for id in [damaged, late] {
                    cluster.kill9(id);
                }
            }
            Err(refusal) => outcomes.refuse(harm, &name, refusal),
        }
    }
    eprintln!("{outcomes:?}");
    assert!(outcomes.started > 0 && outcomes.refused > 20, "{outcomes:?}");
}

/// The victim gets its snapshot by rejoining after the others have compacted their logs.
#[tokio::test]
async fn a_damaged_snapshot_is_not_used() {
    let mut cluster = Cluster::on_disk(3, LASTING).await;
    let leader = cluster.leader().await;
    let victim = cluster.others(leader)[0];
    cluster.kill9(victim);
    let folder = cluster.server(victim).data_dir();
    std::fs::remove_dir_all(&folder).expect("it is ours");
    let others = [cluster.place(leader), cluster.place(cluster.others(leader)[1])];
    let pouring = others.map(|place| Load::new(0).pour(vec![place]));
    for pouring in &pouring {
        pouring.reaches(SNAPSHOT_AFTER / 2).await;
    }
    let mut loads = Vec::new();
    for pouring in pouring {
        loads.push(pouring.end().await);
    }
    cluster.restart(victim).await;
    cluster.is_admitted(victim).await;
    for load in &mut loads {
        load.finds_everything(cluster.place(victim)).await;
    }
    sleep(Duration::from_millis(100)).await;
    cluster.kill9(victim);
    let whole = Files::read(&folder);
    let name = whole.newest("snapshot-");
    let mut outcomes = Outcomes::default();
    for harm in harms(whole.bytes(&name), rounds(20)) {
        let mut files = whole.clone();
        harm.apply(files.bytes_mut(&name));
        files.lay_out(&folder);
        match cluster.server_mut(victim).starts_or_refuses().await {
            Ok(()) => {
                outcomes.started += 1;
                cluster.wait_ready_of(victim).await;
                for load in &mut loads {
                    load.looks_up(cluster.place(victim)).await;
                }
                cluster.kill9(victim);
            }
            Err(refusal) => outcomes.refuse(harm, &name, refusal),
        }
    }
    eprintln!("{outcomes:?}");
    assert!(outcomes.refused > 20, "{outcomes:?}");
}

/// The corruptions to try: a truncation at each frame boundary, a bit flip within each frame, and `random` random
/// ones, some in the file's unwritten part.
fn harms(file: &[u8], random: usize) -> Vec<Harm> {
    let boundaries = boundaries(file);
    let used = *boundaries.last().expect("a file has a beginning");
    // Trying every frame of a long file is too slow, so sample them and always include the last few.
    let step = boundaries.len().div_ceil(40).max(1);
    let frames = boundaries.iter().enumerate();
    let frames = frames.filter(|(n, _)| n % step == 0 || n + 4 > boundaries.len());
    let mut harms = vec![Harm::Cut(0), Harm::Cut(7), Harm::Flip(0)];
    for (n, &at) in frames {
        harms.push(Harm::Cut(at));
        if let Some(next) = boundaries.get(n + 1) {
            harms.push(Harm::Flip(at + draw(next - at)));
        }
    }
    for n in 0..random {
        harms.push(match n % 4 {
            0 => Harm::Cut(draw(used)),
            1 if used < file.len() => Harm::Flip(used + draw(file.len() - used)),
            // Favour the end of the data, where a crash can leave a torn write.
            2 => Harm::Flip(used - 1 - draw(200.min(used))),
            _ => Harm::Flip(draw(used)),
        });
    }
    harms
}

/// More entries than servers retain before they compact the log into a snapshot.
const SNAPSHOT_AFTER: u64 = 36_000;
