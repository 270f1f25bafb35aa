//! Reads the documentation's tables of contents, and prepares the pages that the client packages
//! contain.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::process::Result;
use crate::web::Files;

/// The table of contents of the users' manual.
pub(crate) const MANUAL: &str = "docs/SUMMARY.md";
/// The table of contents of the contributors' book.
pub(crate) const CONTRIBUTORS: &str = "docs/internals/SUMMARY.md";

/// The documentation pages that every client package includes: those on the behaviour of all
/// clients, and the others that a developer needs to build a private chat.
///
/// The JavaScript client's page is among them, because web pages use that client with a back end in
/// any language. So is `javascript-server.md`, because it defines a token's options.
const COMMON: [&str; 22] = [
    "docs/clients/javascript-server.md",
    "docs/clients/javascript.md",
    "docs/clients/overview.md",
    "docs/clients/rooms.md",
    "docs/clients/state.md",
    "docs/concepts.md",
    "docs/deployment/configuration.md",
    "docs/deployment/install.md",
    "docs/deployment/room-rules.md",
    "docs/deployment/single-server.md",
    "docs/guarantees.md",
    "docs/guides/backend-integration.md",
    "docs/guides/chat.md",
    "docs/guides/moderation.md",
    "docs/guides/team-app.md",
    "docs/operations/authentication.md",
    "docs/operations/authorization.md",
    "docs/operations/troubleshooting.md",
    "docs/reference/configuration.md",
    "docs/reference/errors-and-close-codes.md",
    "docs/reference/http-api.md",
    "docs/reference/limits.md",
];

/// The title and the summary that begin an index of the documentation in the `llms.txt` format.
const INDEX_HEAD: &str = "# Rollcall\n\n\
    > Rollcall is a WebSocket server for presence, pub/sub messaging and shared room state, with clients for \
    JavaScript, Python and Rust.\n";

/// A table of contents in mdBook's format, with links that are relative to the repository root.
pub(crate) struct Contents(String);

impl Contents {
    pub(crate) fn read(root: &Path, file: &str) -> Result<Self> {
        Ok(Self(relink(&read(root, file)?, |link| Some(resolve(file, link)))))
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }

    pub(crate) fn lists(&self, page: &str) -> bool {
        self.0.contains(&format!("]({page})"))
    }

    /// Lists the pages by section, in the format of `llms.txt`. `link` returns a page's link, or
    /// `None` to omit it.
    pub(crate) fn index(&self, link: impl Fn(&str) -> Option<String>) -> String {
        let (mut index, mut heading) = (INDEX_HEAD.to_owned(), Some("Overview"));
        // The first line is a title that mdBook ignores.
        for line in self.0.lines().skip(1) {
            if let Some(section) = line.strip_prefix("# ") {
                heading = Some(section);
            } else if let Some((title, page)) = line.split_once("](")
                && let Some(link) = link(page.trim_end_matches(')'))
            {
                index.extend(heading.take().map(|it| format!("\n## {it}\n\n")));
                index += &format!("- {}]({link})\n", title.trim_start_matches([' ', '-']));
            }
        }
        index
    }
}

/// A client package's `README.md` and `docs` directory, with the common pages, its `own` pages and
/// an index.
///
/// Links to anything else become plain text and images are dropped, because a reader may have only
/// the package.
pub(crate) fn for_package(root: &Path, readme: &str, own: &[&str]) -> Result<Files> {
    let pages = [&COMMON, own].concat();
    let mut files = Files::new();
    for page in pages.iter().copied().chain([readme]) {
        let name = if page == readme { "README.md" } else { page };
        let to_root = "../".repeat(name.matches('/').count());
        let text = relink(&read(root, page)?, |link| {
            let file = link.split('#').next().unwrap_or_default();
            let (target, anchor) = (resolve(page, file), &link[file.len()..]);
            if target == readme {
                Some(format!("{to_root}README.md{anchor}"))
            } else if page == readme && pages.contains(&target.as_str()) {
                Some(target + anchor)
            } else {
                (file.is_empty() || pages.contains(&target.as_str())).then(|| link.to_owned())
            }
        });
        files.insert(name.to_owned(), text.into_bytes());
    }
    let link = |page: &str| Some(page.strip_prefix("docs/")?.to_owned());
    let index = Contents::read(root, MANUAL)?.index(|it| link(it).filter(|_| pages.contains(&it)));
    let note =
        "\nThe other pages that these mention are in the `docs` directory of Rollcall's source.\n";
    files.insert("docs/README.md".to_owned(), (index + note).into_bytes());
    Ok(files)
}

fn read(root: &Path, file: &str) -> Result<String> {
    Ok(fs::read_to_string(root.join(file)).map_err(|e| format!("{file}: {e}"))?)
}

/// The path from the repository root to the target of a relative link in `page`.
fn resolve(page: &str, link: &str) -> String {
    let mut path: Vec<_> = page.split('/').collect();
    path.pop();
    for part in link.split('/') {
        match part {
            ".." => drop(path.pop()),
            part => path.push(part),
        }
    }
    path.join("/")
}

/// Replaces the target of each relative link and image. Where `change` returns `None`, a link
/// becomes its text and an image is dropped.
fn relink(page: &str, change: impl Fn(&str) -> Option<String>) -> String {
    // The pattern also matches whole code blocks and code spans, which are then left unchanged.
    // Text inside them that looks like a link is therefore never rewritten.
    static LINK: LazyLock<Regex> = LazyLock::new(|| {
        let link = r"(?<image>!?)\[(?<text>(?:[^\[\]`]|`[^`]*`)*)\]\((?<target>[^:) ]+)\)";
        Regex::new(&format!("(?ms)^ *```.*?^ *```|`[^`]*`|{link}")).expect("the pattern is valid")
    });
    let replace = |found: &Captures<'_>| match found.name("target").map(|it| change(it.as_str())) {
        Some(Some(target)) => format!("{}[{}]({target})", &found["image"], &found["text"]),
        Some(None) if found["image"].is_empty() => found["text"].to_owned(),
        Some(None) => String::new(),
        None => found[0].to_owned(),
    };
    LINK.replace_all(page, replace).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_resolve_from_the_repository_root() {
        assert_eq!(resolve(MANUAL, "a/b.md"), "docs/a/b.md");
        assert_eq!(resolve(CONTRIBUTORS, "../../c.md"), "c.md");
    }

    #[test]
    fn relinking_keeps_code_and_external_links_and_drops_images() {
        let kept = "[a](a.md) `b[0](c)` [d](https://d.example)\n```js\ne[`f`](g);\n```\n";
        let page = format!("{kept}[two\nlines](h.md#i), [`j[]`](j.md)![k](k.png).");
        let relinked = relink(&page, |link| (link == "a.md").then(|| link.to_owned()));
        assert_eq!(relinked, format!("{kept}two\nlines, `j[]`."));
    }

    #[test]
    fn an_index_has_a_flat_list_for_each_section_with_pages() {
        let text =
            "# Summary\n\n[A](a.md)\n\n# B\n\n- [C](c.md)\n\n# D\n\n- [E](e.md)\n  - [F](f.md)\n";
        let index = Contents(text.to_owned()).index(|it| (it != "c.md").then(|| it.to_owned()));
        let lists = "\n## Overview\n\n- [A](a.md)\n\n## D\n\n- [E](e.md)\n- [F](f.md)\n";
        assert_eq!(index, format!("{INDEX_HEAD}{lists}"));
    }

    #[test]
    fn internals_are_only_in_the_contributors_book() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let [manual, contributors] =
            [MANUAL, CONTRIBUTORS].map(|file| Contents::read(&root, file).expect("it exists"));
        assert!(!manual.text().contains("internals/") && manual.lists("docs/quickstart.md"));
        // A user page must not escape the manual's word limit by moving into the other table of
        // contents.
        let mut links = contributors.text().split("](").skip(1);
        assert!(links.next().is_some_and(|it| it.starts_with("CONTRIBUTING.md)")));
        assert_eq!(links.find(|it| !it.starts_with("docs/internals/")), None);
    }
}
