//! Tells a forbidden file from a damaged one.
//!
//! If root has run `walctl fetch` once, the service's user cannot read the new files. The backup is intact, but its readers would
//! report damage, and advise a new backup or a restore with a loss.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::advice::shell_quote;
use idem_wal::storage::Dir;
use rustix::process::geteuid;

use crate::terminal::exit::{Error, Exit, Result};

/// Fails if this user may not read a file of the log in `dir`. The reader of a file reports any other error.
pub(crate) fn check_readable(dir: &Path) -> Result<()> {
    let Some((path, error)) = first_forbidden(dir) else {
        return Ok(());
    };
    let user = geteuid().as_raw();
    let owner = fs::metadata(&path).map_or(String::new(), |file| {
        format!(
            ", and has the owner {} and the mode {:o}",
            file.uid(),
            file.mode() & 0o777
        )
    });
    let message = format!(
        "cannot read {}: {error}. It is forbidden to the user {user}{owner}. Run walctl as the user that writes this directory. \
         If that is the user {user}, correct the permissions as root: chown -R {user} {1} && chmod -R u+rwX {1}",
        path.display(),
        shell_quote(dir)
    );
    Err(Error::Failed(Exit::ReadError, message))
}

fn first_forbidden(dir: &Path) -> Option<(PathBuf, io::Error)> {
    let mut paths = vec![dir.to_owned(), dir.join(CONTROL_NAME)];
    for folder in [Dir::Wal, Dir::Snap, Dir::Results].map(|folder| dir.join(folder.path())) {
        paths.push(folder.clone());
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        paths.extend(entries.map(|entry| entry.path()));
    }
    // Opening a FIFO would block.
    paths.retain(|path| {
        fs::metadata(path)
            .ok()
            .is_none_or(|file| file.is_file() || file.is_dir())
    });
    paths.into_iter().find_map(|path| {
        let error = File::open(&path).err()?;
        (error.kind() == ErrorKind::PermissionDenied).then_some((path, error))
    })
}
