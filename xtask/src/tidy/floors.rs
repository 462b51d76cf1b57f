//! The server's floors. The table in ARCHITECTURE.md is the only list of them, so the page cannot become outdated.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Finding, Place};
use super::imports::Imports;
use super::repository::Repository;
use super::source::Kind;

pub(super) const CRATE: &str = "server";
const PAGE: &str = "ARCHITECTURE.md";
const HEADING: &str = "## The server's floors";

struct Floor {
    number: u32,
    row: Place,
}

pub(super) fn check(repository: &Repository, imports: &Imports) -> Vec<Finding> {
    let floors = read_table(repository.text(PAGE).unwrap_or_default());
    if floors.is_empty() {
        return vec![
            Place::new(PAGE, 1).finding(format!("the table under \"{HEADING}\" is missing; restore it")),
        ];
    }
    let mut findings = check_folders(repository, &floors);
    findings.extend(check_imports(imports, &floors));
    for (module, mention) in imports.mentions() {
        let is_impl_core =
            mention.kind == Kind::Impl && mention.path.last().is_some_and(|name| name == "Core");
        if is_impl_core && module.first().is_none_or(|folder| folder != "core") {
            findings.push(
                mention
                    .place
                    .finding("`impl Core` is outside core/; move the block into core/"),
            );
        }
    }
    findings
}

/// The floor of each folder, from rows such as ``| 6 | `conn/`, `metrics/` | text |``.
fn read_table(page: &str) -> BTreeMap<&str, Floor> {
    let section = page
        .lines()
        .zip(1..)
        .skip_while(|(text, _)| *text != HEADING)
        .skip(1);
    let mut floors = BTreeMap::new();
    for (text, line) in section.take_while(|(text, _)| !text.starts_with("## ")) {
        if let ["", number, folders, ..] = text.split('|').collect::<Vec<_>>()[..]
            && let Ok(number) = number.trim().parse()
        {
            for folder in folders.split(',') {
                let row = Place::new(PAGE, line);
                floors.insert(folder.trim_matches([' ', '`', '/']), Floor { number, row });
            }
        }
    }
    floors
}

/// Compares the table with the entries of `src/`, in both directions.
fn check_folders(repository: &Repository, floors: &BTreeMap<&str, Floor>) -> Vec<Finding> {
    let src = format!("{CRATE}/src/");
    let mut findings = Vec::new();
    let mut folders = BTreeSet::new();
    for (file, _) in repository.files(&src) {
        let name = &file[src.len()..];
        let message = match name.split_once('/') {
            None if name != "lib.rs" && name != "main.rs" => {
                "the file has no floor; move it into a folder".into()
            }
            Some((folder, _)) if folders.insert(folder) && !floors.contains_key(folder) => {
                format!("{folder}/ has no floor; move its files, or add it to the table in {PAGE}")
            }
            _ => continue,
        };
        findings.push(Place::new(file, 1).finding(message));
    }
    for (folder, floor) in floors.iter().filter(|(folder, _)| !folders.contains(*folder)) {
        findings.push(
            floor
                .row
                .finding(format!("{src}{folder}/ does not exist; remove it from the table")),
        );
    }
    findings
}

/// Reports each file once per imported folder. `check_folders` reports the modules that have no floor.
fn check_imports(imports: &Imports, floors: &BTreeMap<&str, Floor>) -> Vec<Finding> {
    let number = |folder: &String| floors.get(folder.as_str()).map(|floor| floor.number);
    let mut shown = BTreeSet::new();
    let edges = imports.edges().filter(|edge| edge.folder.is_empty());
    edges
        .filter_map(|edge| {
            let from = edge.from.first()?;
            let own = number(from)?;
            let target = match edge.to.first() {
                None => "lib.rs".to_owned(),
                Some(to) => format!("{to}/ (floor {})", number(to).filter(|&other| other >= own)?),
            };
            let place = &edge.mention.place;
            let message =
                format!("{from}/ (floor {own}) imports from {target}; move the item to a lower floor");
            shown
                .insert((&place.file, edge.to))
                .then(|| place.finding(message))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings after `file` is added to a server without findings.
    fn findings(file: &str, text: &str) -> Vec<Finding> {
        let page = "## The server's floors\n| floor | folder |\n| 2 | `core/`, `conn/` | a |\n| 1 | `os/` | b |\n\
                    ## Next\n| 3 | `step/` |";
        let repository = Repository::of(&[
            (PAGE, page),
            ("server/src/lib.rs", "pub use conn::Conn; struct Root;"),
            ("server/src/main.rs", ""),
            ("server/src/core/mod.rs", "use crate::os::Clock; impl Core {}"),
            ("server/src/conn/mod.rs", ""),
            ("server/src/os/mod.rs", ""),
            (file, text),
        ]);
        check(&repository, &Imports::of_crate(&repository, CRATE).unwrap())
    }

    #[test]
    fn a_folder_imports_only_from_lower_floors() {
        assert_eq!(findings("server/src/conn/a.rs", "use crate::os::Clock;"), [""; 0]);
        assert_eq!(
            findings("server/src/os/a.rs", "\nuse crate::Conn;\nfn f(_: Conn) {}"),
            [
                "server/src/os/a.rs:2: os/ (floor 1) imports from conn/ (floor 2); move the item to a lower floor"
            ]
        );
        assert_eq!(
            findings("server/src/conn/a.rs", "use crate::core::Core;").len(),
            1
        );
        assert_eq!(findings("server/src/conn/a.rs", "use crate::Root;").len(), 1);
    }

    #[test]
    fn the_table_and_the_folders_must_agree() {
        assert!(findings("server/src/loose.rs", "")[0].contains("the file has no floor"));
        assert!(findings("server/src/new/mod.rs", "")[0].contains("new/ has no floor"));
        assert!(findings(PAGE, "")[0].contains("is missing"));
        let page = format!("{HEADING}\n| 2 | `core/`, `conn/`, `gone/` |\n| 1 | `os/` |");
        assert!(findings(PAGE, &page)[0].starts_with("ARCHITECTURE.md:2: server/src/gone/ does not exist"));
    }

    #[test]
    fn only_core_implements_core() {
        for text in ["impl Core {}", "impl<T> From<T> for other::Core {}"] {
            assert!(
                findings("server/src/conn/a.rs", text)[0].contains("`impl Core`"),
                "{text}"
            );
        }
        assert_eq!(
            findings("server/src/conn/a.rs", "impl From<Core> for CoreView {}"),
            [""; 0]
        );
    }
}
