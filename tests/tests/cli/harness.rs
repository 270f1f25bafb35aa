//! Which binary the suites test.

use std::process::Command;

#[test]
fn a_suite_does_not_guess_its_server() {
    let mut suite = Command::new(std::env::current_exe().unwrap());
    let output = suite.env_remove("ROLLCALL_BIN").arg("cli::usage::").output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success(), "{printed}");
    assert!(printed.contains("run `cargo xtask test SUITE [NAME]`"), "{printed}");
}
