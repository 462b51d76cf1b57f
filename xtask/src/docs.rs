//! `cargo xtask docs`: builds the searchable site with mdBook, into `target/site`.
//!
//! The pages are written for GitHub, and lie all over the repository. This task copies them into one folder in the same
//! layout, so their relative links still work. It also copies the examples and configuration files that they link.
//! Any other link, such as one to a folder, becomes a link to the repository.
//!
//! Deliberately absent: a check of the links, which `cargo xtask tidy` makes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use pulldown_cmark::{Event, LinkType, Tag};

use crate::binaries::{stdout_of, workspace};
use crate::failure::Failure;
use crate::tidy::{Repository, follow, parse};

/// mdBook copies its first page to `index.html` without adjusting the links, so that page must be in the root folder.
const HOME: &str = "README.md";
const CONTENTS: &str = "docs/README.md";
const OUT: &str = "target/site";
const SOURCE_URL: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main");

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
            Some(text) if file.ends_with(".md") => site.with_source_urls(file, text).into_bytes(),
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
            let linked = links(repository.text(page).unwrap_or_default()).into_values();
            let targets = linked.filter_map(|link| follow(page, &link));
            files.extend(targets.filter(|file| !file.ends_with(".md") && repository.text(file).is_some()));
        }
        Ok(Site { summary, files })
    }

    /// The `text` of `page`, in which each link to a file outside the site leads to the repository.
    fn with_source_urls(&self, page: &str, text: &str) -> String {
        let mut rewritten = text.to_owned();
        // Going backwards keeps the remaining offsets valid.
        for (start, link) in links(text).into_iter().rev() {
            let (path, _) = link.split_once('#').unwrap_or((&link, ""));
            let is_relative = !path.is_empty() && !path.contains(':');
            if is_relative
                && let Some(target) = follow(page, path)
                && !self.files.contains(&target)
            {
                rewritten.replace_range(start..start + path.len(), &format!("{SOURCE_URL}/{target}"));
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

/// The destination of each link, by its byte offset in `text`.
fn links(text: &str) -> BTreeMap<usize, String> {
    let parser = parse(text);
    let mut spans = Vec::new();
    for (_, definition) in parser.reference_definitions().iter() {
        spans.push((definition.span.clone(), definition.dest.to_string()));
    }
    for (event, span) in parser.into_offset_iter() {
        if let Event::Start(Tag::Link {
            link_type: LinkType::Inline,
            dest_url,
            ..
        }) = event
        {
            spans.push((span, dest_url.into_string()));
        }
    }
    // The link's text can repeat the destination, so the search begins at the end.
    spans
        .into_iter()
        .filter_map(|(span, link)| Some((span.start + text[span].rfind(&link)?, link)))
        .collect()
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
        assert_eq!(site.with_source_urls("go/README.md", inside), inside);
        assert_eq!(
            site.with_source_urls("go/README.md", "[main.go#L3](main.go#L3) [b]\n\n[b]: ../go/"),
            format!("[main.go#L3]({SOURCE_URL}/go/main.go#L3) [b]\n\n[b]: {SOURCE_URL}/go")
        );
    }
}
