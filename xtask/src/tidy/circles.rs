//! Import circles. The files and subfolders of a folder form none. The folder's own file counts as one of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::finding::Finding;
use super::imports::{Edge, Imports};

/// The first edge between each pair of a folder's children.
type Graph<'a> = BTreeMap<(&'a [String], &'a [String]), Edge<'a>>;

pub(super) fn check(imports: &Imports) -> Vec<Finding> {
    let mut folders: BTreeMap<_, Graph<'_>> = BTreeMap::new();
    for edge in imports.edges() {
        folders
            .entry(edge.folder)
            .or_default()
            .entry((edge.from, edge.to))
            .or_insert(edge);
    }
    let globs = imports.globs();
    let mut findings: Vec<_> = globs
        .map(|place| place.finding("a glob import can hide a circle; import each item by name"))
        .collect();
    for graph in folders.values() {
        let mut shown = BTreeSet::new();
        for (pair, edge) in graph {
            if !shown.contains(pair)
                && let Some(circle) = shortest_circle(graph, edge)
            {
                shown.extend(circle.iter().map(|edge| (edge.from, edge.to)));
                findings.push(describe(&circle));
            }
        }
    }
    findings
}

/// A breadth-first search for the way back to the start of `first`.
fn shortest_circle<'a>(graph: &'a Graph<'a>, first: &'a Edge<'a>) -> Option<Vec<&'a Edge<'a>>> {
    let mut seen = BTreeSet::from([first.to]);
    let mut ways = VecDeque::from([vec![first]]);
    while let Some(way) = ways.pop_front() {
        let end = way.last()?.to;
        if end == first.from {
            return Some(way);
        }
        for edge in graph
            .values()
            .filter(|edge| edge.from == end && seen.insert(edge.to))
        {
            ways.push_back([&way[..], &[edge]].concat());
        }
    }
    None
}

fn describe(circle: &[&Edge<'_>]) -> Finding {
    let name = |module: &[String]| {
        if module.is_empty() {
            "crate".to_owned()
        } else {
            module.join("::")
        }
    };
    let steps = circle
        .iter()
        .map(|edge| format!(" -> {} ({})", name(edge.to), edge.mention.place));
    circle[0].mention.place.finding(format!(
        "import circle {}{}; move the shared item into the lower module",
        name(circle[0].from),
        steps.collect::<String>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repository::Repository;

    fn findings(files: &[(&str, &str)]) -> Vec<Finding> {
        check(&Imports::of_crate(&Repository::of(files), "c").unwrap())
    }

    /// The number of findings if `b` imports from `a`, and `a` consists of `text`.
    fn count_with_a(text: &str) -> usize {
        let lib = "mod a; mod b; pub use a::A; pub use b::{B, Old as New};";
        findings(&[
            ("c/src/lib.rs", lib),
            ("c/src/a.rs", text),
            ("c/src/b.rs", "use crate::a::A;"),
        ])
        .len()
    }

    #[test]
    fn a_circle_is_shown_once_with_a_line_per_edge() {
        let found = findings(&[
            ("c/src/lib.rs", ""),
            ("c/src/a.rs", "use crate::b::B;"),
            ("c/src/b/mod.rs", ""),
            ("c/src/b/inner.rs", "use crate::{\n    d::D,\n};"),
            ("c/src/d.rs", "\n\nfn f() { super::a::f() }"),
        ]);
        let expected = "c/src/a.rs:1: import circle a -> b (c/src/a.rs:1) -> d (c/src/b/inner.rs:2) \
                        -> a (c/src/d.rs:3); move the shared item into the lower module";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn every_form_of_a_path_is_an_import() {
        for text in [
            "use crate::b::{self};",
            "pub use super::b::B;",
            "use crate::B;",
            "fn f(_: crate::New) {}",
            "use crate as root; fn f() { root::b::f() }",
            "fn f() { assert!(g(0..crate::b::MAX)) }",
            "macro_rules! m { () => { $crate::b::f() } }",
            "#[arg(default_value_t = crate::b::MAX)] struct A;",
            "mod inner { use super::super::b::B; }",
            "#[cfg(not(test))] use crate::b::B;",
            "#[cfg(test)] fn t() {} use crate::b::B;",
            "struct A { #[cfg(test)] t: u8, b: crate::b::B }",
        ] {
            assert_eq!(count_with_a(text), 1, "{text}");
        }
    }

    #[test]
    fn docs_tests_and_other_crates_are_not_imports() {
        for text in [
            "/// [`crate::b::B`]\nstruct A;",
            "#[cfg(test)] mod tests { use crate::b::B; }",
            "#[cfg(test)] pub(crate) fn t<X, Y>() -> crate::b::B {}",
            "use other::b::B; fn f(b: u8) {}",
            "mod inner { use super::b; }",
        ] {
            assert_eq!(count_with_a(text), 0, "{text}");
        }
        let found = findings(&[
            ("c/src/lib.rs", ""),
            ("c/src/a.rs", "#[cfg(test)] mod checks;"),
            ("c/src/a/checks.rs", "use crate::b::B;"),
            ("c/src/b.rs", "use crate::a::A;"),
        ]);
        assert_eq!(found, [""; 0]);
    }

    #[test]
    fn a_circle_between_the_files_of_a_folder_is_a_finding() {
        let count = |own, a, b| {
            let files = [
                ("c/src/lib.rs", ""),
                ("c/src/f/mod.rs", own),
                ("c/src/f/a.rs", a),
                ("c/src/f/b.rs", b),
            ];
            findings(&files).len()
        };
        assert_eq!(count("pub use a::A;", "", "use super::A;"), 0);
        assert_eq!(count("pub use a::A;", "use super::b::B;", "use super::A;"), 1);
        assert_eq!(count("struct Own(a::A);", "use super::Own;", ""), 1);
    }

    #[test]
    fn the_root_file_imports_an_item_only_if_it_uses_the_item() {
        let count = |lib| findings(&[("c/src/lib.rs", lib), ("c/src/a.rs", "use crate::Root;")]).len();
        assert_eq!(count("mod a; pub use a::A; struct Root;"), 0);
        assert_eq!(count("mod a; pub use a::A; struct Root(A);"), 1);
    }

    #[test]
    fn a_glob_of_an_own_module_is_a_finding() {
        let lib = "pub use a::*;\nuse a::Enum::*;\nuse other::*;";
        let found = findings(&[("c/src/lib.rs", lib), ("c/src/a.rs", "")]);
        assert_eq!(
            found,
            ["c/src/lib.rs:1: a glob import can hide a circle; import each item by name"]
        );
    }
}
