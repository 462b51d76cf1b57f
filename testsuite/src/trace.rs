//! Parses strace logs.
//!
//! A call that overlaps another thread's call takes two lines, `<unfinished ...>` and `resumed`. Line numbers serve as
//! the clock: two calls overlap when their line ranges do.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// One system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The thread id.
    pub thread: u32,
    /// The name, such as `pwrite64`.
    pub name: String,
    /// The arguments as text.
    pub args: String,
    /// The line on which the call began, from 0.
    pub begin: usize,
    /// The line on which the call returned; `None` if it never did.
    pub end: Option<usize>,
    /// The return value; `None` if the call never returned or strace shows no number.
    pub result: Option<i64>,
}

impl Call {
    /// The path of the first descriptor argument, as `-y` shows it.
    pub fn file(&self) -> Option<&str> {
        let (_, rest) = self.args.split_once('<')?;
        rest.split_once('>').map(|(path, _)| path)
    }

    /// The quoted paths among the arguments.
    fn paths(&self) -> Vec<&str> {
        self.args.split('"').skip(1).step_by(2).collect()
    }

    /// Whether the call returned without an error.
    pub fn succeeded(&self) -> bool {
        self.result.is_some_and(|result| result >= 0)
    }

    /// Whether the call is a positional write.
    pub fn is_file_write(&self) -> bool {
        matches!(self.name.as_str(), "pwrite64" | "pwritev" | "pwritev2")
    }

    /// Length and offset of a positional write: the last two arguments.
    pub fn span(&self) -> Option<(u64, u64)> {
        let mut numbers = self.args.rsplit(", ").map(str::parse);
        let (offset, length) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        self.is_file_write().then_some((length, offset))
    }

    /// Whether the call syncs a file or directory.
    pub fn is_sync(&self) -> bool {
        matches!(self.name.as_str(), "fdatasync" | "fsync")
    }

    /// Whether the call writes to a socket.
    pub fn is_send(&self) -> bool {
        let sends = matches!(
            self.name.as_str(),
            "sendto" | "sendmsg" | "sendmmsg" | "write" | "writev"
        );
        sends
            && self
                .file()
                .is_some_and(|file| file.starts_with("socket:") || file.starts_with("TCP"))
    }

    /// The absolute destination path, if the call is a rename.
    pub fn renamed_to(&self) -> Option<String> {
        if !matches!(self.name.as_str(), "rename" | "renameat" | "renameat2") {
            return None;
        }
        let name = *self.paths().last()?;
        if name.starts_with('/') {
            return Some(name.to_owned());
        }
        // `5</d/wal>, "from", 5</d/wal>, "to"`
        let before = self
            .args
            .rsplit_once(&format!("\"{name}\""))
            .map(|(before, _)| before)?;
        let (_, directory) = before.rsplit_once('<')?;
        let (directory, _) = directory.rsplit_once('>')?;
        Some(format!("{directory}/{name}"))
    }
}

/// Reads a log of `strace -f -y -ttt -T -o`.
pub fn read(path: &Path) -> Vec<Call> {
    let text = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    parse(&String::from_utf8_lossy(&text))
}

/// Reads the log of [`crate::process::Strace::launch`] once it is complete.
///
/// That strace is not a child of the test, so this function polls until the log shows the exit of its first process.
pub fn read_when_finished(path: &Path) -> Vec<Call> {
    let end = Instant::now() + Duration::from_secs(10);
    loop {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let first = text.split(' ').next().unwrap_or_default();
        let ended = |line: &str| line.starts_with(first) && line.contains("+++ ");
        if text.ends_with('\n') && text.lines().any(ended) {
            return parse(&text);
        }
        assert!(Instant::now() < end, "{} is still incomplete", path.display());
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the calls in the order in which they began. Skips signals and exits.
pub fn parse(text: &str) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let mut open: HashMap<u32, usize> = HashMap::new();
    for (number, line) in text.lines().enumerate() {
        let Some((thread, rest)) = split_prefix(line) else {
            continue;
        };
        if rest.starts_with("<... ") {
            let Some(index) = open.remove(&thread) else {
                continue;
            };
            finish(&mut calls[index], rest, number);
            continue;
        }
        let Some((name, args)) = rest.split_once('(').filter(|(name, _)| is_name(name)) else {
            continue;
        };
        let mut call = Call {
            thread,
            name: name.to_owned(),
            args: String::new(),
            begin: number,
            end: None,
            result: None,
        };
        match args.strip_suffix("<unfinished ...>") {
            Some(args) => {
                call.args = args.trim_end().to_owned();
                open.insert(thread, calls.len());
            }
            None => {
                let end = args_end(rest).unwrap_or(rest.len());
                call.args = rest.get(name.len() + 1..end).unwrap_or_default().to_owned();
                finish(&mut call, rest, number);
            }
        }
        calls.push(call);
    }
    calls
}

/// The thread id and the text after the timestamp. A trace of a single thread has no ids, and 0 is used.
fn split_prefix(line: &str) -> Option<(u32, &str)> {
    let (first, rest) = line.split_once(' ')?;
    match first.parse() {
        // Thread ids are padded with spaces.
        Ok(thread) => rest
            .trim_start()
            .split_once(' ')
            .map(|(_time, rest)| (thread, rest)),
        Err(_) => first.parse::<f64>().ok().map(|_time| (0, rest)),
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The offset of the parenthesis that closes the arguments: the last one followed by `= `.
fn args_end(line: &str) -> Option<usize> {
    let mut closing = line.rmatch_indices(')');
    closing
        .find(|(at, _)| line[at + 1..].trim_start().starts_with("= "))
        .map(|(at, _)| at)
}

/// Takes the result from the end of a line: `… = 4096 <0.000012>`.
fn finish(call: &mut Call, line: &str, number: usize) {
    let Some(end) = args_end(line) else { return };
    let result = line[end + 1..].trim_start().trim_start_matches("= ");
    let word = result.split(' ').next().unwrap_or_default();
    // strace prints `?` for a call that a kill interrupted.
    if word != "?" {
        call.end = Some(number);
        call.result = word.parse().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    const LOG: &str = "\
101  1700000000.000001 pwrite64(7</d/wal/00000000000000000000.wal>, \"\"..., 96, 4096) = 96 <0.000010>
101 1700000000.000002 fdatasync(7</d/wal/00000000000000000000.wal> <unfinished ...>
102 1700000000.000003 renameat(AT_FDCWD, \"/d/wal/new.tmp\", AT_FDCWD, \"/d/wal/00000000000000000001.wal\") = 0 <0.1>
101 1700000000.000004 <... fdatasync resumed>) = -1 EIO (Input/output error) (INJECTED) <0.200000>
102 1700000000.000005 sendto(9<socket:[55]>, \"\"..., 5, MSG_NOSIGNAL, NULL, 0) = 5 <0.1>
101 1700000000.000006 --- SIGTERM {si_signo=SIGTERM} ---
101 1700000000.000006 pwrite64(7</d/w>, \"\"..., 9, 10) = -1 ENOSPC (No space left on device) (INJECTED) <0.1>
101 1700000000.000007 fsync(8</d/wal>) = ?
101 1700000000.000008 +++ killed by SIGKILL +++
";

    #[test]
    fn a_log_without_thread_ids_is_parsed() {
        let calls = parse("1700000000.000001 fdatasync(7</d/w>) = 0 <0.1>\n+++ exited with 0 +++\n");
        assert_eq!(calls.len(), 1);
        assert!(calls[0].is_sync() && calls[0].succeeded());
    }

    #[test]
    fn a_name_relative_to_a_descriptor_becomes_a_path() {
        let calls = parse("1 0.1 renameat(5</d/wal>, \"new.tmp\", 5</d/wal>, \"0064.wal\") = 0 <0.1>\n");
        assert_eq!(calls[0].renamed_to().as_deref(), Some("/d/wal/0064.wal"));
    }

    #[test]
    fn interleaved_and_interrupted_calls_are_parsed() {
        let calls = parse(LOG);
        let names: Vec<&str> = calls.iter().map(|call| call.name.as_str()).collect();
        assert_eq!(
            names,
            ["pwrite64", "fdatasync", "renameat", "sendto", "pwrite64", "fsync"]
        );
        assert!(calls[0].is_file_write() && calls[0].succeeded());
        assert_eq!(calls[0].file(), Some("/d/wal/00000000000000000000.wal"));
        assert_eq!(
            (calls[1].begin, calls[1].end, calls[1].result),
            (1, Some(3), Some(-1))
        );
        assert!(calls[1].is_sync() && !calls[1].succeeded());
        assert_eq!(
            calls[2].renamed_to().as_deref(),
            Some("/d/wal/00000000000000000001.wal")
        );
        assert!(calls[3].is_send());
        assert_eq!((calls[4].span(), calls[4].result), (Some((9, 10)), Some(-1)));
        assert_eq!((calls[5].file(), calls[5].end), (Some("/d/wal"), None));
    }
}
