//! The repository's files in memory, so that a test of a check needs no disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use toml_edit::Document;

use crate::failure::Failure;

/// The text of each file by its path from the root. Only the kinds of files that a check reads have a text.
pub(crate) struct Repository(BTreeMap<String, String>);

impl Repository {
    pub(crate) fn read(root: &Path) -> Result<Repository, Failure> {
        let paths = match list_with_git(root) {
            Some(paths) => paths,
            None => list_folder(root, "").map_err(Failure::io("listing the repository"))?,
        };
        let mut files = BTreeMap::new();
        // Git still lists a deleted file until the deletion is staged.
        for path in paths.into_iter().filter(|path| root.join(path).is_file()) {
            let text = match path.rsplit('.').next() {
                Some("rs" | "md" | "toml" | "go" | "mod" | "xml" | "json" | "yaml") => {
                    fs::read_to_string(root.join(&path)).map_err(Failure::io(&path))?
                }
                _ => String::new(),
            };
            files.insert(path, text);
        }
        Ok(Repository(files))
    }

    #[cfg(test)]
    pub(crate) fn of(files: &[(&str, &str)]) -> Repository {
        Repository(
            files
                .iter()
                .map(|&(path, text)| (path.into(), text.into()))
                .collect(),
        )
    }

    /// The path and text of each file whose path starts with `prefix`.
    pub(crate) fn files(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let files = self.0.range(prefix.to_owned()..);
        files.map_while(move |(path, text)| path.starts_with(prefix).then_some((&**path, &**text)))
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.0.get(path).map(String::as_str)
    }

    pub(super) fn has_folder(&self, path: &str) -> bool {
        path.is_empty() || self.files(&format!("{path}/")).next().is_some()
    }

    pub(super) fn manifest(&self, path: &str) -> Result<Document<&str>, Failure> {
        let text = self
            .text(path)
            .ok_or_else(|| Failure::new(format!("{path} is missing")))?;
        Document::parse(text).map_err(|error| Failure::new(format!("{path}: {}", error.message())))
    }

    /// The folders of the workspace's crates.
    pub(super) fn members(&self) -> Result<Vec<String>, Failure> {
        let manifest = self.manifest("Cargo.toml")?;
        let members = manifest
            .get("workspace")
            .and_then(|table| table.get("members")?.as_array());
        let members = members.ok_or_else(|| Failure::new("Cargo.toml has no workspace.members"))?;
        Ok(members
            .iter()
            .filter_map(|member| Some(member.as_str()?.to_owned()))
            .collect())
    }
}

/// The tracked files, and the new files that Git does not ignore.
fn list_with_git(root: &Path) -> Option<Vec<String>> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let output = Command::new("git")
        .args(arguments)
        .current_dir(root)
        .output()
        .ok()?;
    let paths = String::from_utf8_lossy(&output.stdout);
    (output.status.success() && !paths.is_empty()).then(|| paths.split('\0').map(str::to_owned).collect())
}

/// The fallback for a source archive, or for a machine without Git.
fn list_folder(root: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root.join(prefix))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !entry.file_type()?.is_dir() {
            paths.push(format!("{prefix}{name}"));
        } else if ![".git", "target", "node_modules"].contains(&&*name) {
            paths.extend(list_folder(root, &format!("{prefix}{name}/"))?);
        }
    }
    Ok(paths)
}
