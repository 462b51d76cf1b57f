//! Dead references in Markdown files: relative links, images, anchors, and repository paths in code spans.
//!
//! Deliberately absent: URLs, because the check must work offline.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::finding::{Finding, Place};
use super::repository::Repository;

pub(super) fn check(repository: &Repository) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, text) in repository.files("").filter(|(file, _)| file.ends_with(".md")) {
        for (event, range) in parse(text).into_offset_iter() {
            let problem = match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    check_link(repository, file, &dest_url)
                }
                Event::Code(code) => code.split(' ').find_map(|word| check_path(repository, word)),
                _ => None,
            };
            findings
                .extend(problem.map(|problem| Place::at_offset(file, text, range.start).finding(problem)));
        }
    }
    findings
}

pub(crate) fn parse(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

fn check_link(repository: &Repository, file: &str, link: &str) -> Option<String> {
    if link.contains([':', '@']) {
        return None;
    }
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() {
        Some(file.to_owned())
    } else {
        follow(file, path)
    };
    let Some(target) = target.filter(|target| exists(repository, target)) else {
        return Some(format!(
            "the link's target {path} does not exist; correct the link"
        ));
    };
    let page = repository
        .text(&target)
        .filter(|_| target.ends_with(".md") && !anchor.is_empty())?;
    (!anchors(page).contains(anchor)).then(|| format!("{target} has no heading #{anchor}; correct the link"))
}

/// Checks `word` if it starts with a top-level folder. Of a pattern, only the folder before the wildcard must exist.
fn check_path(repository: &Repository, word: &str) -> Option<String> {
    let (top, _) = word.split_once('/')?;
    let path = word.split([':', '#']).next()?;
    let path = match path.split_once(['*', '{', '<']) {
        Some((fixed, _)) => fixed.rsplit_once('/')?.0,
        None => path.trim_end_matches('/'),
    };
    (!top.is_empty() && repository.has_folder(top) && !exists(repository, path))
        .then(|| format!("{path} does not exist; correct the path"))
}

fn exists(repository: &Repository, path: &str) -> bool {
    repository.text(path).is_some() || repository.has_folder(path)
}

/// The path from the root for a link in `file`, or `None` if the link leaves the repository.
pub(crate) fn follow(file: &str, link: &str) -> Option<String> {
    let mut parts: Vec<_> = if link.starts_with('/') {
        Vec::new()
    } else {
        file.split('/').collect()
    };
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// The anchors that GitHub derives from the headings of `page`.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut title = String::new();
    for event in parse(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(text) | Event::Code(text) => title += &text,
            Event::End(TagEnd::Heading(_)) => {
                let mut base = title.to_lowercase().replace(' ', "-");
                base.retain(|letter| letter.is_alphanumeric() || letter == '-' || letter == '_');
                let mut anchor = base.clone();
                let mut repeats = 0;
                while !anchors.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{base}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<Finding> {
        check(&Repository::of(&[
            (
                "README.md",
                "# The `IDEM` command, again\n# Twice\n# Twice\n```\n# comment\n```",
            ),
            ("docs/page.md", text),
            ("wal/src/lib.rs", ""),
        ]))
    }

    #[test]
    fn live_references_pass() {
        let text = "# Top\n[a](#top) [b](../README.md#the-idem-command-again) [c](/README.md#twice-1) [d](../wal/) \
                    [e](https://example.com/x) `wal/src/lib.rs:7` `wal/src/*.rs` `wal/` `other/x` `/wal/x` `[f](x)`";
        assert_eq!(findings(text), [""; 0]);
    }

    #[test]
    fn a_dead_link_is_a_finding() {
        assert_eq!(
            findings("\n[a](README.md)"),
            ["docs/page.md:2: the link's target README.md does not exist; correct the link"]
        );
        for text in [
            "![a](a.png)",
            "[a][b]\n\n[b]: b.md",
            "[a](../../README.md)",
            "[a](../wa)",
        ] {
            assert_eq!(findings(text).len(), 1, "{text}");
        }
    }

    #[test]
    fn a_dead_anchor_is_a_finding() {
        for text in [
            "[a](#twice)",
            "[a](../README.md#twice-2)",
            "[a](../README.md#comment)",
        ] {
            assert!(findings(text)[0].contains("has no heading"), "{text}");
        }
    }

    #[test]
    fn a_dead_path_in_a_code_span_is_a_finding() {
        for text in ["`wal/src/gone.rs`", "`cat wal/gone`", "`wal/gone/*.rs`"] {
            assert!(findings(text)[0].contains("correct the path"), "{text}");
        }
    }
}
