//! Limits the length of the two books, and checks the order of the manual's introductions.

use std::cmp::Reverse;

use crate::project::{File, project_files};

/// The maximum number of whitespace-separated words in the hand-written pages of both books.
const WORDS_LIMIT: usize = 135_000;

/// The tables of contents and the generated pages.
const UNCOUNTED: [&str; 5] = [
    "docs/SUMMARY.md",
    "docs/internals/SUMMARY.md",
    "docs/reference/cli.md",
    "docs/reference/configuration.md",
    "docs/reference/metrics.md",
];

#[test]
fn both_books_together_stay_within_their_word_limit() {
    let is_counted = |it: &File| it.is("md") && it.within(&["docs"]) && !it.within(&UNCOUNTED);
    let mut pages: Vec<_> = (project_files().into_iter().filter(is_counted))
        .map(|page| (page.text.split_whitespace().count(), page.path))
        .collect();
    assert!(pages.len() > 20, "only {} pages found", pages.len());
    assert!(pages.iter().any(|(_, path)| path.starts_with("docs/internals")));
    pages.sort_by_key(|(words, _)| Reverse(*words));
    let total: usize = pages.iter().map(|(words, _)| words).sum();
    assert!(
        total <= WORDS_LIMIT,
        "the hand-written pages have {total} words, {} more than the limit of {WORDS_LIMIT}.\n\
         State each fact on one page and link to it from the others, and cut what the code or the generated \
         reference already has. Do not write denser sentences or raise the limit.\nThe longest pages: {:?}",
        total - WORDS_LIMIT,
        &pages[..5],
    );
}

#[test]
fn introductions_teach_rooms_before_the_directory() {
    let files = project_files();
    for (page, directory_call) in
        [("docs/quickstart.md", "rollcall connect "), ("client-wasm/README.md", ".connectUser(")]
    {
        let file = files.iter().find(|it| it.path.as_os_str() == page).expect(page);
        let (before, _) = file.text.split_once(directory_call).expect(directory_call);
        for call in [".join(", ".send(", ".listen("] {
            assert!(before.contains(call), "{page} must show {call} before {directory_call}");
        }
    }
}
