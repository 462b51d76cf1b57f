//! Moves result files between simulated disks. `idem-replica` does that with sockets and hard links.

use std::io;

use idem_protocol::results::{Counts, ListedFile};
use idem_wal::results::{self, BadCopies, FileVersion, marks};
use idem_wal::storage::durable::write_all_at;
use idem_wal::storage::sim::SimStorage;
use idem_wal::storage::{Dir, Storage, StorageFile};

use super::log::{DiskResult, read_file};
use crate::sim::env::Env;
use crate::sim::mix::MACHINES;

/// Fails unless the file is intact.
pub(in crate::sim) fn check(storage: &SimStorage, file: &ListedFile) -> io::Result<()> {
    results::check(storage.open(Dir::Results, &file.id.name())?, file, &mut || {})
}

/// Whether a copy takes the file from the receiver's own disk.
pub(super) fn is_usable(storage: &SimStorage, file: &ListedFile) -> bool {
    results::are_present(storage, &[*file]) && !marks::is_set(storage, file.id)
}

/// Replaces a damaged file with that of a reachable node. Unlike the server, it checks every copy each time.
pub(super) fn repair(
    env: &mut Env<'_>,
    machine: usize,
    storage: &SimStorage,
    file: &ListedFile,
    bad: &mut BadCopies,
) -> DiskResult<Counts> {
    marks::set(storage, file.id)?;
    if check(storage, file).is_err() {
        bad.own = Some(FileVersion::default());
        let reachable = (0..MACHINES).filter(|peer| env.network.connects(machine, *peer, env.now));
        let mut peers = reachable.filter_map(|peer| env.served_disks[peer].as_ref());
        let peer = peers
            .find(|peer| check(peer, file).is_ok())
            .ok_or("no reachable node has the file")?;
        let (name, incoming) = (file.id.name(), results::incoming_name(file.id));
        let copy = storage.create(Dir::Results, &incoming)?;
        write_all_at(&copy, 0, &read_file(peer, Dir::Results, &name)?)
            .inspect_err(|_| _ = storage.remove(Dir::Results, &incoming))?;
        copy.sync_data()?;
        storage.rename(Dir::Results, &incoming, &name)?;
        env.coverage.repairs += 1;
    }
    storage.sync_dir(Dir::Results)?;
    marks::clear(storage, file.id);
    Ok(idem_results::read_counts(storage, file)?)
}
