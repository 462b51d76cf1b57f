//! Copies of the version and of the published names. The root's Cargo.toml has the originals.
//!
//! The manifests of other languages and Go's imports cannot refer to that file, so `--fix` rewrites them.

use super::finding::{Finding, Place};
use super::repository::Repository;
use crate::failure::Failure;

pub(super) struct Originals {
    version: String,
    maven_group: String,
    go_module: String,
    /// The path in go.mod. Go's compiler rejects an import that differs from it.
    go_module_in_use: String,
}

impl Originals {
    pub(super) fn read(repository: &Repository) -> Result<Originals, Failure> {
        let manifest = repository.manifest("Cargo.toml")?;
        let get = |table: &str, key: &str| {
            let value = manifest["workspace"]
                .get(table)
                .and_then(|table| table.get(key)?.as_str());
            value
                .map(String::from)
                .ok_or_else(|| Failure::new(format!("Cargo.toml has no workspace.{table}.{key}")))
        };
        let go_mod = repository.text("clients/go/go.mod").unwrap_or_default();
        let in_use = go_mod.lines().find_map(|line| line.strip_prefix("module "));
        Ok(Originals {
            version: get("package", "version")?,
            maven_group: get("metadata", "maven-group")?,
            go_module: get("metadata", "go-module")?,
            go_module_in_use: in_use
                .ok_or_else(|| Failure::new("clients/go/go.mod names no module"))?
                .into(),
        })
    }

    /// The text that `file` must have.
    pub(super) fn apply(&self, file: &str, text: &str) -> String {
        if file.ends_with("go.mod") {
            let lines = text.split_inclusive('\n').map(|line| self.with_go_version(line));
            return String::from_iter(lines).replace(&self.go_module_in_use, &self.go_module);
        }
        if file.ends_with(".go") || file.starts_with("clients/go/") {
            return text.replace(&self.go_module_in_use, &self.go_module);
        }
        let lines = Vec::from_iter(text.split_inclusive('\n'));
        let names_our_artifact = |index: usize| {
            lines
                .get(index)
                .is_some_and(|line| line.trim_start().starts_with("<artifactId>idemd-"))
        };
        let rewrite = |index: usize, line: &str| {
            let (before, value, after) = match file {
                "clients/python/pyproject.toml" if line.starts_with("version") => ("\"", &self.version, '"'),
                "clients/python/pyproject.toml" => ("idemd-server==", &self.version, '"'),
                "clients/node/package.json" => ("\"version\": \"", &self.version, '"'),
                "packaging/helm/Chart.yaml" if line.starts_with("version") => (" ", &self.version, '\n'),
                _ if line.contains("${") => return None,
                _ if names_our_artifact(index + 1) => ("<groupId>", &self.maven_group, '<'),
                _ if names_our_artifact(index.checked_sub(1)?) => ("<version>", &self.version, '<'),
                _ => return None,
            };
            let (head, rest) = line.split_once(before)?;
            let (_, tail) = rest.split_once(after)?;
            Some(format!("{head}{before}{value}{after}{tail}"))
        };
        lines
            .iter()
            .enumerate()
            .map(|(index, &line)| rewrite(index, line).unwrap_or_else(|| line.into()))
            .collect()
    }

    /// Sets the version in a line of go.mod that requires one of our modules.
    fn with_go_version(&self, line: &str) -> String {
        match line.rsplit_once(" v") {
            Some((module, _)) if module.trim_start().starts_with(&self.go_module_in_use) => {
                format!("{module} v{}\n", self.version)
            }
            _ => line.to_owned(),
        }
    }
}

pub(super) fn check(repository: &Repository) -> Result<Vec<Finding>, Failure> {
    let originals = Originals::read(repository)?;
    let mut findings = Vec::new();
    for (file, text) in repository.files("") {
        for (index, (line, wanted)) in text.lines().zip(originals.apply(file, text).lines()).enumerate() {
            if line != wanted {
                let message = format!(
                    "Cargo.toml requires `{}`; run `cargo xtask tidy --fix`",
                    wanted.trim()
                );
                findings.push(Place::new(file, index + 1).finding(message));
            }
        }
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binaries::workspace;

    /// This test reads the real files, because a new layout of a manifest could hide a copy from the check.
    #[test]
    fn other_originals_leave_no_old_copy_in_a_manifest() {
        let repository = Repository::read(&workspace()).unwrap();
        let old = Originals::read(&repository).unwrap();
        let new = Originals {
            version: "9.8.7".into(),
            maven_group: "example.other".into(),
            go_module: "other.example/go".into(),
            go_module_in_use: old.go_module_in_use,
        };
        for (prefix, copy) in [
            ("clients/python/pyproject.toml", old.version.clone()),
            ("clients/node/package.json", format!("\"{}\"", old.version)),
            ("packaging/helm/Chart.yaml", old.version.clone()),
            ("clients/java/", format!(">{}<", old.version)),
            ("clients/java/", format!(">{}<", old.maven_group)),
            ("clients/go/idemgin/go.mod", format!(" v{}\n", old.version)),
            ("testsuite/conformance/apps/go/", old.go_module.clone()),
            ("clients/go/", old.go_module),
        ] {
            assert!(
                repository.files(prefix).any(|(_, text)| text.contains(&copy)),
                "{prefix} lacks {copy}"
            );
            for (file, text) in repository.files(prefix) {
                assert!(!new.apply(file, text).contains(&copy), "{file} keeps {copy}");
            }
        }
    }
}
