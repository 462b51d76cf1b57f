//! Without faults and clients, all data nodes come to the same live files. Those are intact, no dead file is left, and a
//! full disk has freed itself.
//!
//! The other checks accept a store that never removes or repairs anything.

use std::collections::BTreeSet;

use idem_engine::Node;
use idem_store::{Space, Store};
use idem_wal::results;
use idem_wal::storage::sim::SimStorage;

use crate::sim::machine::Machine;
use crate::sim::mix::name;
use crate::sim::node::files;

/// The limit allows for the back-off of a repair, and for a late scrub pass. It stays below the minute between two idle
/// Clock records, so that it exposes a store that needs them.
pub(in crate::sim) const LIMIT_MS: u64 = 50_000;

pub(in crate::sim) fn in_cluster(data_nodes: &[Machine]) -> Result<(), String> {
    let primary = data_nodes
        .iter()
        .find_map(Machine::primary)
        .ok_or("no node is the primary")?;
    data_nodes.iter().try_for_each(|machine| {
        let checked = match &machine.process {
            Some(process)
                if process
                    .engine
                    .catalog()
                    .listed()
                    .eq(primary.engine.catalog().listed()) =>
            {
                in_node(&process.engine, &process.workers.store, &process.log.storage)
            }
            _ => Err("its live files differ from those of the primary".to_owned()),
        };
        checked.map_err(|reason| format!("{}: {reason}", name(machine.id)))
    })
}

pub(in crate::sim) fn in_node(node: &Node, store: &Store, storage: &SimStorage) -> Result<(), String> {
    let (space, damaged, is_compacting) = (store.space(), store.damaged_files(), store.is_compacting());
    // A compaction waits while space is tight.
    if space > Space::Tight || damaged > 0 || (is_compacting && space == Space::Ample) {
        return Err(format!(
            "space: {space:?}, damaged files: {damaged}, compacting: {is_compacting}"
        ));
    }
    let live = BTreeSet::from_iter(node.catalog().listed().map(|file| file.id));
    let present = results::list(storage).map_err(|error| error.to_string())?;
    if let Some(dead) = present.difference(&live).next() {
        return Err(format!("results/{dead} is dead"));
    }
    let check = |file| files::check(storage, &file).map_err(|error| format!("results/{}: {error}", file.id));
    node.catalog().listed().try_for_each(check)
}
