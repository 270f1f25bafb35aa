//! The memory that a retained message takes.

use std::{
    env,
    path::{self, Path, PathBuf},
};

use futures::FutureExt as _;
use rollcall_tests::server::binary;

use crate::{
    figure::{Figure, row},
    turns::{DATA_BYTES, bytes_per_write, metric, publish, scaled, start},
};

pub(crate) const MEMORY: Figure = Figure {
    name: "rooms-message-memory",
    description: "An in-memory server retains a million messages in 1,000 rooms. The result is the slope of its \
           resident memory. ROLLCALL_BASELINE_BIN is measured in the same way.",
    rows: &[
        row("memory per message, beyond its data", "B"),
        row("memory / bytes counted in the budget", ""),
        row("baseline: memory per message, beyond its data", "B"),
        row("this build / baseline", "").at_most(1.0),
    ],
    measure: |_| memory().boxed_local(),
};

async fn memory() -> Vec<f64> {
    let measure = async |binary: &Path| {
        let server = start(binary, &["MESSAGE_BYTES=1073741824"]);
        let messages = scaled(1_000_000);
        let bytes = bytes_per_write(&server, messages, |link, numbers| {
            publish(link, numbers, scaled(1_000))
        });
        let counted = metric(&server, "rollcall_messages_bytes").await / messages as f64;
        (bytes - DATA_BYTES as f64, bytes / counted)
    };
    let (new, share) = measure(&binary()).await;
    let old = match baseline() {
        Some(baseline) => measure(&baseline).await.0,
        None => f64::NAN,
    };
    vec![new, share, old, new / old]
}

/// The baseline server binary to compare with. Without one, the result rows that need it have no value.
pub(crate) fn baseline() -> Option<PathBuf> {
    let file = env::var_os("ROLLCALL_BASELINE_BIN")?;
    Some(path::absolute(file).expect("ROLLCALL_BASELINE_BIN is a path"))
}
