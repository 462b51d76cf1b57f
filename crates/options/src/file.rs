//! Reads the small files that options name.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags, open};

/// Size limit of a configuration file. A file with every option needs under 1% of it.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Reads the file at `path`, following symbolic links. Reading a pipe or a device might never finish.
///
/// # Errors
/// The file is unreadable, not a regular file, larger than [`FILE_BYTES_MAX`], or not UTF-8.
pub fn read(path: &Path) -> io::Result<String> {
    // Without NONBLOCK, opening a pipe blocks until it has a writer.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::io::retry_on_intr(|| open(path, flags, Mode::empty()))?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }
    let mut text = String::new();
    // The size in the metadata is unreliable: the file may grow, and files in /proc report zero.
    file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    if u64::try_from(text.len()).unwrap_or(u64::MAX) > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "exceeds the limit of {FILE_BYTES_MAX} bytes"
        )));
    }
    Ok(text)
}

/// Reads the first line of the file at `path`, which may be a pipe.
///
/// # Errors
/// The file is unreadable, or its first line is empty. The message names the file.
pub fn read_password(path: &Path) -> Result<String, String> {
    let first_line = |file: File| {
        BufReader::new(file.take(PASSWORD_BYTES_MAX))
            .lines()
            .next()
            .transpose()
    };
    match File::open(path).and_then(first_line) {
        Ok(Some(line)) if !line.is_empty() => Ok(line),
        Ok(_) => Err(format!("{}: the first line has no password", path.display())),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}
