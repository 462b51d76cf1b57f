//! The users file, in Redis's format: one line `user NAME RULE…` per user. A line that begins with `#` is a comment.
//!
//! Unlike in Redis, the user `default` is off unless the file has a line for it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use idem_options::file::{FILE_BYTES_MAX, read, text_of};
use idem_options::watch::Watch;
use rustix::fs::{Access, access};
use tempfile::NamedTempFile;

use super::user::User;
use super::users::Users;
use crate::config::Options;

/// Reads all users, and warns about unprotected ones. The error names the file and its first invalid line.
pub(crate) fn load(path: &Path, options: &Options) -> Result<Users, String> {
    let users = parse(path, options)?;
    warn_if_unprotected(&users);
    Ok(users)
}

/// Like [`load`], without the warnings.
pub(crate) fn parse(path: &Path, options: &Options) -> Result<Users, String> {
    let text = read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    parse_text(path, &text, options)
}

/// Takes the file's present contents as loaded.
pub(crate) fn watch(path: &Path) -> Watch {
    Watch::new("the users", [path.to_owned()])
}

/// Like [`load`], for the change that `watch` has observed. No operator has confirmed that this file is complete.
pub(crate) fn load_changed(watch: &Watch, current: &Users, options: &Options) -> Result<Users, String> {
    let path = &watch.paths()[0];
    let file = path.display();
    let text = text_of(watch.bytes()).map_err(|error| format!("{file}: {error}"))?;
    let users = parse_text(path, &text, options)?;
    // A file that is cut inside the line of `default` can lack its password, or the rules that restrict it.
    if openness(&users) > openness(current) {
        return Err(format!(
            "{file}: the file would open the user `default` to clients without a password; confirm that with ACL LOAD"
        ));
    }
    warn_if_unprotected(&users);
    Ok(users)
}

/// `None` if `default` needs a password, and otherwise whether it may do everything.
fn openness(users: &Users) -> Option<bool> {
    let open = users.iter().find(|user| user.is_unprotected_default());
    open.map(|user| user.is_unrestricted())
}

fn parse_text(path: &Path, text: &str, options: &Options) -> Result<Users, String> {
    let file = path.display();
    let mut users = Users::closed();
    let mut names = BTreeSet::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim_ascii)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let located = |error: &str| format!("{file}:{number}: {error}");
        let user = parse_line(line).map_err(|error| located(&error))?;
        if !names.insert(user.name().to_owned()) {
            return Err(located(&format!("Duplicate user '{}' found", user.name())));
        }
        users.insert(user, options).map_err(located)?;
    }
    Ok(users)
}

fn warn_if_unprotected(users: &Users) {
    if users.iter().any(|user| user.is_unprotected_default()) {
        tracing::warn!(
            "users-file: clients need no password to act as the user `default`; remove its line to prevent that"
        );
    }
    if !users.iter().any(|user| user.is_enabled()) {
        tracing::warn!(
            "users-file: no user is on, so no client can log in; add a line such as `user NAME on >PASSWORD …`"
        );
    }
    let exposed = users.iter().filter(|user| user.has_placeholder_password());
    let names = Vec::from_iter(exposed.map(|user| user.name())).join(", ");
    if !names.is_empty() {
        tracing::warn!(
            "users-file: replace the published placeholder passwords of these users: {names:.512}"
        );
    }
}

fn parse_line(line: &str) -> Result<User, String> {
    let mut words = line.split_ascii_whitespace();
    let (Some("user"), Some(name)) = (words.next(), words.next()) else {
        return Err("The line should start with user keyword followed by the username".to_owned());
    };
    let mut user = User::new(name.as_bytes())?;
    for (number, rule) in (3..).zip(words) {
        user.apply(rule.as_bytes()).map_err(|error| {
            if rule.starts_with(['+', '-']) {
                format!("Error in applying operation '{rule:.128}': {error}")
            } else {
                // The word may be a password that lacks its `>`.
                format!("Error in word {number}: {error}")
            }
        })?;
    }
    Ok(user)
}

/// Replaces the file atomically and durably, and keeps its mode.
pub(crate) fn save(path: &Path, users: &Users) -> Result<(), String> {
    let text: String = users.iter().map(|user| user.line() + "\n").collect();
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(format!(
            "the users exceed the file's limit of {FILE_BYTES_MAX} bytes"
        ));
    }
    path.canonicalize()
        .and_then(|target| replace_file(&target, &text))
        .map_err(|error| format!("{}: {error}", path.display()))
}

/// Replaces the file at the canonical `path`. A crash leaves the old file or the new one.
fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    // A rename needs no write permission on the file, but the operator may have made it read-only on purpose.
    access(path, Access::WRITE_OK)?;
    let old = path.metadata()?;
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut new = NamedTempFile::with_prefix_in(".idemd-users.tmp", directory)?;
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
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::{Users, save};

    #[test]
    fn save_keeps_the_link_and_the_mode_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("users.acl"), dir.path().join("link"));
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        symlink(&file, &link).unwrap();
        save(&link, &Users::default()).unwrap();
        assert!(fs::read_to_string(&file).unwrap().starts_with("user default on"));
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
