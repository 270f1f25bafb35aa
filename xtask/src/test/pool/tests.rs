//! Both runners on a small crate, whose tests record that they ran.

use std::fs;

use super::*;
use crate::test::suite::{Server, Suite};

const SUITE: &str = r#"
fn record(name: &str) -> usize {
    std::fs::create_dir_all("ran").unwrap();
    (1..).find(|round| std::fs::File::create_new(format!("ran/{name} {round}")).is_ok()).unwrap()
}
mod other { #[test] fn listed() { super::record("other suite"); } }
mod suite {
use super::record;
mod listed_module { #[test] fn engine() { super::record("nested"); } }
#[test] fn listed() { record("listed"); }
#[test] fn listed_but_skipped() { record("skipped"); }
#[test] fn not_listed() { record("other"); }
#[test] fn flaky() { assert!(record("flaky") > 1); }
}
"#;

#[test]
fn both_runners_select_and_repeat_tests_and_retry_none() {
    let own = Workspace::load().unwrap();
    tools::nextest(&own).unwrap();
    let workspace = sample_crate(&own);
    let ran = workspace.root.join("ran");
    let suite = Suite {
        prefixes: vec!["listed", "flaky"],
        skipped: vec!["listed_but", "::engine"],
        program: "sample".into(),
        ..Suite::all("suite")
    };
    let tests = Tests { server: Server::UNOPTIMIZED, suites: vec![suite] };
    for nextest in [Some(tools::find_nextest(&own).unwrap()), None] {
        let run = |name: &str| {
            let pool = Pool { name: Some(name.to_owned()), repeat: NonZeroU32::new(2) };
            pool.run_with(nextest.as_ref(), &workspace, &tests, &mut Results::default())
        };
        run("listed").unwrap();
        let mut rounds: Vec<_> =
            fs::read_dir(&ran).unwrap().map(|file| file.unwrap().file_name()).collect();
        rounds.sort();
        assert_eq!(rounds, ["listed 1", "listed 2", "listed 3", "listed 4"]);
        assert!(run("flaky").is_err() && ran.join("flaky 1").exists());
        assert!(
            run("misspelled").is_err_and(|error| error.to_string().contains("has `misspelled`"))
        );
        fs::remove_dir_all(&ran).unwrap();
    }
    fs::remove_dir_all(workspace.root).unwrap();
}

fn sample_crate(own: &Workspace) -> Workspace {
    let root = std::env::temp_dir().join(format!("xtask-pool-{}", std::process::id()));
    let config = fs::read_to_string(own.root.join(".config/nextest.toml")).unwrap();
    // The overrides name suites that this crate lacks.
    let (defaults, _) = config.split_once("[[profile.default.overrides]]").unwrap();
    let files = [
        (
            "Cargo.toml",
            "[package]\nname = 'sample'\nedition = '2024'\n[features]\nfaults = []\n[workspace]\n",
        ),
        ("tests/sample.rs", SUITE),
        (".config/nextest.toml", defaults),
    ];
    crate::web::sync_dir(&root, &files.map(|(name, text)| (name.to_owned(), text.into())).into())
        .unwrap();
    std::os::unix::fs::symlink(own.root.join("xtask"), root.join("xtask")).unwrap();
    Task::words("cargo generate-lockfile --offline").run(&root).unwrap();
    Workspace { target: root.join("target"), root, tests: [].into() }
}
