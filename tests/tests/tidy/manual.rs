//! Limits the length of the README and the two books, and checks the order of the manual's introductions.

use std::cmp::Reverse;

use crate::project::{File, project_files};

// Limits on whitespace-separated words in hand-written pages.
const BOOKS_WORDS: usize = 126_500;
const MANUAL_WORDS: usize = 75_500;
const README_WORDS: usize = 750;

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
    check_length(BOOKS_WORDS, |page| page.within(&["docs"]));
}

#[test]
fn the_manual_stays_within_its_word_limit() {
    check_length(MANUAL_WORDS, |page| page.within(&["docs"]) && !page.within(&["docs/internals"]));
}

#[test]
fn the_readme_stays_within_its_word_limit() {
    check_length(README_WORDS, |page| page.within(&["README.md"]));
}

fn check_length(limit: usize, is_selected: impl Fn(&File) -> bool) {
    let is_counted = |page: &File| page.is("md") && is_selected(page) && !page.within(&UNCOUNTED);
    let mut pages: Vec<_> = (project_files().into_iter().filter(is_counted))
        .map(|page| (page.text.split_whitespace().count(), page.path))
        .collect();
    let total: usize = pages.iter().map(|(words, _)| words).sum();
    assert!(total > limit / 2, "only {total} words found in {} pages", pages.len());
    pages.sort_by_key(|(words, _)| Reverse(*words));
    pages.truncate(5);
    assert!(
        total < limit,
        "the hand-written pages have {total} words, and must stay below {limit}.\n\
         State each fact on one page and link to it from the others, and cut what the code or the generated \
         reference already has. Do not write denser sentences or raise the limit.\nThe longest pages: {pages:?}",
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
