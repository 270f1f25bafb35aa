//! A termination signal leaves no partial export.

use std::{fs, net::TcpListener, process::Stdio};

use futures::future::join_all;
use rollcall_tests::{
    TEST_TIMEOUT,
    server::{bare_command, new_directory, send_signal},
    wire::eventually,
};
use rustix::process::Signal;
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn an_interrupted_export_leaves_only_the_old_file() {
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("--server=ws://{}", frozen.local_addr().unwrap());
    let cases = [Signal::INT, Signal::TERM]
        .map(|signal| [(signal, server.as_str()), (signal, "--backup=-")]);
    join_all(cases.into_iter().flatten().map(async |(signal, source)| {
        let directory = new_directory();
        let file = directory.path().join("all");
        fs::write(&file, "old").unwrap();
        let mut command = Command::from(bare_command(directory.path()));
        command.args(["export", "--output=all", "--timeout=5min", source]).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let _open_input = child.stdin.take();
        let files = || fs::read_dir(directory.path()).unwrap().count();
        eventually("the partial file exists", async || {
            (files() == 2).then_some(()).ok_or_else(String::new)
        })
        .await;
        send_signal(child.id().unwrap(), signal);
        let done = timeout(TEST_TIMEOUT, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(done.status.code(), Some(1), "{done:?}");
        assert_eq!(done.stderr, b"error: interrupted; no export was written\n");
        assert_eq!(files(), 1);
        assert_eq!(fs::read_to_string(file).unwrap(), "old");
    }))
    .await;
}
