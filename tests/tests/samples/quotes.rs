//! Checks that the troubleshooting page quotes messages that exist in the product's source.

use std::{fs, path::Path};

const CRATES: [&str; 9] = [
    "cli",
    "client",
    "crates/archive",
    "crates/io",
    "crates/log-store",
    "crates/replica",
    "crates/storage",
    "server",
    "shared",
];

#[test]
fn troubleshooting_quotes_current_messages() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let source = CRATES.map(|name| source_of(&root.join(name).join("src"))).concat();
    let page = fs::read_to_string(root.join("docs/operations/troubleshooting.md"))
        .expect("the page exists");
    let first_cells = page.lines().filter_map(|line| line.split('|').nth(1));
    let mut quotes: Vec<_> =
        first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(!quotes.is_empty(), "the page has no table of messages");
    quotes.retain(|quote| !source.contains(quote));
    assert!(quotes.is_empty(), "update these messages in troubleshooting.md: {quotes:#?}");
}

/// The text of all files under `path`, with continued string literals joined.
fn source_of(path: &Path) -> String {
    if let Ok(entries) = fs::read_dir(path) {
        return entries
            .map(|entry| source_of(&entry.expect("the source is readable").path()))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split("\\\n").map(str::trim_start).collect()
}
