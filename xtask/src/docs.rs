//! `cargo xtask docs`: builds the searchable site with mdBook, into `target/site`.
//!
//! The pages are written for GitHub, and lie all over the repository. This task copies them into one folder in the same
//! layout, so their relative links still work. It also copies the examples and configuration files that they link.
//! Any other link, such as one to a folder, would be dead on the site, so only its text remains.
//!
//! Deliberately absent: a check of the links, which `cargo xtask tidy` makes.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::process::Command;

use pulldown_cmark::{Event, Tag, TagEnd};

use crate::binaries::{stdout_of, workspace};
use crate::failure::Failure;
use crate::tidy::{Repository, follow, parse};

/// mdBook copies its first page to `index.html` without adjusting the links, so that page must be in the root folder.
const HOME: &str = "README.md";
const CONTENTS: &str = "docs/README.md";
const OUT: &str = "target/site";

pub(crate) fn run() -> Result<(), Failure> {
    if Command::new("mdbook").arg("--version").output().is_err() {
        return Err(Failure::new(
            "mdbook is missing; run `cargo install --locked mdbook@0.5.2`, or install it from conda-forge",
        ));
    }
    let root = workspace();
    let repository = Repository::read(&root)?;
    let site = Site::read(&repository)?;

    let book = tempfile::tempdir().map_err(Failure::io("creating a temporary directory"))?;
    let stage = |file: &str, bytes: &[u8]| {
        let path = book.path().join(file);
        fs::create_dir_all(path.parent().expect("the path is inside the book"))
            .and_then(|()| fs::write(&path, bytes))
            .map_err(Failure::io(path.display()))
    };
    stage("book.toml", include_bytes!("../site/book.toml"))?;
    stage("site.css", include_bytes!("../site/site.css"))?;
    stage("src/SUMMARY.md", site.summary.as_bytes())?;
    for file in &site.files {
        let bytes = match repository.text(file) {
            Some(text) if file.ends_with(".md") => site.without_dead_links(file, text).into_bytes(),
            _ => fs::read(root.join(file)).map_err(Failure::io(file))?,
        };
        stage(&format!("src/{file}"), &bytes)?;
    }

    stdout_of(
        Command::new("mdbook")
            .arg("build")
            .arg(book.path())
            .arg("--dest-dir")
            .arg(root.join(OUT)),
    )?;
    println!("Open {OUT}/index.html in a browser.");
    Ok(())
}

#[derive(Debug)]
struct Site {
    /// The table of contents in the form of mdBook's `SUMMARY.md`.
    summary: String,
    /// The pages, images and linked files, by their paths from the root.
    files: BTreeSet<String>,
}

impl Site {
    /// In [`CONTENTS`], each `## heading` begins a part, and each list item that starts with a link is a page.
    fn read(repository: &Repository) -> Result<Site, Failure> {
        let mut summary = format!("[idemd]({HOME})\n");
        let mut files = BTreeSet::from([HOME.to_owned(), CONTENTS.to_owned()]);
        for line in repository.text(CONTENTS).unwrap_or_default().lines() {
            if let Some(part) = line.strip_prefix("## ") {
                summary += &format!("\n# {part}\n\n");
            } else if let Some((indent, title, link)) = list_item(line) {
                let page = follow(CONTENTS, link)
                    .filter(|page| repository.text(page).is_some())
                    .ok_or_else(|| Failure::new(format!("{CONTENTS} lists {link}, which does not exist")))?;
                summary += &format!("{indent}* [{title}]({page})\n");
                files.insert(page);
            }
        }
        summary += &format!("\n---\n\n[All pages]({CONTENTS})\n");

        for (file, _) in repository.files("docs/") {
            if file.ends_with(".md") && !files.contains(file) {
                return Err(Failure::new(format!(
                    "{file} is not in the table of contents; add it to {CONTENTS}"
                )));
            }
            files.insert(file.to_owned());
        }
        for page in files.clone().iter().filter(|file| file.ends_with(".md")) {
            let linked = links(repository.text(page).unwrap_or_default()).into_iter();
            let targets = linked.filter_map(|link| follow(page, &link.destination));
            files.extend(targets.filter(|file| !file.ends_with(".md") && repository.text(file).is_some()));
        }
        Ok(Site { summary, files })
    }

    /// The `text` of `page`, in which each link to a file outside the site is replaced by its label.
    fn without_dead_links(&self, page: &str, text: &str) -> String {
        let mut rewritten = text.to_owned();
        // Going backwards keeps the remaining offsets valid.
        for link in links(text).into_iter().rev() {
            let (path, _) = link
                .destination
                .split_once('#')
                .unwrap_or((&link.destination, ""));
            let is_relative = !path.is_empty() && !path.contains(':');
            if is_relative && follow(page, path).is_some_and(|target| !self.files.contains(&target)) {
                rewritten.replace_range(link.whole, &text[link.label]);
            }
        }
        rewritten
    }
}

/// Splits `  * [title](link) description` into the indent, the title and the link.
fn list_item(line: &str) -> Option<(&str, &str, &str)> {
    let (indent, rest) = line.split_once("* [")?;
    let (title, rest) = rest.split_once("](")?;
    let (link, _) = rest.split_once(')')?;
    indent.trim().is_empty().then_some((indent, title, link))
}

/// The ranges are byte offsets in the page.
struct Link {
    whole: Range<usize>,
    /// The text between the first pair of brackets.
    label: Range<usize>,
    destination: String,
}

fn links(text: &str) -> Vec<Link> {
    let mut links = Vec::new();
    let mut open: Option<Link> = None;
    for (event, span) in parse(text).into_offset_iter() {
        match (event, &mut open) {
            (Event::Start(Tag::Link { dest_url, .. }), _) => {
                open = Some(Link {
                    label: span.start + 1..span.start + 1,
                    whole: span,
                    destination: dest_url.into_string(),
                });
            }
            (Event::End(TagEnd::Link), _) => links.extend(open.take()),
            (_, Some(link)) => link.label.end = span.end,
            (_, None) => {}
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str =
        "# Docs\nSee **this** [page](a.md).\n## Start\n* [A](a.md) (first)\n  * [Go](../go/README.md)\n";

    fn site(contents: &str) -> Result<Site, Failure> {
        Site::read(&Repository::of(&[
            (CONTENTS, contents),
            ("docs/a.md", ""),
            ("docs/images/a.svg", ""),
            ("go/README.md", "[linked](example.go)"),
            ("go/example.go", ""),
            ("go/main.go", ""),
        ]))
    }

    #[test]
    fn the_list_of_pages_becomes_the_summary() {
        assert_eq!(
            site(LIST).unwrap().summary,
            "[idemd](README.md)\n\n# Start\n\n* [A](docs/a.md)\n  * [Go](go/README.md)\n\n---\n\n[All pages](docs/README.md)\n"
        );
    }

    #[test]
    fn an_unlisted_or_missing_page_is_an_error() {
        let error = |contents| site(contents).unwrap_err().to_string();
        assert!(error("").starts_with("docs/a.md is not in the table of contents"));
        assert!(error("* [B](b.md)").contains("lists b.md, which does not exist"));
    }

    #[test]
    fn only_links_that_leave_the_site_change() {
        let site = site(LIST).unwrap();
        let inside = "[a](../docs/a.md#x) [b](#x) [f](example.go) [c](https://a.example) [d](../docs/images/a.svg) `[e](main.go)`";
        assert_eq!(site.without_dead_links("go/README.md", inside), inside);
        assert_eq!(
            site.without_dead_links(
                "go/README.md",
                "[the `main` *file*](main.go#L3) [b]\n\n[b]: ../go/"
            ),
            "the `main` *file* b\n\n[b]: ../go/"
        );
    }
}
