//! `CONFIG REWRITE`: saves changed options to the configuration file.
//!
//! The file keeps its comments, order and spacing. Existing options are updated in place, and new options are appended.
//! A temporary file and a rename make the update atomic: a crash leaves either the old file or the new one.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use rustix::fs::{Access, access};
use tempfile::NamedTempFile;
use toml_edit::{DocumentMut, Item, Value};

use super::Options;
use super::file::apply_text;
use super::size::format_size;
use super::table::{Kind, OPTIONS, OptionRow};
use idem_options::file::read;

/// The comment above appended options.
const HEADING: &str = "# Written by CONFIG REWRITE:";

/// Saves the current values of `rows` to the file at `path`. Writes nothing if the file already has these values.
///
/// # Errors
/// The file is unreadable, invalid or cannot be replaced. It is then unchanged, unless the final directory sync failed.
pub fn rewrite(path: &Path, rows: &[&OptionRow], options: &Options) -> Result<(), String> {
    let with_path = |error: io::Error| format!("{}: {error}", path.display());
    // Replace the target of a symbolic link, not the link.
    let path = &path.canonicalize().map_err(with_path)?;
    let old = read(path).map_err(with_path)?;
    let new = edit(&path.display().to_string(), &old, rows.iter().copied(), options)?;
    if new == old {
        return Ok(());
    }
    replace_file(path, &new).map_err(with_path)
}

/// Returns `text` with the current values of `rows`. Errors refer to the file as `name`.
fn edit<'r>(
    name: &str,
    text: &str,
    rows: impl Iterator<Item = &'r OptionRow>,
    options: &Options,
) -> Result<String, String> {
    let mut saved = Options::default();
    apply_text(name, text, &mut saved).map_err(|error| error.to_string())?;
    let changed: Vec<_> = rows
        .filter(|row| (row.get)(options) != (row.get)(&saved))
        .collect();
    if changed.is_empty() {
        return Ok(text.to_owned());
    }

    let mut document = text.parse::<DocumentMut>().map_err(|error| error.to_string())?;
    // A second document, because toml_edit would insert new keys above the file's trailing comments.
    let mut appended = DocumentMut::new();
    for row in changed {
        let (before, new) = (saved.clone(), (row.get)(options));
        (row.set)(&mut saved, &new)?;
        let mut is_written = saved == before;
        // The file may set the option under its other name, or under both. The last line would win at the next start.
        for name in OPTIONS
            .iter()
            .filter(|other| (other.get)(&saved) != (other.get)(&before))
            .map(|other| other.name)
        {
            if let Some(old) = document.get_mut(name).and_then(Item::as_value_mut) {
                let mut value = to_toml(row.kind, &new);
                *value.decor_mut() = old.decor().clone();
                (*old, is_written) = (value, true);
            }
        }
        if !is_written {
            appended.insert(row.name, to_toml(row.kind, &new).into());
        }
    }

    let mut lines: Vec<String> = document.to_string().lines().map(String::from).collect();
    if !appended.is_empty() && !text.contains(HEADING) {
        lines.extend(["", HEADING].map(String::from));
    }
    lines.extend(appended.to_string().lines().map(String::from));
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let ends_with_newline = text.ends_with('\n') || !appended.is_empty();
    Ok(lines.join(newline) + if ends_with_newline { newline } else { "" })
}

/// Converts a value from the form that CONFIG GET shows.
fn to_toml(kind: Kind, text: &str) -> Value {
    let text = match (kind, text.parse()) {
        (Kind::Switch, _) => return (text == "yes").into(),
        (Kind::Text | Kind::Secret, _) => return text.into(),
        (Kind::Size, Ok(bytes)) => format_size(bytes),
        (Kind::Size | Kind::Number, _) => text.to_owned(),
    };
    text.parse::<i64>().map_or_else(|_| text.into(), Value::from)
}

/// Replaces the file at the canonical `path` atomically and durably. Keeps its mode and, if permitted, its owner.
pub(crate) fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    // A rename needs no write permission on the file, but the operator may have made it read-only on purpose.
    access(path, Access::WRITE_OK)?;
    let old = path.metadata()?;
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut new = NamedTempFile::with_prefix_in(".idemd-config.tmp", directory)?;
    // Only root may change the owner. Otherwise the new file belongs to the server's user.
    let _ = fchown(&new, Some(old.uid()), Some(old.gid()));
    new.as_file().set_permissions(old.permissions())?;
    new.write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, create_dir, write};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::{edit, rewrite};
    use crate::config::Options;
    use crate::config::table::{OPTIONS, option};

    /// Writes `timeout = 5` into the file at `path`.
    fn save_timeout(path: &Path) -> Result<(), String> {
        let mut options = Options::default();
        let row = option("timeout").unwrap();
        (row.set)(&mut options, "5").unwrap();
        rewrite(path, &[row], &options)
    }

    /// Checks that applying `changes` to `text` gives `expected`.
    fn check(text: &str, changes: &[(&str, &str)], expected: &str) {
        let mut options = Options::default();
        for (name, value) in changes {
            (option(name).unwrap().set)(&mut options, value).unwrap();
        }
        let rows = changes.iter().map(|(name, _)| option(name).unwrap());
        assert_eq!(
            edit("f.toml", text, rows, &options).as_deref(),
            Ok(expected),
            "{changes:?}"
        );
        // A second rewrite changes nothing.
        let rows = changes.iter().map(|(name, _)| option(name).unwrap());
        assert_eq!(edit("f.toml", expected, rows, &options).as_deref(), Ok(expected));
    }

    #[test]
    fn invalid_toml_is_reported_in_one_line() {
        let error = edit(
            "f.toml",
            "port = 1\nport = 2\n",
            std::iter::empty(),
            &Options::default(),
        );
        assert_eq!(
            error.unwrap_err(),
            "f.toml: invalid TOML at line 2 (`port`): duplicate key; write each option as name = \"value\""
        );
    }

    #[test]
    fn existing_options_are_updated_in_place() {
        let text = "# ours\n\nport   =  7000 # not 6379\n'timeout'\t= \"60\"#\n  maxmemory=\"1gb\"  # for now\n# end";
        check(
            text,
            &[("timeout", "5"), ("maxmemory", "3221225472")],
            "# ours\n\nport   =  7000 # not 6379\n'timeout'\t= 5#\n  maxmemory=\"3gb\"  # for now\n# end",
        );
        check(
            "timeout = 1\r\nidem-evictable = false # é\r\nlog-level = 'warn'\r\n",
            &[
                ("idem-evictable", "yes"),
                ("log-level", "debug"),
                ("timeout", "2"),
            ],
            "timeout = 2\r\nidem-evictable = true # é\r\nlog-level = \"debug\"\r\n",
        );
    }

    #[test]
    fn new_options_are_appended() {
        check(
            "",
            &[("timeout", "5")],
            "\n# Written by CONFIG REWRITE:\ntimeout = 5\n",
        );
        check(
            "port = 1\n# end",
            &[("slowlog-log-slower-than", "-1")],
            "port = 1\n# end\n\n# Written by CONFIG REWRITE:\nslowlog-log-slower-than = -1\n",
        );
        check(
            "# mine\nport = 1",
            &[("maxmemory", "1000"), ("maxclients", "5")],
            "# mine\nport = 1\n\n# Written by CONFIG REWRITE:\nmaxmemory = 1000\nmaxclients = 5\n",
        );
        check(
            "\n# Written by CONFIG REWRITE:\ntimeout = 5\n",
            &[("maxclients", "7"), ("timeout", "6")],
            "\n# Written by CONFIG REWRITE:\ntimeout = 6\nmaxclients = 7\n",
        );
        check(
            "# mine\r\nport = 1",
            &[("maxmemory", "1000"), ("maxclients", "5")],
            "# mine\r\nport = 1\r\n\r\n# Written by CONFIG REWRITE:\r\nmaxmemory = 1000\r\nmaxclients = 5\r\n",
        );
    }

    #[test]
    fn keeps_the_mode_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f.toml");
        write(&path, "timeout = 1\n").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o664)).unwrap();
        save_timeout(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o664);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "timeout = 5\n");
        let names = std::fs::read_dir(dir.path()).unwrap();
        let names: Vec<_> = names.map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["f.toml"]);
    }

    #[test]
    fn special_and_oversized_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let check = |name: &str, expected: &str| {
            let refused = save_timeout(&dir.path().join(name)).unwrap_err();
            assert!(refused.ends_with(expected), "{name}: {refused}");
        };
        let at = |name: &str| dir.path().join(name);
        mknodat(CWD, at("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        check("pipe", "pipe: is not a regular file");
        create_dir(at("dir")).unwrap();
        check("dir", "dir: is not a regular file");
        std::os::unix::fs::symlink("/dev/zero", at("zero")).unwrap();
        check("zero", "zero: is not a regular file");
        write(at("long"), "#".repeat((1 << 20) + 1)).unwrap();
        check("long", "exceeds the limit of 1048576 bytes");
    }

    /// This includes values in another unit, and defaults that the file omits.
    #[test]
    fn equal_values_are_not_rewritten() {
        let text = "maxmemory = \"1024mb\"\nwal-keep-bytes = 1_000\n";
        check(text, &[("maxmemory", "1gb"), ("wal-keep-bytes", "1k")], text);
        check(
            text,
            &[("maxmemory", "1gb"), ("timeout", "0"), ("wal-keep-bytes", "1000")],
            text,
        );
    }

    #[test]
    fn an_invalid_file_is_not_edited() {
        for text in [
            "timeout = \"x\"\n",
            "timeout 5\n",
            "nosuch = 1\n",
            "[clients]\ntimeout = 5\n",
        ] {
            let options = Options {
                maxclients: 5,
                ..Options::default()
            };
            let rows = [option("maxclients").unwrap()].into_iter();
            let refused = edit("f.toml", text, rows, &options).unwrap_err();
            assert!(refused.starts_with("f.toml"), "{refused}");
        }
    }

    /// Rewrites each mutable option, in an empty file and in a file with all options.
    #[test]
    fn every_option_round_trips() {
        let changed = |row: &crate::config::table::OptionRow| {
            let values = ["7", "1500", "9mb"];
            values.into_iter().chain((row.choices)()).find_map(|value| {
                let mut options = Options::default();
                (row.set)(&mut options, value).ok()?;
                (options != Options::default()).then_some(options)
            })
        };
        let all: String = OPTIONS
            .iter()
            .map(|row| format!("{} = \"{}\" # {}\n", row.name, row.default, row.help.len()))
            .collect();
        for row in OPTIONS.iter().filter(|row| row.at_run_time) {
            let options = changed(row).unwrap_or_else(|| panic!("no value for {}", row.name));
            for text in ["", &all] {
                let new = edit("f.toml", text, std::iter::once(row), &options).unwrap();
                let mut read = Options::default();
                crate::config::file::apply_text("f.toml", &new, &mut read).unwrap();
                assert_eq!(read, options, "{}", row.name);
                assert_eq!(new.matches('#').count(), text.matches('#').count().max(1));
            }
        }
    }
}
