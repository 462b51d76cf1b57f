//! Resolves the paths in a crate's `src/` to imports between the children of each folder.
//!
//! A folder's own file (`lib.rs`, `mod.rs`, or `a.rs` beside `a/`) is one of its children. Its re-exports are not
//! imports. A path through such a re-export imports from the child that defines the item.

use std::collections::BTreeMap;

use super::finding::Place;
use super::repository::Repository;
use super::source::{Kind, Mention, Module, Scanner, Segments, join};
use crate::failure::Failure;

/// `use a::a` can refer to itself, so the resolution of a name needs a limit.
const ALIASES_MAX: usize = 8;

/// Module `from` imports from module `to`. Each is either `folder` itself or a child of it.
pub(super) struct Edge<'a> {
    pub(super) folder: &'a [String],
    pub(super) from: &'a [String],
    pub(super) to: &'a [String],
    pub(super) mention: &'a Mention,
}

/// The modules of one crate, without its tests.
pub(super) struct Imports(BTreeMap<Segments, Module>);

impl Imports {
    pub(super) fn of_crate(repository: &Repository, member: &str) -> Result<Imports, Failure> {
        let src = format!("{member}/src/");
        let has_library = repository.text(&format!("{src}lib.rs")).is_some();
        let mut scanner = Scanner::default();
        for (file, text) in repository.files(&src) {
            let module = match file[src.len()..].strip_suffix(".rs") {
                None => continue,
                // A binary beside a library is a separate crate, which no module can import.
                Some(name) if name.starts_with("bin/") || name == "main" && has_library => continue,
                Some("lib" | "main") => Vec::new(),
                Some(name) => name
                    .trim_end_matches("/mod")
                    .split('/')
                    .map(str::to_owned)
                    .collect(),
            };
            let scanned = scanner.add_file(&module, file, text);
            scanned
                .map_err(|error| Failure::new(format!("{file}:{}: {error}", error.span().start().line)))?;
        }
        Ok(Imports(scanner.finish()))
    }

    /// Each path, and the module that mentions it.
    pub(super) fn mentions(&self) -> impl Iterator<Item = (&Segments, &Mention)> {
        let modules = self.0.iter();
        modules.flat_map(|(path, module)| module.mentions.iter().map(move |mention| (path, mention)))
    }

    pub(super) fn edges(&self) -> impl Iterator<Item = Edge<'_>> {
        self.mentions().filter_map(|(source, mention)| {
            // A single word is a local name, unless a `use` introduced it.
            if matches!(&mention.path[..], [word] if !self.0[source].names.contains_key(word)) {
                return None;
            }
            let (target, _) = self
                .0
                .get_key_value(&self.resolve(source, source, &mention.path, 0)?)?;
            let depth = source.iter().zip(target).take_while(|(a, b)| a == b).count();
            let [from, to] = [source, target].map(|path| &path[..path.len().min(depth + 1)]);
            let folder = &source[..depth];
            let is_facade = mention.kind == Kind::Reexport && from == folder;
            (from != to && !is_facade).then_some(Edge {
                folder,
                from,
                to,
                mention,
            })
        })
    }

    /// The imports of a whole module of this crate, such as `use super::*`.
    pub(super) fn globs(&self) -> impl Iterator<Item = &Place> {
        self.mentions()
            .filter_map(|(source, mention)| match &mention.path[..] {
                [.., name, star] if star == "*" && name.starts_with(char::is_lowercase) => self
                    .resolve(source, source, &mention.path, 0)
                    .map(|_| &mention.place),
                _ => None,
            })
    }

    /// Follows `path` from `scope` until it ends or leaves the ancestors of `source`. Another crate yields `None`.
    fn resolve(
        &self,
        source: &[String],
        scope: &[String],
        path: &[String],
        aliases: usize,
    ) -> Option<Segments> {
        let mut current = scope.to_vec();
        for (index, segment) in path.iter().enumerate() {
            if !source.starts_with(&current) {
                break;
            }
            let child = join(&current, segment);
            let alias = self
                .0
                .get(&current)?
                .names
                .get(segment)
                .filter(|_| aliases < ALIASES_MAX);
            match (segment.as_str(), alias) {
                ("crate", _) => current.clear(),
                ("super", _) => drop(current.pop()),
                ("self", _) => {}
                _ if self.0.contains_key(&child) => current = child,
                (_, Some(alias)) => {
                    return self.resolve(
                        source,
                        &current,
                        &[alias, &path[index + 1..]].concat(),
                        aliases + 1,
                    );
                }
                _ if index == 0 => return None,
                _ => break,
            }
        }
        Some(current)
    }
}
