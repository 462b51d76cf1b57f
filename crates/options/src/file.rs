//! Reads the small files that options name.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use idem_protocol::text::{self, decode};
use rustix::fs::{Mode, OFlags, open};

/// Size limit of a configuration file. A file with every option needs under 1% of it.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
/// Size limit of the first line of a password file, with its line ending.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Reads the file at `path`, following symbolic links. Reading a pipe or a device might never finish.
///
/// # Errors
/// The file is unreadable, not a regular file, larger than [`FILE_BYTES_MAX`], or not text.
pub fn read(path: &Path) -> io::Result<String> {
    // Without NONBLOCK, opening a pipe blocks until it has a writer.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::io::retry_on_intr(|| open(path, flags, Mode::empty()))?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }
    let mut bytes = Vec::new();
    // The size in the metadata is unreliable: the file may grow, and files in /proc report zero.
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    text_of(&bytes)
}

/// Like [`read`], from the file's contents.
///
/// # Errors
/// The contents are larger than [`FILE_BYTES_MAX`], or not text.
pub fn text_of(bytes: &[u8]) -> io::Result<String> {
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "exceeds the limit of {FILE_BYTES_MAX} bytes"
        )));
    }
    decode(bytes).map(Cow::into_owned).map_err(io::Error::other)
}

/// Reads the first line of the file at `path`, which may be a pipe.
///
/// # Errors
/// The file is unreadable or not text, or its first line is empty or too long. The message names the file.
pub fn read_password(path: &Path) -> Result<String, String> {
    match File::open(path).and_then(first_line) {
        Ok(line) if line.is_empty() => Err(format!("{}: the first line has no password", path.display())),
        Ok(line) => Ok(line),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

/// Does not wait for the end of `file`, because a terminal or a pipe may stay open.
fn first_line(file: File) -> io::Result<String> {
    let mut reader = BufReader::new(file.take(FILE_BYTES_MAX));
    let mut bytes = Vec::new();
    if reader.read_until(b'\n', &mut bytes)? > PASSWORD_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the first line exceeds the limit of {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    // In UTF-16, that byte is only half of a character.
    bytes.extend_from_slice(reader.buffer());
    text::first_line(&bytes).map_err(io::Error::other)
}
