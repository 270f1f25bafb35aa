//! Where `rollcall import -` keeps its input. The `wire` tests cover what it imports.

use rollcall_tests::{
    command::run_with_stdin_and,
    import::{assert_exports, export_of, import, message},
    server::Server,
};

#[tokio::test]
async fn only_a_large_input_needs_a_temporary_directory() {
    let server = Server::start();
    let arguments = ["import", "-", "--server", &server.url()];
    let environment = [("TMPDIR", "missing")];
    let records = [message("a", 1), message("b", 2)];

    let small = run_with_stdin_and(&arguments, &environment, export_of(&records[..1])).await;
    assert_eq!(small.code, Some(0), "{}", small.stderr);

    let padding = format!("{}\n", " ".repeat(65_535)).repeat(128);
    let refused = run_with_stdin_and(&arguments, &environment, &padding).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("set TMPDIR"), "{refused:?}");

    let large = export_of(&records[1..]).replacen('\n', &format!("\n{padding}"), 1);
    import(&server, large, &[], 0).await;
    assert_exports(&server, &records).await;
}
