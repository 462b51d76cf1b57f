//! The configuration file: TOML `option = value` lines, with the same names as the flags.
//!
//! Values are strings, integers or booleans, and use the same setters as the flags. Tables are rejected, because an
//! option under a `[section]` would otherwise be ignored.
//!
//! `CONFIG REWRITE` reads the file while all clients wait. The file must therefore be a small regular file: reading a
//! pipe or a device might never finish.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags, open};
use toml_edit::{Document, Item, Value};

use super::Options;
use super::error::ConfigError;
use super::table::{option, suggestion};

/// Size limit of a configuration file. A file with every option needs under 1% of it.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Applies the file at `path` to `options`.
///
/// # Errors
/// The file is unreadable or invalid TOML, or an option is unknown, repeated or invalid. The message names
/// the file, line and option.
pub fn load_file(path: &Path, options: &mut Options) -> Result<(), ConfigError> {
    let text =
        read(path).map_err(|error| ConfigError::new(format!("--config: {}: {error}", path.display())))?;
    apply_text(&path.display().to_string(), &text, options)
}

/// Reads the file at `path`, following symbolic links.
///
/// # Errors
/// The file is unreadable, not a regular file, larger than [`FILE_BYTES_MAX`], or not UTF-8.
pub(crate) fn read(path: &Path) -> io::Result<String> {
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

/// Applies the contents of a configuration file to `options`. Errors refer to the file as `name`.
///
/// # Errors
/// See [`load_file`].
pub fn apply_text(name: &str, text: &str, options: &mut Options) -> Result<(), ConfigError> {
    let document = Document::parse(text).map_err(|error| {
        // The parser's own diagram has several lines, which an error reply cannot hold.
        let line = error.span().map_or(1, |span| line_of(text, span.start));
        let source = text.lines().nth(line - 1).unwrap_or_default().trim();
        // Any other part of a mistyped line can be a password.
        let row = source.split([' ', '\t', '=', ':']).next().and_then(option);
        let hint = row.map(|row| format!(" (`{}`)", row.name)).unwrap_or_default();
        ConfigError::new(format!(
            "{name}: invalid TOML at line {line}{hint}: {}; write each option as name = \"value\"",
            error.message()
        ))
    })?;
    for (key, item) in document.as_table().iter() {
        let line = document
            .as_table()
            .key(key)
            .and_then(toml_edit::Key::span)
            .map_or(1, |span| line_of(text, span.start));
        let error = |what: String| ConfigError::new(format!("{name}:{line}: {key}: {what}"));
        let row = option(key).ok_or_else(|| {
            let next = suggestion(key).unwrap_or_else(|| "; idemd --help lists the options".to_owned());
            error(format!("unknown option{next}"))
        })?;
        let value = value_text(item)
            .ok_or_else(|| error("the value must be a string, an integer or a boolean".to_owned()))?;
        (row.set)(options, &value).map_err(error)?;
    }
    Ok(())
}

/// Converts a TOML value to its command-line form.
fn value_text(item: &Item) -> Option<String> {
    match item.as_value()? {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Boolean(yes) => Some(if *yes.value() { "yes" } else { "no" }.to_owned()),
        Value::Float(_) | Value::Datetime(_) | Value::Array(_) | Value::InlineTable(_) => None,
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    text.as_bytes()
        .iter()
        .take(offset)
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::Path;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::{FILE_BYTES_MAX, apply_text, load_file};
    use crate::config::Options;

    #[test]
    fn an_error_does_not_quote_a_mistyped_password() {
        for line in [
            "primary-auth hunter2",
            "primary-auth = 'hunter2'",
            "REQUIREPASS hunter2",
            "requirepass = hunter2",
            "user a on >hunter2",
            "hunter2",
        ] {
            let error = apply_text("f", line, &mut Options::default()).unwrap_err();
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn only_a_regular_file_of_bounded_length_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let check = |path: &Path, expected: &str| {
            let reason = load_file(path, &mut Options::default()).map_err(|error| error.to_string());
            let expected = match expected {
                "" => Ok(()),
                _ => Err(format!("--config: {}: {expected}", path.display())),
            };
            assert_eq!(reason, expected);
        };
        mknodat(CWD, at("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        symlink("pipe", at("to-pipe")).unwrap();
        symlink("/dev/zero", at("to-zero")).unwrap();
        for name in ["pipe", "to-pipe", "to-zero", ""] {
            check(&at(name), "is not a regular file");
        }
        let longest = usize::try_from(FILE_BYTES_MAX).unwrap();
        std::fs::write(at("long"), "#".repeat(longest)).unwrap();
        symlink("long", at("to-long")).unwrap();
        check(&at("to-long"), "");
        std::fs::write(at("longer"), "#".repeat(longest + 1)).unwrap();
        check(&at("longer"), "exceeds the limit of 1048576 bytes");
    }
}
