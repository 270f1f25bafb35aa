//! What a panic does, in whichever thread or task: it is logged as everything else is, and ends the process
//! with status 1.
//!
//! A runtime would go on without the task, and with what it has half changed. From a server that has ended
//! the others take over, and whoever watches over it starts it again.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;

use super::escape::Escaped;
use crate::output;

/// Lets the next panic end this process; where it is told, the log says.
pub(crate) fn end_the_process() {
    std::panic::set_hook(Box::new(|panic| {
        tell(panic);
        std::process::exit(1);
    }));
}

fn tell(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let text = format!(
        "panicked at {place}: {}. This is a bug in Rollcall {} and the process is exiting; \
         please report this line",
        panic.payload_as_str().unwrap_or("no message"),
        crate::VERSION
    );
    let thread = std::thread::current();
    // Only where RUST_BACKTRACE asks for it.
    let trace = Backtrace::capture();
    let trace =
        (trace.status() == BacktraceStatus::Captured).then(|| tracing::field::display(trace));
    if tracing::enabled!(target: TARGET, tracing::Level::ERROR) {
        tracing::error!(target: TARGET, thread = thread.name(), trace, "{text}");
    } else {
        output::aside(format_args!("error: {}", Escaped::new(&text)));
    }
}

/// The `target` of log lines, which operators use in `--log` filters.
const TARGET: &str = "rollcall::panics";

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::process::{Command, Stdio};

    /// Where this very test is to be a server, in a process of its own.
    const LISTEN: &str = "TEST_LISTEN";

    /// The runtime catches what a task panics with, and nobody waits for this one.
    #[test]
    fn a_panic_in_any_task_ends_a_server_with_status_1_and_a_line_in_its_log() {
        if let Ok(listen) = std::env::var(LISTEN) {
            return serve_until_a_task_panics(&listen);
        }
        let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let this = "a_panic_in_any_task_ends_a_server_with_status_1_and_a_line_in_its_log";
        let mut server = Command::new(std::env::current_exe().expect("a test knows its own path"))
            .args([this, "--nocapture"])
            .env(LISTEN, free.expect("a port is free").to_string())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let log = BufReader::new(server.stderr.take().expect("it is piped")).lines();
        let log: Vec<String> = log.map(|line| line.expect("the log is UTF-8")).collect();
        let status = server.wait().expect("it is ours to wait for");
        assert_eq!(status.code(), Some(1), "{log:?}");
        let last = log.last().map(|line| serde_json::from_str(line));
        let last: serde_json::Value = last.expect("it said something").expect("JSON was asked for");
        assert_eq!(last["level"], "ERROR", "{last}");
        assert_eq!(last["thread"], "planned", "{last}");
        let said = last["message"].as_str().unwrap_or_default();
        let expected = ["panicked at cli/src/output/panics.rs:", "as planned", "please report"];
        assert!(expected.iter().all(|part| said.contains(part)), "{said}");
    }

    fn serve_until_a_task_panics(listen: &str) {
        let address: SocketAddr = listen.parse().expect("the parent says it");
        let panics = move || {
            while TcpStream::connect(address).is_err() {}
            let runtime = tokio::runtime::Builder::new_current_thread().build();
            let tasks = tokio::task::LocalSet::new();
            tasks.spawn_local(async { panic!("as planned") });
            tasks.block_on(&runtime.expect("it starts"), std::future::pending::<()>());
        };
        std::thread::Builder::new().name("planned".into()).spawn(panics).expect("it starts");
        let line = ["rollcall", "serve", "--in-memory", "--log-format=json", "--listen", listen];
        let ended = crate::run(&line.map(Into::into));
        panic!("the server has outlived the panic, or did not start: {ended:?}");
    }
}
