//! After each start and at the end of a run, a node's state equals a replay of its whole log in memory.
//!
//! The other checks see only the keys that clients ask a primary for. They also count a snapshot as the log that it has
//! replaced. A replica's wrong state, a wrong snapshot or a lost result file would stay hidden.

use std::collections::BTreeSet;

use idem_engine::Node;
use idem_engine::digest::digest;
use idem_engine::keyspace::ValueRef;
use idem_protocol::results::{Read, Select, Stored, Value};
use idem_protocol::wal::scan;
use idem_results::{Params, Results, inspect};
use idem_wal::storage::sim::SimDisk;

use super::same_files;
use crate::sim::env::Env;
use crate::sim::machine::Machine;
use crate::sim::mix::name;
use crate::sim::node::log::empty_node;
use crate::sim::node::start;
use crate::sim::node::workers::{Index, UNLIMITED};

/// Checks the memory of a running process.
pub(in crate::sim) fn in_memory(env: &Env<'_>, machine: &Machine) -> Result<(), String> {
    let Some(process) = &machine.process else {
        return Ok(());
    };
    check(env, &process.engine, &process.workers.index, &process.log.bytes)
        .map_err(|reason| format!("{}: {reason}", name(machine.id)))
}

/// Also checks the state that a start would find.
pub(in crate::sim) fn on_disk(env: &mut Env<'_>, machine: &mut Machine) -> Result<(), String> {
    in_memory(env, machine)?;
    let Some(process) = &mut machine.process else {
        return Ok(());
    };
    process.log.write().map_err(|error| error.to_string())?;
    let disk = SimDisk::from_image(&machine.disk.image());
    let (node, log, workers) = start::open(env, 0, &disk, None).map_err(|error| error.to_string())?;
    if log.bytes != process.log.bytes {
        return Err(format!("the log of {} differs from its disk", name(machine.id)));
    }
    same_files::check(env, &disk, &mut BTreeSet::new())?;
    check(env, &node, &workers.index, &log.bytes)
        .map_err(|reason| format!("a start of {}: {reason}", name(machine.id)))
}

pub(in crate::sim) fn check(env: &Env<'_>, node: &Node, index: &Index, log: &[u8]) -> Result<(), String> {
    let mut expected = empty_node(0, env.shard.is_some());
    for (_, raw) in scan::records(log) {
        let record = raw.decode().expect("an engine has applied the record");
        expected.recover(raw.end(), raw.time, raw.db, &record);
    }
    let (mut found, mut keys) = (digest(node.keyspace(), node.log_time()), BTreeSet::new());
    for item in live_items(env, node) {
        let (db, key) = (item.db, item.key.clone());
        let answer = index.read(&Read::Key { db, key }, &mut { UNLIMITED }, &mut Vec::new());
        if !keys.insert(item.key.clone())
            || (answer.doubts.is_empty() && answer.items.first().map(|found| found.place) != Some(item.place))
        {
            return Err(format!("{item:?} is visible, and the index gives {answer:?}"));
        }
        if let (None, Value::Bytes(value)) = (node.keyspace().get(db, &item.key), &item.value) {
            found.add(db, &item.key, item.deadline, Some(ValueRef::String(value)));
        }
    }
    (found == digest(expected.keyspace(), node.log_time()))
        .then_some(())
        .ok_or_else(|| "its state differs from its log".to_owned())
}

/// The visible, live items of the indexed files. They come from the originals, because the node's own files may be damaged.
fn live_items(env: &Env<'_>, node: &Node) -> Vec<Stored> {
    let originals = Results::open(inspect(&env.originals.storage(), &[], Params::new([0; 16])));
    let (reader, catalog) = (
        originals.expect("that disk has no faults").reader(),
        node.catalog(),
    );
    let items = catalog
        .listed()
        .filter(|file| file.id.seal <= catalog.indexed())
        .flat_map(|file| {
            let read = Read::Blocks {
                range: (0, file.blocks),
                file: Box::new(file),
                select: Select::All,
            };
            reader.read(&read, &mut { UNLIMITED }, &mut Vec::new()).items
        });
    Vec::from_iter(items.filter(|item| {
        !item.deadline.has_expired(node.log_time()) && catalog.is_visible(item.db, &item.key, item.place)
    }))
}
