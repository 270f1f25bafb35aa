//! The cost of a reaction in a large room.

use futures::FutureExt as _;
use rollcall_tests::server::binary;

use crate::{
    figure::{Figure, row},
    link::Link,
    turns::{compare, cpu_us, data, scaled, start, take_turns},
};

pub(crate) const FIGURE: Figure = Figure {
    name: "rooms-reactions",
    description: "A room has 2,000 listeners. In turns, a back end publishes 100 messages one at a time, and adds 100 \
           reactions to one message, which ends with 1,100.",
    rows: &[
        row("CPU per message", "µs"),
        row("CPU per reaction", "µs"),
        row("reaction / message", "").at_most(1.2),
    ],
    measure: |_| async { measure() }.boxed_local(),
};

fn measure() -> Vec<f64> {
    let server = start(&binary(), &[]);
    let listen = |_| {
        let mut link = Link::open(&server);
        let subscribe = r#"{"room":"a","messages":0,"presence":false,"reactions":true}"#;
        link.call("Subscribe", subscribe, "Subscribed");
        link
    };
    let (mut writer, message) =
        (Link::open(&server), format!(r#"{{"room":"a","data":{}}}"#, data()));
    let revision = writer.call("Publish", &message, "Published")["revision"].take();
    let mut listeners: Vec<_> = (0..scaled(2000)).map(listen).collect();
    let mut names = 0..;
    compare(take_turns(|at| {
        cpu_us(&[server.pid()], WRITES, || {
            for name in names.by_ref().take(WRITES as usize) {
                let reaction = format!(
                    r#"{{"room":"a","revision":{revision},"by":"user-{name}","key":"👍"}}"#
                );
                let (kind, payload, response, event) = [
                    ("Publish", &message, "Published", "Message"),
                    ("React", &reaction, "Edited", "MessageReacted"),
                ][at];
                writer.call(kind, payload, response);
                listeners.iter_mut().for_each(|it| it.expect(event));
            }
        })
    }))
}

const WRITES: u64 = 100;
