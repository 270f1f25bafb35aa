//! `cargo xtask site`: builds the documentation with mdBook into `target/site`.
//!
//! The pages are the Markdown files that a code host displays. They and the files that they link to are copied with
//! their paths intact, so links work the same in both. `docs/SUMMARY.md` orders the pages, and `docs/book.toml` has
//! the settings.

use std::fs;
use std::path::{Path, PathBuf};

use crate::process::{Result, Task};
use crate::tools;
use crate::workspace::Workspace;

/// The paths copied into the site: pages, and the files that they link to.
const PARTS: [&str; 10] = [
    "CONTRIBUTING.md",
    "SECURITY.md",
    "README.md",
    "CHANGELOG.md",
    "LICENSE-MIT",
    "LICENSE-APACHE",
    "client-python/README.md",
    "client/examples/presence.rs",
    "docs",
    "packaging",
];

pub(crate) fn run(workspace: &Workspace) -> Result {
    tools::mdbook(workspace)?;
    let [source, site] =
        ["site-source", "site"].map(|name| workspace.root.join("target").join(name));
    if source.exists() {
        fs::remove_dir_all(&source)?;
    }
    fs::create_dir_all(&source)?;
    Task::words("cp --recursive --parents --target-directory")
        .arg(source.display().to_string())
        .args(PARTS)
        .run(&workspace.root)?;
    fs::rename(source.join("docs/book.toml"), source.join("book.toml"))?;
    let summary = fs::read_to_string(source.join("docs/SUMMARY.md"))?;
    fs::write(source.join("SUMMARY.md"), rebase_links(&summary))?;
    fs::remove_file(source.join("docs/SUMMARY.md"))?;
    tools::build_book(workspace, &source, &site)?;
    check(&source, &site)?;
    eprintln!("wrote {}", site.join("index.html").display());
    Ok(())
}

/// Rewrites links that are relative to `docs` to be relative to the repository root.
fn rebase_links(page: &str) -> String {
    page.replace("](", "](docs/").replace("](docs/../", "](")
}

/// Fails with a list of all broken links and all pages missing from `docs/SUMMARY.md`.
fn check(source: &Path, site: &Path) -> Result {
    let mut errors = Vec::new();
    for page in files(source, "md")? {
        let name = page.strip_prefix(source)?.with_extension("html");
        let Ok(html) = fs::read_to_string(site.join(&name)) else {
            if page != source.join("SUMMARY.md") {
                let name = name.with_extension("md");
                errors.push(format!("{} is not in docs/SUMMARY.md", name.display()));
            }
            continue;
        };
        let page = site.join(&name);
        let text = html.split("<main>").nth(1).ok_or("mdBook's pages have a <main>")?;
        for link in links(text.split("</main>").next().unwrap_or_default()) {
            if !link_resolves(&page, link) {
                errors.push(format!("{} links to {link}, which is not there", name.display()));
            }
        }
    }
    // mdBook includes each image twice, inline and enlarged.
    errors.dedup();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}

/// The site-internal `href` and `src` targets in an HTML fragment.
fn links(html: &str) -> Vec<&str> {
    let of = |attribute| html.split(attribute).skip(1).filter_map(|rest| rest.split('"').next());
    of(" href=\"").chain(of(" src=\"")).filter(|link| !link.contains(':')).collect()
}

fn link_resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has = |anchor| fs::read_to_string(&target).is_ok_and(|html| html.contains(anchor));
    target.is_file() && (anchor.is_empty() || has(&format!(" id=\"{anchor}\"")))
}

/// Lists all files with this extension under a directory, recursively.
fn files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path, extension)?);
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_links_are_rebased_to_the_repository_root() {
        assert_eq!(rebase_links("[a](b.md) [c](../d.md)"), "[a](docs/b.md) [c](d.md)");
    }

    #[test]
    fn external_links_are_not_checked() {
        let html =
            r##"<a href="a.html#b">a</a> <img src="c.svg"> <a href="https://d.example">d</a>"##;
        assert_eq!(links(html), ["a.html#b", "c.svg"]);
    }
}
