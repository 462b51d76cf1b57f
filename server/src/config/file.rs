//! Applies the configuration file. Its values use the same setters as the flags.

use std::path::Path;

use idem_options::file::read;
use idem_options::toml::{self, Entry, Words};

use super::Options;
use super::error::ConfigError;
use super::table::{option, suggestion};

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

/// Applies the contents of a configuration file to `options`. Errors refer to the file as `name`.
///
/// # Errors
/// See [`load_file`].
pub fn apply_text(name: &str, text: &str, options: &mut Options) -> Result<(), ConfigError> {
    let entries = toml::parse(text, |key| option(key).is_some())
        .map_err(|reason| ConfigError::new(format!("{name}: {reason}")))?;
    for Entry {
        name: key,
        line,
        value,
    } in entries
    {
        let error = |what: String| ConfigError::new(format!("{name}:{line}: {key}: {what}"));
        let row = option(&key).ok_or_else(|| {
            let next = suggestion(&key).unwrap_or_else(|| "; idemd --help lists the options".to_owned());
            error(format!("unknown option{next}"))
        })?;
        let Some(Words::One(value)) = value else {
            return Err(error(
                "the value must be a string, an integer or a boolean".to_owned(),
            ));
        };
        (row.set)(options, &value).map_err(error)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::Path;

    use idem_options::file::FILE_BYTES_MAX;
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::{apply_text, load_file};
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
