//! Unused dependencies of each crate, unused entries of `[workspace.dependencies]`, and dependencies that lead upwards.
//!
//! The check for use searches the text for the crate's name, as cargo-machete does. A local module of the same name can
//! therefore hide an unused dependency.

use std::collections::BTreeSet;

use toml_edit::{Document, Item};

use super::finding::{Finding, Place};
use super::repository::Repository;
use crate::failure::Failure;

/// Each table of a manifest, and the prefix of the files that must use its entries.
const TABLES: [(&str, &str); 3] = [
    ("dependencies", "src/"),
    ("dev-dependencies", ""),
    ("build-dependencies", "build.rs"),
];

pub(super) fn check(repository: &Repository) -> Result<Vec<Finding>, Failure> {
    let mut findings = Vec::new();
    let mut inherited = BTreeSet::new();
    for member in repository.members()? {
        let file = format!("{member}/Cargo.toml");
        let manifest = repository.manifest(&file)?;
        for (table, users) in TABLES {
            let users = format!("{member}/{users}");
            for (name, entry, place) in entries(&file, &manifest, manifest.get(table)) {
                if entry.get("workspace").is_some() {
                    inherited.insert(name.to_owned());
                }
                let word = name.replace('-', "_");
                let mut files = repository.files(&users);
                if !files.any(|(file, text)| file.ends_with(".rs") && uses(text, &word)) {
                    findings.push(
                        place.finding(format!("{users} does not use {name}; remove it from [{table}]")),
                    );
                }
            }
        }
    }
    let manifest = repository.manifest("Cargo.toml")?;
    for (name, _, place) in entries("Cargo.toml", &manifest, manifest["workspace"].get("dependencies")) {
        if !inherited.contains(name) {
            findings.push(place.finding(format!(
                "no crate uses {name}; remove it from [workspace.dependencies]"
            )));
        }
    }
    Ok(findings)
}

/// The libraries in `crates/` lie below the programs and `replica`, so neither they nor their tests may depend on those.
pub(super) fn check_direction(repository: &Repository) -> Result<Vec<Finding>, Failure> {
    let (lower, upper): (Vec<_>, Vec<_>) = repository
        .members()?
        .into_iter()
        .partition(|member| member == "protocol" || member.starts_with("crates/"));
    let mut upper_names = BTreeSet::new();
    for member in upper {
        let manifest = repository.manifest(&format!("{member}/Cargo.toml"))?;
        let name = manifest
            .get("package")
            .and_then(|package| package.get("name")?.as_str());
        upper_names.extend(name.map(str::to_owned));
    }
    let mut findings = Vec::new();
    for member in lower {
        let file = format!("{member}/Cargo.toml");
        let manifest = repository.manifest(&file)?;
        for (table, _) in TABLES {
            for (name, _, place) in entries(&file, &manifest, manifest.get(table)) {
                if upper_names.contains(name) {
                    findings.push(place.finding(format!(
                        "{name} lies above {member}; move the shared code into protocol or crates/"
                    )));
                }
            }
        }
    }
    Ok(findings)
}

fn entries<'a>(
    file: &str,
    manifest: &Document<&str>,
    table: Option<&'a Item>,
) -> Vec<(&'a str, &'a Item, Place)> {
    let Some(table) = table.and_then(Item::as_table) else {
        return Vec::new();
    };
    let place = |name| {
        let span = table.key(name).and_then(|key| key.span());
        Place::at_offset(file, manifest.raw(), span.map_or(0, |span| span.start))
    };
    table
        .iter()
        .map(|(name, entry)| (name, entry, place(name)))
        .collect()
}

/// Whether a path in `text` starts with `name`. Comments count, because they contain the documentation tests.
fn uses(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(start, _)| {
        let (before, after) = (&text[..start], &text[start + name.len()..]);
        let inner = before.strip_suffix("::").unwrap_or(before);
        let is_first = !inner.ends_with(|letter: char| letter.is_alphanumeric() || letter == '_');
        is_first && after.starts_with("::") || before.ends_with("use ") && after.starts_with([';', ' '])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(manifest: &str, source: &str, test: &str) -> Vec<Finding> {
        let root = "[workspace]\nmembers = ['c']\n[workspace.dependencies]\na-b = '1'";
        let files = [
            ("Cargo.toml", root),
            ("c/Cargo.toml", manifest),
            ("c/src/lib.rs", source),
            ("c/tests/t.rs", test),
        ];
        check(&Repository::of(&files)).unwrap()
    }

    #[test]
    fn a_dependency_needs_a_path_in_src() {
        let manifest = "[dependencies]\na-b.workspace = true";
        for source in [
            "use a_b::X;",
            "pub use a_b;",
            "use a_b as c;",
            "fn f() { ::a_b::f() }",
        ] {
            assert_eq!(findings(manifest, source, ""), [""; 0], "{source}");
        }
        for source in [
            "",
            "let a_b = 1;",
            "use crate::a_b::X;",
            "use not_a_b::X;",
            "use a_b_c;",
        ] {
            let expected = "c/Cargo.toml:2: c/src/ does not use a-b; remove it from [dependencies]";
            assert_eq!(findings(manifest, source, "use a_b::X;"), [expected], "{source}");
        }
    }

    #[test]
    fn a_dev_dependency_needs_a_path_in_any_file() {
        let manifest = "[dev-dependencies]\na-b = { workspace = true }";
        assert_eq!(findings(manifest, "", "use a_b::X;"), [""; 0]);
        assert_eq!(findings(manifest, "", "").len(), 1);
    }

    #[test]
    fn no_dependency_leads_upwards() {
        let files = [
            (
                "Cargo.toml",
                "[workspace]\nmembers = ['protocol', 'crates/c', 'replica']",
            ),
            ("protocol/Cargo.toml", "[package]\nname = 'p'"),
            (
                "crates/c/Cargo.toml",
                "[package]\nname = 'c'\n[dependencies]\np = '1'\nr = '1'",
            ),
            (
                "replica/Cargo.toml",
                "[package]\nname = 'r'\n[dependencies]\nc = '1'",
            ),
        ];
        assert_eq!(
            check_direction(&Repository::of(&files)).unwrap(),
            ["crates/c/Cargo.toml:5: r lies above crates/c; move the shared code into protocol or crates/"]
        );
    }

    #[test]
    fn a_workspace_entry_needs_a_crate_that_inherits_it() {
        assert_eq!(
            findings("[dependencies]\na-b = '1'", "use a_b::X;", ""),
            ["Cargo.toml:4: no crate uses a-b; remove it from [workspace.dependencies]"]
        );
    }
}
