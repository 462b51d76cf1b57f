//! A restore from object storage.
//!
//! The new directory may be the only disk with enough space, so the copy is downloaded into it, behind the journal. The
//! restore then treats it as any backup, links its result files, and removes it.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use idem_wal::recovery::unfinished;
use idem_wal::storage::DiskStorage;
use rustix::process::geteuid;

use super::args::{Args, DOWNLOAD_NAME};
use crate::bucket::Download;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::write::destination::{Destination, argument};

pub(super) fn download(args: &Args, copy: &Download<'_>, destination: &Destination) -> Result<Source> {
    let into = &destination.path;
    let dir = destination.path.join(DOWNLOAD_NAME);
    unfinished::begin_restore(&destination.storage, &args.command(), |_| false).context(into.display())?;
    let storage = create(&dir, into).context(dir.display())?;
    match copy.write(&storage, &|bytes| destination.require_space(bytes)) {
        Ok(()) => Source::directory(&dir),
        Err(Error::Failed(exit @ (Exit::Hole | Exit::Rot), problem)) => Err(Error::Failed(
            exit,
            format!(
                "{problem}, so no server starts on {}.\n\
                 Next: if the backup still runs, remove a damaged object, and repeat the command after its next upload. \
                 An earlier copy may be intact; see --to-time. Otherwise salvage the readable records:\n  \
                 {}",
                into.display(),
                args.command_from(&argument(&dir))
            ),
        )),
        Err(error) => Err(error),
    }
}

fn create(dir: &Path, parent: &Path) -> io::Result<DiskStorage> {
    let mut storage = DiskStorage::create(dir)?;
    if geteuid().is_root() {
        let owner = parent.metadata()?;
        storage.set_owner(owner.uid(), owner.gid());
    }
    Ok(storage)
}

pub(super) fn remove_download(into: &Path) -> Result<()> {
    let dir = into.join(DOWNLOAD_NAME);
    match std::fs::remove_dir_all(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.context(dir.display()),
    }
}
