//! The capacity of a disk, the damage of its files, and an operator's backup of them.

use idem_protocol::results::FileId;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use super::env::Env;

/// Gives `disk` the capacity of its machine. A power loss and a copy change the used bytes, so each start calls this.
pub(super) fn limit(env: &Env<'_>, machine: usize, disk: &SimDisk) {
    disk.set_space(env.mix.store.capacities.map(|capacities| {
        // The control file has its real size. The server prunes `diverged/` only at a size that no run reaches.
        let files = disk
            .contents()
            .into_iter()
            .filter(|((dir, _), _)| !matches!(dir, Dir::Root | Dir::Diverged));
        capacities[machine].saturating_sub(files.map(|(_, bytes)| bytes.len() as u64).sum())
    }));
}

/// Damages result files, an index, or both files and all indexes.
pub(super) fn damage(env: &mut Env<'_>, machine: usize, disk: &SimDisk) {
    let (mut files, mut indexes) = (disk.names(Dir::Results), disk.names(Dir::Index));
    files.retain(|name| env.originals.bytes(Dir::Results, name).is_some());
    indexes.retain(|name| name.contains(".idx"));
    let (file_count, index_count) = env.rng.pick(&[(1, 0), (3, 0), (0, 1), (4, usize::MAX)]);
    for (dir, mut names, count) in [
        (Dir::Results, files, file_count),
        (Dir::Index, indexes, index_count),
    ] {
        for _ in 0..count.min(names.len()) {
            let name = names.swap_remove(env.rng.index(names.len()));
            let length = disk.bytes(dir, &name).map_or(0, |bytes| bytes.len());
            env.has_damage = true;
            if length == 0 || env.rng.chance(30) {
                env.note(format_args!(
                    "FAULT removes {} on machine {machine}",
                    dir.join(&name)
                ));
                disk.remove(dir, &name);
            } else {
                let offset = env.rng.index(length);
                env.note(format_args!(
                    "FAULT flips byte {offset} of {} on machine {machine}",
                    dir.join(&name)
                ));
                disk.flip(dir, &name, offset, 1 << env.rng.below(8));
                env.damaged_bytes.extend(disk.bytes(dir, &name));
            }
        }
    }
}

/// An operator puts a file back.
pub(super) fn restore(env: &mut Env<'_>, disk: &SimDisk, id: FileId) {
    env.note(format_args!("an operator restores results/{id}"));
    let bytes = env.originals.bytes(Dir::Results, &id.name());
    disk.put(
        Dir::Results,
        &id.name(),
        &bytes.expect("only a known file is damaged"),
    );
}
