//! Notices that certificates and secret files were replaced.
//!
//! A [`Watch`] compares contents. Kubernetes swaps a symbolic link to a directory, so inotify and modification times
//! would mislead. The caller does all waiting, loading and logging:
//!
//! ```text
//! let mut watch = Watch::new("the login", paths);       // before the first load
//! every POLL_INTERVAL:
//!     if watch.observe(Contents::read(watch.paths())) {
//!         let result = watch.check_complete().and_then(|()| load());
//!         log(watch.finish(result));
//!     }
//!     the gauge FAILED_METRIC = watch.has_failed()
//! ```
//!
//! # Half-written files
//!
//! New contents count only once two polls in a row have seen them, because a certificate and its key are two files. A
//! writer can also stop for good, for example on a full disk, and [`Watch::check_complete`] then rejects a cut line.
//! Two cuts look complete: one at the end of a line, and one in a file whose loaded version had no final newline.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

/// The time between two polls.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The gauge that is 1 while any [`Watch`] of a process [has failed](Watch::has_failed). All programs share one alert.
pub const FAILED_METRIC: &str = "idem_reload_failed";
/// The help of [`FAILED_METRIC`].
pub const FAILED_HELP: &str = "1 while a replaced file cannot be loaded.";

/// A bundle of all public CAs has about 200 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The bytes of each file, or the reason why it is unreadable. `Debug` omits them.
#[derive(Clone, PartialEq, Eq)]
pub struct Contents(Vec<Result<Vec<u8>, String>>);

impl Contents {
    /// Reads the files. This blocks on a hanging file system, but never on a pipe.
    pub fn read(paths: &[PathBuf]) -> Contents {
        let files = paths
            .iter()
            .map(|path| read(path).map_err(|error| error.to_string()));
        Contents(files.collect())
    }
}

impl fmt::Debug for Contents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Contents")
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Even opening a pipe would disturb its writer.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        let problem = format!("not a regular file of at most {FILE_BYTES_MAX} bytes");
        return Err(io::Error::other(problem));
    }
    fs::read(path)
}

/// Files that are loaded together.
#[derive(Clone, Debug)]
pub struct Watch {
    name: &'static str,
    paths: Vec<PathBuf>,
    /// The contents that are in use.
    loaded: Contents,
    /// The contents at the last poll.
    seen: Contents,
    has_failed: bool,
    /// The failure to load `seen` is in the log.
    is_logged: bool,
}

impl Watch {
    /// Takes the present contents as loaded. Call it before the first load, or a change in between would be missed.
    /// `name` continues "reloaded".
    pub fn new(name: &'static str, paths: impl IntoIterator<Item = PathBuf>) -> Watch {
        let paths = Vec::from_iter(paths);
        let loaded = Contents::read(&paths);
        Watch {
            name,
            paths,
            seen: loaded.clone(),
            loaded,
            has_failed: false,
            is_logged: false,
        }
    }

    /// The name in the log.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The files.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Takes the contents of one poll. If it returns true, the caller loads the files and calls [`Watch::finish`].
    ///
    /// A failed load is due again at each poll, because time or a server can cure it.
    pub fn observe(&mut self, contents: Contents) -> bool {
        if contents != self.seen {
            self.force(contents);
            return false;
        }
        self.has_failed || self.seen != self.loaded
    }

    /// Like [`Watch::observe`], for a load that an operator has asked for. Its outcome always has a log line.
    pub fn force(&mut self, contents: Contents) {
        (self.seen, self.is_logged) = (contents, false);
    }

    /// Checks that the observed files are not half-written.
    ///
    /// # Errors
    /// A file is unreadable or empty, or has lost its final newline and ends in a line that it did not have before.
    pub fn check_complete(&self) -> Result<(), String> {
        for ((path, new), old) in self.paths.iter().zip(&self.seen.0).zip(&self.loaded.0) {
            let problem = match (new, old) {
                (Err(error), _) => error,
                (Ok(new), _) if new.is_empty() => "the file is empty",
                (Ok(new), Ok(old)) if is_cut(new, old) => {
                    "the file looks half-written; if it is complete, end its last line with a newline"
                }
                _ => continue,
            };
            return Err(format!("{}: {problem}", path.display()));
        }
        Ok(())
    }

    /// The observed bytes of the first file; none if it is unreadable. A second read might meet the next write.
    pub fn bytes(&self) -> &[u8] {
        let first = self.seen.0.first().and_then(|file| file.as_deref().ok());
        first.unwrap_or_default()
    }

    /// Records the outcome of a load, and returns its log line. A repeated failure of the same contents has no line.
    pub fn finish(&mut self, result: Result<(), String>) -> Option<Result<String, String>> {
        self.has_failed = result.is_err();
        let was_logged = std::mem::replace(&mut self.is_logged, self.has_failed);
        match result {
            Ok(()) => {
                self.loaded = self.seen.clone();
                Some(Ok(format!("reloaded {}", self.name)))
            }
            Err(_) if was_logged => None,
            Err(reason) => Some(Err(format!(
                "cannot reload {}, so the old settings stay in use: {reason}",
                self.name
            ))),
        }
    }

    /// Whether the last load has failed.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }
}

/// A known last line is whole. Tools differ in whether a newline follows `-----END CERTIFICATE-----`.
fn is_cut(new: &[u8], old: &[u8]) -> bool {
    let is_newline = |byte: &u8| *byte == b'\n';
    let unfinished = new.rsplit(is_newline).next().unwrap_or_default();
    old.ends_with(b"\n") && !old.split(is_newline).any(|line| line == unfinished)
}

#[cfg(test)]
mod tests {
    use super::{Contents, Watch, is_cut};

    #[test]
    fn a_cut_inside_a_line_is_found() {
        let (old, new) = ("user a +get\n", "user a +get\nuser b +@all -@write\n");
        for end in 1..=new.len() {
            let is_line_end = new[..end].ends_with('\n') || new[end..].starts_with("\nuser b");
            assert_eq!(
                is_cut(&new.as_bytes()[..end], old.as_bytes()),
                !is_line_end,
                "{end}"
            );
        }
        assert!(!is_cut(b"new", b"old"));
    }

    #[test]
    fn a_change_needs_two_polls_and_a_failure_is_retried_but_logged_once() {
        let contents = |text: &str| Contents(vec![Ok(text.into())]);
        let mut watch = Watch::new("the file", ["missing".into()]);
        assert!(!watch.observe(Contents::read(watch.paths())));
        assert!(!watch.observe(contents("a")) && !watch.observe(contents("")));
        for is_first in [true, false] {
            assert!(watch.observe(contents("")));
            let line = watch.finish(watch.check_complete());
            assert_eq!((line.is_some(), watch.has_failed()), (is_first, true));
        }
        assert!(!watch.observe(contents("b")) && watch.observe(contents("b")));
        assert_eq!(watch.finish(Ok(())), Some(Ok("reloaded the file".to_owned())));
        assert!(!watch.observe(contents("b")) && !watch.has_failed());
    }
}
