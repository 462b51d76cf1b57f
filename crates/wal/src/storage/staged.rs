//! A view of a data directory in which each file has a temporary name.
//!
//! A repair writes its new files through this view, beside the old files of the same names. No reader of the directory
//! knows the suffix, so the new files have no effect until [`crate::recovery::unfinished`] renames them.

use std::io;

use super::{Dir, Storage};

const SUFFIX: &str = ".staged";

/// The staged files of a directory, under the names that they will get.
#[derive(Clone, Debug)]
pub struct Staged<S>(pub(crate) S);

fn staged(name: &str) -> String {
    format!("{name}{SUFFIX}")
}

impl<S: Storage> Staged<S> {
    /// Gives a staged file its real name.
    pub(crate) fn install(&self, dir: Dir, name: &str) -> io::Result<()> {
        self.0.rename(dir, &staged(name), name)
    }
}

impl<S: Storage> Storage for Staged<S> {
    type File = S::File;

    fn list(&self, dir: Dir) -> io::Result<Vec<String>> {
        let names = self.0.list(dir)?;
        let names = names.iter().filter_map(|name| name.strip_suffix(SUFFIX));
        Ok(names.map(str::to_owned).collect())
    }

    fn open(&self, dir: Dir, name: &str) -> io::Result<S::File> {
        self.0.open(dir, &staged(name))
    }

    fn open_write(&self, dir: Dir, name: &str) -> io::Result<S::File> {
        self.0.open_write(dir, &staged(name))
    }

    fn create(&self, dir: Dir, name: &str) -> io::Result<S::File> {
        self.0.create(dir, &staged(name))
    }

    fn rename(&self, dir: Dir, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(dir, &staged(from), &staged(to))
    }

    fn move_to_diverged(&self, _: Dir, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, dir: Dir, name: &str) -> io::Result<()> {
        self.0.remove(dir, &staged(name))
    }

    fn sync_dir(&self, dir: Dir) -> io::Result<()> {
        self.0.sync_dir(dir)
    }

    fn create_dir(&self, dir: Dir) -> io::Result<()> {
        self.0.create_dir(dir)
    }

    fn available_bytes(&self) -> io::Result<u64> {
        self.0.available_bytes()
    }

    fn describe(&self, dir: Dir, name: &str) -> String {
        self.0.describe(dir, &staged(name))
    }
}
