//! Notices that certificates and secret files were replaced.
//!
//! A [`Watch`] compares contents. Kubernetes swaps a symbolic link to a directory, so inotify and modification times
//! would mislead. The caller does all waiting, loading and logging:
//!
//! ```text
//! let mut watch = Watch::new("the login", paths);       // before the first load
//! every POLL_INTERVAL:
//!     if let Some(checked) = watch.poll(Contents::read(watch.paths())) {
//!         log(watch.finish(checked.and_then(|()| load())));
//!     }
//!     the gauge FAILED_METRIC = watch.has_failed()
//! ```
//!
//! # Half-written files
//!
//! New contents count only once two polls in a row have seen them, because a certificate and its key are two files. A
//! writer can also stop for good, for example on a full disk, and [`Watch::poll`] then rejects a cut line.
//! Two cuts look complete: one at the end of a line, and one in a file whose loaded version had no final newline.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use idem_protocol::text::decode_pem;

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

    /// Takes the contents of one poll. If a load is due, it returns whether the files look complete. The caller then loads
    /// complete files, and calls [`Watch::finish`] in either case.
    ///
    /// A failed load is due again at each poll, because time or a server can cure it.
    pub fn poll(&mut self, contents: Contents) -> Option<Result<(), String>> {
        if contents != self.seen {
            (self.seen, self.is_logged) = (contents, false);
            return None;
        }
        // A file that returns unchanged needs no load, which would undo an ACL SETUSER.
        self.has_failed &= self.seen != self.loaded;
        (self.seen != self.loaded).then(|| self.check_complete())
    }

    /// Like [`Watch::poll`], but a SIGHUP makes a load due at once, and always gets a log line.
    pub fn poll_or_force(&mut self, contents: Contents, is_hangup: bool) -> Option<Result<(), String>> {
        if !is_hangup {
            return self.poll(contents);
        }
        (self.seen, self.is_logged) = (contents, false);
        Some(self.check_complete())
    }

    /// Fails if a file is unreadable or empty, or has lost its final newline and ends in a line that it did not have before.
    fn check_complete(&self) -> Result<(), String> {
        for ((path, new), old) in self.paths.iter().zip(&self.seen.0).zip(&self.loaded.0) {
            // This decoding never fails. The load then reports any invalid bytes.
            let [new, old] = [new, old].map(|file| file.as_deref().map(decode_pem));
            let problem = match (new, old) {
                (Err(error), _) => error,
                (Ok(new), _) if new.is_empty() => "the file is empty",
                (Ok(new), Ok(old)) if is_cut(&new, &old) => {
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
    let is_newline = |byte: &u8| matches!(byte, b'\r' | b'\n');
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
    fn a_half_written_file_is_found_in_any_encoding() {
        let (utf8, utf16) = (&b"\xef\xbb\xbfold\r\n"[..], &b"\xff\xfeo\0l\0d\0\r\0\n\0"[..]);
        for (old, new, problem) in [
            (utf8, utf16, None),
            (utf16, b"old", None),
            (utf8, &utf8[..3], Some("is empty")),
            (utf8, &utf16[..2], Some("is empty")),
            (utf16, &utf16[..6], Some("half-written")),
            (utf16, &utf16[..7], Some("half-written")),
        ] {
            let mut watch = Watch::new("the file", ["missing".into()]);
            watch.loaded = Contents(vec![Ok(old.into())]);
            let checked = watch.poll_or_force(Contents(vec![Ok(new.into())]), true);
            match (checked.unwrap(), problem) {
                (Ok(()), None) => {}
                (Err(found), Some(problem)) if found.contains(problem) => {}
                other => panic!("{new:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_change_needs_two_polls_and_a_failure_is_retried_but_logged_once() {
        let contents = |text: &str| Contents(vec![Ok(text.into())]);
        let mut watch = Watch::new("the file", ["missing".into()]);
        assert_eq!(watch.poll(Contents::read(watch.paths())), None);
        assert_eq!(
            [contents("a"), contents("")].map(|seen| watch.poll(seen)),
            [None, None]
        );
        for is_first in [true, false] {
            let checked = watch.poll(contents("")).unwrap();
            let line = watch.finish(checked);
            assert_eq!((line.is_some(), watch.has_failed()), (is_first, true));
        }
        assert_eq!([(); 2].map(|()| watch.poll(contents("b"))), [None, Some(Ok(()))]);
        assert_eq!(watch.finish(Ok(())), Some(Ok("reloaded the file".to_owned())));
        assert!(watch.poll(contents("b")).is_none() && !watch.has_failed());

        // Log rotation sends SIGHUP, so it must not load a half-written file.
        let checked = watch.poll_or_force(contents(""), true).unwrap();
        assert!(watch.finish(checked).is_some_and(|line| line.is_err()));
        assert_eq!([(); 2].map(|()| watch.poll(contents("b"))), [None, None]);
        assert!(!watch.has_failed());
    }
}
