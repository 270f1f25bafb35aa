//! What the archive costs chat: while other rooms are archived and opened, and on a server that does not use it.

use std::{thread, time::Instant};

use futures::FutureExt as _;
use rollcall_tests::{
    crowd::waits::{millis, percentile},
    server::{StorageMode, binary},
};

use super::{Archiving, COUNTED_BYTES, open, room, store};
use crate::{
    figure::{Figure, row},
    history::baseline,
    link::Link,
    live_room::{LiveRoom, wait},
    rounds::Rounds,
    turns::{compare, metric, scaled, start, take_turns},
};

pub(crate) const BESIDE: Figure = Figure {
    name: "archive-chat",
    description: "An on-disk server delivers 1,000 stored messages a second to a listener. In every second turn, another \
           client writes 200 new documents of 50 kB a second, which archives as many, and opens 200 archived ones. \
           The other turns have no such client, and then one whose documents stay in memory.",
    rows: &[
        row("p99 alone", "ms"),
        row("p99 while archiving", "ms"),
        row("archiving / alone", "").at_most(1.5),
        row("p99 beside the same requests in memory", "ms"),
        row("p99 while archiving", "ms"),
        row("archiving / in memory", "").at_most(1.5),
        row("rooms archived", "/s").at_least(190.0),
    ],
    measure: |_| beside().boxed_local(),
};

pub(crate) const UNUSED: Figure = Figure {
    name: "archive-unused",
    description: "This build and ROLLCALL_BASELINE_BIN, both in memory and without an archive, take turns delivering \
           stored messages in 20 rooms of 10 as fast as the members receive them.",
    rows: &[
        row("baseline: messages", "/s"),
        row("this build: messages", "/s"),
        row("this build / baseline", "").at_least(0.97),
        row("baseline: CPU per message", "µs"),
        row("this build: CPU per message", "µs"),
        row("CPU: this build / baseline", "").at_most(1.03),
    ],
    measure: |_| async { unused() }.boxed_local(),
};

async fn beside() -> Vec<f64> {
    let archiving =
        Archiving::with_state_bytes(StorageMode::OnDisk, KEPT / 2 * COUNTED_BYTES).await;
    let mut live = LiveRoom::open(&archiving.server, MESSAGES_PER_S);
    let mut editor = Link::open(&archiving.server);
    store(&mut editor, "hot", 0..KEPT);
    store(&mut editor, "docs", 0..KEPT);
    archiving.wait_until_archived(&room("docs", KEPT / 2)).await;

    let objects = metric(&archiving.server, "rollcall_archive_objects").await;
    let (each, mut next, mut archiving_s) = (scaled(DOCUMENTS_PER_S), KEPT, 0.0);
    let mut values = Vec::new();
    for control in [None, Some("hot")] {
        values.extend(compare(take_turns(|at| {
            let began = Instant::now();
            let p99 = thread::scope(|scope| {
                let chat = scope.spawn(|| millis(percentile(&live.delivery_times(), 99)));
                let Some(prefix) = [control, Some("docs")][at] else { return chat.join() };
                for tick in 0..each {
                    wait(began, tick, DOCUMENTS_PER_S);
                    let (new, old) =
                        [(tick, KEPT - 1 - tick), (next + tick, next + tick - KEPT)][at];
                    store(&mut editor, prefix, new..new + 1);
                    open(&mut editor, &room(prefix, old));
                }
                chat.join()
            });
            if at == 1 {
                (next, archiving_s) = (next + each, archiving_s + began.elapsed().as_secs_f64());
            }
            p99.expect("every message is delivered")
        })));
    }
    values.push(
        (metric(&archiving.server, "rollcall_archive_objects").await - objects) / archiving_s,
    );
    values
}

fn unused() -> Vec<f64> {
    let Some(baseline) = baseline() else { return vec![f64::NAN; UNUSED.rows.len()] };
    let servers = [baseline, binary()].map(|it| start(&it, &[]));
    let mut rounds = servers.each_ref().map(|it| Rounds::paced([20, 10], f64::INFINITY, |_, _| it));
    let turns = take_turns(|at| {
        let began = Instant::now();
        let (sent, cpu) = rounds[at].run(scaled(200), true, &[vec![servers[at].pid()]]);
        [sent / began.elapsed().as_secs_f64(), cpu[0]]
    });
    let column = |at: usize| turns.each_ref().map(|it| it.iter().map(|turn| turn[at]).collect());
    [compare(column(0)), compare(column(1))].concat()
}

const DOCUMENTS_PER_S: u64 = 200;
const MESSAGES_PER_S: u64 = 1000;
/// A document is opened this many documents after it was written. The budget holds half as many.
const KEPT: u64 = 600;
