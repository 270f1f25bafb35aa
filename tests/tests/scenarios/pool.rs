//! Driver processes that run one scenario after another.
//!
//! Hermes spends more time on compiling the bundle and the translated module than on a scenario. The idle processes exit
//! with the suite, which closes their input.

use std::sync::{LazyLock, Mutex};

use rollcall_tests::program::Program;
use serde_json::{Value, json};
use tokio::{
    process::Command,
    runtime::{Builder, Runtime},
};

/// Returns an idle process, or starts one. All callers must pass the same command.
pub(crate) fn take(command: &mut Command) -> Program {
    let idle = IDLE.lock().expect("no holder panics").pop();
    let _context = RUNTIME.enter();
    idle.unwrap_or_else(|| Program::start(command))
}

/// Closes the process's client, discards its unread output, and then offers it to the next scenario.
pub(crate) fn put_back(mut program: Program) {
    RUNTIME.spawn(async move {
        program.send(&json!({ "id": "reset", "op": "reset" }).to_string()).await;
        let success = json!({ "id": "reset", "ok": null });
        while let Some(line) = program.next_line().await {
            if line.parse::<Value>().is_ok_and(|line| line == success) {
                return IDLE.lock().expect("no holder panics").push(program);
            }
        }
    });
}

static IDLE: Mutex<Vec<Program>> = Mutex::new(Vec::new());

/// Drives the processes' pipes, which outlive the runtime of a test.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime starts")
});
