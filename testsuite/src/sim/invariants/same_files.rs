//! Result files with the same name have the same bytes, on all nodes and for all time. Only injected damage differs.
//!
//! The other checks accept any files that hold the right items. Copies and repairs rely on the names.

use std::collections::BTreeSet;

use idem_protocol::results::FileId;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use crate::sim::env::Env;

/// Checks the files that are not in `seen`.
pub(in crate::sim) fn check(
    env: &mut Env<'_>,
    disk: &SimDisk,
    seen: &mut BTreeSet<String>,
) -> Result<(), String> {
    for name in disk.names(Dir::Results) {
        if seen.contains(&name) || FileId::parse(&name).is_none() {
            continue;
        }
        let bytes = disk.bytes(Dir::Results, &name).expect("the file is listed");
        match env.originals.bytes(Dir::Results, &name) {
            None => env.originals.put(Dir::Results, &name, &bytes),
            Some(original) if original == bytes => env.coverage.equal_files += 1,
            Some(_) if env.damaged_bytes.contains(&bytes) => {}
            Some(_) => return Err(format!("results/{name} has two contents")),
        }
        seen.insert(name);
    }
    Ok(())
}
